//! Shadows are the same everywhere.

use crate::world::World;

/// H1. H2 (versions) is checked during the run.
pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    let prints: Vec<_> = world
        .members()
        .iter()
        .map(|node| node.service().map(outpost_shadow::ShadowService::fingerprint))
        .collect();
    if prints.iter().any(|print| *print != prints[0]) {
        found.push(format!(
            "SHADOWS differ: {:?}",
            prints.iter().map(|p| p.map(|p| p[0])).collect::<Vec<_>>()
        ));
    }
    found
}
