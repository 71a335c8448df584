//! A subscriber has seen the retained value of each topic last, and once, also when the value changed during a cut.

use std::collections::BTreeMap;

use outpost_model::topic::pattern_matches;

use crate::client::Client;
use crate::maintain::{WATCHED, status_topic};
use crate::profile::Role;
use crate::workload::RETAINED;
use crate::world::World;

pub(super) fn inspect(world: &World) -> Vec<String> {
    let with_role = |role| world.clients.iter().filter(move |client| client.profile.role == role);
    let mut found = Vec::new();
    for watcher in with_role(Role::Watcher).filter(|watcher| has_missed_nothing(world, watcher)) {
        let (client, node) = (watcher.profile.index, watcher.profile.node);
        let statuses = with_role(Role::Device).map(|device| status_topic(device.profile.index));
        // A persistent session misses QoS 0 while its client is away, and does not subscribe again.
        let others = RETAINED.into_iter().filter(|_| !watcher.profile.durable).map(str::to_owned);
        for topic in statuses.chain(others) {
            if !WATCHED.iter().any(|filter| pattern_matches(filter, &topic)) {
                continue;
            }
            let last = world.history.seen.iter().rev().find(|seen| {
                (seen.link.0, seen.session) == (client, watcher.session) && seen.topic == topic
            });
            let (seen, retained) =
                (last.and_then(|seen| seen.number), world.retained_at(node, &topic));
            if seen != retained {
                found.push(format!(
                    "STALE client-{client} saw {seen:?} last on {topic}, but its node {node} retains {retained:?}"
                ));
            }
        }
    }
    found
}

/// Whether a watcher is connected and subscribed, with a session that has neither moved nor been lost.
fn has_missed_nothing(world: &World, watcher: &Client) -> bool {
    let is_intact = !watcher.roaming.has_moved && !world.history.has_lost_disk();
    let last = world.history.connections_of(watcher.profile.index).next_back();
    last.is_some_and(|(_, connection)| connection.is_open())
        && watcher.is_welcomed()
        && watcher.is_idle()
        && (is_intact || !watcher.profile.durable)
}

/// A retained message that was sent once does not arrive twice in a row on one connection.
pub(super) fn check_repeats(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut last = BTreeMap::new();
    let mut found = Vec::new();
    for seen in &history.seen {
        let news = seen.number.filter(|_| seen.is_news);
        let before = last.insert((seen.link, &seen.topic), news);
        let Some(number) = news.filter(|_| before == Some(news)) else { continue };
        let (publish, watcher) = (&history.publishes[number], &world.clients[seen.link.0]);
        let has_moved = watcher.profile.durable && watcher.roaming.has_moved;
        // Lines 5 and 10 of the contract allow these repeats.
        let may_repeat = history.has_lost_disk()
            || (publish.is_will && !history.calm.is_before_accidents(u64::MAX));
        if publish.retain && publish.transmissions.len() == 1 && !has_moved && !may_repeat {
            found.push(format!(
                "REPEATED m{number} on {} came twice to client-{}",
                seen.topic, seen.link.0
            ));
        }
    }
    found
}
