//! Invariants of a healed cluster at rest, one a file. They may fail a run, and have no influence on the judge.

pub(crate) mod crossings;
mod ledger;
mod leftovers;
mod matching;
pub(crate) mod one_broker;
pub(crate) mod recount;
mod residence;
mod retained;
mod rules;
mod shadows;

use crate::world::World;

/// Violations of one invariant that are reported; the rest is counted.
const REPORTED_MAX: usize = 3;

pub fn check(world: &mut World) {
    world.judge();
    let checkers: [fn(&World) -> Vec<String>; 9] = [
        matching::check,
        retained::check,
        rules::check,
        shadows::check,
        residence::check,
        leftovers::check,
        recount::check,
        ledger::check,
        crossings::check,
    ];
    let at = world.clock.now();
    let of_one_broker = if world.options.maintain { &one_broker::CHECKERS[..] } else { &[] };
    let mut all: Vec<_> =
        checkers.iter().chain(of_one_broker).map(|checker| checker(world)).collect();
    all.extend(crate::leaves::judges::judge(world));
    for found in all {
        let more = found.len().saturating_sub(REPORTED_MAX);
        for text in found.into_iter().take(REPORTED_MAX) {
            world.history.violation(at, text);
        }
        if more > 0 {
            world.history.violation(at, format!("… and {more} more of the kind"));
        }
    }
}
