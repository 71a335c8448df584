//! The checks of the state that stays: retained messages, the status of devices, and shadows.

use super::case::{Case, RELINK, TRANSIT, end, name, time};
use super::{Check, Excuse, Verdict, Violation};
use crate::record::{Answer, Final, Kind, REMOVED, SECOND, Sent, Stream, StreamIndex};
use crate::scenario::{Fault, NodeIndex};
use crate::timeline::Micros;

/// Writes at two nodes within this time have no order, because each node stamps by its own clock.
const SAME_TIME: Micros = SECOND / 10;
/// A node follows a wall clock that has jumped once the clock has run steadily for a minute.
const CLOCK_TRUSTED: Micros = 60 * SECOND + RELINK;

pub(super) fn check(case: &Case, verdict: &mut Verdict) {
    let record = case.record;
    for (index, stream) in record.streams.iter().enumerate() {
        let check = match stream.kind {
            Kind::Retained => Check::Retained,
            Kind::Presence => Check::Presence,
            Kind::Shadow => Check::Shadows,
            _ => continue,
        };
        let mut first: Option<(NodeIndex, Option<u32>)> = None;
        for state in &record.finals {
            let (node, found) = (state.node, value(state, index));
            let shows =
                || format!("{} has {} of {}", case.node(node), shown(stream, found), stream.topic);
            if !stream.reaches(case.scenario, node) {
                if found.is_some() {
                    wrong(
                        case,
                        verdict,
                        Check::Share,
                        format!("{}, outside its share", shows()),
                        stream,
                        &[found],
                        node,
                    );
                }
                continue;
            }
            match *first.get_or_insert((node, found)) {
                (other, there) if there != found => {
                    let summary = format!(
                        "{}, and {} has {}",
                        shows(),
                        case.node(other),
                        shown(stream, there)
                    );
                    wrong(case, verdict, check, summary, stream, &[there, found], node);
                }
                (other, _) if other != node => verdict.right(check, 1),
                _ => match newer(case, stream, found) {
                    Ok(None) => verdict.right(check, 1),
                    Ok(Some(excuse)) => verdict.excuse(check, excuse),
                    Err(due) => {
                        let summary = format!("{} instead of {}", shows(), name(stream, due));
                        wrong(case, verdict, check, summary, stream, &[found, Some(due)], node);
                    }
                },
            }
        }
        if stream.kind != Kind::Shadow {
            check_subscribers(case, verdict, check, index);
        }
    }
    check_versions(case, verdict);
    check_disks(case, verdict);
}

fn value(state: &Final, stream: StreamIndex) -> Option<u32> {
    state.values.binary_search_by_key(&stream, |it| it.0).ok().map(|at| state.values[at].1)
}

fn shown(stream: &Stream, value: Option<u32>) -> String {
    value.map_or("no value".to_owned(), |number| name(stream, number))
}

/// The acknowledged write that should have replaced the found value, or the excuse for its absence.
fn newer(case: &Case, stream: &Stream, found: Option<u32>) -> Result<Option<Excuse>, u32> {
    let writes = || stream.sent.iter().zip(0_u32..);
    let mut best = newer_than(case, stream, found);
    if found.is_none() {
        // Any removal can be the cause of an absent value.
        for (_, number) in
            writes().filter(|it| it.0.removes && !matches!(it.0.answer, Answer::Refused(..)))
        {
            match newer_than(case, stream, Some(number)) {
                Ok(None) => return Ok(None),
                Ok(excuse) => best = Ok(excuse),
                Err(_) => {}
            }
        }
    }
    best
}

fn newer_than(case: &Case, stream: &Stream, found: Option<u32>) -> Result<Option<Excuse>, u32> {
    let old = found.and_then(|number| stream.sent.get(number as usize));
    if let (Kind::Presence, Some(number)) = (stream.kind, found) {
        // The will of a connection that is still open.
        let online = number.checked_sub(1).and_then(|it| stream.sent.get(it as usize));
        let is_open = old.is_some_and(|it| it.answer == Answer::None)
            && online.and_then(Sent::acknowledged).is_some();
        if number % 2 == 1 && is_open {
            return Err(number - 1);
        }
    }
    let mut excused = None;
    for (number, new) in
        stream.sent.iter().enumerate().rev().filter(|it| it.1.acknowledged().is_some())
    {
        let is_later = old.is_none_or(|old| {
            let is_in_order = stream.kind == Kind::Presence
                || (stream.kind == Kind::Retained && old.client == new.client);
            let margin = if old.node == new.node { 0 } else { SAME_TIME };
            if is_in_order {
                Some(number as u32) > found
            } else {
                old.acknowledged().is_some_and(|at| at + margin < new.at)
            }
        });
        if is_later {
            excused = Some(excuse(case, stream, old, new).ok_or(number as u32)?);
        }
    }
    Ok(excused)
}

fn excuse(case: &Case, stream: &Stream, old: Option<&Sent>, new: &Sent) -> Option<Excuse> {
    let (acknowledged, is_shadow) = (new.acknowledged()?, stream.kind == Kind::Shadow);
    let everywhere: Vec<NodeIndex> = case.members.iter().copied().chain([new.node()]).collect();
    for loss in &case.losses {
        // A shadow's home stores the write, and any node with the shadow can be its home.
        let node = loss.fault.node();
        let is_holder = node == new.node() || (is_shadow && stream.reaches(case.scenario, node));
        let others: Vec<NodeIndex> = everywhere.iter().copied().chain([node]).collect();
        let is_alone = !case.members.iter().any(|it| *it != node)
            || !(0..case.scenario.nodes.len())
                .any(|it| it != node && stream.reaches(case.scenario, it));
        let is_only_there = is_alone
            || acknowledged + TRANSIT > loss.began
            || case.linked_again(&others, acknowledged.saturating_sub(RELINK - TRANSIT))
                > loss.began;
        if is_holder && new.at <= end(loss) && is_only_there {
            match loss.fault {
                Fault::Kill { .. } => return Some(Excuse::MemoryDurability),
                _ if loss.lost_data => return Some(Excuse::LostDisk),
                _ => {}
            }
        }
    }
    let old = old?;
    if is_shadow && may_outlast(case, stream, old, new) {
        return Some(Excuse::UnseenWrite);
    }
    let moves_stamps = |fault| matches!(fault, Fault::Clock { node, .. } if is_shadow || node == old.node() || node == new.node());
    if stream.kind != Kind::Presence
        && old.node != new.node
        && case.during(old.at.saturating_sub(CLOCK_TRUSTED), acknowledged, &moves_stamps)
    {
        return Some(Excuse::WrongClock);
    }
    // A report without an answer is sent again at the device's next node.
    let device = &case.record.clients[new.client as usize];
    let visits = device.connections_in(new.at, acknowledged);
    let is_elsewhere = old.node != new.node || visits.iter().any(|it| it.node != old.node());
    let has_moved = is_shadow && old.client == new.client && device.roams && is_elsewhere;
    (has_moved && case.were_apart(&everywhere, old.at, acknowledged))
        .then_some(Excuse::ShadowTakeover)
}

/// A value of a shadow outlasts a later write that has not seen it, if that write is a removal or is removed itself.
fn may_outlast(case: &Case, stream: &Stream, old: &Sent, new: &Sent) -> bool {
    let Some(written) = old.acknowledged() else { return false };
    let nodes: Vec<NodeIndex> =
        case.members.iter().copied().chain([old.node(), new.node()]).collect();
    let may_be_unseen = old.node != new.node
        && case.were_apart(&nodes, old.at, new.at)
        && case.linked_again(&nodes, written.saturating_sub(RELINK - TRANSIT)) > new.at;
    may_be_unseen && !old.removes && stream.sent.iter().any(|it| it.removes && it.at >= new.at)
}

/// The last message of a topic at a subscriber is the retained message of the subscriber's node.
fn check_subscribers(case: &Case, verdict: &mut Verdict, check: Check, index: StreamIndex) {
    let stream = &case.record.streams[index];
    for (client, subscriber) in case.record.clients.iter().enumerate() {
        let Some(last) = case.arrivals(index, client).last().filter(|_| subscriber.is_resident())
        else {
            continue;
        };
        let Some(state) = case.record.finals.iter().find(|it| it.node == subscriber.node) else {
            continue;
        };
        let (seen, kept) = (Some(last.number).filter(|it| *it != REMOVED), value(state, index));
        let is_on_way = |node| {
            stream.sent.iter().any(|it| case.route(it.node(), subscriber.node).contains(&node))
        };
        // A node that lacks an acknowledged value has its violation already.
        if seen == kept {
            verdict.right(check, 1);
        } else if case.losses.iter().any(|it| it.lost_data && end(it) >= last.at) {
            verdict.excuse(check, Excuse::LostDisk);
        } else if case.record.drops.iter().any(|it| it.at >= last.at && is_on_way(it.node)) {
            verdict.excuse(check, Excuse::FullQueue);
        } else if newer(case, stream, kept).is_ok() && stream.reaches(case.scenario, state.node) {
            let (name, node, topic) = (&subscriber.name, case.node(state.node), &stream.topic);
            let (last_seen, at) = (shown(stream, seen), time(last.at));
            let summary = format!(
                "{name} got {last_seen} of {topic} last, at {at}, and {node} has {}",
                shown(stream, kept)
            );
            wrong(case, verdict, check, summary, stream, &[seen, kept], state.node);
        }
    }
}

fn check_versions(case: &Case, verdict: &mut Verdict) {
    let mut first: Vec<(&str, u64, NodeIndex)> = Vec::new();
    for state in &case.record.finals {
        for (thing, version) in &state.versions {
            match first.iter().find(|it| it.0 == thing) {
                None => first.push((thing, *version, state.node)),
                Some(&(_, there, other)) if there != *version => {
                    let (here_name, other_name) = (case.node(state.node), case.node(other));
                    let summary = format!(
                        "{here_name} has version {version} of the shadow {thing}, and {other_name} has version {there}"
                    );
                    let nodes = vec![other, state.node];
                    verdict.wrong(
                        1,
                        Violation {
                            check: Check::Shadows,
                            at: state.at,
                            nodes,
                            clients: Vec::new(),
                            summary,
                            messages: Vec::new(),
                        },
                    );
                }
                Some(_) => verdict.right(Check::Shadows, 1),
            }
        }
    }
}

fn check_disks(case: &Case, verdict: &mut Verdict) {
    for state in &case.record.finals {
        for (stream, file) in &state.on_disk {
            let stream = &case.record.streams[*stream];
            if !stream.reaches(case.scenario, state.node) {
                let summary = format!(
                    "{} has the topic {} in the file {file}",
                    case.node(state.node),
                    stream.topic
                );
                wrong(case, verdict, Check::Share, summary, stream, &[], state.node);
            }
        }
    }
}

fn wrong(
    case: &Case,
    verdict: &mut Verdict,
    check: Check,
    summary: String,
    stream: &Stream,
    values: &[Option<u32>],
    node: NodeIndex,
) {
    let numbers: Vec<u32> = values.iter().flatten().copied().collect();
    let mut violation = case.violation(check, summary, stream, &numbers, &|_| String::new());
    violation.nodes.push(node);
    verdict.wrong(1, violation);
}
