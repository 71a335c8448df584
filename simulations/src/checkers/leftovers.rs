//! At rest no delivery is owed, in memory or on disk: a leftover would stay for ever.

use std::collections::BTreeSet;

use outpost_store::Space;

use crate::world::World;

/// Rows are deleted when their last receiver is done.
pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    // A hub keeps messages for the leaves that are away.
    for node in world.members().iter().filter(|node| !world.topology.is_hub(node.index)) {
        let Some(stats) = node.stats() else { continue };
        let rows = node.disk.rows();
        // Messages for a lost store are held for longer than a run. Their keys have one byte more than those of an outbox.
        let held = rows.keys().filter(|(space, key)| *space == Space::Outbox && key.len() == 17);
        let holders: BTreeSet<&[u8]> = held.clone().map(|(_, key)| &key[..8]).collect();
        let held: BTreeSet<&[u8]> =
            held.filter(|_| stats.custody.lost_stores > 0).map(|(_, key)| &key[8..16]).collect();
        let is_held = |space: Space, key: &[u8]| {
            if let (Space::Queues, Some(summary)) = (space, key.strip_prefix(&[0; 8])) {
                // The totals, and the count of a body that is held for several stores.
                let is_count = summary[0] == 2 && held.contains(&summary[9..]);
                // The index and the head of held messages.
                let is_index = summary[0] == 3 && held.contains(&summary[9..]);
                let is_head = summary[0] == 5 && holders.contains(&summary[1..]);
                return is_count || is_index || is_head || (summary == [1] && !held.is_empty());
            }
            let is_row = space == Space::Messages || (space == Space::Outbox && key.len() == 17);
            is_row && key.get(8..16).is_some_and(|number| held.contains(number))
        };
        if stats.outbox > 0
            || stats.bodies > held.len()
            || stats.queued > 0
            || stats.queues_full > 0
        {
            found.push(format!(
                "LEFT at node {}: outbox {}, bodies {}, queued {}, full queues {}",
                node.index, stats.outbox, stats.bodies, stats.queued, stats.queues_full
            ));
        }
        for space in [Space::Messages, Space::Queues, Space::Outbox] {
            let mut left = rows.keys().filter(|(its, key)| {
                *its == space && !is_given_up(world, space, key) && !is_held(space, key)
            });
            if let Some((_, first)) = left.next() {
                let count = left.count() + 1;
                found.push(format!(
                    "LEFT on the disk of node {}: {count} rows of {}, the first {}",
                    node.index,
                    space.name(),
                    first.escape_ascii()
                ));
            }
        }
    }
    found
}

/// The packet id of a QoS 2 publish that its client abandoned after a CONNACK without a session. It
/// ends with the session.
fn is_given_up(world: &World, space: Space, key: &[u8]) -> bool {
    let is_received_id = space == Space::Queues && key.get(8) == Some(&1);
    is_received_id && world.clients.iter().any(|client| client.may_hold_ids(&world.history))
}
