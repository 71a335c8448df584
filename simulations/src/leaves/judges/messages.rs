//! Messages within the shares arrive: none lost, once at QoS 2, in the order of their topic, and not after their expiry.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use super::is_lost_since;
use crate::clock::{Micros, SECOND};
use crate::history::{Delivered, Published};
use crate::leaves::rights::Rights;
use crate::leaves::sites::Sites;
use crate::leaves::workload::{EXPIRY_S, GROUP};

/// An expiry is counted in whole seconds, and a message may wait for slow syncs after the last look at its age.
const EXPIRY_SLACK: Micros = 4 * SECOND;

/// Faults after which some promises do not hold.
#[derive(Debug, Default)]
pub struct Excuses<'a> {
    pub disks_lost: &'a [(usize, Micros)],
    pub wrong_clocks: &'a [usize],
}

impl Excuses<'_> {
    /// Whether the message must reach the clients of a node that subscribe to it.
    fn is_owed(&self, sites: &Sites, publish: &Published, to: usize) -> bool {
        let from = sites.clients[publish.client].profile.node;
        let has_wrong_clock = self.wrong_clocks.contains(&from) || self.wrong_clocks.contains(&to);
        // The session of a new disk subscribes again at a time that the hub's absence decides.
        let is_excused = is_lost_since(self.disks_lost, from, publish.sent.unwrap_or(0))
            || is_lost_since(self.disks_lost, to, 0)
            || publish.expiry_s.is_some_and(|expiry_s| expiry_s == EXPIRY_S || has_wrong_clock);
        let rights = |leaf| {
            if publish.probe {
                sites.widest_since(leaf, Micros::MAX)
            } else {
                Rights::of(sites.name(leaf), false)
            }
        };
        publish.acked.is_some()
            && !publish.retain
            && (publish.probe || !is_excused)
            && reaches(sites, (from, to), &publish.topic, &rights)
    }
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

pub fn lost(sites: &Sites, excuses: &Excuses<'_>) -> Vec<String> {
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
        for &number in matching.flat_map(|(_, numbers)| numbers) {
            let publish = &history.publishes[number];
            if !received.contains(&(client, number)) && excuses.is_owed(sites, publish, to) {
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
pub fn deliveries(sites: &Sites, excuses: &Excuses<'_>) -> Vec<String> {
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
        let keeps_order = !is_in_group && (has_right_clocks || publish.expiry_s.is_none());
        if publish.qos > QoS::AtMostOnce && keeps_order {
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
        let is_lost =
            count == 0 && publish.topic.starts_with("jobs/") && excuses.is_owed(sites, publish, 0);
        let is_twice = count > 1 && publish.qos == QoS::ExactlyOnce;
        (is_lost || is_twice).then(|| {
            format!("SHARED m{number} on {} came {count} times to the group", publish.topic)
        })
    };
    history.publishes.iter().enumerate().filter_map(broken).collect()
}
