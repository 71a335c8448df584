//! The entries of a kind in the node's list of problems.

use std::sync::Arc;
use std::time::Duration;

use outpost_entities::{Seat, Summary, read_troubles};
use outpost_keyed::Standing;
use outpost_model::counted;
use outpost_pool::Pool;
use outpost_problems::{Level, ListedProblem, problem};

use super::Shared;
use super::answers::read;
use super::slot::{Slot, Status};
use crate::system::clock;

const SUBJECT: &str = "entities";

/// A turn, a choice or the silence of a member is listed after this time.
const SLOW_MS: u64 = 30_000;

/// The time for which a loss or a refused message stays listed.
const LISTED_MS: u64 = 86_400_000;

/// A busy runner's failures are listed without their causes.
const CAUSE_WAIT: Duration = Duration::from_secs(2);

impl Shared {
    pub(super) async fn problems_of(&self, slot: &Slot) -> Vec<ListedProblem> {
        let status = slot.status.borrow().clone();
        let (kind, now_ms) = (&slot.kind, clock::now().mono_ms);
        let is_slow = |since_ms: u64| now_ms.saturating_sub(since_ms) >= SLOW_MS;
        let mut found = Vec::new();
        let is_passing = matches!(status.standing, Standing::Awaits(_) | Standing::Choosing)
            && status.failure.is_none()
            && !status.idle_since_ms.is_some_and(is_slow);
        let is_orphan = slot.plan().is_orphan();
        if let Some((cause, remedy)) =
            self.halt_of(slot, &status).await.filter(|_| is_orphan || !is_passing)
        {
            let level = if is_orphan { Level::Warning } else { Level::Error };
            found.push(problem(level, SUBJECT, format!("entities {kind}"), cause, remedy));
        }
        if status.busy_since_ms.is_some_and(is_slow) {
            let cause = "has not returned for 30 s, so all keys of the kind wait";
            let remedy = "a handler must not block or loop; if the kind does not go on within a minute, restart the program";
            found.push(problem(Level::Error, SUBJECT, format!("handler of {kind}"), cause, remedy));
        } else if let Some(summary) = status.summary {
            found.extend(failures(slot, summary).await);
        }
        if status.standing == Standing::Runs {
            let silent = status.silent.iter().filter(|(_, since_ms)| is_slow(*since_ms));
            for (member, _) in silent {
                found.extend(self.silent_member(slot, &self.name_of(*member).await));
            }
            found.extend(
                status.loss.filter(|(_, ago_ms)| *ago_ms < LISTED_MS).map(|it| loss(kind, it.0)),
            );
        }
        if let Some((cause, _)) =
            status.last_refusal.filter(|it| now_ms.saturating_sub(it.1) < LISTED_MS)
        {
            let cause =
                format!("{} not published; the last: {cause}", counted(status.refused, "message"));
            let refused = problem(
                Level::Warning,
                SUBJECT,
                format!("outputs of {kind}"),
                cause,
                "correct the program",
            );
            found.push(ListedProblem { past: true, ..refused });
        }
        found
    }

    /// The reason why the messages of a kind are not handled now, and the remedy.
    pub(super) async fn halt_of(&self, slot: &Slot, status: &Status) -> Option<(String, String)> {
        const ABSENT: &str = "bring the absent members back, or forget those that are gone: outpost cluster forget NAME";
        let kind = &slot.kind;
        if slot.plan().is_orphan() {
            let waiting = counted(self.queued(slot).await, "message");
            let cause =
                format!("no program has this kind any more; its state stays, with {waiting}");
            return Some((
                cause,
                format!("start the program again, or delete them: outpost entity rm {kind}"),
            ));
        }
        let (cause, remedy) = match (&status.failure, &status.congestion, status.standing) {
            (Some(why), ..) => {
                (format!("cannot run here: {why}"), "check the disk; the node tries again")
            }
            (_, Some(why), _) => (why.clone(), "outpost client ls --queued"),
            (.., Standing::Runs | Standing::Follows(_)) => return None,
            (.., Standing::Awaits(id)) => {
                let name = self.name_of(id).await;
                (
                    format!(
                        "its runner {name} is away, and another keeper takes over after rules.takeover_s"
                    ),
                    ABSENT,
                )
            }
            (.., Standing::Choosing) => ("the members are choosing a runner".to_owned(), ABSENT),
            (.., Standing::Paused { reached, keepers }) => (
                format!(
                    "is paused here, because this member reaches {reached} of its {keepers} keepers"
                ),
                ABSENT,
            ),
            (.., Standing::Behind(count)) => {
                let messages = counted(count, "message");
                (
                    format!(
                        "is paused, because the copy here lacks {messages} that an absent keeper may have"
                    ),
                    ABSENT,
                )
            }
            (.., Standing::Outdated(id)) => {
                let name = self.name_of(id).await;
                return Some((
                    format!(
                        "is paused, because the newest state may lie at {name}, which does not run the kind; its messages wait"
                    ),
                    format!(
                        "start a program with this kind at {name}, or forget {name} if it is gone"
                    ),
                ));
            }
            (.., Standing::Stuck) => ("no reachable member may run this kind".to_owned(), ABSENT),
        };
        Some((format!("{cause}; its messages wait"), remedy.to_owned()))
    }

    pub(super) async fn queued(&self, slot: &Slot) -> u64 {
        let feed = Arc::clone(&slot.feed);
        let feeds = self.data_thread.with(move |shard, _| shard.feeds(&feed)).await;
        feeds.iter().flatten().find(|it| it.name == slot.feed).map_or(0, |it| it.queued)
    }

    fn silent_member(&self, slot: &Slot, name: &str) -> Option<ListedProblem> {
        let is_expected = slot.plan().is_for_sites || self.registry.read(Pool::read).contains(name);
        let part = format!("entities {} at {name}", slot.kind);
        let cause =
            "this member sends the kind no messages, so the entities miss those that it accepts";
        let remedy = format!("upgrade {name}, give its kind the same place, or look at its disk");
        (is_expected && self.seat() == Seat::Pool)
            .then(|| problem(Level::Warning, SUBJECT, part, cause, remedy))
    }
}

async fn failures(slot: &Slot, summary: Summary) -> Vec<ListedProblem> {
    if summary.troubled + summary.aside + summary.aside_dropped == 0 {
        return Vec::new();
    }
    let kind = &slot.kind;
    let first = read(slot, |job, rows| read_troubles(rows, 1, job.job.time_ms()));
    let first =
        tokio::time::timeout(CAUSE_WAIT, first).await.ok().and_then(Result::ok).unwrap_or_default();
    let failing = (summary.troubled > 0).then(|| {
        let first = first.keys.first().map_or_default(|it| {
            format!("; the first, {:?}: {}", it.key, it.cause.as_deref().unwrap_or_default())
        });
        let (keys, messages) =
            (counted(summary.troubled, "key"), counted(summary.parked, "parked message"));
        let remedy = format!(
            "`outpost entity parked {kind}` has the causes; the node tries again by itself"
        );
        problem(
            Level::Warning,
            SUBJECT,
            format!("failing keys of {kind}"),
            format!("{keys}, with {messages}{first}"),
            remedy,
        )
    });
    let aside = (summary.aside + summary.aside_dropped > 0).then(|| {
        let oldest = first.aside.first().map_or_default(|it| format!("; the oldest, on {:?}: {}", it.topic, it.cause));
        let dropped = (summary.aside_dropped > 0)
            .then(|| format!(", and {} deleted at ASIDE_MESSAGES_MAX or ASIDE_BYTES_MAX", summary.aside_dropped));
        let cause = format!("{} set aside{}{oldest}", counted(summary.aside, "message"), dropped.unwrap_or_default());
        let remedy = format!(
            "`outpost entity parked {kind}` shows them; then `outpost entity retry {kind}` or `outpost entity drop {kind}`"
        );
        problem(Level::Warning, SUBJECT, format!("messages of {kind}"), cause, remedy)
    });
    failing.into_iter().chain(aside).collect()
}

fn loss(kind: &str, count: u64) -> ListedProblem {
    let cause =
        format!("lacks the effects of {}, which no keeper has any more", counted(count, "message"));
    let found = problem(
        Level::Error,
        SUBJECT,
        format!("state of {kind}"),
        cause,
        format!(
            "send those messages again; `outpost entity dropped {kind}` prints a state that had them, at the member that kept it"
        ),
    );
    ListedProblem { past: true, ..found }
}
