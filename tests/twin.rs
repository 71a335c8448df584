//! One short seed of the calm twin. `.ci/release twin` runs more.

use outpost_twin::sweep::Sweep;
use outpost_twin_core::disturbance::Disturbance;
use outpost_twin_core::part::Part;
use outpost_twin_core::plan::{Harm, Plan};
use outpost_twin_core::world::{HOLD, LENGTH_MIN, World};

use crate::support::outpost::binary;

#[e2e]
fn a_leaf_that_boots_without_its_link_and_its_date_does_what_its_calm_twin_does() {
    let sweep = Sweep {
        program: binary().to_owned(),
        parts: Part::switched_on(),
        disturbances: vec![Disturbance::PowerCut],
        length: LENGTH_MIN,
        keep: false,
    };
    let seed = (0..100).find(|seed| boots_blind_in_a_hold_time(*seed)).expect("some seed does");
    let outcome = sweep.run_seed(seed).pop().expect("each disturbance has an outcome");
    assert!(outcome.has_passed(), "{outcome}");
}

fn boots_blind_in_a_hold_time(seed: u64) -> bool {
    let world = World::new(seed, Part::switched_on(), LENGTH_MIN);
    let low_pressure = world.devices[0].episodes[0];
    let faults = Plan::new(&world, Disturbance::PowerCut).faults;
    let mut cuts = faults.iter().filter(|fault| fault.harm == Harm::Cut);
    cuts.any(|cut| low_pressure.has(cut.span.from) && cut.span.from < low_pressure.from + HOLD)
}
