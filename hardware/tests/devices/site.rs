//! The hardware of a node with a bus in memory and short waits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_flow::RestartPolicy;
use outpost_hardware::board::simulated::SimulatedBoard;
use outpost_hardware::{
    Boards, Bus, BusFull, BusMessage, DeviceState, DeviceStatus, DriverSpec, Drivers, Hardware,
    Policy, SharedBus,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub const HOUR_MS: u64 = 3_600_000;

pub struct Site {
    pub hardware: Hardware,
    pub supervisor: ractor::ActorCell,
    pub board: SimulatedBoard,
    pub bus: Arc<TestBus>,
}

/// An entry for a device on the simulated board.
pub fn on_line(name: &str, driver: &str, line: u32) -> String {
    format!("[[device]]\nname='{name}'\ndriver='{driver}'\nboard='simulated'\nline={line}\n")
}

pub fn on_port(name: &str, driver: &str, port: &str) -> String {
    format!("[[device]]\nname='{name}'\ndriver='{driver}'\nport='{port}'\n")
}

pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(30), "waited in vain for: {what}");
        tokio::time::sleep(Duration::from_micros(1)).await;
    }
}

impl Site {
    pub async fn start(config: &str) -> Self {
        Self::start_with(config, &[], HOUR_MS).await
    }

    /// `pause_ms` is the length of pauses and quarantines.
    pub async fn start_with(config: &str, more: &[DriverSpec], pause_ms: u64) -> Self {
        let mut drivers = Drivers::built_in();
        more.iter().for_each(|spec| drivers.register(*spec));
        let restart = Arc::new(RestartPolicy {
            window_ms: HOUR_MS,
            backoff_ms_min: 1,
            backoff_ms_max: HOUR_MS,
            quarantine_ms_min: pause_ms,
            ..RestartPolicy::default()
        });
        let bus = Arc::new(TestBus::default());
        let boards = Boards::default();
        let config = toml::from_str(config).expect("valid");
        let shared: SharedBus = bus.clone();
        let policy = Policy { retry_ms: 1, pause_ms, restart };
        let hardware = Hardware::new(&config, &drivers, &boards, &shared, policy).expect("valid");
        let supervisor = hardware.start(None).await.expect("the supervisor starts");
        Self { hardware, supervisor, board: boards.simulated().clone(), bus }
    }

    pub fn configure(&self, config: &str) {
        self.hardware.configure(&toml::from_str(config).expect("readable")).expect("valid");
    }

    /// The next message on a topic.
    pub async fn next(&self, topic: &str) -> String {
        let mut next = None;
        until(topic, || {
            next = self.bus.unread.lock().get_mut(topic).and_then(VecDeque::pop_front);
            next.is_some()
        })
        .await;
        next.expect("just seen")
    }

    pub async fn expect(&self, topic: &str, payload: &str) {
        assert_eq!(self.next(topic).await, payload, "on {topic}");
    }

    /// Waits for a retained message; an empty one stands for none.
    pub async fn retains(&self, topic: &str, payload: &str) {
        let has = || self.bus.retained.lock().get(topic).map_or("", String::as_str) == payload;
        until(&format!("{topic} {payload}"), has).await;
    }

    pub fn command(&self, topic: &str, payload: &str) {
        self.old_command(topic, payload, 0);
    }

    pub fn old_command(&self, topic: &str, payload: &str, age_ms: u64) {
        for (filter, subscriber) in &*self.bus.subscribers.lock() {
            let mut levels = filter.split('/').zip(topic.split('/'));
            let is_as_deep = filter.split('/').count() == topic.split('/').count();
            if is_as_deep && levels.all(|(wanted, level)| wanted == "+" || wanted == level) {
                let message = BusMessage {
                    topic: topic.into(),
                    payload: payload.to_owned().into(),
                    age_ms,
                    ..BusMessage::default()
                };
                let _ = subscriber.try_send(message); // a dropped subscriber stays in the list
            }
        }
    }

    pub fn status(&self, name: &str) -> DeviceStatus {
        self.hardware.device(name).expect("it is configured")
    }

    pub async fn reaches(&self, name: &str, state: DeviceState) {
        until(&format!("{name} is {state:?}"), || self.status(name).state == state).await;
    }

    pub async fn fails_with(&self, name: &str, words: &str) {
        until(words, || self.status(name).last_cause.is_some_and(|cause| cause.contains(words)))
            .await;
    }
}

#[derive(Default)]
pub struct TestBus {
    unread: Mutex<BTreeMap<String, VecDeque<String>>>,
    retained: Mutex<BTreeMap<String, String>>,
    pub subscribers: Mutex<Vec<(String, mpsc::Sender<BusMessage>)>>,
    pub is_full: AtomicBool,
    /// The records go to the topic `polls`.
    pub reads_polls: AtomicBool,
    /// The topics that have had a number or a bit.
    pub numbers: Mutex<std::collections::BTreeSet<String>>,
}

impl Bus for TestBus {
    fn date(&self) -> outpost_model::Date {
        outpost_model::Date::new(outpost_system::clock::now().wall_ms, false)
    }

    fn publish(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull> {
        if self.is_full.load(Ordering::SeqCst) {
            return Err(BusFull);
        }
        let text = String::from_utf8_lossy(&payload).into_owned();
        if retain {
            self.retained.lock().insert(topic.into(), text.clone());
        }
        self.unread.lock().entry(topic.into()).or_default().push_back(text);
        Ok(())
    }

    fn publish_number(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull> {
        self.numbers.lock().insert(topic.into());
        self.publish(topic, payload, retain)
    }

    fn reads_polls(&self) -> bool {
        self.reads_polls.load(Ordering::SeqCst)
    }

    fn raise_poll(&self, _: &str, record: Bytes) -> Result<(), BusFull> {
        self.publish("polls", record, false)
    }

    fn subscribe(&self, filter: &str) -> mpsc::Receiver<BusMessage> {
        let (sender, receiver) = mpsc::channel(256);
        self.subscribers.lock().push((filter.to_owned(), sender));
        receiver
    }
}
