//! Each accepted message passes each rule once: it has one copy, and counts once in a window.

use std::collections::BTreeMap;

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;
use serde_json::Value;

use crate::client::number_in;
use crate::rules::FILTER;
use crate::world::World;

pub fn check(world: &World) -> Vec<String> {
    let (mut found, mut copies) = (Vec::new(), BTreeMap::<usize, usize>::new());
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
        let numbers = copied.iter().filter_map(|payload| number_in(payload.as_bytes()));
        numbers.for_each(|number| *copies.entry(number).or_default() += 1);
    }
    for (number, publish) in world.history.publishes.iter().enumerate() {
        let is_read = publish.qos > QoS::AtMostOnce && pattern_matches(FILTER, &publish.topic);
        let least = usize::from(is_read && publish.acked.is_some() && !publish.clears);
        let is_once = publish.qos == QoS::ExactlyOnce && !publish.is_doubled && !publish.uncertain;
        let most = if is_once { 1 } else { publish.transmissions.len() };
        let count = copies.get(&number).copied().unwrap_or(0);
        if !(least..=most).contains(&count) {
            found.push(format!("RULES copied m{number} {count} times, not {least} to {most}"));
        }
    }
    found
}
