//! The problems that follow from effects. They show a fault for which no part has a detector.

use outpost_model::{Now, counted};

use crate::parts::CLUSTER;
use crate::words::quoted;
use crate::{Level, ListedProblem, problem, shortened};

/// A client or a node, by its name.
#[derive(Debug, Clone, Copy)]
pub enum Party<'a> {
    Client(&'a str),
    Node(&'a str),
}

/// Takes each queue that stands still with its messages, and the milliseconds since it has last moved.
pub fn standing<'a>(
    queues: impl Iterator<Item = (Party<'a>, u64, u64)>,
    now: Now,
) -> Vec<ListedProblem> {
    let describe = |(receiver, messages, for_ms): (Party<'_>, u64, u64)| {
        let (part, remedy) = match receiver {
            Party::Client(id) => {
                (format!("queue of {id:?}"), format!("outpost client show {}", quoted(id)))
            }
            Party::Node(name) => {
                (format!("outbox for {name}"), format!("see the problems of {name}, and {CLUSTER}"))
            }
        };
        let waiting = counted(messages, "message");
        let cause = format!("does not move although its receiver is connected; it has {waiting}");
        let found = problem(Level::Warning, "queues", part, cause, remedy);
        ListedProblem { since_wall_ms: Some(now.wall_ms.saturating_sub(for_ms)), ..found }
    };
    let all = queues.map(describe).collect();
    shortened(all, "further queues that do not move", "outpost client ls --queued")
}

/// Takes each sender with its refused messages, out of how many.
pub fn refused<'a>(senders: impl Iterator<Item = (Party<'a>, u32, u32)>) -> Vec<ListedProblem> {
    let describe = |(sender, refused, last): (Party<'_>, u32, u32)| {
        let cause = format!("{refused} of its last {last} messages were refused");
        match sender {
            Party::Client(id) => {
                let remedy = format!("outpost why {}", quoted(id));
                problem(Level::Warning, "clients", format!("{REFUSED_CLIENT}{id:?}"), cause, remedy)
            }
            Party::Node(name) => {
                let remedy = format!("compare `outpost audit` with `outpost leaf show {name}`");
                problem(Level::Warning, "leaves", format!("share of {name}"), cause, remedy)
            }
        }
    };
    let all = senders.map(describe).collect();
    shortened(all, "further senders that are mostly refused", "outpost why CLIENT")
}

/// Takes each client that the node has served before, with the number of its refused logins.
pub fn locked_out(clients: &[(String, u32)]) -> Vec<ListedProblem> {
    let describe = |(id, refused): &(String, u32)| {
        let cause =
            format!("the client has worked before, and its last {refused} logins were refused");
        let remedy = format!("outpost why {}", quoted(id));
        problem(Level::Warning, "clients", format!("{LOCKED_OUT_CLIENT}{id:?}"), cause, remedy)
    };
    let all = clients.iter().map(describe).collect();
    shortened(all, "further clients whose logins are refused", "outpost why CLIENT")
}

/// Takes each node that has come back with another store, and whether that store is a backup.
pub fn lost_stores<'a>(nodes: impl Iterator<Item = (&'a str, bool)>) -> Vec<ListedProblem> {
    let remedy = "if that was not planned, check the disk of that node";
    let describe = |(name, is_backup)| {
        let store = if is_backup { "a backup" } else { "an empty store" };
        let cause =
            format!("the node runs on {store} now; what only its earlier store had is lost");
        problem(Level::Warning, "peers", format!("store of {name}"), cause, remedy)
    };
    let all = shortened(nodes.map(describe).collect(), "further stores that are lost", remedy);
    all.into_iter().map(|found| ListedProblem { past: true, ..found }).collect()
}

/// Takes the name of each shadow that is exchanged without a write.
pub fn endless(shadows: impl Iterator<Item = String>) -> Vec<ListedProblem> {
    let remedy =
        "this is a fault of Outpost; report it with the output of `outpost shadow history`";
    let describe = |name| {
        let cause = "peers keep sending it although nobody writes to it";
        problem(Level::Warning, "shadows", format!("shadow {name}"), cause, remedy)
    };
    shortened(shadows.map(describe).collect(), "further shadows that peers keep sending", remedy)
}

/// Whether a part is that of a client whose messages or logins are refused. The report of a site has no subjects.
pub(crate) fn is_refused_client(part: &str) -> bool {
    part.starts_with(REFUSED_CLIENT) || part.starts_with(LOCKED_OUT_CLIENT)
}

const REFUSED_CLIENT: &str = "messages of ";
const LOCKED_OUT_CLIENT: &str = "logins of ";
