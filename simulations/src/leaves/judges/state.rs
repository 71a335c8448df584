//! Within its share a leaf has the retained messages, shadows and registry rows of the members, and removals stay.

use outpost_shadow::ShadowKey;

use super::is_lost_since;
use crate::clock::Micros;
use crate::leaves::rights::Rights;
use crate::leaves::sites::Sites;
use crate::leaves::workload::{Once, Workload, home};

pub fn retained(sites: &Sites, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for once in &workload.retained {
        let holders = holders(sites, workload, once.written, &|rights| rights.retains(&once.name));
        let has = |node: usize| {
            let shard = sites.sites[node].node.shard();
            shard.is_some_and(|shard| {
                shard.retained_message(&once.name, sites.now_at(node)).is_some()
            })
        };
        found.extend(judge(
            "RETAINED",
            workload,
            once,
            expected(sites, workload, once, None),
            &holders,
            &has,
        ));
    }
    found
}

pub fn shadows(sites: &Sites, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    let state = |node: usize, thing: &str| {
        let (hub, key) = (sites.sites[node].node.hub()?, ShadowKey::classic(thing));
        let [state, _] = hub.state_and_delta(&key)?;
        Some((state, hub.version_and_home(&key)?.0))
    };
    // A leaf that is the home of a shadow may have been the only one with a write that another node acknowledged.
    let home = |thing: &str| home(sites, thing);
    for once in &workload.shadows {
        let holders =
            holders(sites, workload, once.written, &|rights| rights.has_thing(&once.name));
        let expected = expected(sites, workload, once, home(&once.name));
        found.extend(judge("SHADOW", workload, once, expected, &holders, &|node| {
            state(node, &once.name).is_some()
        }));
    }
    for (thing, section, number) in &workload.updates {
        let holders = holders(sites, workload, *number, &|rights| rights.has_thing(thing));
        let states: Vec<_> = holders.iter().map(|node| state(*node, thing)).collect();
        let has_key = states[0]
            .as_ref()
            .is_some_and(|(state, _)| state[section].get(format!("k{number}")).is_some());
        if states.iter().any(|state| *state != states[0]) {
            found.push(format!("SHADOW {thing} differs at {holders:?}: {states:?}"));
        } else if !has_key && is_kept(sites, workload, *number, home(thing)) {
            found.push(format!("SHADOW {thing} lacks the accepted {section} k{number}"));
        }
    }
    found
}

pub fn registry(sites: &Sites, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for node in 0..workload.honest {
        for key in workload
            .keys
            .iter()
            .filter(|key| !is_lost_since(&workload.disks_lost, key.writer, key.written))
        {
            let is_expected = !key.is_removed && (node < sites.members || key.leaf == Some(node));
            if sites.sites[node].row(&key.key) != is_expected.then_some(&b"hash"[..]) {
                found.push(format!("REGISTRY of node {node} is wrong about {key:?}"));
            }
        }
    }
    for leaf in sites.leaves() {
        let name = sites.name(leaf);
        let holders = (0..sites.members).chain((leaf < workload.honest).then_some(leaf));
        let rights = sites.widest_since(leaf, Micros::MAX);
        let differs = |node: &usize| sites.sites[*node].rights_of(name).as_ref() != Some(&rights);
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
    sites: &Sites,
    workload: &Workload,
    number: usize,
    is_within: &dyn Fn(&Rights) -> bool,
) -> Vec<usize> {
    let has_copy =
        |node: &usize| *node < sites.members || is_within(&sites.widest_since(*node, Micros::MAX));
    let writer = sites.history.publishes[number].client;
    if has_copy(&writer) { (0..workload.honest).filter(has_copy).collect() } else { vec![writer] }
}

/// Whether a write was acknowledged, and no disk was lost that may have had the only copy.
fn is_kept(sites: &Sites, workload: &Workload, number: usize, home: Option<usize>) -> bool {
    let publish = &sites.history.publishes[number];
    let is_lost = |leaf| is_lost_since(&workload.disks_lost, leaf, publish.sent.unwrap_or(0));
    publish.acked.is_some() && !is_lost(publish.client) && !home.is_some_and(is_lost)
}

/// Whether the thing must exist. `None`: either is right.
fn expected(sites: &Sites, workload: &Workload, once: &Once, home: Option<usize>) -> Option<bool> {
    let last = once.removed.unwrap_or(once.written);
    // The clocks decide between a removal and a write that its node has not seen, and they differ by up to 40 s. A node
    // that has crashed before it answered a removal may have lost the write.
    let is_blind = once.removed.is_some()
        && (once.is_doubled || sites.history.publishes[last].transmissions.len() > 1);
    (!is_blind && is_kept(sites, workload, last, home)).then_some(once.removed.is_none())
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
