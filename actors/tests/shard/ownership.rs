//! Durable sessions belong to a user. A first login continues the session; another user needs an entry in the configuration.

use std::sync::Arc;

use outpost_actors::ports::{
    Action, Admission, Admitted, Credential, Credentials, Gate, Identity, OpenGate, Origin, Proof,
};
use outpost_mqtt::packet::{Connect, ReasonCode};

use crate::presence::{come_online, status};
use crate::world::{World, publish, v4, v5};

/// Client ids that begin with `meter-` belong to `meters`, and no named user may read `secret`.
#[derive(Debug)]
struct Listed;

impl Gate for Listed {
    fn admit(&self, origin: &Origin, client_id: &str, credentials: &Credentials) -> Admission {
        OpenGate.admit(origin, client_id, credentials)
    }

    fn check_slowly(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::NotAuthorized
    }

    fn owns_client_id(&self, who: &Identity) -> bool {
        who.user.as_deref() == Some("meters") && who.client_id.starts_with("meter-")
    }

    fn allows(&self, who: &Identity, _: Action, topic: &str) -> bool {
        who.user.is_none() || topic != "secret"
    }
}

fn as_user(connect: Connect, user: &str) -> Connect {
    Connect { username: Some(user.to_owned().into()), ..connect }
}

/// A kept session, left with one message queued.
fn leave(world: &mut World, node: usize, connect: Connect) {
    let client = world.connect_to(node, connect);
    world.subscribe(client, "t", 1);
    world.cut(client);
    let sender = world.connect_to(node, v5("sender"));
    world.publish(sender, publish("t", "kept", 1, 1));
    world.sync();
}

#[test]
fn a_first_login_continues_the_session_within_its_access_rules() {
    for connect in [v4("lamp"), v5("lamp")] {
        let mut world = World::guarded(Arc::new(Listed));
        let client = world.connect(connect.clone());
        world.subscribe(client, "secret", 1);
        leave(&mut world, 0, connect.clone());
        let (client, connack) = world.try_connect(0, as_user(connect.clone(), "ann"));
        assert_eq!((connack.reason, connack.session_present), (ReasonCode::Success, true));
        assert_eq!(world.drain(client), ["kept"]);
        let sender = world.connect(v5("sender"));
        world.publish(sender, publish("secret", "forbidden", 1, 2));
        world.publish(sender, publish("t", "allowed", 1, 3));
        assert_eq!(world.drain(client), ["allowed"]);
        world.crash(0);
        let (_, connack) = world.try_connect(0, connect);
        assert_eq!(connack.reason, ReasonCode::NotAuthorized, "it has an owner now");
    }
}

#[test]
fn another_user_is_rejected_with_advice_unless_the_client_id_is_listed() {
    let mut world = World::guarded(Arc::new(Listed));
    for id in ["meter-1", "lamp"] {
        leave(&mut world, 0, as_user(v5(id), "old"));
    }
    let (client, connack) = world.try_connect(0, as_user(v5("meter-1"), "meters"));
    assert_eq!((connack.reason, connack.session_present), (ReasonCode::Success, false));
    assert_eq!(world.drain(client), Vec::<String>::new(), "nothing of the other user's");
    let (_, connack) = world.try_connect(0, as_user(v5("lamp"), "meters"));
    assert_eq!(connack.reason, ReasonCode::NotAuthorized);
    let recent = world.shard(0).refusals_about("lamp");
    assert!(recent[0].detail.contains("client_ids"), "{recent:?}");
    assert!(world.logs.iter().any(|line| line.contains("client_ids") && line.contains("lamp")));
    let old = world.connect(as_user(v5("lamp"), "old"));
    assert_eq!(world.drain(old), ["kept"]);
}

#[test]
fn another_user_is_rejected_for_a_session_on_another_node_too() {
    for (user, then, expected) in [
        (None, "ann", Some(vec!["kept".to_owned()])),
        (Some("old"), "meters", Some(Vec::new())),
        (Some("old"), "ann", None),
    ] {
        let mut world = World::with(2, |_| {});
        for node in [0, 1] {
            world.guard_node(node, Arc::new(Listed));
        }
        world.join();
        let connect = user.map_or_else(|| v5("meter-1"), |user| as_user(v5("meter-1"), user));
        leave(&mut world, 0, connect);
        let (client, connack) = world.try_connect(1, as_user(v5("meter-1"), then));
        assert_eq!(connack.reason.is_error(), expected.is_none(), "{user:?} {then}");
        if let Some(expected) = expected {
            assert_eq!(connack.session_present, !expected.is_empty(), "{user:?} {then}");
            assert_eq!(world.drain(client), expected, "{user:?} {then}");
            world.pass(10_000);
            let left = world.shard(0).client("meter-1", world.now());
            assert!(left.is_none(), "{left:?}");
        }
    }
}

#[test]
fn another_user_at_an_unlinked_node_takes_no_client_id_away() {
    for (node, was_linked) in [(0, false), (1, false), (1, true)] {
        let mut world = World::with(3, |_| {});
        world.link(0, 1);
        if was_linked {
            world.relink(2, &[0, 1]);
            world.take_down(2);
        }
        leave(&mut world, 0, as_user(v5("lamp"), "ann"));
        world.pass(1_000);
        let other = world.connect_to(2, as_user(v5("lamp"), "bob"));
        world.pass(1_000);
        world.relink(2, &[0, 1]);
        world.pass(1_000);

        let client = world.connect_to(node, as_user(v5("lamp"), "ann"));
        assert_eq!(world.drain(client), ["kept"]);
        assert_eq!(world.drain(other), Vec::<String>::new());
        let (_, connack) = world.try_connect(1 - node, as_user(v5("lamp"), "bob"));
        assert_eq!(connack.reason, ReasonCode::NotAuthorized);
    }
}

#[test]
fn two_users_that_took_one_client_id_during_a_cut_each_keep_their_session() {
    let mut world = World::with(2, |_| {});
    world.join();
    world.cut_link();
    let users = [(0, "ann"), (1, "bob")];
    for (node, user) in users {
        leave(&mut world, node, as_user(v5("lamp"), user));
    }
    world.join();
    for (node, user) in users {
        let client = world.connect_to(node, as_user(v5("lamp"), user));
        assert_eq!(world.drain(client), ["kept"], "{user}");
        let (_, connack) = world.try_connect(1 - node, as_user(v5("lamp"), user));
        assert_eq!(connack.reason, ReasonCode::NotAuthorized);
    }
}

/// Admits each client with the password whose hash is this number.
#[derive(Debug)]
struct Password(u32);

impl Gate for Password {
    fn admit(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::Admit(Admitted { proof: Proof::Secret(self.0), ..Admitted::default() })
    }

    fn check_slowly(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::NotAuthorized
    }

    fn has_withdrawn(&self, _: &Identity, credential: Credential) -> bool {
        matches!(credential.proof, Proof::Secret(hash) if hash != self.0)
    }

    fn allows(&self, _: &Identity, _: Action, _: &str) -> bool {
        true
    }
}

#[test]
fn the_will_of_a_lost_session_is_denied_after_a_change_of_its_password() {
    for (hash, is_published) in [(1, true), (2, false)] {
        let mut world = World::with(2, |_| {});
        world.guard_node(0, Arc::new(Password(1)));
        world.join();
        come_online(&mut world, 0, v5("c"));
        world.restart_alone(0, |world| world.wipe(0));
        world.guard_node(0, Arc::new(Password(hash)));
        world.join();
        world.skip(outpost_actors::shard::WILL_HOLD_MS_MAX);
        assert_eq!(status(&mut world, 1) == "gone", is_published);
    }
}
