//! Access rules that change while the node runs or is down, and rights granted under the old rules.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use outpost_actors::ledger::DropReason;
use outpost_actors::ports::{
    Action, Admission, Admitted, Credentials, Gate, Identity, OpenGate, Origin,
};
use outpost_actors::shard::RefusalKind;
use outpost_mqtt::packet::{Connect, Packet, ReasonCode};

use crate::world::{World, fleeting, publish, v5, will};

/// Denies everything below the named topics.
#[derive(Debug, Default)]
pub struct Rules {
    denied: Mutex<Vec<(&'static str, &'static str)>>,
    tenant_mount: Mutex<Option<&'static str>>,
    epoch: AtomicU64,
    /// Everything is allowed right after the next denial, as if another thread had changed the rules then.
    pub ends_at_denial: AtomicBool,
    /// The clients that the changes are said to concern. `None`: all.
    concerned: Mutex<Option<BTreeSet<String>>>,
}

impl Rules {
    /// `client` may neither publish nor receive below `level` from now on.
    pub fn deny(&self, client: &'static str, level: &'static str) {
        self.denied.lock().expect("nobody panics with it").push((client, level));
        self.epoch.fetch_add(1, Relaxed);
    }

    fn mount_tenant(&self, at: Option<&'static str>) {
        *self.tenant_mount.lock().expect("nobody panics with it") = at;
        self.epoch.fetch_add(1, Relaxed);
    }

    pub fn allow_all(&self) {
        self.denied.lock().expect("nobody panics with it").clear();
        self.epoch.fetch_add(1, Relaxed);
    }
}

impl Gate for Rules {
    fn admit(&self, origin: &Origin, client_id: &str, credentials: &Credentials) -> Admission {
        if credentials.password.is_some() {
            return Admission::Admit(Admitted {
                roles: vec!["token".into()],
                ..Admitted::default()
            });
        }
        OpenGate.admit(origin, client_id, credentials)
    }

    fn check_slowly(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::NotAuthorized
    }

    fn allows(&self, who: &Identity, _: Action, topic: &str) -> bool {
        if topic == "for-tokens" && who.client_id != "boss" {
            return !who.roles.is_empty();
        }
        let denied = self.denied.lock().expect("nobody panics with it");
        let is_denied = denied
            .iter()
            .any(|(client, level)| *who.client_id == **client && topic.starts_with(level));
        drop(denied);
        if is_denied && self.ends_at_denial.load(Relaxed) {
            self.allow_all();
        }
        !is_denied
    }

    fn mount_point(&self, who: &Identity) -> Option<outpost_actors::shard::Mount> {
        let mount = *self.tenant_mount.lock().expect("nobody panics with it");
        mount.filter(|_| who.client_id == "tenant").map(outpost_actors::shard::Mount::at)
    }

    fn changed_names(&self, _: u64) -> Option<BTreeSet<String>> {
        self.concerned.lock().expect("nobody panics with it").clone()
    }

    fn epoch(&self) -> u64 {
        self.epoch.load(Relaxed)
    }
}

fn guarded() -> (World, Arc<Rules>) {
    let rules = Arc::new(Rules::default());
    (World::guarded(Arc::clone(&rules) as Arc<dyn Gate>), rules)
}

fn revoked(world: &World) -> u64 {
    world.shard(0).ledger().dropped[DropReason::Revoked as usize]
}

#[test]
fn a_change_of_some_names_reviews_only_their_sessions_and_hides_no_other_change() {
    let (mut world, rules) = guarded();
    let names = ["a", "b", "c"];
    for name in names {
        let client = world.connect(v5(name));
        world.subscribe(client, "t", 1);
    }
    let deny = |world: &mut World, name, concerned: Option<&str>| {
        *rules.concerned.lock().unwrap() = concerned.map(|it| [it.to_owned()].into());
        rules.deny(name, "t");
        let now = world.now();
        world.shard_mut(0).access_changed(now);
    };
    let reviewed = |world: &mut World| {
        world.pass(1_000);
        names.map(|name| !world.shard(0).refusals_about(name).is_empty())
    };
    deny(&mut world, "a", Some("nobody"));
    deny(&mut world, "b", Some("b"));
    assert_eq!(reviewed(&mut world), [false, true, false]);
    deny(&mut world, "b", None);
    deny(&mut world, "c", Some("c"));
    assert_eq!(reviewed(&mut world), [true, true, true]);
}

#[test]
fn revoked_subscriptions_stay_and_lose_their_queued_messages() {
    let (mut world, rules) = guarded();
    let reader = world.connect(v5("reader"));
    for filter in ["open/#", "secret/+", "$share/g/secret/b"] {
        world.subscribe(reader, filter, 2);
    }
    world.disconnect(reader);
    let boss = world.connect(v5("boss"));
    for (number, topic) in ["secret/a", "open/a", "secret/b", "open/b"].into_iter().enumerate() {
        world.publish(boss, publish(topic, topic, 1 + (number as u8 & 1), number as u16 + 1));
        world.sync();
    }
    rules.deny("reader", "secret");
    world.crash(0);

    let view = &world.shard(0).sessions("reader")[0];
    let decided = world.shard(0).refusals_about("reader");
    assert_eq!(view.filters, ["$share/g/secret/b", "open/#", "secret/+"]);
    let kinds: Vec<_> = decided.iter().map(|d| (d.kind, &*d.topic, &*d.reason)).collect();
    let gone = |filter| (RefusalKind::SubscriptionRevoked, filter, "NotAuthorized");
    assert_eq!(kinds, [gone("secret/+"), gone("$share/g/secret/b")]);
    assert!(world.logs.iter().any(|line| line.contains("\"reader\" to \"secret/+\"")));
    let boss = world.connect(v5("boss"));
    world.publish(boss, publish("secret/c", "later", 1, 9));
    world.publish(boss, publish("open/c", "open/c", 1, 10));
    let reader = world.connect(v5("reader"));
    assert_eq!(world.drain(reader), ["open/a", "open/b", "open/c"]);
    assert_eq!(revoked(&world), 2, "secret/a and secret/b");
    assert_eq!(world.shard(0).stats().queued_for_groups, 1, "the group keeps its own copy");
    world.check_ledgers();

    rules.allow_all();
    world.crash(0);
    let reader = world.connect(v5("reader"));
    assert_eq!(world.drain(reader), ["secret/b"], "by the group; dropped messages stay dropped");
    let boss = world.connect(v5("boss"));
    world.publish(boss, publish("secret/d", "allowed again", 1, 11));
    assert_eq!(world.drain(reader), ["allowed again"]);
}

#[test]
fn a_started_qos_2_exchange_ends_without_the_message() {
    let (mut world, rules) = guarded();
    let reader = world.connect(v5("reader"));
    world.subscribe(reader, "secret", 2);
    let boss = world.connect(fleeting("boss"));
    world.publish(boss, publish("secret", "x", 2, 1));
    world.sync();
    assert_eq!(world.peek(reader), ["x"], "it is here, and not answered");
    rules.deny("reader", "secret");
    world.crash(0);
    let reader = world.connect(v5("reader"));
    world.sync();
    let packets = world.take(reader);
    let [Packet::Pubrel(release)] = &packets[..] else { panic!("PUBREL, not {packets:?}") };
    let done = outpost_mqtt::packet::Ack::new(release.packet_id, ReasonCode::Success);
    world.send(reader, Packet::Pubcomp(done));
    world.sync();
    assert_eq!(world.shard(0).sessions("reader")[0].queued, 0);
    world.check_ledgers();
}

#[test]
fn messages_of_a_revoked_member_go_to_its_group() {
    let (mut world, rules) = guarded();
    let one = world.connect(v5("one"));
    world.subscribe(one, "$share/g/job", 1);
    world.disconnect(one);
    let boss = world.connect(fleeting("boss"));
    world.publish(boss, publish("job", "x", 1, 1));
    world.sync();
    rules.deny("one", "job");
    world.crash(0);
    let two = world.connect(v5("two"));
    world.subscribe(two, "$share/g/job", 1);
    let one = world.connect(v5("one"));
    assert_eq!(world.drain(one), Vec::<String>::new());
    assert_eq!(world.drain(two), ["x"]);
    world.check_ledgers();
}

#[test]
fn a_will_is_checked_against_the_rules_when_due() {
    let (mut world, rules) = guarded();
    let mut connect = v5("device");
    connect.will = Some(will("secret", 5));
    let watcher = world.connect(v5("watcher"));
    world.subscribe(watcher, "secret", 1);
    world.connect(connect);
    rules.deny("device", "secret");
    world.crash(0);
    let watcher = world.connect(v5("watcher"));
    world.pass(10_000);
    assert_eq!(world.drain(watcher), Vec::<String>::new());
    let ledger = world.shard(0).ledger();
    assert_eq!(ledger.dropped[DropReason::Denied as usize], 1);
}

#[test]
fn a_rejected_connect_does_not_disconnect_the_current_client() {
    let (mut world, rules) = guarded();
    rules.deny("device", "secret");
    let owned = || Connect { username: Some("owner".into()), ..v5("device") };
    let there = world.connect(owned());
    let mut connect = owned();
    connect.will = Some(will("secret", 0));
    let (refused, connack) = world.try_connect(0, connect);
    assert_eq!(connack.reason, ReasonCode::NotAuthorized);
    let user = Some("somebody else".into());
    let (other, connack) = world.try_connect(0, Connect { username: user, ..v5("device") });
    assert_eq!(connack.reason, ReasonCode::NotAuthorized);
    assert!(!world.is_open(refused) && !world.is_open(other));
    world.subscribe(there, "a", 1);
    world.publish(there, publish("a", "x", 1, 1));
    assert_eq!(world.drain(there), ["x"], "it was not even disturbed");
}

fn cluster(nodes: usize) -> (World, Arc<Rules>) {
    let mut world = World::with(nodes, |_| {});
    let rules = Arc::new(Rules::default());
    (0..nodes).for_each(|node| world.guard_node(node, Arc::clone(&rules) as Arc<dyn Gate>));
    world.mesh();
    (world, rules)
}

#[test]
fn allowed_messages_pass_many_windows_of_revoked_ones() {
    for (qos, receive_max) in [(1, 1), (2, 5), (1, 256)] {
        let (mut world, rules) = guarded();
        let connect = || Connect { receive_max: Some(receive_max), ..v5("reader") };
        let reader = world.connect(connect());
        world.subscribe(reader, "#", qos);
        world.disconnect(reader);
        let boss = world.connect(fleeting("boss"));
        for id in 1..=600 {
            world.publish(boss, publish(if id % 300 == 0 { "open" } else { "secret" }, "x", 1, id));
            world.sync();
        }
        rules.deny("reader", "secret");
        let reader = world.connect(connect());
        assert_eq!((world.drain(reader).len(), revoked(&world)), (2, 598));
        world.check_ledgers();
    }
}

#[test]
fn a_message_too_large_for_its_client_frees_the_window() {
    let mut world = World::new();
    let small = || Connect { receive_max: Some(1), packet_max: Some(100), ..v5("reader") };
    let reader = world.connect(small());
    world.subscribe(reader, "t", 1);
    world.disconnect(reader);
    let boss = world.connect(fleeting("boss"));
    world.publish(boss, publish("t", &"x".repeat(200), 1, 1));
    world.publish(boss, publish("t", "small", 1, 2));
    world.sync();
    let reader = world.connect(small());
    assert_eq!(world.drain(reader), ["small"]);
}

#[test]
fn a_revoked_qos_2_message_in_flight_is_not_sent_again() {
    let (mut world, rules) = guarded();
    let reader = world.connect(v5("reader"));
    world.subscribe(reader, "secret", 2);
    let boss = world.connect(fleeting("boss"));
    world.publish(boss, publish("secret", "x", 2, 1));
    world.sync();
    assert_eq!(world.peek(reader), ["x"]);
    world.cut(reader);
    rules.deny("reader", "secret");
    let reader = world.connect(v5("reader"));
    world.sync();
    let packets = world.take(reader);
    assert!(matches!(packets[..], [Packet::Pubrel(_)]), "{packets:?}");
}

#[test]
fn a_share_group_loses_nothing_to_revoked_members_on_other_nodes() {
    let (mut world, rules) = cluster(4);
    let members = [(1, "one"), (2, "two"), (3, "three")].map(|(node, id)| {
        let member = world.connect_to(node, fleeting(id));
        world.subscribe(member, "$share/g/job", 1);
        member
    });
    let boss = world.connect(fleeting("boss"));
    let round = |world: &mut World| {
        world.pass(100);
        (1..=90).for_each(|id| world.publish(boss, publish("job", "x", 1, id)));
        world.sync();
        members.map(|member| world.drain(member).len())
    };
    rules.deny("one", "job");
    rules.deny("two", "job");
    assert_eq!(round(&mut world), [0, 0, 90]);
    rules.allow_all();
    let counts = round(&mut world);
    assert!(counts.iter().sum::<usize>() == 90 && !counts.contains(&0), "{counts:?}");
}

#[test]
fn the_roles_of_a_token_outlive_a_crash_and_follow_the_session() {
    let (mut world, _) = cluster(2);
    let with_token = || Connect { password: Some("token".into()), ..v5("reader") };
    let reader = world.connect(with_token());
    world.subscribe(reader, "for-tokens", 1);
    world.disconnect(reader);
    world.sync();
    world.crash(0);
    world.mesh();
    let boss = world.connect(fleeting("boss"));
    world.publish(boss, publish("for-tokens", "queued", 1, 1));
    world.sync();
    let reader = world.connect_to(1, with_token());
    assert_eq!(world.drain(reader), ["queued"]);
    let without = world.connect_to(1, v5("reader"));
    world.publish(boss, publish("for-tokens", "later", 1, 2));
    assert_eq!(world.drain(without), Vec::<String>::new());
}

#[test]
fn subscriptions_follow_a_mount_point_that_changes() {
    let (mut world, rules) = guarded();
    rules.mount_tenant(Some("a/"));
    let mut tenant = world.connect(v5("tenant"));
    world.subscribe(tenant, "t", 1);
    for (mount, crashes) in
        [(Some("b/"), false), (Some("a/"), true), (None, true), (Some("b/"), false)]
    {
        rules.mount_tenant(mount);
        if crashes {
            world.crash(0);
        }
        world.pass(100);
        let boss = world.connect(fleeting("boss"));
        for (id, topic) in (1..).zip(["t", "a/t", "b/t"]) {
            world.publish(boss, publish(topic, topic, 1, id));
        }
        if crashes {
            tenant = world.connect(v5("tenant"));
        }
        assert_eq!(world.drain(tenant), [format!("{}t", mount.unwrap_or_default())]);
        world.sync();
    }
}

#[test]
fn a_will_follows_a_mount_point_that_changes() {
    let (mut world, rules) = guarded();
    rules.mount_tenant(Some("a/"));
    let tenant = world.connect(Connect { will: Some(will("gone", 0)), ..v5("tenant") });
    let watcher = world.connect(v5("watcher"));
    world.subscribe(watcher, "b/gone", 1);
    rules.mount_tenant(Some("b/"));
    world.pass(100);
    world.cut(tenant);
    assert_eq!(world.drain(watcher).len(), 1);
}
