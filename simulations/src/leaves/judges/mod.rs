//! The promises of hubs and leaves, judged at rest.

pub mod messages;
mod state;

use super::faults::WALL_OFF_MS;
use super::sites::Sites;
use super::thief::STOLEN;
use super::watch::contains;
use super::workload::Workload;
use crate::clock::Micros;
use crate::tally::Tally;

/// Violations of one promise that are reported.
const REPORTED_MAX: usize = 3;

pub fn judge(sites: &mut Sites, workload: &Workload) {
    let excuses = messages::Excuses {
        disks_lost: &workload.disks_lost,
        wrong_clocks: &workload.wrong_clocks,
    };
    let mut tally = Tally::default();
    let all = [
        messages::lost(sites, &excuses, &mut tally),
        messages::deliveries(sites, &excuses, &mut tally),
        messages::group(sites, &excuses),
        state::retained(sites, workload),
        state::shadows(sites, workload),
        state::registry(sites, workload),
        disks(sites, workload),
        members(sites),
        ledgers(sites, workload),
    ];
    sites.history.tally = tally;
    for text in all.into_iter().flat_map(|found| found.into_iter().take(REPORTED_MAX)) {
        sites.violation(text);
    }
}

/// Whether a leaf has lost its disk at or after a time.
fn is_lost_since(disks_lost: &[(usize, Micros)], leaf: usize, since: Micros) -> bool {
    disks_lost.iter().any(|(node, at)| *node == leaf && *at >= since)
}

/// No honest disk has a word of the thief, and no leaf's disk has a word from outside the leaf's share.
fn disks(sites: &Sites, workload: &Workload) -> Vec<String> {
    let mut found = Vec::new();
    for node in 0..workload.honest {
        let mut words =
            if node < sites.members { vec!["local".to_owned()] } else { sites.foreign_words(node) };
        // The share may have been wide before.
        words.retain(|word| !word.starts_with("news") && !word.starts_with("extra"));
        words.push(STOLEN.to_owned());
        for ((space, key), value) in sites.sites[node].node.disk.rows() {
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
fn members(sites: &Sites) -> Vec<String> {
    let mut found = Vec::new();
    let latest_ms = sites.clock.seen_with(0).wall_ms + WALL_OFF_MS + 60_000;
    for site in &sites.sites[..sites.members] {
        let (Some(shard), Some(hub), name) = (site.node.shard(), site.node.hub(), &site.node.name)
        else {
            continue;
        };
        if hub.hlc_floor().ms() > latest_ms {
            found.push(format!("CLOCK of {name} is at {}", hub.hlc_floor().ms()));
        }
        if !shard.forgotten_nodes().is_empty() {
            found.push(format!("FORGOTTEN nodes at {name}: {:?}", shard.forgotten_nodes()));
        }
        for leaf in &sites.sites[sites.members..] {
            let sessions = shard.sessions_at(leaf.node.id, "", 1);
            found.extend(
                sessions.first().map(|it| format!("DIRECTORY of {name} has {it:?} of a leaf")),
            );
        }
    }
    found
}

/// Each delivery is made, dropped for a counted reason, or still owed.
fn ledgers(sites: &Sites, workload: &Workload) -> Vec<String> {
    let unbalanced = |node: usize| {
        let stats = sites.sites[node].node.stats().filter(|stats| stats.missing() != 0)?;
        Some(format!(
            "LEDGER of node {node}: {} deliveries are missing: {:?}",
            stats.missing(),
            stats.ledger
        ))
    };
    (0..workload.honest).filter_map(unbalanced).collect()
}
