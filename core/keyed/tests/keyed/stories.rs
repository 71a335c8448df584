//! Single stories of a job: cuts, lost disks, new keepers and long absences.

use outpost_keyed::{Contact, LOG_BYTES_MAX, Needs, PAGE_BYTES, Rows, Standing};

use crate::model::{Cluster, Disk, TAKEOVER_MS, id};

#[test]
fn a_lone_keeper_releases_in_the_batch_of_its_commit_and_has_no_log() {
    let mut cluster = Cluster::running(1, Needs::Majority);
    cluster.publish(0);
    cluster.turn(0);
    assert_eq!((cluster.list(0), cluster.nodes[0].disk.feed.len()), (vec![0], 0));
    assert_eq!(count_rows(&cluster, 0), 2);
}

#[test]
fn keepers_that_become_able_at_the_same_moment_begin_one_run() {
    let mut cluster = Cluster::new(3);
    (0..3).for_each(|node| cluster.start(node));
    let run = |cluster: &mut Cluster| {
        while cluster.hop() {
            assert!(cluster.runners().len() <= 1, "{:?}", cluster.runners());
        }
        assert_eq!(cluster.runners().len(), 1);
    };
    run(&mut cluster);
    (0..3).for_each(|node| cluster.cut(node));
    cluster.pass(2 * TAKEOVER_MS);
    cluster.heal();
    run(&mut cluster);
}

#[test]
fn the_messages_of_a_dropped_branch_come_again_as_done() {
    let mut cluster = Cluster::running(2, Needs::Half);
    cluster.cut(0);
    cluster.pass(2 * TAKEOVER_MS);
    (0..6).for_each(|number| cluster.publish(number % 2));
    cluster.settle();
    assert_eq!(cluster.check_end(), Ok(()));
    let count = |is_done| cluster.outputs.iter().filter(|it| it.is_done == is_done).count();
    assert_eq!([false, true].map(count), [6, 3]);
}

#[test]
fn the_runner_knows_how_far_it_has_heard_another_keeper() {
    let mut cluster = Cluster::running(2, Needs::Half);
    let runner = cluster.runners()[0];
    let other = 1 - runner;
    let ask = |cluster: &mut Cluster| {
        cluster.nodes[runner].job.as_mut().unwrap().ask_keepers(500);
        cluster.turn(runner);
    };
    let contact =
        |cluster: &Cluster| cluster.job(runner).contacts(cluster.now_ms).next().unwrap().1;
    cluster.pass(1_000);
    ask(&mut cluster);
    cluster.settle();
    assert_eq!(contact(&cluster), Contact::Linked { unheard_ms: 0 });

    cluster.now_ms += 3_000;
    cluster.publish(other);
    cluster.turn(other);
    ask(&mut cluster);
    assert_eq!(contact(&cluster), Contact::Linked { unheard_ms: 3_000 }, "no answer has come");
    cluster.settle();
    assert_eq!(contact(&cluster), Contact::Linked { unheard_ms: 0 });
    assert_eq!(cluster.outputs.len(), 1, "the answer to the earlier pull is dropped");

    cluster.cut(other);
    cluster.settle();
    cluster.now_ms += 2_000;
    assert_eq!(contact(&cluster), Contact::Away { for_ms: 2_000 });
    cluster.heal();
    cluster.nodes[other].is_draining = true;
    cluster.settle();
    let mut drained = cluster.clone();
    drained.cut(other);
    assert_eq!(contact(&drained), Contact::Away { for_ms: 0 }, "it may take over");
    cluster.nodes[other].is_stopping = true;
    cluster.settle();
    cluster.kill(other);
    assert_eq!(contact(&cluster), Contact::Stopped);
}

#[test]
fn the_needs_decide_which_sides_of_a_cut_run() {
    let runners = |count, needs| {
        let mut cluster = Cluster::running(count, needs);
        cluster.cut(0);
        cluster.pass(2 * TAKEOVER_MS);
        (cluster.runners().len(), cluster.job(0).standing())
    };
    assert_eq!(runners(3, Needs::Half), (1, Standing::Paused { reached: 1, keepers: 3 }));
    assert_eq!(runners(2, Needs::Half), (2, Standing::Runs));
    assert_eq!(runners(2, Needs::Majority), (0, Standing::Paused { reached: 1, keepers: 2 }));
    assert_eq!(runners(3, Needs::Any), (2, Standing::Runs));
}

#[test]
fn a_keeper_that_has_handed_over_at_its_stop_does_not_run_its_old_copy() {
    for is_forgotten in [false, true] {
        let mut cluster = Cluster::running(2, Needs::Half);
        publish(&mut cluster, 0, 2);
        cluster.nodes[0].is_draining = true;
        cluster.settle();
        cluster.kill(0);
        if !is_forgotten {
            publish(&mut cluster, 1, 2);
        }
        cluster.kill(1);
        for _ in 0..2 {
            cluster.start(0);
            cluster.publish(0);
            cluster.pass(3 * TAKEOVER_MS);
            assert_eq!(cluster.job(0).standing(), Standing::Paused { reached: 1, keepers: 2 });
            cluster.kill(0);
        }
        cluster.nodes[1].is_forgotten = is_forgotten;
        assert_eq!(cluster.check_end(), Ok(()));
        assert_eq!(cluster.outputs.len(), if is_forgotten { 4 } else { 6 });
    }
}

#[test]
fn a_keeper_that_has_caught_up_after_its_stop_takes_over_alone() {
    let mut cluster = Cluster::running(2, Needs::Half);
    cluster.nodes[0].is_draining = true;
    cluster.settle();
    cluster.kill(0);
    cluster.start(0);
    cluster.pass(TAKEOVER_MS);
    cluster.kill(0);
    cluster.kill(1);
    cluster.start(0);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!(cluster.runners(), [0]);
}

#[test]
fn a_branch_that_loses_after_a_restart_is_counted_and_a_takeover_is_not() {
    for (runs_old_copy, lost) in [(true, 1), (false, 0)] {
        let mut cluster = Cluster::running(2, Needs::Half);
        cluster.kill(0);
        cluster.pass(2 * TAKEOVER_MS);
        publish(&mut cluster, 1, 2);
        if !runs_old_copy {
            cluster.start(0);
            cluster.pass(TAKEOVER_MS);
        }
        cluster.kill(1);
        if runs_old_copy {
            cluster.start(0);
        }
        cluster.pass(3 * TAKEOVER_MS);
        publish(&mut cluster, 0, 1);
        cluster.start(1);
        cluster.pass(TAKEOVER_MS);
        assert_eq!(cluster.job(1).counts().lost_branches, lost);
    }
}

#[test]
fn a_node_without_the_code_forwards_and_says_when_no_keeper_is_there() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[1].keeps = false;
    cluster.start(1);
    cluster.publish(1);
    cluster.pass(2 * TAKEOVER_MS);
    assert_eq!(cluster.job(1).standing(), Standing::Stuck);
    assert_eq!(cluster.check_end(), Ok(()));
    assert_eq!(cluster.job(1).standing(), Standing::Follows(id(0)));
    assert_eq!(cluster.job(1).header(), None);
}

#[test]
fn a_new_keeper_gets_a_large_state_while_it_changes_and_deletes_an_unfinished_copy() {
    let mut cluster = Cluster::running(2, Needs::Half);
    cluster.ballast = PAGE_BYTES / 3;
    publish(&mut cluster, 0, 20);
    cluster.kill(1);
    cluster.nodes[1].disk = Disk::default();
    for hops in [5, 80] {
        cluster.kill(1);
        cluster.start(1);
        for _ in 0..hops {
            cluster.publish(0);
            cluster.hop();
        }
        assert_eq!(cluster.job(1).counts().copies, u64::from(hops == 80));
    }
    assert_eq!(cluster.check_end(), Ok(()));
    assert!(count_rows(&cluster, 1) < 105 + 5, "{}", count_rows(&cluster, 1));
}

#[test]
fn a_short_absence_is_made_up_from_the_log_and_a_long_one_by_a_copy() {
    for (messages, copies) in [(3, 0), (LOG_BYTES_MAX / (4 << 20) + 2, 1)] {
        let mut cluster = Cluster::running(3, Needs::Half);
        cluster.ballast = 4 << 20;
        cluster.kill(2);
        publish(&mut cluster, 1, messages);
        assert_eq!(cluster.nodes[1].disk.feed.len(), messages);
        assert_eq!(cluster.check_end(), Ok(()));
        assert_eq!(cluster.job(2).counts().copies, copies);
    }
}

#[test]
fn a_runner_with_an_empty_disk_waits_for_the_state() {
    let mut cluster = Cluster::running(2, Needs::Any);
    publish(&mut cluster, 1, 3);
    (0..2).for_each(|node| cluster.kill(node));
    cluster.nodes[0].disk = Disk::default();
    cluster.start(0);
    cluster.publish(0);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!(cluster.job(0).standing(), Standing::Stuck);
    cluster.start(1);
    cluster.pass(TAKEOVER_MS);
    assert_eq!(cluster.check_end(), Ok(()));
}

#[test]
fn a_restored_source_repeats_no_entry_and_loses_no_new_one() {
    let mut cluster = Cluster::running(3, Needs::Half);
    cluster.publish(1);
    let backup = cluster.nodes[1].disk.clone();
    publish(&mut cluster, 1, 5);
    cluster.kill(1);
    cluster.nodes[1].disk = backup;
    cluster.start(1);
    publish(&mut cluster, 1, 2);
    assert_eq!(cluster.check_end(), Ok(()));
}

#[test]
fn a_forgotten_keeper_no_longer_counts() {
    let mut cluster = Cluster::running(2, Needs::Majority);
    cluster.kill(0);
    publish(&mut cluster, 1, 2);
    cluster.pass(2 * TAKEOVER_MS);
    assert_eq!(cluster.outputs, []);
    cluster.nodes[0].is_forgotten = true;
    assert_eq!(cluster.check_end(), Ok(()));
}

#[test]
fn a_short_feed_releases_without_the_absent_keeper_which_then_may_not_run() {
    let mut cluster = released_without_node_2();
    cluster.kill(0);
    cluster.start(2);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!((cluster.runners().len(), cluster.job(2).standing()), (0, Standing::Behind(2)));
    cluster.start(0);
    cluster.pass(TAKEOVER_MS);
    assert_eq!(cluster.check_end(), Ok(()));
}

#[test]
fn a_state_that_goes_on_without_released_entries_counts_them() {
    let mut cluster = released_without_node_2();
    cluster.kill(0);
    cluster.nodes[0].is_forgotten = true;
    cluster.start(2);
    cluster.publish(1);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!(cluster.job(2).header().unwrap().loss.map(|(count, _)| count), Some(2));
    assert_eq!(cluster.list(2), [2]);
}

#[test]
fn the_time_of_a_job_goes_on_at_a_node_with_another_clock() {
    let mut cluster = Cluster::running(3, Needs::Half);
    let offset_ms = cluster.job(0).time_ms() - cluster.now_ms;
    cluster.kill(0);
    cluster.pass(2 * TAKEOVER_MS);
    let [heir] = cluster.runners()[..] else { panic!("one runner") };
    assert_eq!(cluster.job(heir).time_ms(), cluster.now_ms + offset_ms);
}

/// Nodes 0 and 2 are keepers. Node 1 has deleted two messages that node 2 lacks.
fn released_without_node_2() -> Cluster {
    let mut cluster = Cluster::running(3, Needs::Half);
    cluster.nodes[1].keeps = false;
    cluster.settle();
    cluster.kill(2);
    publish(&mut cluster, 1, 1);
    cluster.nodes[1].is_feed_short = true;
    cluster.pass(TAKEOVER_MS);
    publish(&mut cluster, 1, 1);
    assert_eq!((cluster.nodes[1].disk.feed.len(), cluster.job(1).counts().early_releases), (0, 1));
    cluster.nodes[1].is_feed_short = false;
    cluster
}

fn publish(cluster: &mut Cluster, node: usize, count: usize) {
    (0..count).for_each(|_| cluster.publish(node));
    cluster.settle();
}

fn count_rows(cluster: &Cluster, node: usize) -> usize {
    cluster.nodes[node].disk.rows.scan(&[], &[], usize::MAX).unwrap().len()
}
