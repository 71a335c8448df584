//! Messages within the shares arrive: none lost, once at QoS 2, in the order of their topic, and not after their expiry.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use super::is_lost_since;
use crate::clock::{Micros, SECOND};
use crate::history::{Delivered, Published, Subscribed};
use crate::leaves::rights::Rights;
use crate::leaves::sites::Sites;
use crate::leaves::workload::{EXPIRY_S, GROUP};
use crate::tally::{Excuse, Kind, Promise, Tally};

/// An expiry is counted in whole seconds, and a message may wait for slow syncs after the last look at its age.
const EXPIRY_SLACK: Micros = 4 * SECOND;

/// Faults after which some promises do not hold.
#[derive(Debug, Default)]
pub struct Excuses<'a> {
    pub disks_lost: &'a [(usize, Micros)],
    pub wrong_clocks: &'a [usize],
}

impl Excuses<'_> {
    /// Why a message need not reach a node. `has_filter`: the hub has got the filter of the node's present disk.
    fn of(&self, sites: &Sites, publish: &Published, to: usize, has_filter: bool) -> Excuse {
        let from = sites.clients[publish.client].profile.node;
        let has_wrong_clock = self.wrong_clocks.contains(&from) || self.wrong_clocks.contains(&to);
        let sent = publish.sent.unwrap_or(0);
        if publish.probe {
            None
        } else if [from, to].iter().any(|node| is_lost_since(self.disks_lost, *node, sent)) {
            Some("a lost disk")
        } else if !has_filter && is_lost_since(self.disks_lost, to, 0) {
            Some("a node without the filter")
        } else {
            (publish.expiry_s.is_some() && has_wrong_clock).then_some("a wrong clock")
        }
    }
}

/// Whether the message is meant for the clients of a node that subscribe to it, and lives long enough.
fn is_due(sites: &Sites, publish: &Published, to: usize) -> bool {
    let from = sites.clients[publish.client].profile.node;
    let rights = |leaf| {
        if publish.probe {
            sites.widest_since(leaf, Micros::MAX)
        } else {
            Rights::of(sites.name(leaf), false)
        }
    };
    publish.acked.is_some()
        && !publish.retain
        && (publish.probe || publish.expiry_s != Some(EXPIRY_S))
        && reaches(sites, (from, to), &publish.topic, &rights)
}

/// When a subscription first got a message from another node that was sent after its SUBACK. The hub had the filter by then.
fn propagated(sites: &Sites, subscription: &Subscribed, topic: &str) -> Option<Micros> {
    let (history, granted) = (&sites.history, subscription.granted?);
    let shows_it = |delivery: &&Delivered| {
        let publish = &history.publishes[delivery.number];
        (delivery.client, &*delivery.topic) == (subscription.client, topic)
            && sites.clients[publish.client].profile.node != delivery.node
            && !publish.retain
            && publish.sent > Some(granted)
    };
    history.deliveries.iter().find(shows_it).map(|delivery| delivery.at)
}

const fn staying(promise: Promise) -> Kind {
    Kind { promise, has_moved: false }
}

fn reaches(
    sites: &Sites,
    (from, to): (usize, usize),
    topic: &str,
    rights: &dyn Fn(usize) -> Rights,
) -> bool {
    let goes_up = || from < sites.members || rights(from).sends(topic);
    from == to || (goes_up() && (to < sites.members || rights(to).receives(topic)))
}

pub fn lost(sites: &Sites, excuses: &Excuses<'_>, tally: &mut Tally) -> Vec<String> {
    let (history, mut found) = (&sites.history, Vec::new());
    let (received, mut by_topic) = (history.received(), BTreeMap::<&str, Vec<usize>>::new());
    for (number, publish) in history.publishes.iter().enumerate() {
        by_topic.entry(&publish.topic).or_default().push(number);
    }
    let is_plain = |filter: &str| !filter.starts_with('$');
    for subscription in
        history.subscriptions.iter().filter(|it| it.ended.is_none() && is_plain(&it.filter))
    {
        let (client, to) = (subscription.client, sites.clients[subscription.client].profile.node);
        let matching =
            by_topic.iter().filter(|(topic, _)| pattern_matches(&subscription.filter, topic));
        let with_time = |(topic, numbers): (&&str, &Vec<usize>)| {
            let since = propagated(sites, subscription, topic);
            numbers.iter().map(|number| (*number, since)).collect::<Vec<_>>()
        };
        for (number, since) in matching.flat_map(with_time) {
            let publish = &history.publishes[number];
            let has_filter = since.is_some_and(|since| publish.sent > Some(since));
            if is_due(sites, publish, to)
                && tally
                    .judges(staying(Promise::Arrives), excuses.of(sites, publish, to, has_filter))
                && !received.contains(&(client, number))
            {
                found.push(format!(
                    "LOST m{number} on {} from client-{} to client-{client}",
                    publish.topic, publish.client
                ));
            }
        }
    }
    found
}

/// Judges each delivery of a message that is not retained. Retained messages also reach subscribers by replication.
pub fn deliveries(sites: &Sites, excuses: &Excuses<'_>, tally: &mut Tally) -> Vec<String> {
    let (history, mut found) = (&sites.history, Vec::new());
    let (mut seen, mut newest) = (BTreeSet::new(), BTreeMap::new());
    for delivery in history.deliveries.iter().filter(|it| !history.publishes[it.number].retain) {
        let Delivered { client, session, number, ref topic, .. } = *delivery;
        let publish = &history.publishes[number];
        let (from, to) =
            (sites.clients[publish.client].profile.node, sites.clients[client].profile.node);
        let mut report = |what: &str| {
            found.push(format!(
                "{what} m{number} on {topic} from client-{} at client-{client}",
                publish.client
            ))
        };
        let sent = publish.sent.unwrap_or(0);
        if *topic != publish.topic
            || !reaches(sites, (from, to), topic, &|leaf| sites.widest_since(leaf, sent))
        {
            report("OUTSIDE the shares:");
        }
        if !seen.insert((client, session, number)) {
            if publish.qos != QoS::AtLeastOnce {
                report(if from == to { "RETURNED" } else { "TWICE" });
            }
            continue;
        }
        if publish.qos == QoS::ExactlyOnce {
            tally.judges(staying(Promise::Once), None);
        }
        let has_right_clocks =
            !excuses.wrong_clocks.contains(&from) && !excuses.wrong_clocks.contains(&to);
        let ends = publish
            .acked
            .zip(publish.expiry_s)
            .map(|(acked, expiry_s)| acked + u64::from(expiry_s) * SECOND);
        if has_right_clocks
            && !delivery.dup
            && ends.is_some_and(|ends| delivery.at > ends + EXPIRY_SLACK)
        {
            report("EXPIRED");
        }
        let is_in_group = client >= sites.sites.len() - usize::from(sites.thief.is_some());
        // Later messages overtake one whose expiry a wrong clock leaves open.
        let excuse = (!has_right_clocks && publish.expiry_s.is_some()).then_some("a wrong clock");
        if publish.qos > QoS::AtMostOnce
            && !is_in_group
            && tally.judges(staying(Promise::InOrder), excuse)
        {
            // Any sending of a repeated message counts, as the first may have been lost unacknowledged.
            let newest = newest.entry((client, session, publish.client, &**topic)).or_insert(0);
            match publish.transmissions.iter().find(|it| it.seq > *newest && it.at <= delivery.at) {
                Some(transmission) => *newest = transmission.seq,
                None => report("ORDER"),
            }
        }
    }
    found
}

/// A share group of members gets each message of a leaf, and a message of QoS 2 once.
pub fn group(sites: &Sites, excuses: &Excuses<'_>) -> Vec<String> {
    let history = &sites.history;
    let in_group: Vec<usize> =
        history.subscriptions.iter().filter(|it| it.filter == GROUP).map(|it| it.client).collect();
    let mut counts = BTreeMap::<usize, usize>::new();
    for delivery in history.deliveries.iter().filter(|it| in_group.contains(&it.client)) {
        *counts.entry(delivery.number).or_default() += 1;
    }
    let broken = |(number, publish): (usize, &Published)| {
        let count = counts.get(&number).copied().unwrap_or(0);
        let is_lost = count == 0
            && publish.topic.starts_with("jobs/")
            && is_due(sites, publish, 0)
            && excuses.of(sites, publish, 0, true).is_none();
        let is_twice = count > 1 && publish.qos == QoS::ExactlyOnce;
        (is_lost || is_twice).then(|| {
            format!("SHARED m{number} on {} came {count} times to the group", publish.topic)
        })
    };
    history.publishes.iter().enumerate().filter_map(broken).collect()
}
