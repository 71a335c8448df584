//! A machine is replaced while a long backlog waits for it. The windows are tiny, so nearly all messages are on disk only.

use bytes::Bytes;
use outpost_actors::ledger::DropReason;
use outpost_actors::shard::{HELD_MS_MAX, Paging, ShardConfig};
use outpost_membership::Lane;
use outpost_store::{Op, Space};

use crate::leaves::{A, HUB, shares};
use crate::long_backlogs::{assert_nothing_is_left, change, paged};
use crate::lost_nodes::{publish_at, sorted, subscriber};
use crate::rng::Rng;
use crate::takeover::numbers;
use crate::world::{Client, World, node_id, v5};

const SITE: usize = 0;
const CLOUD: usize = 1;

/// More than two steps of the work on held messages.
const COUNT: u16 = 1_200;

#[test]
fn the_whole_backlog_reaches_the_client_of_a_rebuilt_node_through_a_crash_at_any_step() {
    for steps in 0..14 {
        let mut world = with_backlog(|_| {});
        rebuild_cloud(&mut world);
        let client = subscriber(&mut world, CLOUD, "app", "t/#");
        work(&mut world, steps);
        restart_site(&mut world);
        assert_eq!(read(&mut world, client), numbers(1, COUNT), "after {steps} steps");
        assert_all_ends_without_a_drop(&mut world);
    }
}

#[test]
fn each_client_of_a_forgotten_node_gets_its_part_of_the_backlog() {
    // With the small budget, most names of topics are not in memory.
    for (topics, memory_bytes) in [(3, 1 << 40), (100, 1 << 40), (600, 1 << 20)] {
        let mut world = paged(2, |config| config.memory_bytes_max = memory_bytes);
        let filters = [("all", "t/#"), ("one", "t/2/+"), ("worker", "$share/g/t/3/+")];
        filters.iter().for_each(|(name, filter)| _ = subscriber(&mut world, CLOUD, name, filter));
        world.take_down(CLOUD);
        let each = COUNT / topics;
        let of_topic = |topic: u16| ((topic - 1) * each + 1, topic * each);
        for topic in 1..=topics {
            publish_at(&mut world, SITE, &format!("t/{topic}/{:0200}", 0), of_topic(topic));
        }
        world.forget_at(&[SITE], CLOUD);
        world.crash(SITE);
        for ((name, filter), (from, to)) in
            filters.into_iter().zip([(1, COUNT), of_topic(2), of_topic(3)])
        {
            let client = subscriber(&mut world, SITE, name, filter);
            assert_eq!(read(&mut world, client), numbers(from, to), "{name} of {topics} topics");
        }
        assert_all_ends_without_a_drop(&mut world);
    }
}

/// The stand-in has a subscriber too, so both stores have a long outbox with the same messages.
#[test]
fn a_volume_that_returns_at_any_moment_gets_all_messages_once_and_in_order() {
    for seed in 0..24 {
        let mut rng = Rng(seed * 7_919 + 1);
        let mut world = with_backlog(|_| {});
        let mut volume = world.back_up(CLOUD);
        let mut last = COUNT;
        let mut disturb = |world: &mut World| {
            work(world, rng.below(5));
            if rng.below(3) == 0 {
                restart_site(world);
            }
            world.take_down(CLOUD);
            let first = last + 1;
            last += rng.one(&[1, 10, 600]);
            publish_at(world, SITE, "t/a", (first, last));
        };
        for _ in 0..2 {
            for _ in 0..=seed % 2 {
                rebuild_cloud(&mut world);
                subscriber(&mut world, CLOUD, "newcomer", "t/#");
                disturb(&mut world);
            }
            world.restart_alone(CLOUD, |world| world.copy(CLOUD, volume));
            world.relink(CLOUD, &[SITE]);
            disturb(&mut world);
            volume = world.back_up(CLOUD);
        }
        world.relink(CLOUD, &[SITE]);
        let client = world.connect_to(CLOUD, v5("app"));
        assert_eq!(read(&mut world, client), numbers(1, last), "seed {seed}");
        assert_all_ends_without_a_drop(&mut world);
    }
}

#[test]
fn a_cut_of_days_drops_no_held_message() {
    for has_asked in [false, true] {
        let mut world = with_backlog(|_| {});
        if !has_asked {
            // Without the cluster state, the cloud cannot build the session that would ask.
            world.hold_lane(SITE, CLOUD, Lane::Sync);
        }
        rebuild_cloud(&mut world);
        let early = has_asked.then(|| subscriber(&mut world, CLOUD, "app", "t/#"));
        work(&mut world, 2);
        world.unlink(SITE, CLOUD);
        if !has_asked {
            world.release_events(); // the frames are lost with their link
        }
        let client = early.unwrap_or_else(|| subscriber(&mut world, CLOUD, "app", "t/#"));
        work(&mut world, 20);
        world.skip(3 * HELD_MS_MAX);
        publish_at(&mut world, SITE, "t/a", (COUNT + 1, COUNT + 5));
        world.relink(CLOUD, &[SITE]);
        assert_eq!(sorted(read(&mut world, client)), numbers(1, COUNT + 5), "{has_asked}");
        assert_all_ends_without_a_drop(&mut world);
    }
}

#[test]
fn held_messages_wait_for_room_in_the_queue_of_a_client_that_reads() {
    for node in [SITE, CLOUD] {
        let mut world = with_backlog(|config| config.queue_messages_max = 100);
        rebuild_cloud(&mut world);
        let client = subscriber(&mut world, node, "app", "t/#");
        assert_eq!(read(&mut world, client), numbers(1, COUNT), "at node {node}");
    }
}

#[test]
fn a_full_store_of_held_messages_gives_up_the_taken_ones_first() {
    let mut world = paged(2, |config| config.outbox_messages_max = 30);
    subscriber(&mut world, CLOUD, "late", "t/a");
    subscriber(&mut world, CLOUD, "early", "t/b");
    world.take_down(CLOUD);
    publish_at(&mut world, SITE, "t/a", (1, 20));
    publish_at(&mut world, SITE, "t/b", (1, 10));
    world.forget_at(&[SITE], CLOUD);
    let early = subscriber(&mut world, SITE, "early", "t/b");
    assert_eq!(read(&mut world, early), numbers(1, 10));
    publish_at(&mut world, SITE, "t/a", (21, 33));
    assert_eq!(world.shard(SITE).ledger().dropped[DropReason::OutboxFull as usize], 3);
    let late = subscriber(&mut world, SITE, "late", "t/a");
    assert_eq!(read(&mut world, late), numbers(4, 33));
}

#[test]
fn a_taken_message_that_a_slow_client_still_lacks_counts_as_dropped() {
    let mut world = paged(2, |config| {
        config.outbox_messages_max = 30;
        config.queue_messages_max = 10;
    });
    for (name, filter) in [("quick", "t/a"), ("slow", "t/a"), ("absent", "t/b")] {
        subscriber(&mut world, CLOUD, name, filter);
    }
    world.take_down(CLOUD);
    publish_at(&mut world, SITE, "t/a", (1, 30));
    world.forget_at(&[SITE], CLOUD);
    let quick = subscriber(&mut world, SITE, "quick", "t/a");
    assert_eq!(read(&mut world, quick), numbers(1, 30));
    let slow = subscriber(&mut world, SITE, "slow", "t/a");
    work(&mut world, 20);
    publish_at(&mut world, SITE, "t/b", (1, 25));
    let missing = 30 - read(&mut world, slow).len() as u64;
    assert!(missing > 0);
    assert_eq!(world.shard(SITE).ledger().dropped[DropReason::OutboxFull as usize], missing);
}

#[test]
fn a_taken_message_that_an_absent_client_lacks_counts_as_dropped() {
    let mut world = paged(2, |config| config.outbox_messages_max = 30);
    for (name, filter) in [("quick", "t/a"), ("late", "t/a"), ("absent", "t/b")] {
        subscriber(&mut world, CLOUD, name, filter);
    }
    world.take_down(CLOUD);
    publish_at(&mut world, SITE, "t/a", (1, 30));
    world.forget_at(&[SITE], CLOUD);
    let quick = subscriber(&mut world, SITE, "quick", "t/a");
    assert_eq!(read(&mut world, quick), numbers(1, 30));
    publish_at(&mut world, SITE, "t/b", (1, 25));
    world.pass(1_000);
    let late = subscriber(&mut world, SITE, "late", "t/a");
    assert_eq!(read(&mut world, late), numbers(26, 30));
    assert_eq!(world.shard(SITE).ledger().dropped[DropReason::OutboxFull as usize], 25);
}

#[test]
fn a_start_reads_no_held_message() {
    let mut world = with_backlog(|_| {});
    world.forget_at(&[SITE], CLOUD);
    work(&mut world, 20);
    let before = world.shard(SITE).stats().custody;
    // A row that is read counts with no bytes now.
    let rows = rows_of(&world, Space::Outbox).into_iter();
    change(
        world.store(SITE),
        rows.map(|(key, _)| Op::Put(Space::Outbox, key, "?".into())).collect(),
    );
    world.crash(SITE);
    let after = world.shard(SITE).stats().custody;
    assert_eq!((after.held, after.held_bytes), (COUNT.into(), before.held_bytes));
}

#[test]
fn held_messages_without_summary_rows_are_served_also_under_the_keys_of_version_0_1() {
    for has_earlier_keys in [false, true] {
        let mut world = with_backlog(|_| {});
        world.forget_at(&[SITE], CLOUD);
        work(&mut world, 20);
        let summaries = rows_of(&world, Space::Queues).into_iter();
        let mut batch: Vec<Op> = summaries.map(|(key, _)| Op::Delete(Space::Queues, key)).collect();
        for (key, row) in rows_of(&world, Space::Outbox).into_iter().filter(|_| has_earlier_keys) {
            let earlier = [&node_id(CLOUD).0.to_be_bytes(), &key[8..16], &[1]].concat();
            batch.extend([
                Op::Delete(Space::Outbox, key),
                Op::Put(Space::Outbox, earlier.into(), row),
            ]);
        }
        change(world.store(SITE), batch);
        world.restart_alone(SITE, |world| world.reopen(SITE)); // killed before its first sync
        world.take_down(SITE);
        world.take_down(SITE);
        let client = subscriber(&mut world, SITE, "app", "t/#");
        assert_eq!(read(&mut world, client), numbers(1, COUNT), "{has_earlier_keys}");
        assert_all_ends_without_a_drop(&mut world);
    }
}

#[test]
fn a_long_backlog_waits_for_the_devices_of_a_new_gateway() {
    let mut world = World::with(3, |config| config.paging = Paging::TINY);
    world.set_leaves(HUB, &shares()[..1]);
    world.relink(HUB, &[A]);
    subscriber(&mut world, A, "devices", "cmd/a/#");
    world.restart_alone(A, |world| world.wipe(A));
    publish_at(&mut world, HUB, "cmd/a/lamp", (1, 600));
    publish_at(&mut world, HUB, "cmd/a/pump", (1, 600));
    world.attach(A, &shares()[0].1, HUB);
    for topic in ["cmd/a/pump", "cmd/a/lamp"] {
        let device = subscriber(&mut world, A, topic, topic);
        publish_at(&mut world, HUB, topic, (601, 610));
        assert_eq!(read(&mut world, device), numbers(1, 610));
    }
    assert_nothing_is_left(&world, HUB);
}

/// The messages wait at the site for the client `app` of the cloud, which is down.
fn with_backlog(limits: impl Fn(&mut ShardConfig)) -> World {
    let mut world = paged(2, limits);
    subscriber(&mut world, CLOUD, "app", "t/#");
    world.take_down(CLOUD);
    publish_at(&mut world, SITE, "t/a", (1, COUNT));
    world
}

fn rebuild_cloud(world: &mut World) {
    world.restart_alone(CLOUD, |world| world.wipe(CLOUD));
    world.relink(CLOUD, &[SITE]);
}

fn restart_site(world: &mut World) {
    world.take_down(SITE);
    world.relink(SITE, &[CLOUD]);
}

fn work(world: &mut World, steps: u64) {
    for _ in 0..steps {
        world.pass(1_000);
        world.sync();
    }
}

fn read(world: &mut World, client: Client) -> Vec<String> {
    let step = |_| {
        work(world, 1);
        world.drain(client)
    };
    (0..40).flat_map(step).collect()
}

fn rows_of(world: &World, space: Space) -> Vec<(Bytes, Bytes)> {
    let all = world.store(SITE).snapshot().into_iter();
    all.filter(|((its, _), _)| *its == space).map(|((_, key), row)| (key, row)).collect()
}

fn assert_all_ends_without_a_drop(world: &mut World) {
    world.skip(HELD_MS_MAX);
    work(world, 10);
    assert_eq!(world.shard(SITE).ledger().dropped_all(), 0);
    assert_nothing_is_left(world, SITE);
    world.check_ledgers();
}
