//! `outpost client queue`: show, print, drop or retry the messages that wait for a client.

use clap::{Args, Subcommand};
use outpost_api::Route;
use outpost_api::clients::{
    ClientQuery, ClientQueue, DrainQueue, DrainQueueQuery, GetQueue, ListQueuedMessages,
    QueueDrained, QueuedMessagesQuery, RetryQueue,
};

use super::api::{Api, SiteApi};
use super::call::Reply;
use super::failure::Failure;
use super::output;

/// Requests in a row that drop nothing. After these the rest of the queue stays.
const IDLE_ROUNDS_MAX: usize = 100;

/// Messages that wait for a client
#[derive(Debug, Args)]
pub struct Queue {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Show(Show),
    Dump(Dump),
    Drain(Drain),
    Retry(Retry),
}

/// Show the length and the limits of a queue
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost client queue show sensor-7")]
struct Show {
    /// The client id
    id: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    asked: SiteApi,
}

/// Print queued messages with payloads, one JSON object a line; the queue is not changed
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost client queue dump sensor-7 > sensor-7.jsonl\n  outpost client queue dump sensor-7 --limit 1"
)]
struct Dump {
    /// The client id
    id: String,
    /// Messages printed, at most
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Begin after this sequence number
    #[arg(long, value_name = "PLACE", default_value_t = 0)]
    after: u64,
    #[command(flatten)]
    asked: SiteApi,
}

/// Drop all messages that wait for a client now; they are counted as dropped with the reason `drained`
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost client queue drain sensor-7 --yes")]
struct Drain {
    /// The client id
    id: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    asked: SiteApi,
}

/// Give an actor the messages again that it has set aside; they come behind those in its mailbox
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost client queue retry '$actor/valve:aside'")]
struct Retry {
    /// The session that `outpost status` names
    id: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    asked: SiteApi,
}

impl Queue {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Show(verb) => verb.run(),
            Verb::Dump(verb) => verb.run(),
            Verb::Drain(verb) => verb.run(),
            Verb::Retry(verb) => verb.run(),
        }
    }
}

fn fetch(api: &Api, id: &str) -> Result<Reply<ClientQueue>, Failure> {
    api.fetch(GetQueue::call().query(&ClientQuery { id: id.to_owned() }))
}

impl Show {
    fn run(self) -> Result<(), Failure> {
        let reply = fetch(&self.asked.api(), &self.id)?;
        if self.json {
            return reply.print();
        }
        let queue = reply.read()?;
        output::print(&format!(
            "{}: {} of {} messages, {} of {} B, {} in flight, {} in memory{}\n",
            self.id,
            queue.queued,
            queue.messages_limit,
            queue.queued_bytes,
            queue.bytes_limit,
            queue.in_flight,
            queue.in_memory,
            if queue.full {
                "; FULL: messages are dropped, by default the oldest (limits.queue_full)"
            } else {
                ""
            }
        ))
    }
}

impl Dump {
    fn run(self) -> Result<(), Failure> {
        let mut after = self.after;
        let mut left = self.limit.unwrap_or(usize::MAX);
        while left > 0 {
            let query = QueuedMessagesQuery { id: self.id.clone(), after };
            let reply = self.asked.api().fetch(ListQueuedMessages::call().query(&query))?;
            let messages = reply.entries("messages");
            for message in messages.iter().take(left) {
                output::print(&format!("{message}\n"))?;
            }
            left = left.saturating_sub(messages.len());
            match reply.read()?.next {
                Some(next) if next > after => after = next,
                _ => break,
            }
        }
        Ok(())
    }
}

impl Drain {
    fn run(self) -> Result<(), Failure> {
        let queued = fetch(&self.asked.api(), &self.id)?.read()?.queued;
        if !self.yes {
            let question = format!(
                "Drop {} queued for {:?}?",
                outpost_model::counted(queued, "message"),
                self.id
            );
            if !output::confirmed(&question, "--yes")? {
                return Err(Failure::new("nothing was dropped"));
            }
        }
        let drained =
            take_all(&self.id, |query| self.asked.api().call(DrainQueue::call().query(query)))?;
        let left = fetch(&self.asked.api(), &self.id)?.read()?.queued;
        if self.json {
            let body = serde_json::json!({ "drained": drained, "queued": left });
            return output::print(&format!("{body:#}\n"));
        }
        output::print(&format!("{}: {drained} dropped, {left} queued\n", self.id))
    }
}

impl Retry {
    fn run(self) -> Result<(), Failure> {
        if !self.id.starts_with("$actor/") {
            let why =
                "only an actor sets messages aside, in a session such as '$actor/valve:aside'";
            return Err(Failure::usage(format!("{:?}: {why}; write it in single quotes", self.id)));
        }
        let retried =
            take_all(&self.id, |query| self.asked.api().call(RetryQueue::call().query(query)))?;
        if self.json {
            return output::print(&format!("{:#}\n", serde_json::json!({ "retried": retried })));
        }
        output::print(&format!("{}: {retried} back in the mailbox\n", self.id))
    }
}

/// Repeats a request until it has taken all messages that were queued at the first one. Returns their number.
fn take_all(
    id: &str,
    take: impl Fn(&DrainQueueQuery) -> Result<QueueDrained, Failure>,
) -> Result<usize, Failure> {
    let mut upto = 0;
    let mut taken = 0;
    let mut idle = 0;
    while idle < IDLE_ROUNDS_MAX {
        let done = take(&DrainQueueQuery { id: id.to_owned(), upto })?;
        taken += done.drained;
        idle = if done.drained == 0 { idle + 1 } else { 0 };
        let Some(again) = done.again_upto else { break };
        upto = again;
    }
    Ok(taken)
}
