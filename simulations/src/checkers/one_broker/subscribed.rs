//! SUBACK means subscribed: a calm cluster delivers every later will, to clean and persistent sessions.

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::clock::Micros;
use crate::history::{History, Subscribed};
use crate::maintain::calm::TRANSIT;
use crate::world::World;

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
        if will.retain
            || will.qos == QoS::AtMostOnce
            || !is_calm
            || may_seem_late
            || history.has_lost_disk()
        {
            continue;
        }
        for subscription in receivers(history, &will.topic, closed, until) {
            if !got.contains(&(subscription.client, number))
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
