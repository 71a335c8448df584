//! Retained readings at QoS 0 share a sync while the node has links.

use outpost_actors::record::decode_retained;
use outpost_store::{Space, Store};

use crate::leaves::{A, HUB, MEMBER, fleet};
use crate::retained::retained;
use crate::retained_peers::shown;
use crate::world::{Client, World, fleeting};

fn report(world: &mut World, sensor: Client, topic: &str, values: std::ops::RangeInclusive<u32>) {
    for value in values {
        world.publish(sensor, retained(topic, &value.to_string(), 0, 0));
        world.skip(100);
    }
}

fn stored(world: &World, node: usize, topic: &str) -> String {
    let row = world.store(node).get(Space::Retained, topic.as_bytes()).expect("readable");
    let (entry, ..) = decode_retained(topic.as_bytes(), &row.expect("a row")).expect("an entry");
    String::from_utf8_lossy(&entry.message.expect("a message").payload).into_owned()
}

fn linked() -> (World, Client) {
    let mut world = World::with(2, |_| {});
    world.join();
    let sensor = world.connect_to(0, fleeting("sensor"));
    (world, sensor)
}

#[test]
fn subscribers_get_each_reading_once_and_the_entries_follow_together() {
    let (mut world, sensor) = linked();
    let reader = world.connect_to(1, fleeting("reader"));
    world.subscribe(reader, "t", 0);
    report(&mut world, sensor, "t", 1..=20);
    assert_eq!(world.drain(reader), (1..=20).map(|it| it.to_string()).collect::<Vec<_>>());
    assert_eq!(stored(&world, 1, "t"), "3");
    world.skip(8_000);
    assert_eq!(stored(&world, 1, "t"), "20");
    world.skip(60_000);
    assert_eq!(world.drain(reader), [""; 0]);
    report(&mut world, sensor, "t", 21..=30);
    assert_eq!(stored(&world, 1, "t"), "23");
}

#[test]
fn a_new_subscriber_at_another_node_ends_with_the_newest_reading_at_once() {
    let (mut world, sensor) = linked();
    report(&mut world, sensor, "t", 1..=20);
    assert_eq!(shown(&mut world, 1), ["20"]);
}

#[test]
fn an_acknowledged_message_and_a_stop_take_the_readings_along() {
    for is_stopped in [false, true] {
        let (mut world, sensor) = linked();
        report(&mut world, sensor, "t", 1..=20);
        if is_stopped {
            let now = world.now();
            world.shard_mut(0).stop(now);
        } else {
            world.publish(sensor, retained("other", "on", 1, 1));
        }
        world.sync();
        assert_eq!(stored(&world, 1, "t"), "20", "stopped: {is_stopped}");
    }
}

#[test]
fn hub_and_leaf_retain_each_reading_of_the_other_at_once() {
    for (from, to, topic) in [(A, MEMBER, "a/t"), (HUB, A, "cmd/a/t")] {
        let mut world = fleet(|_| {});
        let sensor = world.connect_to(from, fleeting("sensor"));
        report(&mut world, sensor, topic, 1..=20);
        assert_eq!(stored(&world, to, topic), "20");
        world.skip(10_000);
        assert_eq!([from, to].map(|node| stored(&world, node, topic)), ["20", "20"]);
    }
}
