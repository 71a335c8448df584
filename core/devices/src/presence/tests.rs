//! Heartbeats under a virtual clock.

use super::Status::{Offline, Online, Removed};
use super::*;

#[test]
fn one_lost_beat_is_tolerated_and_two_are_not() {
    let mut table = Presence::new(0);
    table.handle_beat("a", "t", 9, at(0));
    assert_eq!(published(&mut table, 30_000), [Online]);
    assert_eq!(table.handle_beat("a", "t", 9, at(30_000)), Beat::Unchanged);
    assert_eq!(published(&mut table, 60_000), []);
    assert_eq!(published(&mut table, 60_001), [Offline]);
    assert_eq!(published(&mut table, 900_000), []);
    assert_eq!(published(&mut table, 30_000 + OFFLINE_KEEP_MS), [Removed]);
}

#[test]
fn a_reader_resumes_only_within_the_kept_changes() {
    let mut table = Presence::new(100);
    for id in 0..=STATUS_CHANGES_MAX {
        table.handle_beat(&id.to_string(), "t", usize::MAX, at(0));
    }
    let first = |seq| table.changes_after(seq).map(|mut rest| rest.next().map(|one| one.seq));
    assert_eq!([0, 100, 101].map(first), [None, None, Some(Some(102))]);
    assert_eq!([table.seq(), table.seq() + 1].map(first), [Some(None), None]);
}

#[test]
fn a_full_table_gives_up_offline_devices_only() {
    let mut table = Presence::new(0);
    table.handle_beat("a", "t", 1, at(0));
    for (ms, status) in [(1, Online), (30_001, Offline), (30_002, Removed)] {
        assert_eq!(table.handle_beat("b", "t", 1, at(ms)), Beat::Full);
        assert_eq!(published(&mut table, ms), [status]);
    }
    assert_eq!(table.handle_beat("b", "t", 1, at(30_003)), Beat::CameOnline);
}

#[test]
fn the_node_with_the_later_beat_keeps_a_device() {
    let mut table = Presence::new(0);
    table.handle_beat("a", "t", 1, at(50));
    table.take_unpublished();
    for (topic, seen_ms, expected) in
        [("other", 51, &[][..]), ("t", 50, &[]), ("t", 49, &[Online]), ("t", 51, &[Removed])]
    {
        table.handle_peer("a", topic, seen_ms, at(60));
        assert_eq!(published(&mut table, 60), expected);
    }
    assert_eq!(published(&mut table, 90_000), []);
}

#[test]
fn beat_1001_of_a_group_is_refused() {
    let mut rates = GroupRates::default();
    assert!((0..1_000).all(|ms| rates.admit("meter", 1_000, ms)));
    assert!(!rates.admit("meter", 1_000, 999));
    assert!(rates.admit("pump", 1_000, 999));
    assert!(rates.admit("meter", 1_000, 1_000));
}

fn at(ms: u64) -> Now {
    Now { mono_ms: ms, wall_ms: ms }
}

fn published(table: &mut Presence, ms: u64) -> Vec<Status> {
    table.handle_timeout(30_000, at(ms));
    let changed = table.take_unpublished().into_iter();
    changed.map(|(_, entry)| entry.map_or(Removed, |entry| entry.status)).collect()
}
