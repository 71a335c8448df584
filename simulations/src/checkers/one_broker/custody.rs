//! Messages that waited for a destroyed node reach the clients that have subscribed again at another node.

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::clock::Micros;
use crate::history::{History, Published};
use crate::maintain::calm::TRANSIT;
use crate::maintain::destroyed::Destroyed;
use crate::world::World;

/// Judges a destroyed disk that was the only accident until its node was forgotten.
pub(super) fn check(world: &World) -> Vec<String> {
    let history = &world.history;
    let got = history.received();
    let mut found = Vec::new();
    for destroyed in &history.destroyed {
        let Some(forgotten) = destroyed.forgotten else { continue };
        if !history.calm.has_one_accident(forgotten + TRANSIT) {
            continue;
        }
        for (index, stored_at) in &destroyed.subscriptions {
            let subscription = &history.subscriptions[*index];
            if subscription.granted.is_none_or(|granted| granted + TRANSIT > forgotten)
                || subscription.ended.is_some()
                || subscription.qos == QoS::AtMostOnce
                || !was_at_rest(world, subscription.client, destroyed)
            {
                continue;
            }
            for (number, publish) in waiting(history, destroyed.at) {
                if publish.only_node().is_some_and(|node| {
                    stored_at.contains(&node)
                        && !was_emptied(history, node, (destroyed.at, publish))
                }) && pattern_matches(&subscription.filter, &publish.topic)
                    && !got.contains(&(subscription.client, number))
                    && !history.is_taken_back(publish)
                {
                    found.push(format!(
                        "ORPHANED m{number} on {} waited for the destroyed node {} and never reached client-{}",
                        publish.topic, destroyed.node, subscription.client
                    ));
                }
            }
        }
    }
    found
}

/// Whether a node lost its own disk, and with it the subscription, between the first loss and a message.
fn was_emptied(history: &History, node: usize, (since, publish): (Micros, &Published)) -> bool {
    let between = since + 1..=publish.sent.unwrap_or_default();
    history.destroyed.iter().any(|later| later.node == node && between.contains(&later.at))
}

/// Whether a session had been at its node long enough for all nodes to know that.
fn was_at_rest(world: &World, client: usize, destroyed: &Destroyed) -> bool {
    let mut moves = world.clients[client].roaming.moves.iter();
    !moves.any(|span| span.touches(destroyed.replicated_until, destroyed.at))
}

fn waiting(history: &History, since: Micros) -> impl Iterator<Item = (usize, &Published)> {
    history.publishes.iter().enumerate().filter(move |(_, publish)| {
        !publish.retain
            && publish.expiry_s.is_none()
            && publish.acked.is_some()
            && publish.sent.is_some_and(|sent| sent > since)
    })
}
