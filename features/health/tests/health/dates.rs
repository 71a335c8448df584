//! Pauses, repeats, desired values and shown dates under steps of the date, restarts and freezes.

use outpost_health::{Change, Ending, Kind, Pause, Profile, change_rows, differences};
use serde_json::json;

use crate::node::{NONE, Node};

const DAYS_400_MS: i64 = 400 * 86_400_000;

#[test]
fn a_pause_keeps_its_length_at_a_step_and_over_a_later_restart() {
    for by_ms in [DAYS_400_MS, -DAYS_400_MS] {
        for restarts in [false, true] {
            let mut node = paused_and_lost(false);
            node.wait(100);
            node.step_date(by_ms);
            node.wait(100);
            if restarts {
                node.crash(50);
            } else {
                node.wait(50);
            }
            let until_ms = node.health.named("pump").unwrap().paused_until_ms();
            assert_eq!(until_ms, Some(node.now.wall_ms + 350_000));
            assert_eq!(node.events_in(349), NONE, "{by_ms} {restarts}");
            assert_eq!(node.events_in(2), ["pump down lost"], "{by_ms} {restarts}");
        }
    }
}

#[test]
fn a_pause_under_an_uncertain_date_keeps_its_length_only_if_this_node_has_dated_it() {
    for (is_own, left_s) in [(true, 500), (false, 200)] {
        let mut node = paused_and_lost(true);
        if is_own {
            let id = node.id("pump");
            node.health.handle_own_pause(id);
        }
        node.wait(100);
        node.step_date(300_000);
        node.is_date_uncertain = false;
        assert_eq!(node.events_in(left_s - 1), NONE);
        assert_eq!(node.events_in(2), ["pump down lost"]);
    }
}

#[test]
fn a_repeat_waits_for_the_rest_of_its_time_after_a_boot_with_any_clock() {
    for by_ms in [DAYS_400_MS, 0, -DAYS_400_MS] {
        let mut node = steady();
        node.close("pump", Ending::Broken);
        assert_eq!(node.events_in(361), ["pump down lost", "pump down lost #1"]);
        node.wait(600);
        node.step_date(by_ms);
        node.crash(0);
        assert_eq!(node.events_in(590), NONE, "{by_ms}");
        assert_eq!(node.events_in(130), ["pump down lost #2"], "{by_ms}");
    }
}

#[test]
fn the_wait_for_a_desired_value_counts_no_downtime_and_goes_on() {
    // A crash loses the time since the last tenth of the 900 s.
    let disturbances = [Node::freeze, Node::restart, Node::crash];
    for (disturb, left_s) in disturbances.into_iter().zip([300, 300, 360]) {
        let mut node = steady();
        desire(&mut node, false);
        node.wait(600);
        disturb(&mut node, 3_600);
        desire(&mut node, false);
        node.connect("pump");
        assert_eq!(node.events_in(left_s - 1), NONE);
        assert_eq!(node.events_in(2), ["pump degraded stuck"]);
    }
}

#[test]
fn an_applied_value_leaves_no_wait_for_the_next_one() {
    let mut node = steady();
    desire(&mut node, false);
    node.wait(600);
    desire(&mut node, true);
    node.wait(1);
    node.crash(1);
    desire(&mut node, false);
    node.connect("pump");
    assert_eq!(node.events_in(899), NONE);
}

#[test]
fn a_correction_after_a_boot_gives_each_time_its_true_date() {
    let mut node = steady();
    node.send("pump");
    let times = |node: &Node| {
        let pump = node.health.named("pump").unwrap();
        (pump.since_ms(), pump.last_message_ms())
    };
    let before = times(&node);
    node.wait(10);
    node.restart(DAYS_400_MS as u64 / 1_000 + 60);
    node.wait(10);
    node.step_date(-DAYS_400_MS);
    node.wait(1);
    assert_eq!(times(&node), before);
    node.crash(5);
    assert_eq!(times(&node), before, "the row has the true dates too");
}

#[test]
fn a_change_under_a_wrong_date_is_corrected_and_after_a_restart_is_marked() {
    let mut node = steady();
    let lost_ms = node.now.wall_ms + 60_000;
    node.step_date(DAYS_400_MS);
    node.close("pump", Ending::Broken);
    node.wait(100);
    node.step_date(-DAYS_400_MS);
    node.wait(1);
    let last_change = |node: &Node| {
        let prefix = change_rows("pump", Kind::Device);
        let (_, row) = node.disk.iter().rfind(|(key, _)| key.starts_with(&prefix)).unwrap();
        node.health.date_of(&Change::decode(row).unwrap())
    };
    assert_eq!(last_change(&node), outpost_model::Date::new(lost_ms, false));
    node.crash(1);
    assert!(last_change(&node).is_uncertain());
}

fn steady() -> Node {
    let mut node = Node::new("hall");
    node.connect("pump");
    node.wait(601);
    node
}

/// The pause lasts 600 s.
fn paused_and_lost(is_date_uncertain: bool) -> Node {
    let mut node = steady();
    node.is_date_uncertain = is_date_uncertain;
    node.step();
    let pause = Pause { until_ms: Some(node.now.wall_ms + 600_000), reason: String::new() };
    node.set_profile("pump", Profile { pause: Some(pause), ..Profile::default() });
    node.close("pump", Ending::Broken);
    node
}

fn desire(node: &mut Node, is_applied: bool) {
    let id = node.id("pump");
    let delta = if is_applied { json!({}) } else { json!({ "on": true }) };
    node.health.handle_delta(id, None, &differences(&delta, &json!({ "on": is_applied })));
    node.health.handle_shadows_read();
}
