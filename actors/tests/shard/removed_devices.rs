//! A new device inherits nothing from the removed device of its name, in whatever order the nodes get the removal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use outpost_actors::ports::{
    Action, Admission, Credentials, Gate, Identity, OpenGate, Origin, Tenure,
};
use outpost_mqtt::packet::Connect;

use crate::lost_nodes::{publish_at, read};
use crate::takeover::rest;
use crate::world::{World, publish, v5};

#[test]
fn a_session_without_a_tenure_belongs_to_the_device_at_the_upgrade() {
    for (device, expected) in [(1, vec!["old"]), (2, vec![])] {
        let mut world = World::guarded(Arc::new(OpenGate));
        leave(&mut world);
        world.guard_node(0, Arc::new(Nth(1.into())));
        world.pass(100);
        world.sync();
        world.guard_node(0, Arc::new(Nth(device.into())));
        world.pass(100);
        assert_eq!(world.shard(0).client("lamp", world.now()).is_some(), device == 1);
        let client = world.connect(lamp());
        assert_eq!(world.drain(client), expected);
    }
}

#[test]
fn a_node_that_lacks_the_removal_passes_nothing_on_to_the_new_device() {
    for cut in ["never", "before the session", "after the session"] {
        for removal_comes_first in [false, true] {
            let mut world = World::with(2, |_| {});
            let gates = [1, 1].map(|device| Arc::new(Nth(AtomicU64::new(device))));
            world.guard_node(0, gates[0].clone());
            world.guard_node(1, gates[1].clone());
            world.join();
            if cut == "before the session" {
                world.cut_link();
            }
            leave(&mut world);
            world.pass(1_000);
            if cut == "after the session" {
                world.cut_link();
            }
            gates[1].0.store(2, Ordering::Relaxed);
            let (client, connack) = world.try_connect(1, lamp());
            assert!(!connack.reason.is_error() && !connack.session_present, "{cut}");
            world.subscribe(client, "t", 1);
            gates[0].0.store(1 + u64::from(removal_comes_first), Ordering::Relaxed);
            world.pass(1_000);
            if cut != "never" {
                world.join();
            }
            world.pass(1_000);
            gates[0].0.store(2, Ordering::Relaxed);
            send(&mut world, "new");
            world.pass(1_000);
            assert_eq!(world.drain(client), ["new"], "{cut} {removal_comes_first}");
            assert!(world.shard(0).client("lamp", world.now()).is_none());
            world.cut(client);
            send(&mut world, "kept");
            let client = world.connect_to(0, lamp());
            assert_eq!(world.drain(client), ["kept"], "{cut} {removal_comes_first}");
        }
    }
}

#[test]
fn a_lost_disk_silences_no_device_that_its_replacement_learns_of_late() {
    for has_backup in [false, true] {
        let mut world = World::with(2, |_| {});
        let gates = [1, 1].map(|device| Arc::new(Nth(AtomicU64::new(device))));
        world.guard_node(0, gates[0].clone());
        world.guard_node(1, gates[1].clone());
        world.join();
        leave(&mut world);
        let backup = world.back_up(0);
        gates.iter().for_each(|gate| gate.0.store(2, Ordering::Relaxed));
        rest(&mut world);
        leave(&mut world);
        rest(&mut world);

        gates[0].0.store(has_backup.into(), Ordering::Relaxed);
        world.restart_alone(0, |it| if has_backup { it.restore(0, backup) } else { it.wipe(0) });
        publish_at(&mut world, 1, "t", (1, 1));
        world.relink(0, &[1]);
        rest(&mut world);
        gates[0].0.store(2, Ordering::Relaxed);
        rest(&mut world);
        publish_at(&mut world, 0, "t", (2, 2));
        let client = world.connect_to(0, lamp());
        assert_eq!(read(&mut world, client), ["1", "2"], "{has_backup}");
    }
}

/// Each name belongs to its device with this number. With 0, the node knows no device.
#[derive(Debug)]
struct Nth(AtomicU64);

impl Gate for Nth {
    fn admit(&self, origin: &Origin, client_id: &str, credentials: &Credentials) -> Admission {
        OpenGate.admit(origin, client_id, credentials)
    }

    fn check_slowly(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::NotAuthorized
    }

    fn tenure(&self, who: &Identity) -> Option<Tenure> {
        who.user.as_ref().and(Tenure::new(self.version()))
    }

    fn review_tenure(&self, _: &str, kept: Tenure) -> Option<Tenure> {
        (kept.get() >= self.version()).then_some(kept)
    }

    fn allows(&self, _: &Identity, _: Action, _: &str) -> bool {
        self.version() > 0
    }

    fn version(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

fn lamp() -> Connect {
    Connect { username: Some("lamp".into()), ..v5("lamp") }
}

fn leave(world: &mut World) {
    let client = world.connect_to(0, lamp());
    world.subscribe(client, "t", 1);
    world.cut(client);
    send(world, "old");
}

fn send(world: &mut World, text: &str) {
    let sender = world.connect_to(0, v5("sender"));
    world.publish(sender, publish("t", text, 1, 1));
    world.sync();
}
