//! The comparison with one broker, in runs with `--maintain`.
//!
//! States are inspected during the run, whenever the cluster is calm. A difference is a violation once it has lasted for
//! [`TRANSIT`]. Wills and the ends of connections are checked after the run.

mod ends;
mod presence;
mod subscribed;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::{MS, Micros};
use crate::maintain::calm::TRANSIT;
use crate::world::{Happening, World};

const INSPECTION_EVERY: Micros = 500 * MS;

/// The checkers for the end of a run.
pub(super) const CHECKERS: [fn(&World) -> Vec<String>; 5] = [
    ends::check_kicks,
    ends::check_stops,
    ends::check_early_wills,
    subscribed::check_wills,
    watchers::check_repeats,
];

/// The differences from one broker that the last inspection found.
#[derive(Debug, Default)]
pub struct Suspects {
    /// When each difference was first seen.
    since: BTreeMap<String, Micros>,
    reported: BTreeSet<String>,
    was_calm: bool,
}

impl Suspects {
    pub fn is_clear(&self) -> bool {
        self.was_calm && self.since.is_empty()
    }

    /// Takes the result of an inspection, and returns the differences that have lasted too long.
    fn update(&mut self, found: Vec<String>, at: Micros) -> Vec<String> {
        let before = std::mem::take(&mut self.since);
        let mut lasting = Vec::new();
        for text in found {
            let since = before.get(&text).copied().unwrap_or(at);
            if self.reported.contains(&text) {
                continue;
            }
            if at - since >= TRANSIT {
                self.reported.insert(text.clone());
                lasting.push(text);
            } else {
                self.since.insert(text, since);
            }
        }
        lasting
    }
}

pub fn inspect(world: &mut World) {
    let at = world.clock.now();
    let is_calm = world.history.calm.covers(at, at);
    let mut found = Vec::new();
    if is_calm {
        found.extend(presence::inspect_connections(world));
        found.extend(presence::inspect_status(world));
        found.extend(watchers::inspect(world));
    }
    world.maintenance.suspects.was_calm = is_calm;
    for text in world.maintenance.suspects.update(found, at) {
        world.history.violation(at, text);
    }
    world.clock.after(INSPECTION_EVERY, Happening::Inspect);
}

#[cfg(test)]
mod tests;
