//! Readings keep their true times over the power cuts of a leaf without a clock chip.

use outpost_actors::rules::ResultOrigin;
use outpost_actors::shard::{FeedEntry, FeedSpec, LocalPublish, MachineClock};
use outpost_model::node_time::OBSERVED_GAP_MS;
use outpost_model::{MessageProperties, TopicFilter};
use outpost_mqtt::packet::Publish;

use crate::hub_change::{LEAF, NEW, OLD, fleet, lose_hub, send_all, share};
use crate::leaves::{send, subscriber};
use crate::world::{World, publish};

const HOUR_MS: u64 = 3_600_000;
const SINK: &str = "sink/table";

#[test]
fn a_late_link_shows_the_times_of_the_compared_boots_and_marks_the_others() {
    for boot_ms in [None, Some(5), Some(2_000_000_000_000)] {
        let mut world = offline_gateway();
        world.skip(HOUR_MS / 12);
        let first_ms = read_meter(&mut world);
        power_cut(&mut world, 2, boot_ms.unwrap_or(first_ms + 5_000));
        read_meter(&mut world);
        power_cut(&mut world, 3, boot_ms.unwrap_or(first_ms + 10_000));
        read_meter(&mut world);
        assert_eq!(marks(&entries(&mut world, LEAF)), [false, true, true]);
        let third_ms = first_ms + 6 * HOUR_MS;
        world.set_clock(third_ms);
        link_late(&mut world);
        for node in [OLD, LEAF] {
            let found = entries(&mut world, node);
            assert_eq!(marks(&found), [false, true, false], "{boot_ms:?}");
            assert_eq!([found[0].wall_ms, found[2].wall_ms], [first_ms, third_ms], "{boot_ms:?}");
            assert!((first_ms..third_ms).contains(&found[1].wall_ms), "{boot_ms:?}");
        }
        assert_eq!(world.shard(OLD).stats().uncertain_times, 2, "the arrival and the feed");
    }
}

#[test]
fn a_restart_without_a_boot_shares_the_comparison() {
    let mut world = offline_gateway();
    let true_ms = world.now().wall_ms + HOUR_MS;
    power_cut(&mut world, 2, 5);
    read_meter(&mut world);
    world.restart_alone(LEAF, |world| world.crash(LEAF));
    world.set_clock(true_ms);
    link_late(&mut world);
    let found = entries(&mut world, OLD);
    assert_eq!((found[0].wall_ms, marks(&found)), (true_ms, vec![false]));
    let user = found[0].message.properties.iter().flat_map(|all| &all.user);
    assert_eq!(user.count(), 0, "the age alone has that time");
}

#[test]
fn a_message_expires_in_a_power_cut_however_late_the_link_comes() {
    let mut world = offline_gateway();
    let reader = subscriber(&mut world, OLD, "a/#", 1);
    for (payload, hours) in [("short", 1), ("long", 7)] {
        let expiry_s = Some(hours * 3_600);
        send(&mut world, LEAF, Publish { expiry_s, ..publish("a/t", payload, 1, 1) });
    }
    let stopped_ms = world.now().wall_ms;
    power_cut(&mut world, 2, stopped_ms);
    world.skip(HOUR_MS / 6);
    world.set_clock(stopped_ms + 6 * HOUR_MS);
    link_late(&mut world);
    assert_eq!(world.drain(reader), ["long"]);
}

#[test]
fn a_command_from_before_an_unmeasured_cut_has_no_age() {
    let mut world = offline_gateway();
    send_all(&mut world, LEAF, "a/relay/set", 1, &["on"]);
    let stopped_ms = world.now().wall_ms;
    power_cut(&mut world, 2, stopped_ms + 1_000);
    send_all(&mut world, LEAF, "a/relay/set", 1, &["off"]);
    let found = entries(&mut world, LEAF);
    let now = world.now();
    let ages = [0, 1].map(|at| world.shard_mut(LEAF).age_ms(&found[at].message, now));
    assert_eq!(ages, [u64::MAX, 0]);
}

#[test]
fn another_hub_gets_the_same_time_and_mark() {
    let mut world = offline_gateway();
    open_sink(&mut world, NEW);
    let first_ms = read_meter(&mut world);
    for boot in [2, 3] {
        power_cut(&mut world, boot, first_ms + boot * 2_000);
        read_meter(&mut world);
    }
    lose_hub(&mut world);
    let found = entries(&mut world, NEW);
    assert_eq!(marks(&found), [false, true, false]);
    assert_eq!([found[0].wall_ms, found[1].wall_ms], [first_ms, first_ms + 4_000]);
}

#[test]
fn a_result_keeps_the_mark_of_its_cause_and_a_client_cannot_state_a_time() {
    let mut world = offline_gateway();
    let now = world.now();
    let user = vec![("outpost-time".into(), "7 uncertain".into())];
    let properties = Some(Box::new(MessageProperties { user, ..MessageProperties::default() }));
    send(&mut world, OLD, Publish { properties, ..publish("a/t", "forged", 1, 1) });
    let lineage = "rule".into();
    let wall_ms = now.wall_ms - HOUR_MS;
    let origin =
        ResultOrigin { lineage, wall_ms, is_time_uncertain: true, ..ResultOrigin::default() };
    world.shard_mut(OLD).publish_result(LocalPublish::new("a/t", "result"), origin, now).unwrap();
    world.sync();
    let found = entries(&mut world, OLD);
    assert_eq!(marks(&found), [false, true]);
    assert_eq!([found[0].wall_ms, found[1].wall_ms], [now.wall_ms, wall_ms]);
}

#[test]
fn the_observed_time_leaves_out_a_freeze_and_a_power_cut_and_never_goes_back() {
    let mut world = offline_gateway();
    let observed_ms = |world: &mut World| {
        let now = world.now();
        world.shard_mut(LEAF).time(now).observed.ms()
    };
    let before_ms = observed_ms(&mut world);
    for _ in 0..30 {
        world.skip(1_999); // and the millisecond of a turn
        observed_ms(&mut world);
    }
    assert_eq!(observed_ms(&mut world), before_ms + 60_000);
    world.skip(HOUR_MS);
    let thawed_ms = observed_ms(&mut world);
    assert_eq!(thawed_ms, before_ms + 60_000 + OBSERVED_GAP_MS);
    let stopped_ms = read_meter(&mut world);
    power_cut(&mut world, 2, stopped_ms + HOUR_MS);
    assert!((thawed_ms..thawed_ms + 2_000).contains(&observed_ms(&mut world)));
}

#[test]
fn a_window_keeps_its_mark_after_a_comparison_and_the_result_of_a_message_is_corrected() {
    let mut world = offline_gateway();
    let stopped_ms = read_meter(&mut world);
    power_cut(&mut world, 2, 5);
    let now = world.now();
    let date = world.shard_mut(LEAF).time(now).date;
    assert!(date.is_uncertain() && date.unix_ms().abs_diff(stopped_ms) < 5_000, "{date:?}");
    for is_window in [false, true] {
        let origin = ResultOrigin {
            lineage: "rule".into(),
            wall_ms: date.unix_ms(),
            is_time_uncertain: true,
            is_window,
            source: None,
        };
        world.shard_mut(LEAF).publish_result(LocalPublish::new("a/t", "1"), origin, now).unwrap();
    }
    world.sync();
    let true_ms = stopped_ms + 3 * HOUR_MS;
    world.set_clock(true_ms);
    link_late(&mut world);
    for node in [OLD, LEAF] {
        let found = entries(&mut world, node);
        assert_eq!(marks(&found), [false, false, true]);
        assert_eq!([found[1].wall_ms, found[2].wall_ms], [true_ms, date.unix_ms()]);
    }
}

/// A leaf that has had a link in its first boot, with a sink at both ends.
fn offline_gateway() -> World {
    let mut world = fleet();
    let wall_ms = world.now().wall_ms;
    power_cut(&mut world, 1, wall_ms);
    world.attach(LEAF, &share(), OLD);
    open_sink(&mut world, OLD);
    open_sink(&mut world, LEAF);
    world.unlink(OLD, LEAF);
    world
}

fn open_sink(world: &mut World, node: usize) {
    let spec = FeedSpec { filters: vec![TopicFilter::new("a/#").unwrap()], ..FeedSpec::default() };
    let now = world.now();
    world.shard_mut(node).open_feed(SINK, &spec, now);
    world.sync();
}

fn power_cut(world: &mut World, boot: u64, wall_ms: u64) {
    let clock = MachineClock { boot, needs_comparison: true, ..MachineClock::default() };
    world.restart_alone(LEAF, |world| {
        world.set_clock(wall_ms);
        world.limit(LEAF, |config| config.machine_clock = clock);
    });
}

fn read_meter(world: &mut World) -> u64 {
    send_all(world, LEAF, "a/t", 1, &["1"]);
    world.now().wall_ms
}

/// All nodes of a world share the wall clock, and the hub adopts a setting after a while.
fn link_late(world: &mut World) {
    for _ in 0..2 {
        let now = world.now();
        world.shard_mut(OLD).handle_clock_set(now);
        world.shard_mut(LEAF).handle_clock_set(now);
        world.skip(HOUR_MS / 12);
    }
    world.attach(LEAF, &share(), OLD);
}

fn entries(world: &mut World, node: usize) -> Vec<FeedEntry> {
    world.shard_mut(node).read_feed(SINK, 0, 100, usize::MAX).unwrap()
}

fn marks(entries: &[FeedEntry]) -> Vec<bool> {
    entries.iter().map(|entry| entry.is_time_uncertain).collect()
}
