//! Retained messages that were written while the clock was wrong.

use outpost_membership::Lane;

use crate::retained_peers::{put, shown};
use crate::world::{World, fleeting};

const DAY_MS: u64 = 86_400_000;

#[test]
fn a_message_written_under_a_clock_that_was_ahead_survives_restarts_and_the_correction() {
    for restarts in 0..3 {
        let mut world = World::with(2, |_| {});
        let right_ms = world.now().wall_ms;
        // Stamps may be up to a minute ahead. The entry with this stamp is removed and forgotten.
        world.set_clock(right_ms + 30_000);
        world.join();
        let sender = world.connect_to(0, fleeting("s"));
        put(&mut world, sender, "t", "old");
        put(&mut world, sender, "t", "");

        world.set_clock(right_ms + DAY_MS);
        world.crash(0);
        let sender = world.connect_to(0, fleeting("s"));
        put(&mut world, sender, "t", "new");
        for _ in 0..restarts {
            world.crash(0);
        }

        world.set_clock(right_ms);
        world.crash(1);
        world.join();
        assert!(world.logs.iter().any(|line| line.contains("ahead and is right now")));
        // A node begins its links again after the correction.
        world.cut_link();
        world.join();
        for node in [0, 1] {
            assert_eq!(shown(&mut world, node), ["new"], "node {node}, {restarts} restarts");
        }
    }
}

#[test]
fn a_clock_that_was_set_forward_just_before_a_link_begins_the_link_again() {
    let mut world = World::with(2, |_| {});
    let sender = world.connect_to(0, fleeting("s"));
    put(&mut world, sender, "t", "before");
    // Node 0 has booted with the time of its last shutdown, and gets its network and its time together.
    world.set_clock(world.now().wall_ms + DAY_MS);
    world.crash(1);
    world.join();
    assert_eq!(shown(&mut world, 1), [""; 0], "the link has begun with the former time");
    assert_eq!(world.corrected, [0]);

    world.cut_link();
    world.join();
    assert_eq!(shown(&mut world, 1), ["before"]);
    assert_eq!(world.corrected, [0], "the second link stays");
}

#[test]
fn nodes_whose_clocks_were_all_ahead_confirm_each_other() {
    for is_linked_before in [false, true] {
        let mut world = World::with(2, |_| {});
        let right_ms = world.now().wall_ms;
        write_under_two_wrong_clocks(&mut world);
        if is_linked_before {
            world.lose_clock();
            world.join();
            assert_eq!(shown(&mut world, 0), ["a"], "two clocks without a date confirm nothing");
        }
        world.set_clock(right_ms);
        world.sync();
        // A node begins its links again after the correction.
        for _ in 0..2 {
            if !is_linked_before || !world.corrected.is_empty() {
                world.cut_link();
                world.join();
            }
        }
        for node in 0..2 {
            assert_eq!(shown(&mut world, node), ["a", "b"], "node {node}");
        }
    }
}

#[test]
fn a_new_node_confirms_the_time_when_all_stores_are_ahead() {
    let mut world = World::with(3, |_| {});
    write_under_two_wrong_clocks(&mut world);
    (0..2).for_each(|node| world.crash(node));
    world.join();
    assert!(world.corrected.is_empty(), "after these starts, neither node announces a time");

    world.cut_link();
    world.wipe(2);
    world.mesh();
    // A node begins its links again after the correction.
    [(0, 1), (0, 2), (1, 2)].into_iter().for_each(|(a, b)| world.unlink(a, b));
    world.mesh();
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["a", "b"], "node {node}");
    }
}

/// Nodes 0 and 1 each retain a message while their clocks are days ahead. The clocks are right afterwards.
fn write_under_two_wrong_clocks(world: &mut World) {
    let right_ms = world.now().wall_ms;
    for (node, topic, ahead_ms) in [(0, "a", DAY_MS), (1, "b", 2 * DAY_MS)] {
        world.set_clock(right_ms + ahead_ms);
        world.crash(node);
        let sender = world.connect_to(node, fleeting("s"));
        put(world, sender, topic, topic);
    }
    world.set_clock(right_ms);
}

#[test]
fn a_corrected_clock_stays_right_after_a_restart() {
    let mut world = World::with(2, |_| {});
    let right_ms = world.now().wall_ms;
    world.set_clock(right_ms + DAY_MS);
    (0..2).for_each(|node| world.crash(node));
    world.join();
    // The entry of this connection is removed and forgotten, and only the floor keeps its stamp.
    let client = world.connect_to(0, fleeting("s"));
    world.pass(5_000);
    world.sync();
    world.disconnect(client);
    world.pass(5_000);
    world.sync();

    world.set_clock(right_ms + 10_000);
    world.wipe(1);
    world.join();
    assert_eq!(world.corrected, [0]);
    world.crash(0);
    world.join();
    assert_eq!(world.corrected, [0], "the start has found no stamp from the future");
}

#[test]
fn a_restored_node_gets_its_message_back_from_a_peer_that_has_corrected_its_clock() {
    let mut world = World::with(2, |_| {});
    let right_ms = world.now().wall_ms;
    world.join();
    let sender = world.connect_to(1, fleeting("s"));
    put(&mut world, sender, "a", "a");
    let backup = world.back_up(0);
    let sender = world.connect_to(0, fleeting("s"));
    put(&mut world, sender, "b", "b");

    world.set_clock(right_ms + DAY_MS);
    world.crash(1);
    let sender = world.connect_to(1, fleeting("s"));
    put(&mut world, sender, "c", "c");
    world.set_clock(right_ms);
    world.crash(0);
    world.join();
    assert_eq!(world.corrected, [1]);

    world.restore(0, backup);
    world.join();
    assert_eq!(shown(&mut world, 0), ["a", "b", "c"]);
}

#[test]
fn a_backup_with_times_that_are_ahead_loses_no_later_message() {
    let mut world = World::with(3, |_| {});
    world.mesh();
    let right_ms = world.now().wall_ms;
    write(&mut world, "a");
    world.set_clock(right_ms + DAY_MS);
    world.take_down(0);
    write(&mut world, "b");
    let backup = world.back_up(0);
    // The lost time has later stamps than the restored node will issue.
    world.set_clock(right_ms + 30_000);
    for _ in 0..2 {
        world.cut_link();
        world.mesh();
    }
    write(&mut world, "c");

    world.set_clock(right_ms + 10_000);
    world.restart_alone(0, |world| world.restore(0, backup));
    world.hold_lane(1, 0, Lane::Sync);
    world.relink(0, &[1]);
    world.unlink(0, 1);
    write(&mut world, "d");
    world.hold_lane(1, 0, Lane::Express); // drops the held entries
    world.release_events();
    // Node 2 gets the message through node 1, and knows nothing of the restore.
    world.relink(0, &[1]);
    world.relink(0, &[2]);
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["a", "b", "c", "d"], "node {node}");
    }
}

#[test]
fn a_backup_loses_no_message_from_before_a_restart_and_its_first_link() {
    let mut world = World::with(3, |_| {});
    world.mesh();
    let right_ms = world.now().wall_ms;
    write(&mut world, "a");
    let backup = world.back_up(0);
    world.set_clock(right_ms + 15_000);
    write(&mut world, "b");

    world.set_clock(right_ms + 1_000);
    world.restart_alone(0, |world| world.restore(0, backup));
    write(&mut world, "c");
    world.take_down(0);
    // Node 2 gets the message through node 1, and knows nothing of the restore.
    world.relink(0, &[1]);
    world.relink(0, &[2]);
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["a", "b", "c"], "node {node}");
    }
}

#[test]
fn a_backup_that_restarts_before_it_has_met_all_members_loses_no_message() {
    let mut world = World::with(3, |_| {});
    world.mesh();
    let right_ms = world.now().wall_ms;
    write(&mut world, "a");
    let backup = world.back_up(0);
    world.set_clock(right_ms + 15_000);
    write(&mut world, "b");
    world.take_down(2);

    world.set_clock(right_ms + 1_000);
    world.restart_alone(0, |world| world.restore(0, backup));
    write(&mut world, "c");
    world.take_down(0);
    world.relink(0, &[1]);
    world.take_down(0);
    // Node 2 gets the message through node 1, and knows nothing of the restore.
    world.relink(1, &[2, 0]);
    world.relink(0, &[2]);
    for node in 0..3 {
        assert_eq!(shown(&mut world, node), ["a", "b", "c"], "node {node}");
    }
}

/// Retains the name of a topic as its message, at node 0.
fn write(world: &mut World, topic: &str) {
    let sender = world.connect_to(0, fleeting("s"));
    put(world, sender, topic, topic);
}
