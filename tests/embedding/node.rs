//! Drivers, supervised functions and the client of a program.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use outpost::Error;
use outpost::driver::{
    Driver, DriverError, DriverSpec, Open, PortKind, Readings, Resource, ValueType,
};
use tracing::instrument::WithSubscriber as _;

use super::{ask, builder};
use crate::support::{until, within};

const COUNTER: DriverSpec = DriverSpec {
    name: "steps",
    about: "Counts its readings",
    port: PortKind::None,
    settings: &[],
    interval_ms: 20,
    resources: |_| Ok(vec![Resource::new("count", ValueType::Integer, "")]),
    open: Open::Driver(|_| Ok(Box::new(Steps(0)))),
};

struct Steps(i64);

impl Driver for Steps {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.0 += 1;
        readings.push("count", self.0);
        Ok(())
    }
}

#[e2e]
async fn an_own_driver_serves_a_device_that_a_changed_file_adds() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("outpost.toml");
    let device = |name| format!("[[hardware.device]]\nname = '{name}'\ndriver = 'steps'\n");
    std::fs::write(&file, device("a")).unwrap();
    let Err(Error::Config(unknown)) = builder(folder.path()).file(&file).start().await else {
        panic!("only a program with the driver accepts the file");
    };
    assert!(unknown.contains("steps"), "{unknown}");

    let node = builder(folder.path()).file(&file).driver(COUNTER).start().await.unwrap();
    let mut of_a = node.client().subscribe("hw/a/count").await.unwrap();
    let mut of_b = node.client().subscribe("hw/b/count").await.unwrap();
    assert_eq!(within("a reading", of_a.next()).await.unwrap().topic(), "hw/a/count");
    std::fs::write(&file, device("a") + &device("b")).unwrap();
    assert_eq!(within("the new device", of_b.next()).await.unwrap().payload(), b"1");
    node.stop().await;
}

#[e2e]
async fn a_stop_leaves_no_part_that_keeps_the_store_open() {
    let folder = tempfile::tempdir().unwrap();
    let node = builder(folder.path()).start().await.unwrap();
    let errors = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    node.stop().with_subscriber(log.with_writer(errors.reopen().unwrap()).finish()).await;
    assert_eq!(std::fs::read_to_string(&errors).unwrap(), "");
}

#[e2e]
async fn an_own_actor_starts_again_after_a_panic_and_ends_with_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let starts = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&starts);
    let node = builder(folder.path()).actor("echo", move |client| {
        let starts = Arc::clone(&counted);
        async move {
            let mut requests = client.subscribe("in").await.unwrap();
            starts.fetch_add(1, Ordering::SeqCst);
            while let Some(request) = requests.next().await {
                assert_ne!(request.payload(), b"poison", "a planted fault");
                client.retain("out", request.payload().to_vec()).await.unwrap();
            }
        }
    });
    let node = node.start().await.unwrap();
    let client = node.client().clone();
    let mut answers = client.subscribe("out").await.unwrap();
    until("the first start", async || starts.load(Ordering::SeqCst) == 1).await;
    client.publish("in", "poison").await.unwrap();
    until("the second start", async || starts.load(Ordering::SeqCst) == 2).await;
    client.publish("in", "hello").await.unwrap();
    assert_eq!(within("the answer", answers.next()).await.unwrap().payload(), b"hello");
    let actors = ask(&node, &["actors", "--limit", "100", "--json"]).await;
    assert!(actors.contains("echo") && actors.contains("a planted fault"), "{actors}");

    node.stop().await;
    assert_eq!(client.publish("in", "late").await, Err(Error::Unavailable));
    assert_eq!(Arc::strong_count(&starts), 1, "the actor is gone");
    let node = builder(folder.path()).start().await.unwrap();
    let retained = ask(&node, &["retained", "ls"]).await;
    assert!(retained.contains("out"), "{retained}");
    node.stop().await;
}

#[e2e]
async fn wrong_topics_and_large_payloads_are_refused_with_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let node = builder(folder.path()).set("listen.mqtt.packet_max_bytes", "65536");
    let node = node.start().await.unwrap();
    let client = node.client();
    for (topic, bytes, cause) in [
        ("a/#", 1, "wildcard"),
        ("$SYS/x", 1, "$SYS"),
        ("$aws/things/a/shadow/update/delta", 1, "a shadow's accepted"),
        ("$aws/things/a/jobs/notify-next", 1, "notifications of jobs"),
        ("$events/device_alarm", 1, "raises alarms"),
        ("a", 65_537, "packet_max_bytes"),
    ] {
        let Err(Error::Refused(why)) = client.publish(topic, vec![0; bytes]).await else {
            panic!("{topic} is refused");
        };
        assert!(why.contains(cause), "{why}");
    }
    for filter in ["a/#/b", "$share/g/a"] {
        assert!(matches!(client.subscribe(filter).await, Err(Error::Refused(_))), "{filter}");
    }
    node.stop().await;
}
