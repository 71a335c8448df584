//! A leaf changes its hub, or a gateway is replaced: what was acknowledged arrives, once and in order.

use outpost_actors::shard::FeedSpec;
use outpost_membership::Lane;
use outpost_model::{Share, TopicFilter};

use crate::leaves::{send, subscriber};
use crate::world::{Client, World, node_id, publish, v5};

pub const OLD: usize = 0;
pub const NEW: usize = 1;
pub const THIRD: usize = 2;
pub const LEAF: usize = 3;
const MEMBERS: [usize; 3] = [OLD, NEW, THIRD];

pub fn share() -> Share {
    Share::of_site("a").expect("a share")
}

pub fn fleet() -> World {
    let mut world = World::with(4, |config| config.keeps_qos0 = true);
    world.relink(OLD, &[NEW, THIRD]);
    world.relink(NEW, &[THIRD]);
    world.place(LEAF, &share(), OLD, &MEMBERS);
    world.attach(LEAF, &share(), OLD);
    world
}

pub fn lose_hub(world: &mut World) {
    world.take_down(OLD);
    world.place(LEAF, &share(), NEW, &[NEW, THIRD]);
    world.attach(LEAF, &share(), NEW);
}

/// A change of hub while the former hub lives.
pub fn hand_over(world: &mut World) {
    world.unlink(OLD, LEAF);
    world.place(LEAF, &share(), NEW, &MEMBERS);
    for has_cursors in [false, true] {
        let now = world.now();
        let fetched = world.shard_mut(NEW).fetch_leaf_cursors(node_id(LEAF), node_id(OLD), now);
        assert_eq!(fetched, has_cursors);
        world.skip(1);
    }
    world.attach(LEAF, &share(), NEW);
}

fn open_sinks(world: &mut World) {
    for node in MEMBERS {
        let filters = vec![TopicFilter::new("a/#").expect("a filter")];
        let now = world.now();
        let spec = FeedSpec { filters, cluster: false, stores_qos0: false, overtakes: false };
        world.shard_mut(node).open_feed("sink/db", &spec, now);
    }
}

fn in_sink(world: &mut World, node: usize) -> usize {
    world.shard_mut(node).read_feed("sink/db", 0, 9, 1 << 20).unwrap().len()
}

pub fn send_all(world: &mut World, node: usize, topic: &str, qos: u8, payloads: &[&str]) {
    payloads.iter().for_each(|payload| send(world, node, publish(topic, payload, qos, 1)));
}

/// Lets the questions of standbys and the releases of the hub pass.
pub fn settle(world: &mut World) {
    (0..5).for_each(|_| world.skip(1_000));
}

fn copies(world: &World) -> u64 {
    world.shard(LEAF).stats().leaves.copies
}

#[test]
fn commands_that_a_lost_hub_had_accepted_arrive_once() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    send_all(&mut world, THIRD, "cmd/a/x", 2, &["delivered"]);
    world.unlink(OLD, LEAF);
    send_all(&mut world, THIRD, "cmd/a/x", 2, &["of a member"]);
    send_all(&mut world, OLD, "cmd/a/y", 2, &["of the hub"]);
    world.take_down(OLD);
    send_all(&mut world, NEW, "cmd/a/x", 2, &["without a hub"]);
    lose_hub(&mut world);
    settle(&mut world);
    assert_eq!(world.drain(device), ["delivered", "of a member", "of the hub", "without a hub"]);
}

#[test]
fn a_gateway_that_has_restarted_takes_no_command_twice() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    send_all(&mut world, THIRD, "cmd/a/x", 2, &["1"]);
    assert_eq!(world.drain(device), ["1"]);
    world.take_down(LEAF);
    send_all(&mut world, THIRD, "cmd/a/x", 2, &["2"]);
    assert_eq!(world.leaf(NEW, LEAF).messages, 2, "the standby has both");
    lose_hub(&mut world);
    let device = world.connect_to(LEAF, v5("reader-3-cmd/a/#"));
    settle(&mut world);
    assert_eq!(world.drain(device), ["2"]);
}

#[test]
fn a_standby_deletes_its_copies_only_when_the_leaf_has_the_messages() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 1);
    world.unlink(OLD, LEAF);
    send_all(&mut world, THIRD, "all/unwanted", 1, &["x"]);
    settle(&mut world);
    send_all(&mut world, THIRD, "cmd/a/x", 1, &["1", "2"]);
    settle(&mut world);
    world.take_down(NEW);
    world.relink(NEW, &[OLD, THIRD]);
    settle(&mut world);
    assert_eq!([NEW, THIRD].map(|node| world.leaf(node, LEAF).messages), [2, 2]);
    world.relink(LEAF, &[OLD]);
    assert_eq!(world.drain(device), ["1", "2"]);
    settle(&mut world);
    assert_eq!(MEMBERS.map(|node| world.leaf(node, LEAF).messages), [0; 3]);
}

#[test]
fn a_standby_that_has_restarted_learns_again_which_readings_the_hub_has_passed_on() {
    let mut world = fleet();
    world.shard_mut(OLD).set_standbys(vec![node_id(NEW)]);
    let app = subscriber(&mut world, OLD, "a/#", 1);
    settle(&mut world);
    world.hold_lane(OLD, LEAF, Lane::Control);
    send_all(&mut world, LEAF, "a/x", 1, &["passed on"]);
    settle(&mut world);
    assert_eq!(world.drain(app), ["passed on"]);
    world.take_down(NEW);
    world.relink(NEW, &[OLD, THIRD]);
    settle(&mut world);
    let late = subscriber(&mut world, NEW, "a/#", 1);
    lose_hub(&mut world);
    send_all(&mut world, LEAF, "a/x", 1, &["new"]);
    settle(&mut world);
    assert_eq!(world.drain(late), ["new"]);
}

/// Commands wait for the absent leaf, more than the window of an outbox holds. Then the member `NEW` loses its disk.
fn with_rebuilt_standby() -> (World, Client, Vec<String>) {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    settle(&mut world);
    world.unlink(OLD, LEAF);
    let sent: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    sent.iter().for_each(|payload| send(&mut world, OLD, publish("cmd/a/x", payload, 1, 1)));
    settle(&mut world);
    world.restart_alone(NEW, |world| world.wipe(NEW));
    world.place(LEAF, &share(), OLD, &[NEW]);
    (world, device, sent)
}

#[test]
fn a_rebuilt_standby_fetches_the_commands_that_were_waiting() {
    let (mut world, device, sent) = with_rebuilt_standby();
    world.relink(NEW, &[OLD, THIRD]);
    settle(&mut world);
    assert_eq!(world.leaf(NEW, LEAF).messages, 600);
    lose_hub(&mut world);
    assert_eq!(world.drain(device), sent);
}

#[test]
fn a_hub_answers_a_fetch_that_comes_before_its_own_hello() {
    let (mut world, device, sent) = with_rebuilt_standby();
    // The hello of the hub waits for this write.
    world.start_connect(OLD, v5("app"));
    world.link(NEW, OLD);
    for _ in 0..2 {
        world.sync_one(NEW);
        world.pass(1_000);
    }
    settle(&mut world);
    assert_eq!(world.leaf(NEW, LEAF).messages, 600);
    lose_hub(&mut world);
    assert_eq!(world.drain(device), sent);
}

#[test]
fn a_new_command_stays_behind_those_that_a_rebuilt_standby_fetches() {
    for has_fetched in [true, false] {
        let (mut world, device, mut sent) = with_rebuilt_standby();
        world.relink(NEW, &[OLD, THIRD]);
        sent.push("new".to_owned());
        send_all(&mut world, OLD, "cmd/a/x", 1, &["new"]);
        assert_eq!(world.leaf(NEW, LEAF).messages, 1, "the new command is there first");
        if has_fetched {
            settle(&mut world);
            lose_hub(&mut world);
        } else {
            hand_over(&mut world);
        }
        settle(&mut world);
        assert_eq!(world.drain(device), sent);
    }
}

#[test]
fn a_returning_hub_keeps_its_commands_until_the_new_hub_has_fetched_them() {
    let (mut world, device, sent) = with_rebuilt_standby();
    lose_hub(&mut world);
    world.relink(NEW, &[THIRD]);
    settle(&mut world);
    world.take_down(NEW);
    world.relink(NEW, &[THIRD, LEAF]);
    world.place(LEAF, &share(), NEW, &[OLD]);
    world.relink(OLD, &[NEW, THIRD]);
    settle(&mut world);
    assert_eq!(world.drain(device), sent);
    // The rebuilt hub has no cursor in the sender's events, so it first looks for gaps at the standby.
    (0..4).for_each(|_| settle(&mut world));
    assert_eq!(MEMBERS.map(|node| world.leaf(node, LEAF).messages), [0; 3]);
    assert_eq!(world.shard(LEAF).stats().leaves.repeats, 0);
}

#[test]
fn a_draining_member_holds_the_commands_that_the_new_hub_has_not_fetched() {
    let (mut world, ..) = with_rebuilt_standby();
    world.place(LEAF, &share(), NEW, &MEMBERS);
    let held = |world: &World| world.shard(OLD).unconfirmed_copies();
    settle(&mut world);
    assert_eq!(held(&world), 600);
    world.relink(NEW, &[OLD, THIRD]);
    settle(&mut world);
    assert_eq!((held(&world), world.leaf(NEW, LEAF).messages), (0, 600));
}

#[test]
fn a_rebuilt_hub_clears_no_copy() {
    let mut world = fleet();
    subscriber(&mut world, LEAF, "cmd/a/#", 1);
    world.unlink(OLD, LEAF);
    send_all(&mut world, THIRD, "cmd/a/x", 1, &["1"]);
    world.restart_alone(OLD, |world| world.wipe(OLD));
    world.place(LEAF, &share(), OLD, &[OLD]);
    world.relink(OLD, &[NEW, THIRD]);
    settle(&mut world);
    assert_eq!(world.leaf(NEW, LEAF).messages, 1);
}

#[test]
fn a_rebuilt_hub_keeps_new_commands_for_a_leaf_that_it_has_not_met() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    world.unlink(OLD, LEAF);
    send_all(&mut world, THIRD, "cmd/a/x", 1, &["before"]);
    world.restart_alone(OLD, |world| world.wipe(OLD));
    world.place(LEAF, &share(), OLD, &[OLD]);
    world.relink(OLD, &[NEW, THIRD]);
    settle(&mut world);
    send_all(&mut world, OLD, "cmd/a/x", 1, &["after"]);
    world.attach(LEAF, &share(), OLD);
    settle(&mut world);
    assert_eq!(world.drain(device), ["before", "after"]);
}

#[test]
fn a_command_on_its_way_to_the_hub_keeps_its_copy() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 1);
    world.hold_events(THIRD, OLD);
    send_all(&mut world, THIRD, "cmd/a/x", 1, &["late"]);
    settle(&mut world);
    world.lose_link(THIRD, OLD);
    lose_hub(&mut world);
    assert_eq!(world.drain(device), ["late"]);
}

#[test]
fn a_command_that_only_a_standby_has_got_outlasts_a_change_of_hub() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    world.unlink(THIRD, OLD);
    send_all(&mut world, THIRD, "cmd/a/x", 2, &["cut off"]);
    (0..4).for_each(|_| settle(&mut world));
    assert_eq!(world.drain(device), ["cut off"], "the hub has fetched it from the standby");
    hand_over(&mut world);
    world.relink(THIRD, &[OLD]);
    settle(&mut world);
    assert_eq!(world.drain(device), [""; 0]);
}

#[test]
fn a_reading_whose_acknowledgement_was_lost_reaches_the_sink_of_one_hub() {
    let mut world = fleet();
    open_sinks(&mut world);
    send_all(&mut world, LEAF, "a/t", 1, &["1", "2"]);
    hand_over(&mut world);
    send_all(&mut world, LEAF, "a/t", 1, &["3"]);
    assert_eq!([OLD, NEW].map(|node| in_sink(&mut world, node)), [2, 1]);
}

#[test]
fn readings_for_an_absent_member_keep_their_order_over_a_change_of_hub() {
    let mut world = fleet();
    open_sinks(&mut world);
    let reader = subscriber(&mut world, THIRD, "a/#", 2);
    world.unlink(OLD, THIRD);
    send_all(&mut world, LEAF, "a/t", 2, &["1", "2"]);
    hand_over(&mut world);
    send_all(&mut world, LEAF, "a/t", 2, &["3"]);
    assert_eq!(world.drain(reader), ["1", "2", "3"]);
    assert_eq!([OLD, NEW].map(|node| in_sink(&mut world, node)), [2, 1]);
    world.relink(OLD, &[THIRD]);
    assert_eq!(world.drain(reader), [""; 0]);
}

#[test]
fn a_member_that_has_restarted_takes_no_reading_twice() {
    let mut world = fleet();
    let reader = subscriber(&mut world, THIRD, "a/#", 2);
    send_all(&mut world, LEAF, "a/t", 2, &["1"]);
    assert_eq!(world.drain(reader), ["1"]);
    world.take_down(THIRD);
    world.relink(THIRD, &[NEW]);
    lose_hub(&mut world);
    assert_eq!(world.shard(THIRD).stats().leaves.repeats, 1);
    assert_eq!(world.shard(THIRD).stats().queued, 0);
}

#[test]
fn readings_that_waited_at_a_lost_hub_reach_the_absent_member_and_repeat_nowhere() {
    let mut world = fleet();
    let [present, absent] = [NEW, THIRD].map(|node| subscriber(&mut world, node, "a/#", 2));
    send_all(&mut world, LEAF, "a/t", 2, &["1"]);
    settle(&mut world);
    assert_eq!(copies(&world), 0);
    world.unlink(OLD, THIRD);
    send_all(&mut world, LEAF, "a/t", 2, &["2", "3"]);
    settle(&mut world);
    world.take_down(LEAF);
    assert_eq!(copies(&world), 2, "a restart keeps the copies");
    lose_hub(&mut world);
    send_all(&mut world, LEAF, "a/t", 2, &["4"]);
    // The former hub returns with its outbox.
    world.place(LEAF, &share(), NEW, &[OLD]);
    world.relink(OLD, &[NEW, THIRD]);
    settle(&mut world);
    assert_eq!(world.drain(present), ["1", "2", "3", "4"]);
    assert_eq!(world.drain(absent), ["1", "2", "3", "4"]);
    assert_eq!(copies(&world), 0);
}

#[test]
fn readings_that_waited_for_the_sink_of_a_lost_hub_reach_the_sink_of_the_next() {
    let mut world = fleet();
    open_sinks(&mut world);
    send_all(&mut world, LEAF, "a/t", 1, &["1", "2"]);
    settle(&mut world);
    lose_hub(&mut world);
    assert_eq!([NEW, THIRD].map(|node| in_sink(&mut world, node)), [2, 0]);
}

#[test]
fn a_leaf_keeps_each_copy_until_the_sink_has_passed_it_while_readings_go_on() {
    let mut world = fleet();
    open_sinks(&mut world);
    for _ in 0..10 {
        send_all(&mut world, LEAF, "a/t", 1, &["1", "2"]);
        world.skip(1_000);
    }
    assert_eq!(copies(&world), 20);
    let shard = OLD;
    let now = world.now();
    let last = world.shard_mut(shard).read_feed("sink/db", 0, 20, 1 << 20).unwrap()[19].seq;
    world.shard_mut(shard).ack_feed("sink/db", last, now).unwrap();
    settle(&mut world);
    assert_eq!(copies(&world), 0);
}

#[test]
fn a_leaf_returns_to_its_first_hub_and_stays_the_same_store() {
    let mut world = fleet();
    let reader = subscriber(&mut world, THIRD, "a/#", 2);
    let store = world.shard(LEAF).store_id();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 2);
    for (from, to, payload) in [(OLD, NEW, "1"), (NEW, OLD, "2"), (OLD, NEW, "3")] {
        send_all(&mut world, LEAF, "a/t", 2, &[payload]);
        send_all(&mut world, THIRD, "cmd/a/t", 2, &[payload]);
        world.unlink(from, LEAF);
        world.place(LEAF, &share(), to, &MEMBERS);
        world.attach(LEAF, &share(), to);
    }
    assert_eq!(world.drain(reader), ["1", "2", "3"]);
    assert_eq!(world.drain(device), ["1", "2", "3"]);
    assert_eq!(world.shard(LEAF).store_id(), store);
}

#[test]
fn commands_wait_for_the_devices_of_a_new_gateway() {
    let mut world = fleet();
    subscriber(&mut world, LEAF, "cmd/a/pump", 1);
    subscriber(&mut world, LEAF, "cmd/a/lamp", 1);
    world.restart_alone(LEAF, |world| world.wipe(LEAF));
    send_all(&mut world, THIRD, "cmd/a/pump", 1, &["1"]);
    send_all(&mut world, THIRD, "cmd/a/lamp", 1, &["on"]);
    world.attach(LEAF, &share(), OLD);
    settle(&mut world);
    send_all(&mut world, THIRD, "cmd/a/pump", 1, &["2"]);
    let pump = subscriber(&mut world, LEAF, "cmd/a/pump", 1);
    send_all(&mut world, THIRD, "cmd/a/pump", 1, &["3"]);
    settle(&mut world);
    assert_eq!(world.drain(pump), ["1", "2", "3"]);
    world.take_down(OLD);
    world.relink(OLD, &[NEW, THIRD, LEAF]);
    let lamp = subscriber(&mut world, LEAF, "cmd/a/lamp", 1);
    settle(&mut world);
    assert_eq!(world.drain(lamp), ["on"]);
    assert_eq!(world.shard(OLD).held_for(node_id(LEAF)), 0);
}

#[test]
fn commands_wait_for_the_devices_of_a_new_gateway_through_changes_of_hub() {
    for (links_first, hubs) in [(false, &[NEW][..]), (true, &[NEW]), (true, &[NEW, OLD])] {
        let mut world = fleet();
        subscriber(&mut world, LEAF, "cmd/a/pump", 1);
        settle(&mut world);
        world.restart_alone(LEAF, |world| world.wipe(LEAF));
        send_all(&mut world, THIRD, "cmd/a/pump", 1, &["1"]);
        settle(&mut world);
        let mut last = links_first.then_some(OLD);
        last.inspect(|hub| world.attach(LEAF, &share(), *hub));
        for hub in hubs {
            settle(&mut world);
            last.replace(*hub).inspect(|last| world.unlink(*last, LEAF));
            world.place(LEAF, &share(), *hub, &MEMBERS);
            world.attach(LEAF, &share(), *hub);
        }
        settle(&mut world);
        send_all(&mut world, THIRD, "cmd/a/pump", 1, &["2"]);
        let pump = subscriber(&mut world, LEAF, "cmd/a/pump", 1);
        settle(&mut world);
        assert_eq!(world.drain(pump), ["1", "2"], "{links_first} {hubs:?}");
        settle(&mut world);
        let left =
            |node| world.leaf(node, LEAF).messages + world.shard(node).held_for(node_id(LEAF));
        assert_eq!(MEMBERS.map(left), [0; 3], "{links_first} {hubs:?}");
    }
}

#[test]
fn a_rebuilt_standby_fetches_the_commands_that_wait_for_the_devices_of_a_new_gateway() {
    let mut world = fleet();
    subscriber(&mut world, LEAF, "cmd/a/pump", 1);
    settle(&mut world);
    world.restart_alone(LEAF, |world| world.wipe(LEAF));
    let sent: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    sent.iter().for_each(|payload| send(&mut world, OLD, publish("cmd/a/pump", payload, 1, 1)));
    world.attach(LEAF, &share(), OLD);
    settle(&mut world);
    assert_eq!(world.shard(OLD).held_for(node_id(LEAF)), 600);
    world.restart_alone(NEW, |world| world.wipe(NEW));
    world.place(LEAF, &share(), OLD, &[NEW]);
    world.relink(NEW, &[OLD, THIRD]);
    settle(&mut world);
    lose_hub(&mut world);
    settle(&mut world);
    let pump = subscriber(&mut world, LEAF, "cmd/a/pump", 1);
    settle(&mut world);
    assert_eq!(world.drain(pump), sent);
}

#[test]
fn a_rebuilt_hub_keeps_the_commands_for_the_devices_of_a_new_gateway() {
    for rebuilt in [&[OLD][..], &[OLD, NEW, THIRD]] {
        let mut world = fleet();
        subscriber(&mut world, LEAF, "cmd/a/pump", 1);
        world.restart_alone(LEAF, |world| world.wipe(LEAF));
        send_all(&mut world, THIRD, "cmd/a/pump", 1, &["1", "2"]);
        for member in rebuilt {
            settle(&mut world);
            world.restart_alone(*member, |world| world.wipe(*member));
            world.place(LEAF, &share(), OLD, &[*member]);
            world.relink(*member, &[(member + 1) % 3, (member + 2) % 3]);
            settle(&mut world);
        }
        world.attach(LEAF, &share(), OLD);
        settle(&mut world);
        let pump = subscriber(&mut world, LEAF, "cmd/a/pump", 1);
        settle(&mut world);
        assert_eq!(world.drain(pump), ["1", "2"], "{rebuilt:?}");
    }
}

#[test]
fn the_backlog_of_a_leaf_waits_for_its_application_when_all_members_are_rebuilt_in_turn() {
    let places = [(OLD, OLD), (OLD, NEW), (NEW, NEW), (NEW, OLD), (THIRD, NEW)];
    // The filters of the last case do not fit into the cluster state.
    let filters = [("a/#", 0), ("$share/g/a/#", 0), ("a/t", 30)];
    for ((home, returns_to), (filter, others)) in
        places.into_iter().flat_map(|it| filters.map(|filter| (it, filter)))
    {
        let mut world = fleet();
        let app = world.connect_to(home, v5("app"));
        (0..others).for_each(|number| world.subscribe(app, &format!("a/{number:0200}"), 1));
        world.subscribe(app, filter, 1);
        world.disconnect(app);
        world.unlink(OLD, LEAF);
        send_all(&mut world, LEAF, "a/t", 1, &["1", "2"]);
        for member in [NEW, OLD, THIRD] {
            settle(&mut world);
            world.restart_alone(member, |world| world.wipe(member));
            world.place(LEAF, &share(), OLD, &[member]);
            world.relink(member, &[(member + 1) % 3, (member + 2) % 3]);
        }
        settle(&mut world);
        world.attach(LEAF, &share(), OLD);
        settle(&mut world);
        world.take_down(OLD);
        world.relink(OLD, &[NEW, THIRD, LEAF]);
        send_all(&mut world, LEAF, "a/t", 1, &["3"]);
        let app = world.connect_to(returns_to, v5("app"));
        world.subscribe(app, filter, 1);
        settle(&mut world);
        send_all(&mut world, LEAF, "a/t", 1, &["4"]);
        assert_eq!(world.drain(app), ["1", "2", "3", "4"], "{home} {returns_to} {filter}");
        assert_eq!(world.shard(OLD).held_for(node_id(home)), 0);

        world.disconnect(app);
        world.skip(25 * 3_600_000);
        settle(&mut world);
        assert_eq!(MEMBERS.map(|node| world.shard(node).stats().custody.lost_stores), [0; 3]);
        world.check_ledgers();
    }
}

#[test]
fn a_question_from_before_a_member_was_the_hub_clears_no_message_that_it_lacks() {
    let mut world = fleet();
    let device = subscriber(&mut world, LEAF, "cmd/a/#", 1);
    settle(&mut world);
    world.unlink(OLD, LEAF);
    world.unlink(OLD, NEW);
    send_all(&mut world, OLD, "cmd/a/x", 1, &["only at the third member"]);
    world.take_down(OLD);
    world.place(LEAF, &share(), NEW, &[THIRD]);
    settle(&mut world);
    world.place(LEAF, &share(), NEW, &[NEW]);
    world.attach(LEAF, &share(), NEW);
    (0..4).for_each(|_| settle(&mut world));
    assert_eq!(world.drain(device), ["only at the third member"]);
}

#[test]
fn a_leaf_deletes_many_released_copies_in_steps() {
    let mut world = fleet();
    subscriber(&mut world, THIRD, "a/#", 1);
    send_all(&mut world, LEAF, "a/t", 1, &vec!["x"; 3_000]);
    world.pass(1_000);
    world.sync();
    assert!((1..3_000).contains(&copies(&world)), "{}", copies(&world));
    world.pass(20);
    assert_eq!(copies(&world), 0);
}

#[test]
fn the_copies_of_a_backlog_are_released_at_once_and_deleted_as_fast_as_the_disk_syncs() {
    let mut world = fleet();
    subscriber(&mut world, THIRD, "a/#", 1);
    let meter = world.connect_to(LEAF, v5("meter"));
    for _ in 0..42 {
        (1..=100).for_each(|id| world.publish(meter, publish("a/t", "x", 1, id)));
        world.sync();
    }
    assert_eq!(copies(&world), 4_200);
    world.pass(1);
    world.sync_one(OLD);
    assert_eq!(copies(&world), 4_200 - 2_049);
    world.pass(20);
    assert_eq!(copies(&world), 4_200 - 2_049, "the first step is not synced");
    settle(&mut world);
    assert_eq!(copies(&world), 0);
}
