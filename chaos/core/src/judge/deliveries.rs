//! The checks of what subscribers got: delivery, once, order, share, and the wills of presence.

use outpost_model::counted;

use super::case::{Case, RELINK, TRANSIT, end, is_will, time};
use super::missing::{self, Drops, Receiver};
use super::moves::Moves;
use super::{Check, Excuse, MESSAGES_LISTED_MAX, Step, Verdict, Violation};
use crate::record::{Arrival, ClientIndex, Kind, REMOVED, Sent, Stream};
use crate::scenario::Fault;
use crate::timeline::Micros;

/// From this delay of each sync on, a node may need more than the four seconds that a CONNECT waits for a session.
const MOVE_STALLS_MS: u32 = 400;

/// One stream at one subscriber.
struct Flow<'a> {
    case: &'a Case<'a>,
    moves: &'a Moves,
    stream: &'a Stream,
    client: ClientIndex,
    arrivals: &'a [Arrival],
    /// The first arrival of each number.
    arrived: Vec<Option<Micros>>,
}

pub(super) fn check(case: &Case, verdict: &mut Verdict) {
    let (record, all_drops, moves) = (case.record, Drops::of(case), &Moves::of(case));
    verdict.steps = vec![Step::default(); case.episodes.len()];
    let acknowledged = |stream: &Stream| stream.sent.iter().filter_map(Sent::acknowledged).count();
    let counts: Vec<usize> = record.streams.iter().map(acknowledged).collect();
    for (client, subscriber) in
        record.clients.iter().enumerate().filter(|it| !it.1.filters.is_empty())
    {
        let mut drops = all_drops.clone();
        for (index, stream) in record.streams.iter().enumerate() {
            let arrivals = case.arrivals(index, client);
            let is_wanted = stream.kind != Kind::Shadow && subscriber.wants(&stream.topic);
            if !is_wanted && arrivals.is_empty() {
                continue;
            }
            let mut flow = Flow { case, moves, stream, client, arrivals, arrived: Vec::new() };
            if is_wanted && stream.reaches(case.scenario, subscriber.node) {
                flow.check(verdict, &mut drops);
            } else if arrivals.is_empty() {
                verdict.right(Check::Share, counts[index]);
            } else {
                let numbers: Vec<u32> = arrivals.iter().map(|it| it.number).collect();
                flow.wrong(verdict, Check::Share, &numbers, "from outside its share reached");
            }
        }
    }
    for stray in &record.strays {
        let client = &record.clients[stray.client];
        let summary = format!("{} got a message that no client has sent", client.name);
        let (nodes, clients, messages) =
            (vec![client.node], vec![client.name.clone()], vec![stray.text.clone()]);
        verdict.wrong(
            1,
            Violation { check: Check::Delivery, at: stray.at, nodes, clients, summary, messages },
        );
    }
}

/// The numbers of the messages that went to another node than the message before.
fn node_changes(stream: &Stream) -> Vec<u32> {
    let pairs = stream.sent.windows(2).zip(1..);
    pairs.filter(|(pair, _)| pair[0].node != pair[1].node).map(|(_, number)| number).collect()
}

impl Flow<'_> {
    fn check(&mut self, verdict: &mut Verdict, drops: &mut Drops) {
        let (case, stream) = (self.case, self.stream);
        let is_persistent = case.record.clients[self.client].is_persistent;
        self.arrived = vec![None; stream.sent.len()];
        let (mut repeated, mut late, mut highest) = (Vec::new(), Vec::new(), None);
        let changes = node_changes(stream);
        let mut once = vec![None; stream.sent.len()];
        for arrival in self.arrivals.iter().filter(|it| it.number != REMOVED) {
            let Some(first) = self.arrived.get_mut(arrival.number as usize) else { continue };
            let sent = &stream.sent[arrival.number as usize];
            let is_repeat = first.is_some();
            let first = *first.get_or_insert(arrival.at);
            let is_late = highest.is_some_and(|highest| arrival.number < highest);
            highest = highest.max(Some(arrival.number));
            let next_change = changes.get(changes.partition_point(|it| *it <= arrival.number));
            if arrival.is_retained_copy || sent.at < case.record.began {
                continue;
            }
            let roams =
                [self.client, sent.client as usize].iter().any(|it| case.record.clients[*it].roams);
            if stream.qos == 2 && is_persistent {
                let excuse = self.excuse_repeat(sent, first, is_repeat.then_some(arrival.at));
                once[arrival.number as usize] = Some((roams, excuse));
                if !is_repeat {
                    verdict.right(Check::Once, 1);
                } else if let Some(excuse) = excuse {
                    verdict.excuse(Check::Once, excuse);
                } else {
                    repeated.push(arrival.number);
                }
            }
            let check = match stream.kind {
                _ if is_repeat || !is_persistent => continue,
                Kind::Plain | Kind::Meter if self.was_sent_again(sent) => continue,
                Kind::Plain | Kind::Meter => Check::Order,
                Kind::Presence
                    if is_will(stream, arrival.number) && sent.acknowledged().is_some() =>
                {
                    Check::Presence
                }
                _ => continue,
            };
            // Only a message of the publisher's next node may overtake.
            let has_moved = next_change.is_some_and(|next| {
                stream.sent[*next as usize].at <= arrival.at && (!is_late || highest >= Some(*next))
            });
            let excuse = self.excuse_lateness(sent, arrival.at, has_moved);
            if check == Check::Order {
                verdict.cover(check, roams, excuse);
            }
            if !is_late {
                verdict.right(check, (check == Check::Order).into());
            } else if let Some(excuse) = excuse {
                verdict.excuse(check, excuse);
            } else {
                late.push(arrival.number);
            }
        }
        for (roams, excuse) in once.into_iter().flatten() {
            verdict.cover(Check::Once, roams, excuse);
        }
        let is_presence = stream.kind == Kind::Presence;
        if is_persistent && matches!(stream.kind, Kind::Plain | Kind::Meter) {
            self.count_steps(&mut verdict.steps);
        }
        self.wrong(verdict, Check::Once, &repeated, "with QoS 2 came again to");
        self.wrong(
            verdict,
            if is_presence { Check::Presence } else { Check::Order },
            &late,
            "came behind a later one to",
        );

        let check = if is_presence { Check::Presence } else { Check::Delivery };
        let receiver = (Receiver::Client(self.client), drops);
        let excuse = |number, sent: &Sent| self.excuse_absence(number, sent);
        let missing =
            missing::find(case, verdict, check, (stream, &self.arrived), receiver, &excuse);
        verdict.owed += if is_persistent { missing.len() as u64 } else { 0 };
        self.wrong(verdict, check, &missing, "never reached");
    }

    fn count_steps(&self, steps: &mut [Step]) {
        let mut counts = vec![0_u64; self.stream.sent.len()];
        for arrival in self.arrivals.iter().filter(|it| !it.is_retained_copy) {
            counts.get_mut(arrival.number as usize).into_iter().for_each(|count| *count += 1);
        }
        for (sent, count) in self.stream.sent.iter().zip(counts) {
            let begun = self.case.episodes.partition_point(|it| it.began <= sent.at);
            if let Some(step) = begun.checked_sub(1).filter(|_| sent.acknowledged().is_some()) {
                steps[step].due += 1;
                steps[step].missing += u64::from(count == 0);
                steps[step].repeated += count.saturating_sub(1) * u64::from(self.stream.qos == 2);
            }
        }
    }

    /// After a reconnect, the client library sends a mix of QoS 1 and 2 again in the order of its packet ids. That is not
    /// always the first order, so the node is not to blame.
    fn was_sent_again(&self, sent: &Sent) -> bool {
        let publisher = &self.case.record.clients[sent.client as usize];
        let connections =
            publisher.connections_in(sent.at, sent.acknowledged().unwrap_or(Micros::MAX));
        connections.iter().any(|it| it.opened > sent.at)
    }

    /// QoS 2 holds through any crash for clients that stay at their nodes. Without `again`, this is the excuse that a repeat would have.
    fn excuse_repeat(&self, sent: &Sent, first: Micros, again: Option<Micros>) -> Option<Excuse> {
        let second_copy = self.moves.second_copy(self.client, sent, first);
        let again = again.or(second_copy).unwrap_or(first);
        let (case, from) = (self.case, sent.at.saturating_sub(RELINK));
        let parties = [self.client, sent.client as usize];
        let route = case.route(sent.node(), case.record.clients[self.client].node);
        let lost =
            |it: &&crate::timeline::Episode| it.lost_data || matches!(it.fault, Fault::Kill { .. });
        let mut losses = case.losses.iter().copied().filter(lost);
        if losses
            .any(|it| route.contains(&it.fault.node()) && it.began <= again && end(it) >= sent.at)
        {
            return Some(Excuse::KilledInExchange);
        }
        // A second node accepts a message only if the publisher sends it again.
        let is_doubled = self.was_sent_again(sent) && case.has_moved(parties[1], sent.at, again);
        if !is_doubled && (second_copy.is_none() || !case.has_moved(self.client, sent.at, again)) {
            return None;
        }
        let is_member = |fault: Fault| case.is_among_members(fault);
        if case.during(from, again, &|it| {
            is_member(it) && matches!(it, Fault::Kill { .. } | Fault::LoseDisk { .. })
        }) {
            return Some(Excuse::KilledInExchange);
        }
        let cuts = |it: Fault| match it {
            Fault::Partition { .. }
            | Fault::Loss { .. }
            | Fault::Pause { .. }
            | Fault::Readdress { .. }
            | Fault::Clock { .. }
            | Fault::FullDisk { .. }
            | Fault::SlowDisk { millis: MOVE_STALLS_MS.., .. } => is_member(it),
            _ => false,
        };
        if case.during(from, again, &cuts) {
            return Some(Excuse::BothSidesOfCut);
        }
        let is_near = |it: &&crate::timeline::Episode| {
            it.fault.ends_process() && is_member(it.fault) && it.began <= again && end(it) >= from
        };
        let stops: Vec<_> = case.episodes.iter().filter(is_near).collect();
        if stops.windows(2).any(|pair| pair[1].began < end(pair[0]).saturating_add(RELINK)) {
            return Some(Excuse::StopsTooClose);
        }
        let is_back_early = stops.iter().any(|stop| {
            let (node, started) = (stop.fault.node(), end(stop).saturating_add(TRANSIT));
            let mut connections = parties
                .iter()
                .flat_map(|it| case.record.clients[*it].connections_in(stop.began, started));
            connections.any(|it| it.node == node && it.opened > stop.began)
        });
        is_back_early.then_some(Excuse::BackBeforeLink)
    }

    fn excuse_lateness(
        &self,
        sent: &Sent,
        arrived: Micros,
        publisher_moved: bool,
    ) -> Option<Excuse> {
        let (case, node) = (self.case, self.case.record.clients[self.client].node);
        let sender = sent.client as usize;
        if self.stream.kind == Kind::Presence {
            let nodes = if case.record.clients[sender].roams {
                case.members.clone()
            } else {
                case.route(sent.node(), node)
            };
            return case.were_apart(&nodes, sent.at, arrived).then_some(Excuse::LateRetained);
        }
        if publisher_moved {
            return Some(Excuse::PublisherMoved);
        }
        // Planned work keeps the order.
        let is_accident = |it: Fault| {
            !matches!(it, Fault::Restart { .. } | Fault::Drain { .. }) && case.is_among_members(it)
        };
        let open_since = case.open_move(self.client, sent.at);
        let from = open_since.unwrap_or(sent.at).saturating_sub(RELINK);
        if (open_since.is_some() || case.has_moved(self.client, sent.at, arrived))
            && self.moves.has_detour(self.client, sent, arrived)
            && case.during(from, arrived, &is_accident)
        {
            return Some(Excuse::SessionMoved);
        }
        self.is_held(sent, arrived).then_some(Excuse::HeldMessages)
    }

    /// Whether other nodes have held the message, because the subscriber's node was gone at some time before `until`.
    fn is_held(&self, sent: &Sent, until: Micros) -> bool {
        let (case, node) = (self.case, self.case.record.clients[self.client].node);
        case.losses.iter().any(|it| {
            it.fault.node() == node
                && it.began <= until
                && sent.at <= case.linked_again(&case.members, end(it))
        })
    }

    fn excuse_absence(&self, number: u32, sent: &Sent) -> Option<Excuse> {
        let (case, subscriber) = (self.case, &self.case.record.clients[self.client]);
        if !subscriber.is_persistent {
            let route = case.route(sent.node(), subscriber.node);
            let is_cut = route.len() > 1 && case.were_apart(&route, sent.at, sent.acknowledged()?);
            return is_cut.then_some(Excuse::CleanSession);
        }
        // A will is skipped only in favour of a later connection, and only if that connection could overtake the will.
        let device = &case.record.clients[sent.client as usize];
        let next =
            device.connections.get(device.connections.partition_point(|it| it.opened < sent.at))?;
        if !is_will(self.stream, number) {
            return None;
        }
        // The will has waited in a session that was not at its node, until the next "online" was retained.
        let later = self.arrived[number as usize..].iter().flatten().next();
        if later
            .is_some_and(|at| self.is_held(sent, *at) || case.has_moved(self.client, sent.at, *at))
        {
            return Some(Excuse::ReplacedWill);
        }
        let is_overtaken = if device.roams {
            case.were_apart(&case.members, sent.at, next.opened)
        } else {
            let stops = |it: Fault| {
                it.node() == sent.node()
                    && (it.ends_process() || matches!(it, Fault::FullDisk { .. }))
            };
            case.during(sent.at, next.opened, &stops)
        };
        is_overtaken.then_some(Excuse::WillSkipped)
    }

    fn wrong(&self, verdict: &mut Verdict, check: Check, numbers: &[u32], what: &str) {
        if numbers.is_empty() {
            return;
        }
        let (case, name) = (self.case, &self.case.record.clients[self.client].name);
        let summary =
            format!("{} of {} {what} {name}", counted(numbers.len(), "message"), self.stream.topic);
        let times = |number: u32| {
            let copies =
                self.arrivals.iter().filter(|it| it.number == number).take(MESSAGES_LISTED_MAX);
            let copies: Vec<String> = copies
                .map(|it| format!("at {} at {}", case.node(it.node.into()), time(it.at)))
                .collect();
            if copies.is_empty() {
                String::new()
            } else {
                format!(", arrived {}", copies.join(" and "))
            }
        };
        let violation = case.violation(check, summary, self.stream, numbers, &times);
        verdict.wrong(numbers.len(), case.at_client(violation, self.client));
    }
}
