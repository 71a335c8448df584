//! Invariants of a healed cluster at rest, one a file.

pub(crate) mod crossings;
pub(crate) mod delivery;
pub(crate) mod exactly_once;
mod ledger;
mod leftovers;
mod matching;
pub(crate) mod one_broker;
pub(crate) mod order;
pub(crate) mod recount;
mod residence;
mod retained;
mod rules;
mod shadows;
mod shares;

use crate::tally::Tally;
use crate::world::World;

/// Violations of one invariant that are reported; the rest is counted.
const REPORTED_MAX: usize = 3;

pub fn check(world: &mut World) {
    let mut tally = Tally::default();
    let counted = [delivery::check, exactly_once::check, order::check];
    let mut all = counted.map(|checker| checker(world, &mut tally)).to_vec();
    world.history.tally = tally;
    let checkers: [fn(&World) -> Vec<String>; 10] = [
        matching::check,
        retained::check,
        rules::check,
        shadows::check,
        shares::check,
        residence::check,
        leftovers::check,
        recount::check,
        ledger::check,
        crossings::check,
    ];
    let at = world.clock.now();
    let of_one_broker = if world.options.maintain { &one_broker::CHECKERS[..] } else { &[] };
    all.extend(checkers.iter().chain(of_one_broker).map(|checker| checker(world)));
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
