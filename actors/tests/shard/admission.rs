//! Admissions with an end, as a token has one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use outpost_actors::ports::{
    Action, Admission, Admitted, Credentials, Gate, Identity, Method, Origin, Step,
};
use outpost_mqtt::packet::{Auth, Connect, Packet, ReasonCode};

use crate::world::{Client, World, v5};

const METHOD: &str = "TICKET";

/// Admits each client until a time, milliseconds since 1970. 0: without an end.
#[derive(Debug, Clone, Default)]
struct Tickets(Arc<AtomicU64>);

impl Tickets {
    fn issue(&self, until_ms: u64) {
        self.0.store(until_ms, Relaxed);
    }

    fn admitted(&self) -> Admitted {
        let until_ms = Some(self.0.load(Relaxed)).filter(|until_ms| *until_ms > 0);
        Admitted { user: None, roles: vec!["guest".into()], until_ms, ..Admitted::default() }
    }
}

impl Gate for Tickets {
    fn admit(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::Admit(self.admitted())
    }

    fn check_slowly(&self, _: &Origin, _: &str, _: &Credentials) -> Admission {
        Admission::NotAuthorized
    }

    fn begin(&self, _: &Origin, _: &str, method: &str) -> Option<Box<dyn Method>> {
        (method == METHOD).then(|| Box::new(self.clone()) as Box<dyn Method>)
    }

    fn allows(&self, _: &Identity, _: Action, _: &str) -> bool {
        true
    }
}

impl Method for Tickets {
    fn step(&mut self, _: Option<&[u8]>) -> Step {
        Step::Done(self.admitted(), None)
    }
}

fn silent(name: &str) -> Connect {
    Connect { keep_alive_s: 0, ..v5(name) }
}

/// The reason of the DISCONNECT that ended the connection.
fn end(world: &mut World, client: Client) -> ReasonCode {
    assert!(!world.is_open(client));
    match &world.take(client)[..] {
        [Packet::Disconnect(disconnect)] => disconnect.reason,
        other => panic!("DISCONNECT, not {other:?}"),
    }
}

#[test]
fn a_connection_ends_with_its_admission() {
    let tickets = Tickets::default();
    let mut world = World::guarded(Arc::new(tickets.clone()));
    let resident = world.connect(silent("resident"));
    tickets.issue(world.now().wall_ms + 60_000);
    let quiet = world.connect(silent("quiet"));
    let busy = world.connect(Connect { keep_alive_s: 50, ..v5("busy") });

    world.pass(50_000);
    world.send(busy, Packet::Pingreq);
    assert_eq!(world.take(busy), [Packet::Pingresp]);
    world.pass(9_000);
    assert!(world.is_open(quiet) && world.is_open(busy), "59 of 60 seconds are over");
    world.pass(2_000);
    // "The maximum connection time authorized for this connection has been exceeded" (MQTT 5, §3.14.2.1).
    assert_eq!(end(&mut world, quiet), ReasonCode::MaximumConnectTime);
    assert_eq!(end(&mut world, busy), ReasonCode::MaximumConnectTime);
    assert!(world.is_open(resident));

    // The session outlives the connection.
    tickets.issue(0);
    let (_, connack) = world.try_connect(0, silent("quiet"));
    assert!(connack.session_present);
}

#[test]
fn a_client_that_authenticates_again_stays() {
    let tickets = Tickets::default();
    let mut world = World::guarded(Arc::new(tickets.clone()));
    tickets.issue(world.now().wall_ms + 60_000);
    let method = Some(METHOD.into());
    let client = world.connect(Connect { auth_method: method.clone(), ..silent("c") });
    world.pass(30_000);
    for until_ms in [world.now().wall_ms + 60_000, 0] {
        tickets.issue(until_ms);
        let auth =
            Auth { reason: ReasonCode::ReAuthenticate, method: method.clone(), ..Auth::default() };
        world.send(client, Packet::Auth(Box::new(auth)));
        assert!(
            matches!(&world.take(client)[..], [Packet::Auth(auth)] if auth.reason == ReasonCode::Success)
        );
        world.pass(50_000);
        assert!(world.is_open(client));
    }
    world.pass(600_000);
    assert!(world.is_open(client), "the last admission has no end");
}
