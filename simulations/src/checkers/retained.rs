//! All nodes have the same retained messages, without tombstones.

use std::collections::BTreeMap;

use outpost_actors::record::decode_retained;
use outpost_store::Space;

use crate::world::World;

type Slots = BTreeMap<String, (u64, u64, Vec<u8>)>;

pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    let all: Vec<Slots> =
        (0..world.topology.nodes).map(|node| slots(world, node, &mut found)).collect();
    for (node, slots) in all.iter().enumerate().skip(1) {
        if *slots != all[0] {
            let topic = slots
                .keys()
                .chain(all[0].keys())
                .find(|topic| slots.get(*topic) != all[0].get(*topic));
            let topic = topic.cloned().unwrap_or_default();
            found.push(format!(
                "RETAINED {topic} differs: node 0 has {:?}, node {node} has {:?}",
                all[0].get(&topic),
                slots.get(&topic)
            ));
        }
    }
    found
}

fn slots(world: &World, node: usize, found: &mut Vec<String>) -> Slots {
    let mut slots = Slots::new();
    for ((space, key), value) in world.nodes[node].disk.rows() {
        if space == Space::Retained {
            match decode_retained(&key, &value) {
                Ok((entry, _)) => match entry.message {
                    Some(message) => {
                        let payload = message.payload.to_vec();
                        slots.insert(entry.topic, (entry.stamp.0, entry.node.0, payload));
                    }
                    None if world.has_leaves() => {} // a leaf that is away has not confirmed it
                    None => found.push(format!(
                        "RETAINED node {node} still remembers that {} was removed",
                        entry.topic
                    )),
                },
                Err(error) => found.push(error.to_string()),
            }
        }
    }
    slots
}
