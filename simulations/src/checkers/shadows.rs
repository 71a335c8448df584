//! Shadows are the same everywhere, and every accepted write is there.

use outpost_shadow::ShadowKey;
use serde_json::Value;

use crate::restoring::Lost;
use crate::world::World;

/// H1, and no accepted write is lost. H2 (versions) is checked during the run.
pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    let prints: Vec<_> = world
        .members()
        .iter()
        .map(|node| node.hub().map(outpost_shadow::Hub::fingerprint))
        .collect();
    if prints.iter().any(|print| *print != prints[0]) {
        found.push(format!(
            "SHADOWS differ: {:?}",
            prints.iter().map(|p| p.map(|p| p[0])).collect::<Vec<_>>()
        ));
    }
    for (number, write) in world.history.shadow_writes.iter().filter(|(_, write)| write.accepted) {
        let was_decided_on = |lost: &Lost| {
            let mut forwarded = write.forwarded.iter();
            forwarded.any(|(node, at)| *node == lost.node && (lost.from..=lost.to).contains(at))
        };
        if world.history.is_taken_back(&world.history.publishes[*number])
            || world.history.lost.iter().any(was_decided_on)
        {
            continue;
        }
        for node in world.members() {
            let key = ShadowKey::classic(&write.thing);
            let document = node.hub().and_then(|hub| hub.document(&key, world.now_at(node.index)));
            let document: Value =
                document.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default();
            if document["state"][write.section].get(&write.key).is_none() {
                found.push(format!(
                    "SHADOW {} at node {}: accepted {} {} is not there",
                    write.thing, node.index, write.section, write.key
                ));
            }
        }
    }
    found
}
