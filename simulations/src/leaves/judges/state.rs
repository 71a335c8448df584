//! Within its share a leaf has the retained messages, shadows and registry rows of the members, and removals stay.

use outpost_shadow::ShadowKey;

use super::is_lost_since;
use crate::clock::Micros;
use crate::leaves::rights::Rights;
use crate::leaves::workload::{Once, Workload, home};
use crate::world::World;

pub fn retained(world: &World, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for once in &workload.retained {
        let holders = holders(world, workload, once.written, &|rights| rights.retains(&once.name));
        let has = |node: usize| {
            let shard = world.nodes[node].shard();
            shard.is_some_and(|shard| {
                shard.retained_message(&once.name, world.now_at(node)).is_some()
            })
        };
        found.extend(judge("RETAINED", workload, once, expected(world, once, &[]), &holders, &has));
    }
    found
}

pub fn shadows(world: &World, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    let state = |node: usize, thing: &str| {
        let (hub, key) = (world.nodes[node].hub()?, ShadowKey::classic(thing));
        let [state, _] = hub.state_and_delta(&key)?;
        Some((state, hub.version_and_home(&key)?.0))
    };
    // The home of a shadow may have been the only node with a write that another node acknowledged.
    let homes = |thing: &str| -> Vec<usize> {
        (0..world.topology.nodes).chain(home(world, thing)).collect()
    };
    for once in &workload.shadows {
        let holders =
            holders(world, workload, once.written, &|rights| rights.has_thing(&once.name));
        let expected = expected(world, once, &homes(&once.name));
        // A leaf keeps a write that it has decided and that its hub has not confirmed, also when its share shrinks.
        let is_former_home =
            |node| home(world, &once.name) == Some(node) && !holders.contains(&node);
        let was_forwarded = |node| {
            world.leaves.watch.as_ref().is_some_and(|it| it.was_forwarded(&once.name, Some(node)))
        };
        found.extend(judge("SHADOW", workload, once, expected, &holders, &|node| {
            state(node, &once.name).is_some() && !(is_former_home(node) && was_forwarded(node))
        }));
    }
    for (thing, section, number) in &workload.updates {
        let holders = holders(world, workload, *number, &|rights| rights.has_thing(thing));
        let states: Vec<_> = holders.iter().map(|node| state(*node, thing)).collect();
        let has_key = states[0]
            .as_ref()
            .is_some_and(|(state, _)| state[section].get(format!("k{number}")).is_some());
        if states.iter().any(|state| *state != states[0]) {
            found.push(format!("SHADOW {thing} differs at {holders:?}: {states:?}"));
        } else if !has_key && is_kept(world, *number, &homes(thing)) {
            found.push(format!("SHADOW {thing} lacks the accepted {section} k{number}"));
        }
    }
    found
}

pub fn registry(world: &World, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for node in 0..workload.honest {
        for key in workload.keys.iter().filter(|key| {
            ![Some(key.writer), key.remover]
                .into_iter()
                .flatten()
                .any(|it| is_lost_since(world, it, key.written))
        }) {
            let is_expected = !key.is_removed && (world.is_member(node) || key.leaf == Some(node));
            if world.site(node).row(&key.key) != is_expected.then_some(&b"hash"[..]) {
                found.push(format!("REGISTRY of node {node} is wrong about {key:?}"));
            }
        }
    }
    for leaf in world.topology.leaves() {
        let name = world.name(leaf);
        let holders = (0..world.topology.nodes).chain((leaf < workload.honest).then_some(leaf));
        let rights = world.widest_since(leaf, Micros::MAX);
        let differs = |node: &usize| world.site(*node).rights_of(name).as_ref() != Some(&rights);
        found.extend(
            holders
                .filter(differs)
                .map(|node| format!("REGISTRY of node {node} has another share for {name}")),
        );
    }
    found
}

/// The nodes that must have what a message has written. What a leaf writes outside its share stays there.
fn holders(
    world: &World,
    workload: &Workload,
    number: usize,
    is_within: &dyn Fn(&Rights) -> bool,
) -> Vec<usize> {
    let has_copy =
        |node: &usize| world.is_member(*node) || is_within(&world.widest_since(*node, Micros::MAX));
    let writer = world.clients[world.history.publishes[number].client].profile.node;
    if has_copy(&writer) { (0..workload.honest).filter(has_copy).collect() } else { vec![writer] }
}

/// Whether a write was acknowledged, and no disk was lost that may have had the only copy.
fn is_kept(world: &World, number: usize, homes: &[usize]) -> bool {
    let publish = &world.history.publishes[number];
    let is_lost = |node: &usize| is_lost_since(world, *node, publish.sent.unwrap_or(0));
    publish.acked.is_some()
        && !is_lost(&world.clients[publish.client].profile.node)
        && !homes.iter().any(is_lost)
}

/// Whether the thing must exist. `None`: either is right.
fn expected(world: &World, once: &Once, homes: &[usize]) -> Option<bool> {
    let last = once.removed.unwrap_or(once.written);
    // The clocks decide between a removal and a write that its node has not seen, and they differ by up to 50 s. A node
    // that has crashed before it answered a removal may have lost the write, and so may a node with another disk.
    let (written, node) = (
        &world.history.publishes[once.written],
        world.clients[world.history.publishes[last].client].profile.node,
    );
    let is_replaced =
        world.history.replacements.iter().any(|(it, at)| *it == node && Some(*at) >= written.sent);
    let is_blind = once.removed.is_some()
        && (once.is_doubled
            || is_replaced
            || is_lost_since(world, node, written.sent.unwrap_or(0))
            || world.history.publishes[last].transmissions.len() > 1);
    (!is_blind && is_kept(world, last, homes)).then_some(once.removed.is_none())
}

fn judge(
    kind: &str,
    workload: &Workload,
    once: &Once,
    expected: Option<bool>,
    holders: &[usize],
    has: &dyn Fn(usize) -> bool,
) -> Option<String> {
    let present: Vec<usize> = (0..workload.honest).filter(|node| has(*node)).collect();
    let is_right = (present == holders && expected != Some(false))
        || (present.is_empty() && expected != Some(true));
    (!is_right).then(|| {
        format!(
            "{kind} {once:?} is at {present:?}; its holders are {holders:?}, expected {expected:?}"
        )
    })
}
