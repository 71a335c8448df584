//! The promises of hubs and leaves, judged at rest.

mod state;

use std::collections::BTreeSet;

use outpost_chaos::judge::Terms;
use outpost_model::QoS;

use super::thief::STOLEN;
use super::watch::contains;
use super::workload::Workload;
use crate::clock::{Micros, SECOND};
use crate::faults::WALL_OFF_MS;
use crate::profile::Role;
use crate::world::World;

/// An expiry is counted in whole seconds, and a message may wait for slow syncs after the last look at its age.
const EXPIRY_SLACK: Micros = 4 * SECOND;

/// The violations of each promise. The judge of all runs has losses, repeats of QoS 2 and the order.
pub fn judge(world: &World, terms: &Terms) -> Vec<Vec<String>> {
    let Some(workload) = &world.leaves.workload else { return Vec::new() };
    vec![
        deliveries(world),
        state::retained(world, terms, workload),
        state::shadows(world, terms, workload),
        state::registry(world, terms, workload),
        disks(world, workload),
        members(world),
    ]
}

/// Whether a node has lost a part of its disk at or after a time.
fn is_lost_since(world: &World, node: usize, since: Micros) -> bool {
    world.history.losses().any(|it| it.fault.node() == node && it.began >= since)
}

/// No message arrives outside the shares or after its expiry, and none of QoS 0 comes back to its leaf.
fn deliveries(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for delivery in history.deliveries.iter().filter(|it| !history.publishes[it.number].retain) {
        let client = delivery.client;
        let number = delivery.number;
        let publish = &history.publishes[delivery.number];
        let mut report = |what: &str| {
            found.push(format!(
                "{what} m{number} on {} from client-{} at client-{client}",
                publish.topic, publish.client
            ));
        };
        let sent = publish.sent.unwrap_or(0);
        if !world.is_within(publish, delivery.node, &|leaf| world.widest_since(leaf, sent)) {
            report("OUTSIDE the shares:");
        }
        if !seen.insert((client, delivery.session, number)) {
            if publish.qos == QoS::AtMostOnce
                && !publish.is_will
                && world.clients[client].profile.role == Role::SiteDevice
            {
                report("ECHO");
            }
            continue;
        }
        let ends =
            publish.acked.zip(publish.expiry_s).map(|(acked, s)| acked + u64::from(s) * SECOND);
        if !world.has_wrong_clock(publish, client)
            && !delivery.dup
            && ends.is_some_and(|ends| delivery.at > ends + EXPIRY_SLACK)
        {
            report("EXPIRED");
        }
    }
    found
}

/// No honest disk has a word of the thief, and no leaf's disk has a word from outside the leaf's share.
fn disks(world: &World, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for node in 0..workload.honest {
        let mut words = if world.is_member(node) {
            vec!["local".to_owned()]
        } else {
            world.foreign_words(node, world.clock.now())
        };
        // The share may have been wide before.
        words.retain(|word| !word.starts_with("news") && !word.starts_with("extra"));
        words.push(STOLEN.to_owned());
        for ((space, key), value) in world.nodes[node].disk.rows() {
            let row = [&key[..], b" ", &value[..]].concat();
            if let Some(word) = words.iter().find(|word| contains(&row, word)) {
                found.push(format!(
                    "DISK of node {node} has {word:?} in {space:?}: {}",
                    row.escape_ascii()
                ));
            }
        }
    }
    found
}

/// No leaf has moved a member's clock far, made it forget a node, or got into its directory of sessions.
fn members(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    let latest_ms = world.clock.seen_with(0).wall_ms + WALL_OFF_MS + 60_000;
    for node in world.members() {
        let (Some(shard), Some(hub), name) = (node.shard(), node.service(), &node.name) else {
            continue;
        };
        if hub.hlc_floor().ms() > latest_ms {
            found.push(format!("CLOCK of {name} is at {}", hub.hlc_floor().ms()));
        }
        if world.is_untouched(node.index) && !shard.forgotten_nodes().is_empty() {
            found.push(format!("FORGOTTEN nodes at {name}: {:?}", shard.forgotten_nodes()));
        }
        for leaf in &world.nodes[world.topology.leaves()] {
            let sessions = shard.sessions_at(leaf.id, "", 1);
            found.extend(
                sessions.first().map(|it| format!("DIRECTORY of {name} has {it:?} of a leaf")),
            );
        }
    }
    found
}
