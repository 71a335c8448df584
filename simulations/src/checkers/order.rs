//! A client's messages on one topic arrive in order, apart from duplicates.

use std::collections::{BTreeMap, BTreeSet};

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::clock::{Micros, SECOND};
use crate::history::{Delivered, History};
use crate::moved::Hop;
use crate::tally::{Excuse, Promise, Tally};
use crate::world::World;

/// Receiver and its session, publisher and its node, topic, QoS as published.
type Flow<'a> = (usize, u32, (usize, usize), &'a str, QoS);

/// The hops of a delivery with its session, the node that has sent it to the client, and whether that node had its own copy first.
type Way<'a> = (&'a [Hop], usize, bool);

/// MQTT 5, §4.6, for QoS 1 and 2: first copies arrive in sending order.
pub fn check(world: &World, tally: &mut Tally) -> Vec<String> {
    let (history, mut found) = (&world.history, Vec::new());
    for deliveries in flows(world, tally).into_values() {
        // The last transmission that has arrived: of all, and on each way of a message that may be overtaken.
        let mut newest: BTreeMap<Option<Way<'_>>, (u64, usize)> = BTreeMap::new();
        for delivery in &deliveries {
            let own_way =
                may_be_overtaken(world, delivery, &deliveries).then(|| way(history, delivery));
            let kind = world.clients[delivery.client].roaming.kind(Promise::InOrder);
            tally.judges(kind, own_way.map(|_| "two ways during a move"));
            // Any sending of a repeated message counts, as the first may have been refused or lost unacknowledged.
            let (publish, newest) =
                (&history.publishes[delivery.number], newest.entry(own_way).or_default());
            match publish.transmissions.iter().find(|it| it.seq > newest.0 && it.at <= delivery.at)
            {
                Some(transmission) => *newest = (transmission.seq, delivery.number),
                None => found.push(format!(
                    "ORDER client-{} got m{} after m{} on {} (QoS {})",
                    delivery.client, delivery.number, newest.1, publish.topic, publish.qos as u8
                )),
            }
        }
    }
    found
}

/// The first copies without an excuse, in the order of their arrival.
fn flows<'a>(world: &'a World, tally: &mut Tally) -> BTreeMap<Flow<'a>, Vec<&'a Delivered>> {
    let (mut seen, mut flows) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
    for delivery in world.history.deliveries.iter().filter(|d| !d.retain) {
        let publish = &world.history.publishes[delivery.number];
        if publish.is_will || publish.qos == QoS::AtMostOnce || !was_there(world, delivery) {
            continue;
        }
        // A duplicate may be late. A QoS 0 delivery may be missing, but counts as a first copy. It
        // is not queued, so it may overtake messages of a replaced subscription with a higher QoS.
        let is_first = seen.insert((delivery.client, delivery.session, delivery.number));
        if !is_first || delivery.qos == QoS::AtMostOnce {
            continue;
        }
        let excuse = excuse(world, delivery);
        if let Some(node) = publish.reached_only().filter(|_| excuse.is_none()) {
            let from = (publish.client, node);
            let flow = (delivery.client, delivery.session, from, &*publish.topic, publish.qos);
            flows.entry(flow).or_default().push(delivery);
        } else {
            tally.judges(world.clients[delivery.client].roaming.kind(Promise::InOrder), excuse);
        }
    }
    flows
}

/// Whether a later message took another way to a moving session, while this one was still travelling.
fn may_be_overtaken(world: &World, delivery: &Delivered, flow: &[&Delivered]) -> bool {
    let history = &world.history;
    let publish = &history.publishes[delivery.number];
    let moved = history
        .moved
        .get(&(delivery.client, delivery.number))
        .and_then(|it| it.times.last().copied());
    let arrived = moved.max(publish.crossed).max(publish.acked).unwrap_or(delivery.at) + TRANSIT;
    let overtakes = |later: &&Delivered| {
        later.number > delivery.number
            && history.publishes[later.number].sent <= Some(arrived)
            && way(history, later) != way(history, delivery)
            && (is_on_its_way(world, delivery) || is_on_its_way(world, later))
    };
    !world.clients[delivery.client].roaming.moves.is_empty() && flow.iter().any(overtakes)
}

/// Hops after the delivery are those of a second copy.
fn way<'a>(history: &'a History, delivery: &Delivered) -> Way<'a> {
    let moved = history.moved.get(&(delivery.client, delivery.number));
    let hops = moved.map(|it| &it.hops[..it.times.partition_point(|at| *at <= delivery.at)]);
    let hops = hops.unwrap_or_default();
    let first_hop = hops
        .iter()
        .position(|hop| hop.to == delivery.node)
        .zip(moved)
        .map(|(at, moved)| moved.times[at]);
    let own = history.came_directly.get(&(delivery.number, delivery.node));
    (hops, delivery.node, own.zip(first_hop).is_some_and(|(own, hop)| *own < hop))
}

fn excuse(world: &World, delivery: &Delivered) -> Excuse {
    let (history, roaming) = (&world.history, &world.clients[delivery.client].roaming);
    let publish = &history.publishes[delivery.number];
    if publish.reached_only().is_none() {
        Some("a publisher at two nodes")
    } else if history.is_taken_twice(publish)
        || history.may_come_again(delivery)
        || (!history.lost.is_empty()
            && roaming.may_repeat(publish.sent.unwrap_or_default(), delivery.at))
    {
        Some("a lost disk")
    } else {
        let healed = is_healed(world, delivery).then_some("a retained message from a third node");
        healed.or(world.excuse_of_clocks(publish, delivery.client))
    }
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
    world.clients[delivery.client].roaming.moves.iter().any(|span| {
        let until = if span.moved_again { delivery.at } else { taken };
        span.touches(sent, until)
    })
}
