//! The windows of a node count as many messages as its other rule has copied.

use serde_json::Value;

use crate::world::World;

pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for node in &world.nodes {
        let Some(rules) = &node.rules else { return found };
        let parse = |json: &Vec<u8>| serde_json::from_slice(json).expect("a result is JSON");
        let results: Vec<Value> = rules.archive.values().map(parse).collect();
        let copied: Vec<&str> =
            results.iter().filter_map(|result| result["copy"].as_str()).collect();
        let counted: u64 = results.iter().filter_map(|result| result["n"].as_u64()).sum();
        if counted != copied.len() as u64 {
            found.push(format!(
                "RULES of node {}: {counted} counted, {} copied",
                node.index,
                copied.len()
            ));
        }
    }
    found
}
