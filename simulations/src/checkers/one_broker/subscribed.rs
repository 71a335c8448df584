//! SUBACK means subscribed: a calm cluster delivers every later message and will, to clean and persistent sessions.

use std::collections::BTreeSet;

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::clock::Micros;
use crate::history::{History, Subscribed};
use crate::maintain::calm::TRANSIT;
use crate::world::World;

pub(super) fn check_messages(world: &World) -> Vec<String> {
    let history = &world.history;
    let got = history.received();
    let mut found = Vec::new();
    for (number, publish) in history.publishes.iter().enumerate() {
        let (Some(sent), Some(acked)) = (publish.sent, publish.acked) else { continue };
        if sent < TRANSIT {
            continue; // the first links are still coming up
        }
        // A later value of a retained topic may take the place of this one.
        if publish.retain || !history.calm.covers(sent, acked + TRANSIT) {
            continue;
        }
        for subscription in receivers(history, &publish.topic, sent, acked + TRANSIT) {
            if !got.contains(&(subscription.client, number))
                && world.is_among_members(publish, subscription.client)
                && publish.expiry_s.is_none()
            {
                found.push(format!(
                    "MISSED m{number} on {}, sent at {sent} by client-{}, after the SUBACK of client-{} at {:?}",
                    publish.topic, publish.client, subscription.client, subscription.granted
                ));
            }
        }
    }
    found
}

/// A will is published when its connection ends without DISCONNECT: by a cut, a takeover, a drain or an orderly stop.
pub(super) fn check_wills(world: &World) -> Vec<String> {
    let history = &world.history;
    let got = history.received();
    let mut found = Vec::new();
    for (link, connection) in &history.connections {
        if connection.admitted.is_none() || connection.has_left {
            continue;
        }
        let (Some(number), Some(closed)) = (connection.will, connection.closed) else { continue };
        let will = &history.publishes[number];
        let until = closed + TRANSIT;
        let is_orderly = connection.is_stopped && history.calm.is_before_accidents(until);
        let is_calm =
            history.calm.covers(connection.began, if is_orderly { closed } else { until });
        // Between nodes whose clocks differ, a takeover may seem late, and the will is skipped.
        let next = history.connections.get(&(link.0, link.1 + 1));
        let may_seem_late =
            !world.maintenance.has_true_clocks && next.is_some_and(|next| next.began <= closed);
        if will.retain || will.qos == QoS::AtMostOnce || !is_calm || may_seem_late {
            continue;
        }
        for subscription in receivers(history, &will.topic, closed, until) {
            // A session that is not complete at its node may depend on the node that stops.
            let moves = &world.clients[subscription.client].roaming.moves;
            let is_moving = is_orderly && moves.iter().any(|span| span.touches(closed, until));
            if !got.contains(&(subscription.client, number))
                && !is_moving
                && world.is_among_members(will, subscription.client)
            {
                found.push(format!(
                    "NO WILL m{number} of client-{}, closed at {closed}, for client-{}",
                    will.client, subscription.client
                ));
            }
        }
    }
    found
}

/// QoS 2 arrives once over orderly stops, drains and moves, unless its client returns to a node that has no link yet.
pub(super) fn check_once(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut first = BTreeSet::new();
    let mut found = Vec::new();
    for delivery in history.deliveries.iter().filter(|d| d.qos == QoS::ExactlyOnce && !d.retain) {
        let is_first = first.insert((delivery.client, delivery.session, delivery.number));
        let mut returns = history.connections_of(delivery.client).skip(1);
        if !is_first
            && !returns.any(|(_, c)| c.is_unlinked && c.began <= delivery.at)
            && history.calm.is_before_accidents(delivery.at)
            && !history.publishes[delivery.number].is_doubled
        {
            found.push(format!(
                "TWICE without a fault: m{} with QoS 2 at client-{}",
                delivery.number, delivery.client
            ));
        }
    }
    found
}

/// The subscriptions to which one broker would deliver a message that it accepts in this period.
fn receivers<'a>(
    history: &'a History,
    topic: &'a str,
    from: Micros,
    to: Micros,
) -> impl Iterator<Item = &'a Subscribed> {
    history.subscriptions.iter().filter(move |subscription| {
        let is_stored = subscription.durable && subscription.ended.is_none();
        let stays = || {
            subscription.ended.is_none_or(|ended| ended > to)
                && history.connections_of(subscription.client).any(|(_, c)| c.covers(from, to))
        };
        subscription.qos > QoS::AtMostOnce
            && subscription.granted.is_some_and(|granted| granted <= from)
            && pattern_matches(&subscription.filter, topic)
            && (is_stored || stays())
    })
}
