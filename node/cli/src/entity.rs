//! `outpost entity`: the entities of the programs that embed a node.

use std::fmt::Write as _;

use clap::{Args, Subcommand};
use outpost_api::Route as _;
use outpost_api::features::entities::{
    self as answers, DiscardAside, DroppedPage, EntityKey, EntitySelection, GetEntity, KindFigures,
    KindStatus, ListDropped, ListKinds, ListParked, ParkedList, RemoveEntity, RemoveKind,
    RetryParked,
};
use outpost_model::counted;
use outpost_problems::words::duration;

use super::api::SiteApi;
use super::failure::Failure;
use super::output::{self, Paint, one_line};

/// Characters of a payload in the table of messages.
const PAYLOAD_CHARS: usize = 40;

/// Show the entities of your program, and handle their failed messages
#[derive(Debug, Args)]
pub struct Entity {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the kinds, and where each one runs
    #[command(after_help = "Example:\n  outpost entity ls\n  outpost entity ls --site site-7")]
    Ls {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        asked: SiteApi,
    },
    /// Show the state and the reminders of one key
    #[command(
        after_help = "Example:\n  outpost entity show twin pump-3\n  outpost entity show scheduler"
    )]
    Show {
        #[command(flatten)]
        one: One,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List the keys that fail, and the messages that are set aside
    #[command(after_help = "Example:\n  outpost entity parked twin")]
    Parked {
        #[command(flatten)]
        kind: Kind,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the state that this member has given up for another one, one JSON object for each key
    #[command(after_help = "Example:\n  outpost entity dropped twin > twin.jsonl")]
    Dropped(Kind),
    /// Try parked messages, failing reminders and messages that are set aside again
    #[command(
        after_help = "Example:\n  outpost entity retry twin\n  outpost entity retry twin pump-3"
    )]
    Retry(Selection),
    /// Delete the messages that are set aside
    #[command(after_help = "Example:\n  outpost entity drop twin --yes")]
    Drop {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Delete the state and the reminders of one key; its next message starts it anew
    #[command(after_help = "Example:\n  outpost entity reset twin pump-3 --yes")]
    Reset {
        #[command(flatten)]
        one: One,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Delete all states and messages of a kind that no program has any more
    #[command(after_help = "Example:\n  outpost entity rm twin --yes")]
    Rm {
        #[command(flatten)]
        kind: Kind,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Kind {
    /// The name of the kind
    #[arg(value_name = "KIND")]
    name: String,
    #[command(flatten)]
    asked: SiteApi,
}

#[derive(Debug, Args)]
struct One {
    #[command(flatten)]
    kind: Kind,
    /// The key; left out for a singleton
    key: Option<String>,
}

#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    kind: Kind,
    /// The key; left out: all keys
    key: Option<String>,
}

impl Entity {
    pub fn run(self) -> Result<(), Failure> {
        let done = match self.verb {
            Verb::Ls { json, asked } => {
                let reply = asked.api().fetch(ListKinds::call())?;
                if json { format!("{:#}\n", reply.json) } else { kinds(&reply.read()?.kinds) }
            }
            Verb::Show { one: One { kind, key }, json } => {
                let call = GetEntity::call().at(&kind.name).query(&EntityKey { key });
                let reply = kind.asked.api().fetch(call)?;
                if json { format!("{:#}\n", reply.json) } else { card(&reply.read()?) }
            }
            Verb::Parked { kind, json } => {
                let reply = kind.asked.api().fetch(ListParked::call().at(&kind.name))?;
                if json { format!("{:#}\n", reply.json) } else { parked(&reply.read()?) }
            }
            Verb::Dropped(kind) => return print_dropped(&kind),
            Verb::Retry(Selection { kind, key }) => {
                let call = RetryParked::call().at(&kind.name).query(&EntitySelection { key });
                format!(
                    "messages and reminders to be tried again: {}\n",
                    kind.asked.api().call(call)?.count
                )
            }
            Verb::Drop { selection: Selection { kind, key }, yes } => {
                confirm(yes, &format!("the messages of {} that are set aside", kind.name))?;
                let call = DiscardAside::call().at(&kind.name).query(&EntitySelection { key });
                format!("messages deleted: {}\n", kind.asked.api().call(call)?.count)
            }
            Verb::Reset { one: One { kind, key }, yes } => {
                confirm(
                    yes,
                    &format!("the state of {} {}", kind.name, key.as_deref().unwrap_or("")),
                )?;
                let call = RemoveEntity::call().at(&kind.name).query(&EntityKey { key });
                format!("states deleted: {}\n", kind.asked.api().call(call)?.count)
            }
            Verb::Rm { kind, yes } => {
                confirm(yes, &format!("all states and messages of {}", kind.name))?;
                kind.asked.api().fetch(RemoveKind::call().at(&kind.name))?;
                format!("the kind {} is deleted\n", kind.name)
            }
        };
        output::print(&done)
    }
}

fn confirm(yes: bool, what: &str) -> Result<(), Failure> {
    let is_sure = yes || output::confirmed(&format!("Delete {}?", what.trim_end()), "--yes")?;
    is_sure.then_some(()).ok_or_else(|| Failure::new("nothing was deleted"))
}

fn print_dropped(kind: &Kind) -> Result<(), Failure> {
    let mut after = None;
    loop {
        let call = ListDropped::call().at(&kind.name).query(&DroppedPage { after, limit: None });
        let page = kind.asked.api().call(call)?;
        for entity in &page.entities {
            output::print(&format!("{}\n", outpost_api::to_json(entity)))?;
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

fn kinds(kinds: &[KindStatus]) -> String {
    let head = [
        "KIND", "TOPIC", "STATE", "RUNNER", "KEEPERS", "KEYS", "QUEUED", "PARKED", "ASIDE", "CAUSE",
    ];
    let row = |kind: &KindStatus| {
        let figure =
            |of: fn(&KindFigures) -> String| kind.figures.as_ref().map_or("?".to_owned(), of);
        [
            kind.name.clone(),
            kind.topic.clone(),
            kind.state.clone(),
            kind.runner.clone().unwrap_or_default(),
            figure(|it| it.keepers.join(",")),
            figure(|it| it.keys.to_string()),
            kind.queued.to_string(),
            figure(|it| it.parked.to_string()),
            figure(|it| it.set_aside.to_string()),
            kind.cause.clone().unwrap_or_default(),
        ]
    };
    let guide = outpost_node::docs::url("guides/entities.md");
    let none = || format!("no program has entities here; {guide} shows how to write some\n");
    table(head, kinds.iter().map(row)).unwrap_or_else(none)
}

fn card(entity: &answers::Entity) -> String {
    let mut text = format!("{:#}\n", entity.state);
    for reminder in &entity.reminders {
        let due = reminder
            .due_in_ms
            .map_or("at the next retry".to_owned(), |ms| format!("in {}", time(ms)));
        let period = reminder.period_ms.map_or_default(|ms| format!(", then every {}", time(ms)));
        _ = writeln!(text, "reminder {:?} {due}{period}", reminder.name);
    }
    if let Some(cause) = &entity.cause {
        let parked = counted(entity.parked, "parked message");
        _ = writeln!(text, "{parked}; has failed: {}", one_line(cause));
    }
    text
}

fn parked(list: &ParkedList) -> String {
    let key = |it: &answers::Entity| {
        [
            it.key.clone(),
            it.parked.to_string(),
            it.failures.to_string(),
            it.cause.clone().unwrap_or_default(),
        ]
    };
    let message = |it: &answers::AsideEntityMessage| {
        [
            it.topic.clone(),
            time(it.age_ms),
            format!("{:.PAYLOAD_CHARS$}", it.payload),
            it.cause.clone(),
        ]
    };
    let keys = table(["KEY", "PARKED", "FAILURES", "CAUSE"], list.keys.iter().map(key));
    let messages = table(["TOPIC", "AGE", "PAYLOAD", "CAUSE"], list.messages.iter().map(message));
    format!(
        "{}\n{}{} set aside\n{}",
        counted(list.failing_keys, "failing key"),
        keys.unwrap_or_default(),
        counted(list.set_aside, "message"),
        messages.unwrap_or_default(),
    )
}

/// `None`: there is no row.
fn table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Option<String> {
    let rows = rows.map(|row| row.map(|cell| one_line(&cell)));
    let all: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    (all.len() > 1).then(|| output::columns(&all, Paint::for_stdout()))
}

fn time(ms: u64) -> String {
    if ms < 1_000 { format!("{ms} ms") } else { duration(ms.div_ceil(1_000)) }
}
