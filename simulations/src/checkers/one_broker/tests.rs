//! Each checker passes a sound run, and fails once the record of that run is falsified.

use super::*;
use crate::Options;
use crate::history::History;

/// A falsified record must show within so many seeds.
const SEEDS_MAX: u64 = 200;

#[test]
fn only_a_lasting_difference_is_reported_and_only_once() {
    let mut suspects = Suspects::default();
    let found = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert!(suspects.update(found(&["stays", "passes"]), 0).is_empty());
    assert!(suspects.update(found(&["stays"]), TRANSIT / 2).is_empty());
    assert_eq!(suspects.update(found(&["stays", "passes"]), TRANSIT), ["stays"]);
    assert!(suspects.update(found(&["stays"]), 3 * TRANSIT).is_empty());
}

#[test]
fn a_missing_will_is_found() {
    check(subscribed::check_wills, |history| history.deliveries.clear());
}

#[test]
fn a_value_that_a_watcher_missed_is_found() {
    check(watchers::inspect, |history| history.seen.clear());
}

#[test]
fn a_value_that_a_watcher_got_twice_is_found() {
    check(watchers::check_repeats, |history| {
        history.seen = history.seen.iter().flat_map(|seen| [seen.clone(), seen.clone()]).collect();
    });
}

#[test]
fn a_connection_that_was_closed_without_a_reason_is_found() {
    check(ends::check_kicks, |history| {
        history.connections.values_mut().for_each(|connection| connection.is_kicked = true);
    });
}

#[test]
fn the_will_of_an_open_connection_is_found() {
    check(ends::check_early_wills, |history| {
        history.connections.values_mut().for_each(|connection| connection.closed = None);
    });
}

fn check(checker: fn(&World) -> Vec<String>, falsify: impl Fn(&mut History)) {
    let is_found = |seed| {
        let mut world = World::new(seed, Options { maintain: true, ..Options::default() });
        world.run();
        let was_sound = checker(&world).is_empty();
        falsify(&mut world.history);
        was_sound && !checker(&world).is_empty()
    };
    assert!((0..SEEDS_MAX).any(is_found));
}
