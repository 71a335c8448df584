//! Events of other nodes, and the entries of rules that run on another node.

use bytes::Bytes;
use outpost_actors::ledger::DropReason;
use outpost_actors::shard::{FeedEntry, FeedSpec, NODE_AWAY_MS_MAX, ShardConfig};
use outpost_flow::QueueFull;
use outpost_membership::{Hello, PeerFrame};
use outpost_model::{NodeId, TopicFilter};
use outpost_mqtt::packet::{Connect, Packet};
use serde_json::Value;

use crate::world::{Client, World, fleeting, publish, v5};

const FEED: &str = "rule/r";
const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);

#[test]
fn a_node_that_comes_goes_and_is_forgotten_is_an_event_for_rules_and_subscribers() {
    let mut world = World::with(2, |config| config.sys_interval_ms = 10_000);
    open(&mut world, 0, "$events/+");
    let watcher = watch(&mut world, "watcher");
    take(&mut world, 0);
    world.join();
    assert_eq!(events(&mut world), ["node.up"]);
    assert_eq!(states(&mut world, watcher), ["up"]);

    world.shard_mut(0).name_peer(SECOND, "cloud");
    world.cut_link();
    world.pass(NODE_AWAY_MS_MAX);
    world.sync();
    let [down] = &take(&mut world, 0)[..] else { panic!("one event") };
    let fields: Value = serde_json::from_slice(&down.message.payload).unwrap();
    assert_eq!((&*down.message.topic, &fields["name"]), ("$events/node_down", &"cloud".into()));
    assert_eq!(states(&mut world, watcher), ["down"]);
    let late = watch(&mut world, "late");
    assert!(states(&mut world, late).contains(&"down".to_owned()));
    take(&mut world, 0);

    let now = world.now();
    world.shard_mut(0).forget_peer(SECOND, now);
    assert_eq!(events(&mut world), ["node.forgotten"]);
    assert_eq!(states(&mut world, watcher), ["forgotten"]);
    world.pass(1_000);
    let later = world.connect(fleeting("later"));
    world.subscribe(later, "$SYS/broker/nodes/cloud/state", 0);
    assert_eq!(states(&mut world, later), [""; 0]);
}

#[test]
fn another_path_or_a_restart_of_this_node_is_no_event() {
    let mut world = World::with(2, |_| {});
    open(&mut world, 0, "$events/+");
    world.join();
    assert_eq!(events(&mut world), ["node.up"]);
    for relayed in [true, false] {
        world.cut_link();
        world.pass(NODE_AWAY_MS_MAX - 1);
        world.reach(0, 1, relayed);
        world.sync();
        world.pass(60_000);
    }
    world.crash(0);
    world.pass(NODE_AWAY_MS_MAX);
    world.join();
    world.pass(60_000);
    assert_eq!(events(&mut world), [""; 0]);

    world.crash(0);
    world.pass(60_000);
    assert_eq!(events(&mut world), ["node.down"], "it has not returned after the restart");
    world.crash(0);
    world.pass(60_000);
    assert_eq!(events(&mut world), [""; 0]);
}

#[test]
fn clients_cannot_forge_events_of_nodes_or_entries_of_rules() {
    let mut world = World::with(2, |config| config.sys_interval_ms = 10_000);
    open(&mut world, 0, "$events/node_down");
    world.join();
    let watcher = watch(&mut world, "watcher");
    states(&mut world, watcher);
    for node in 0..2 {
        let client = world.connect_to(node, v5(&format!("forger-{node}")));
        for topic in ["$events/node_down", "$SYS/broker/nodes/x/state", "$CONTROL/rule/r"] {
            world.publish(client, publish(topic, "down", 0, 0));
        }
    }
    assert_eq!((events(&mut world).len(), states(&mut world, watcher).len()), (0, 0));
    assert_eq!(world.shard(0).ledger().dropped[DropReason::Damaged as usize], 0);
}

#[test]
fn roles_last_as_long_as_their_link_and_a_node_without_roles_lacks_rules() {
    let mut world = World::with(2, |_| {});
    world.join();
    let seen = |world: &World, id| {
        let peer = &world.shard(0).nodes().peers[&id];
        (peer.roles.clone(), peer.lacks_rules)
    };
    assert_eq!(seen(&world, SECOND), (Some(Bytes::new()), false));
    world.crash(0);
    assert_eq!(seen(&world, SECOND), (None, false));

    let now = world.now();
    let hello = Hello { store_id: 101, your_store_id: 0, events_seen: 0, retained_seen: 0 };
    world.shard_mut(0).peer_up(SECOND, now);
    for frame in [PeerFrame::Hello(hello), PeerFrame::StateHello { change_seq: 0 }] {
        world.shard_mut(0).peer_frame(SECOND, frame, now).unwrap();
    }
    assert_eq!(seen(&world, SECOND), (None, true));
    world.shard_mut(0).peer_down(SECOND, now);
    assert_eq!(seen(&world, SECOND), (None, true));
}

#[test]
fn a_forwarded_entry_keeps_its_publisher_and_its_time_and_reaches_no_subscriber() {
    let mut world = two_feeds(|_| {});
    let reader = world.connect_to(1, v5("reader"));
    send(&mut world, &["a"]);
    world.subscribe(reader, "#", 1);
    let accepted_ms = world.now().wall_ms;
    world.pass(3_000);
    forward(&mut world);
    assert_eq!(world.drain(reader), [""; 0]);
    world.crash(1);
    let [entry] = &take(&mut world, 1)[..] else { panic!("one entry") };
    assert_eq!((&*entry.message.topic, &entry.message.payload), ("t", &"a".into()));
    assert_eq!((entry.client_id.as_deref(), entry.user.as_deref()), (Some("pump"), Some("ann")));
    assert_eq!((entry.wall_ms, entry.arrived_ms), (accepted_ms, Some(accepted_ms + 3_000)));
    assert_eq!(take(&mut world, 0), []);
}

#[test]
fn entries_for_a_forgotten_node_return_to_their_feed() {
    let mut world = two_feeds(|_| {});
    send(&mut world, &["a", "b"]);
    world.cut_link();
    forward(&mut world);
    let now = world.now();
    world.shard_mut(0).forget_peer(SECOND, now);
    world.sync();
    forward(&mut world);
    assert_eq!(payloads(&take(&mut world, 0)), "ab");
    assert_eq!(world.shard(0).ledger().dropped_all(), 0);
}

#[test]
fn a_full_feed_that_refuses_publishers_holds_forwarded_entries_back() {
    let mut world = two_feeds(|config| {
        config.queue_messages_max = if config.node == FIRST { 100 } else { 2 };
        config.queue_full = vec![(TopicFilter::new("t").unwrap(), QueueFull::Refuse)];
    });
    send(&mut world, &["a", "b", "c", "d"]);
    forward(&mut world);
    assert_eq!(payloads(&take(&mut world, 1)), "ab");
    assert_eq!(payloads(&take(&mut world, 1)), "cd");
}

fn two_feeds(limits: impl Fn(&mut ShardConfig)) -> World {
    let mut world = World::with(2, limits);
    (0..2).for_each(|node| open(&mut world, node, "t"));
    world.join();
    world
}

fn open(world: &mut World, node: usize, filter: &str) {
    let spec = FeedSpec { filters: vec![TopicFilter::new(filter).unwrap()], ..FeedSpec::default() };
    let now = world.now();
    world.shard_mut(node).open_feed(FEED, &spec, now);
    world.sync();
}

fn send(world: &mut World, payloads: &[&str]) {
    let pump = world.connect(Connect { username: Some("ann".into()), ..v5("pump") });
    for (id, payload) in (1..).zip(payloads) {
        world.publish(pump, publish("t", payload, 1, id));
    }
    world.sync();
}

/// Moves the entries of the first node to the second one.
fn forward(world: &mut World) {
    for entry in take(world, 0) {
        world.shard_mut(0).forward_entry(FEED, SECOND, &entry);
    }
    world.sync();
}

fn take(world: &mut World, node: usize) -> Vec<FeedEntry> {
    world.sync();
    let now = world.now();
    let shard = world.shard_mut(node);
    let entries = shard.read_feed(FEED, 0, 100, usize::MAX).unwrap();
    shard.ack_feed(FEED, entries.last().map_or(0, |entry| entry.seq), now).unwrap();
    world.sync();
    entries
}

fn payloads(entries: &[FeedEntry]) -> String {
    entries.iter().map(|entry| String::from_utf8_lossy(&entry.message.payload)).collect()
}

fn events(world: &mut World) -> Vec<String> {
    let messages = take(world, 0).into_iter().map(|entry| entry.message);
    let fields = messages.map(|message| serde_json::from_slice::<Value>(&message.payload).unwrap());
    fields.map(|fields| fields["event"].as_str().unwrap().to_owned()).collect()
}

fn watch(world: &mut World, client_id: &str) -> Client {
    let watcher = world.connect(fleeting(client_id));
    world.subscribe(watcher, "$SYS/broker/nodes/+/state", 0);
    watcher
}

fn states(world: &mut World, watcher: Client) -> Vec<String> {
    world.pump();
    let state = |packet| match packet {
        Packet::Publish(publish) => Some(String::from_utf8_lossy(&publish.payload).into_owned()),
        _ => None,
    };
    world.take(watcher).into_iter().filter_map(state).collect()
}
