//! A node with a new store gets the messages of its earlier store back.

use outpost_actors::shard::{Salvaged, salvage};
use outpost_store::Store;

use crate::world::{World, fleeting, publish, v5};

#[test]
fn salvaged_messages_come_after_newer_ones() {
    let mut world = World::new();
    for name in ["away", "forgotten"] {
        let client = world.connect(v5(name));
        world.subscribe(client, "job", 1);
        world.cut(client);
    }
    let sender = world.connect(fleeting("sender"));
    for n in 1..=3 {
        world.publish(sender, publish("job", &format!("old {n}"), 1, n));
    }
    world.sync();
    let old = world.store(0).crash();
    world.wipe(0);

    let away = world.connect(v5("away"));
    world.subscribe(away, "job", 1);
    world.cut(away);
    let sender = world.connect(fleeting("sender"));
    // They reuse the ids of the first two messages.
    for n in 1..=2 {
        world.publish(sender, publish("job", &format!("new {n}"), 1, n));
    }
    world.sync();
    let store = world.store(0);
    let mut write = |batch| {
        store.submit(batch).map_err(|error| error.to_string())?;
        store.sync_all();
        Ok(())
    };
    let found = salvage(&old, store, &mut write).expect("both can be read");
    let expected = Salvaged { sessions: 1, subscriptions: 1, deliveries: 6, ..Salvaged::default() };
    assert_eq!(found, expected);
    world.crash(0);

    let away = world.connect(v5("away"));
    assert_eq!(world.drain(away), ["new 1", "new 2", "old 1", "old 2", "old 3"]);
    let (forgotten, connack) = world.try_connect(0, v5("forgotten"));
    assert!(connack.session_present);
    assert_eq!(world.drain(forgotten), ["old 1", "old 2", "old 3"]);
    let sender = world.connect(fleeting("sender"));
    world.publish(sender, publish("job", "next", 1, 1));
    world.sync();
    assert_eq!(
        (world.drain(away), world.drain(forgotten)),
        (vec!["next".into()], vec!["next".into()])
    );
}
