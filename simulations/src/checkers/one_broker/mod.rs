//! The comparison with one broker, in runs with `--maintain`.
//!
//! States are inspected during the run. After the run, a difference is a violation if it has lasted for [`TRANSIT`] without an
//! excuse. Excuses follow from the judge's [`Terms`] and from the sockets of clients, and never from the state of a node.

mod ends;
mod presence;
mod watchers;

use std::collections::BTreeMap;

use outpost_chaos::judge::Terms;

use crate::clock::{MS, Micros, SECOND};
use crate::node::Link;
use crate::schedule::RELINK;
use crate::world::{Happening, World};

/// Time in which a change reaches every node and client while no fault lasts.
const TRANSIT: Micros = SECOND;
const INSPECTION_EVERY: Micros = 500 * MS;

/// The differences from one broker, each with the times of the inspections that have found it.
#[derive(Debug, Default)]
pub struct Suspects {
    seen: BTreeMap<(String, Subject), Vec<Micros>>,
    /// When a member has last started.
    pub(crate) last_start: Micros,
    is_clear: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Connections,
    /// The status after this connection.
    Status(Link),
    /// A watcher, and the message that it lacks, or has although it was removed.
    Watcher(usize, usize),
}

impl Suspects {
    /// Whether the last inspection has found no difference that is too young to be judged.
    pub fn is_clear(&self) -> bool {
        self.is_clear
    }
}

pub fn inspect(world: &mut World) {
    let at = world.clock.now();
    let is_whole = world.members().iter().all(crate::node::Node::is_up)
        && world.maintenance.suspects.last_start + RELINK <= at;
    world.maintenance.suspects.is_clear = is_whole;
    if is_whole {
        let all = [presence::inspect_connections, presence::inspect_status, watchers::inspect];
        for difference in all.map(|inspect| inspect(world)).into_iter().flatten() {
            let suspects = &mut world.maintenance.suspects;
            let times = suspects.seen.entry(difference).or_default();
            times.push(at);
            suspects.is_clear &= times[0] + TRANSIT <= at;
        }
    }
    world.clock.after(INSPECTION_EVERY, Happening::Inspect);
}

/// The violations of each kind.
pub(super) fn check(world: &World, terms: &Terms) -> Vec<Vec<String>> {
    vec![
        check_differences(world, terms),
        ends::check_kicks(world, terms),
        ends::check_stops(world),
        ends::check_wills(world, terms),
        watchers::check_repeats(world),
    ]
}

fn check_differences(world: &World, terms: &Terms) -> Vec<String> {
    let mut found = Vec::new();
    for ((text, subject), times) in &world.maintenance.suspects.seen {
        let is_excused = |at: Micros| {
            terms.fault_lasts(at)
                || match *subject {
                    Subject::Connections => false,
                    Subject::Status(link) => presence::is_open_question(world, terms, link, at),
                    Subject::Watcher(client, number) => {
                        has_paused(world, client, at)
                            || watchers::waits_behind_move(&world.history, (client, number), at)
                            || watchers::may_miss(world, terms, (client, number), at)
                    }
                }
        };
        found.extend(lasting(times, is_excused).map(|at| format!("{text}, since {at}")));
    }
    found
}

/// The first time from which each inspection within [`TRANSIT`] has found a difference without an excuse.
fn lasting(times: &[Micros], is_excused: impl Fn(Micros) -> bool) -> Option<Micros> {
    let last = (TRANSIT / INSPECTION_EVERY) as usize;
    let mut unbroken = times.windows(last + 1).filter(|it| it[last] - it[0] <= TRANSIT);
    unbroken.find(|it| !it.iter().any(|at| is_excused(*at))).map(|it| it[0])
}

/// Whether a client does not read, or has only just begun again.
fn has_paused(world: &World, client: usize, at: Micros) -> bool {
    world.clients[client].record.pauses.iter().any(|it| (it.0..=it.1 + TRANSIT).contains(&at))
}

#[cfg(test)]
mod tests;
