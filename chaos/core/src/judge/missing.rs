//! Finds the acknowledged messages that a subscriber, a rule or a sink lacks, and the excuses for them.

use super::case::{Case, end, is_will};
use super::{Check, Excuse, Verdict};
use crate::record::{ClientIndex, SECOND, Sent, Stream};
use crate::scenario::{Fault, NodeIndex};
use crate::timeline::{Episode, Micros};

/// The ledger is read once a second, so the last drops of a process that ends are in no reading.
const UNREAD_DROPS: Micros = 3 * SECOND;

#[derive(Debug, Clone, Copy)]
pub(super) enum Receiver {
    Client(ClientIndex),
    /// A rule or a sink at this node.
    Node(NodeIndex),
}

/// The messages that each node has counted as dropped, and the time of the last one. One receiver can lack only so many.
#[derive(Debug, Clone)]
pub(super) struct Drops(Vec<(u64, Micros)>);

/// The messages of the stream, next to a missing one, that have arrived.
#[derive(Debug, Clone, Copy, Default)]
struct Neighbours {
    earlier_sent: Option<Micros>,
    later_sent: Option<Micros>,
    later_arrived: Option<Micros>,
}

impl Drops {
    pub fn of(case: &Case) -> Self {
        let mut nodes = vec![(0, 0); case.scenario.nodes.len()];
        for dropped in &case.record.drops {
            let ends = |fault: Fault| fault.ends_process() && fault.node() == dropped.node;
            let is_last = case.during(dropped.at, dropped.at + UNREAD_DROPS, &ends);
            let (count, last) = &mut nodes[dropped.node];
            *count += dropped.count * if is_last { 1 + UNREAD_DROPS / SECOND } else { 1 };
            *last = dropped.at + if is_last { UNREAD_DROPS } else { 0 };
        }
        Self(nodes)
    }

    /// Uses the node whose drops ended first, because only the other nodes can account for later messages.
    fn take(&mut self, nodes: &[NodeIndex], sent: Micros) -> bool {
        let fitting = nodes.iter().filter(|node| self.0[**node].0 > 0 && self.0[**node].1 >= sent);
        let node = fitting.min_by_key(|node| self.0[**node].1);
        node.copied().inspect(|node| self.0[*node].0 -= 1).is_some()
    }
}

/// `arrived` has the first arrival of each number. Counts evidence and excuses, and returns the numbers without an excuse.
pub(super) fn find(
    case: &Case,
    verdict: &mut Verdict,
    check: Check,
    (stream, arrived): (&Stream, &[Option<Micros>]),
    (receiver, drops): (Receiver, &mut Drops),
    other_excuse: &dyn Fn(u32, &Sent) -> Option<Excuse>,
) -> Vec<u32> {
    let (mut missing, mut around, mut next) = (Vec::new(), Neighbours::default(), 0);
    for (number, sent) in stream.sent.iter().enumerate() {
        let is_owed =
            sent.at >= case.record.began && sent.acknowledged().is_some() && !sent.removes;
        if arrived[number].is_some() {
            around.earlier_sent = Some(sent.at);
            verdict.right(check, is_owed.into());
            continue;
        }
        if next <= number {
            next = number + arrived[number..].iter().take_while(|it| it.is_none()).count();
            around.later_sent = stream.sent.get(next).map(|it| it.at);
            around.later_arrived = arrived.get(next).copied().flatten();
        }
        if !is_owed || !is_subscribed(case, receiver, sent, around) {
            continue;
        }
        // Only plain messages of one connection to another have an order from which the neighbours prove something.
        let roams = |client: ClientIndex| case.record.clients[client].roams;
        let is_ordered = !is_will(stream, number as u32)
            && stream.is_plain()
            && !roams(sent.client as usize)
            && !matches!(receiver, Receiver::Client(client) if roams(client));
        let around = if is_ordered { around } else { Neighbours::default() };
        let excuse =
            case.losses.iter().find_map(|loss| by_loss(case, loss, sent, receiver, around));
        let excuse = excuse.or_else(|| other_excuse(number as u32, sent)).or_else(|| {
            let mut nodes = places(case, receiver, sent.at, Micros::MAX);
            nodes.extend(case.route(sent.node(), nodes.first().copied().unwrap_or(sent.node())));
            drops.take(&nodes, sent.at).then_some(Excuse::FullQueue)
        });
        match excuse {
            Some(excuse) => verdict.excuse(check, excuse),
            None => missing.push(number as u32),
        }
    }
    missing
}

/// A clean session is owed a message if the message was sent after the SUBACK, and a later one came on that connection.
fn is_subscribed(case: &Case, receiver: Receiver, sent: &Sent, around: Neighbours) -> bool {
    let Receiver::Client(client) = receiver else { return true };
    let client = &case.record.clients[client];
    client.is_persistent
        || around.later_arrived.is_some_and(|later| {
            let connection = client.connections_in(later, later).first();
            connection.and_then(|it| it.subscribed).is_some_and(|since| since < sent.at)
        })
}

fn places(case: &Case, receiver: Receiver, from: Micros, until: Micros) -> Vec<NodeIndex> {
    match receiver {
        Receiver::Client(client) => case.places(client, from, until),
        Receiver::Node(node) => vec![node],
    }
}

fn by_loss(
    case: &Case,
    loss: &Episode,
    sent: &Sent,
    receiver: Receiver,
    around: Neighbours,
) -> Option<Excuse> {
    let node = loss.fault.node();
    let origins = case.places(sent.client as usize, sent.at, sent.acknowledged()?);
    let is_origin = node == sent.node() || (origins.len() > 1 && origins.contains(&node));
    let ends = places(case, receiver, sent.at, loss.began.max(sent.at));
    let is_end = ends.contains(&node);
    let mut route = case.route(sent.node(), ends.first().copied().unwrap_or(sent.node()));
    // With a standby, each message in custody has a second copy.
    let is_alone = |it: &NodeIndex| *it == node || !case.scenario.can_be_dialled(*it);
    let is_hub = route.len() > 2
        && case.members.iter().all(is_alone)
        && route[1..route.len() - 1].contains(&node)
        && (case.hub(sent.node()) == Some(node)
            || ends.iter().any(|it| case.hub(*it) == Some(node)));
    if !is_origin && !is_end && !is_hub {
        return None;
    }
    let is_kill = matches!(loss.fault, Fault::Kill { .. });
    let before = |at: Option<Micros>| at.is_some_and(|at| at < loss.began);
    // The fault is noted just before it begins, so the node can still acknowledge in between.
    let is_on_old_disk =
        sent.at < loss.began || (is_origin && sent.acknowledged() < Some(loss.began + SECOND));
    if is_on_old_disk && (loss.lost_data || is_kill) {
        // A later message has passed this disk, so the missing message was not waiting there.
        let has_passed =
            before(around.later_arrived) || (!is_end && !is_hub && before(around.later_sent));
        return (!has_passed).then_some(if is_kill {
            Excuse::MemoryDurability
        } else {
            Excuse::LostDisk
        });
    }
    // The other nodes hold the messages for the clients of a member. No node does so for a leaf or for a hub's custody.
    let must_learn = (is_origin && !is_on_old_disk) || is_hub || case.hub(node).is_some();
    route.extend(&case.members);
    let has_learned = around.earlier_sent.is_some_and(|at| at > end(loss))
        || sent.at > case.linked_again(&route, end(loss));
    (!is_kill && must_learn && !has_learned && !before(around.later_arrived))
        .then_some(Excuse::UnknownFilter)
}
