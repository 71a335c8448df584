//! A client's messages on one topic arrive in order, apart from duplicates.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::clock::{Micros, SECOND};
use crate::history::Delivered;
use crate::world::World;

/// Receiver and its session, publisher and its node, topic, QoS as published.
type Flow<'a> = (usize, u32, (usize, usize), &'a str, QoS);

/// D4 (MQTT 5, §4.6), for QoS 1 and 2: first copies arrive in sending order. Any sending of a
/// repeated message counts, as the first may have been refused or lost unacknowledged.
pub fn check(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut flows: BTreeMap<Flow<'_>, (BTreeSet<usize>, u64)> = BTreeMap::new();
    let mut found = Vec::new();
    for delivery in history.deliveries.iter().filter(|d| !d.retain) {
        let publish = &history.publishes[delivery.number];
        if publish.is_will || publish.qos == QoS::AtMostOnce || !was_there(world, delivery) {
            continue;
        }
        // A publisher that changed nodes has two paths to its receivers.
        let Some(node) = publish.only_node().filter(|_| !is_on_its_way(world, delivery)) else {
            continue;
        };
        let from = (publish.client, node);
        let flow = (delivery.client, delivery.session, from, &*publish.topic, publish.qos);
        let (seen, newest) = flows.entry(flow).or_default();
        // A duplicate may be late. A QoS 0 delivery may be missing, but counts as a first copy. It
        // is not queued, so it may overtake messages of a replaced subscription with a higher QoS.
        let is_first = seen.insert(delivery.number);
        if !is_first || delivery.qos == QoS::AtMostOnce || is_healed(world, delivery) {
            continue;
        }
        let transmission =
            publish.transmissions.iter().find(|s| s.seq > *newest && s.at <= delivery.at);
        match transmission {
            Some(transmission) => *newest = transmission.seq,
            None => found.push(format!(
                "ORDER client-{} got m{} after a later one on {} (QoS {})",
                delivery.client, delivery.number, publish.topic, publish.qos as u8
            )),
        }
    }
    found
}

/// Whether the receiver subscribed before the message was sent, outside a share group. Members get
/// only some messages, and those of a departed member late.
fn was_there(world: &World, delivery: &Delivered) -> bool {
    let sent = world.history.publishes[delivery.number].sent.unwrap_or_default();
    world.history.subscriptions.iter().any(|subscription| {
        subscription.client == delivery.client
            && subscription.granted.is_some_and(|granted| granted < sent)
            && subscription.ended.is_none_or(|ended| ended > delivery.at)
            && pattern_matches(&subscription.filter, &delivery.topic)
    })
}

/// Whether a clean session got a retained message while the message still waited in an outbox. The session gets the latest
/// value from a third node during a cut, and older messages may follow when the link returns.
fn is_healed(world: &World, delivery: &Delivered) -> bool {
    let publish = &world.history.publishes[delivery.number];
    let profile = &world.clients[delivery.client].profile;
    publish.retain
        && !profile.durable
        && publish.crossed.is_some_and(|crossed| crossed > delivery.at + TRANSIT / 2)
}

/// Between healthy nodes, with room for slow disks.
const TRANSIT: Micros = SECOND;

/// Whether the message was published or in transit while its receiver's session moved, which may
/// reorder it. Queued messages may also be reordered if the client moved again before receiving
/// all.
fn is_on_its_way(world: &World, delivery: &Delivered) -> bool {
    let publish = &world.history.publishes[delivery.number];
    let sent = publish.sent.unwrap_or_default();
    // Its node took it somewhere in between.
    let taken = publish.acked.map_or(delivery.at, |acked| acked + TRANSIT);
    // During a cut it waited in an outbox for longer.
    let taken = taken.max(publish.crossed.unwrap_or(0));
    if !world.history.lost.is_empty() && super::exactly_once::is_ambiguous(world, delivery) {
        return true;
    }
    world.clients[delivery.client].roaming.moves.iter().any(|span| {
        let until = if span.moved_again { delivery.at } else { taken };
        span.touches(sent, until)
    })
}
