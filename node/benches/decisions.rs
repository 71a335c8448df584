//! How long does an access decision take with 500,000 devices? Expected: under 1 µs at p99, as with 1,000 devices.
//!
//! `cargo bench -p outpost-node --bench decisions` times single calls for random devices, the reading of the clock included.

use std::hint::black_box;
use std::time::Instant;

use outpost_actors::ports::{Action, Admission, Credentials, Gate, Identity, Origin};
use outpost_node::auth::devices::Devices;
use outpost_node::auth::gate::NodeGate;
use outpost_node::auth::jwt::Tokens;
use outpost_node::config::{Acl, Config, Effect};
use outpost_node::registry::Registry;
use outpost_security::devices::KeyHash;

const CALLS: usize = 500_000;

fn main() {
    println!("| devices | call | p50, ns | p99, ns |\n|---|---|---|---|");
    for count in [1_000, 500_000] {
        let gate = gate_with(count);
        let roles: Vec<_> =
            (0..count).map(|n| gate.device_roles(&identity(n)).expect("a device")).collect();
        report(count, "decision for a session", |n| {
            let (who, topic) = (identity(n), format!("dev/{}/temperature", name(n)));
            timed(|| gate.allows_device(&who, &roles[n], Action::Publish, &topic))
        });
        report(count, "decision by name", |n| {
            let (who, topic) = (identity(n), format!("dev/{}/temperature", name(n)));
            timed(|| gate.allows(&who, Action::Publish, &topic))
        });
        let origin = Origin {
            listener: "mqtt".into(),
            remote: ([127, 0, 0, 1], 1).into(),
            certificate: None,
        };
        report(count, "login with a key", |n| {
            let login =
                Credentials { username: Some(name(n).into()), password: Some(name(n).into()) };
            timed(|| matches!(gate.admit(&origin, "c", &login), Admission::Admit(_)))
        });
    }
}

fn gate_with(count: usize) -> NodeGate {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let line = |name: String| format!("{name} {} device\n", KeyHash::of(name.as_bytes()));
    std::fs::write(&file, (0..count).map(name).map(line).collect::<String>()).expect("written");
    let devices = Devices::new(&Registry::in_memory());
    devices.set_file(Some(file.path()));
    let rule = |effect, filter: &str| Acl {
        effect,
        who: "role:device".into(),
        filter: filter.into(),
        ..Acl::default()
    };
    let mut config = Config::default();
    config.security.acl = vec![
        rule(Effect::Allow, "dev/%c/#"),
        rule(Effect::Deny, "dev/%c/commands/#"),
        rule(Effect::Allow, "$aws/things/%u/shadow/#"),
        rule(Effect::Allow, "news/#"),
    ];
    NodeGate::new(&config, devices, Tokens::default()).expect("valid")
}

fn report(count: usize, call: &str, nanoseconds: impl Fn(usize) -> u128) {
    let scattered =
        |n: usize| ((n as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % count;
    let mut all: Vec<_> = (0..CALLS).map(scattered).map(nanoseconds).collect();
    all.sort_unstable();
    println!("| {count} | {call} | {} | {} |", all[CALLS / 2], all[CALLS / 100 * 99]);
}

fn timed(call: impl FnOnce() -> bool) -> u128 {
    let began = Instant::now();
    assert!(black_box(call()));
    began.elapsed().as_nanos()
}

fn name(number: usize) -> String {
    format!("dev-{number:06}")
}

fn identity(number: usize) -> Identity {
    Identity { client_id: name(number).into(), user: Some(name(number).into()), roles: Vec::new() }
}
