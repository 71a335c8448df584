//! A node around the table: a clock, a disk, and the events so far.

use std::collections::BTreeMap;

use outpost_health::{
    Alarm, Cause, Ending, Health, Id, Opened, Profile, Protocol, Published, STATE_ROWS, Settings,
    Source, TopicPattern, Values, watch_key,
};
use outpost_model::node_time::Observed;
use outpost_model::{Date, Now, Time};
use serde_json::Value;

pub const STEP_MS: u64 = 200;

pub struct Node {
    pub name: &'static str,
    pub health: Health,
    pub now: Now,
    pub is_date_uncertain: bool,
    /// The observed time minus the monotonic clock.
    observed_less_mono_ms: i64,
    /// As the shard stores it with each batch.
    stored_observed: Observed,
    pub disk: BTreeMap<Vec<u8>, Vec<u8>>,
    pub alarms: Vec<Alarm>,
    pub notices: Vec<(String, Vec<u8>)>,
    pub profiles: BTreeMap<String, Profile>,
    connections: BTreeMap<String, u32>,
    /// When each publisher has connected.
    joined: BTreeMap<String, u64>,
    settings: Settings,
    starts: u64,
    store: u64,
    continued_store: Option<u64>,
}

fn time(now: Now, observed_less_mono_ms: i64) -> Time {
    Time {
        mono_ms: now.mono_ms,
        observed: Observed::from_ms(now.mono_ms.saturating_add_signed(observed_less_mono_ms)),
        date: Date::new(now.wall_ms, false),
        ..Time::default()
    }
}

impl Node {
    pub fn new(name: &'static str) -> Self {
        let now = Now { mono_ms: 0, wall_ms: 1_800_000_000_000 };
        let mut health = Health::new(name, Settings::default(), 0, time(now, 0));
        health.set_store(0, None);
        Self {
            name,
            health,
            store: 0,
            continued_store: None,
            now,
            is_date_uncertain: false,
            observed_less_mono_ms: 0,
            stored_observed: Observed::default(),
            disk: BTreeMap::new(),
            alarms: Vec::new(),
            notices: Vec::new(),
            profiles: BTreeMap::new(),
            connections: BTreeMap::new(),
            joined: BTreeMap::new(),
            settings: Settings::default(),
            starts: 0,
        }
    }

    /// These also hold after a restart.
    pub fn set_settings(&mut self, settings: Settings) {
        self.settings = settings.clone();
        self.health.set_settings(settings);
    }

    pub fn id(&mut self, name: &str) -> Id {
        self.health.add(name, Source::Profile).expect("there is room")
    }

    pub fn opened<'a>(&mut self, client_id: &'a str) -> Opened<'a> {
        let next = self.connections.len() as u32;
        let connection = *self.connections.entry(client_id.to_owned()).or_insert(next);
        let protocol = Protocol::Mqtt;
        let at_ms = self.now.mono_ms;
        let is_bridge = client_id.starts_with('$');
        Opened {
            connection,
            client_id,
            user: None,
            protocol,
            has_keep_alive: true,
            is_bridge,
            at_ms,
        }
    }

    pub fn connect(&mut self, name: &str) {
        let id = self.id(name);
        let opened = self.opened(name);
        self.health.handle_opened(id, opened);
    }

    pub fn close(&mut self, name: &str, ending: Ending) {
        self.joined.remove(name);
        self.health.handle_closed(self.connections[name], ending, self.now.mono_ms);
    }

    pub fn send(&mut self, name: &str) {
        self.send_on(name, 1);
    }

    pub fn send_on(&mut self, name: &str, topic_id: u32) {
        self.health.handle_data(self.connections[name], topic_id, self.now.mono_ms);
    }

    /// A client that is no device by its name connects.
    pub fn join(&mut self, client_id: &str) {
        self.joined.insert(client_id.to_owned(), self.now.mono_ms);
        let opened = self.opened(client_id);
        self.health.handle_publisher(opened);
    }

    /// A retained message under the watch `home/{name}/#`. A topic with `other` counts only by its publisher. Returns the values of the device.
    pub fn publish(&mut self, client_id: &str, topic: &str, payload: &str) -> Option<Value> {
        let topic = &format!("home/{topic}");
        let payload = payload.as_bytes();
        let (name, meaning) = TopicPattern::new("home/{name}/#").unwrap().read(topic, payload)?;
        let id = self.id(name);
        let at_ms = self.now.mono_ms;
        let joined_ms = *self.joined.entry(client_id.to_owned()).or_insert(at_ms);
        let publisher = Some(Opened { at_ms: joined_ms, ..self.opened(client_id) });
        let topic_id = watch_key(topic);
        let payload = Some(payload);
        if publisher.is_some_and(|it| it.client_id == name) {
            self.health.handle_data(self.connections[client_id], topic_id, at_ms);
        }
        let message = Published {
            topic,
            topic_id,
            payload,
            meaning,
            values: Values::Payload,
            is_watched: !topic.contains("other"),
            is_retained: true,
            publisher,
            at_ms,
        };
        self.health.handle_published(id, message)
    }

    /// Each of the devices sends so often, and the last messages come at the end.
    pub fn send_every(&mut self, names: &[&str], period_s: u64, count: u32) {
        for _ in 0..count {
            self.wait(period_s);
            names.iter().for_each(|name| self.send(name));
        }
    }

    pub fn set_profile(&mut self, name: &str, profile: Profile) {
        let id = self.id(name);
        let profile = Profile { is_watched: true, ..profile };
        self.profiles.insert(name.to_owned(), profile.clone());
        self.health.set_profile(id, profile);
    }

    pub fn wait(&mut self, seconds: u64) {
        (0..seconds * 1_000 / STEP_MS).for_each(|_| self.step());
    }

    pub fn time(&self) -> Time {
        let date = Date::new(self.now.wall_ms, self.is_date_uncertain);
        Time { date, ..time(self.now, self.observed_less_mono_ms) }
    }

    pub fn step_date(&mut self, by_ms: i64) {
        self.now.wall_ms = self.now.wall_ms.saturating_add_signed(by_ms);
    }

    /// The process stands still.
    pub fn freeze(&mut self, seconds: u64) {
        let ms = seconds * 1_000;
        self.now = Now { mono_ms: self.now.mono_ms + ms, wall_ms: self.now.wall_ms + ms };
        self.observed_less_mono_ms -= ms as i64;
        self.health.set_time(self.time());
    }

    pub fn step(&mut self) {
        self.health.handle_timeout();
        self.now = Now { mono_ms: self.now.mono_ms + STEP_MS, wall_ms: self.now.wall_ms + STEP_MS };
        self.health.set_time(self.time());
        self.health.handle_timeout();
        self.write();
    }

    pub fn write(&mut self) {
        while self.health.has_batch() {
            let batch = self.health.take_batch(500);
            for (key, value) in batch.rows {
                match value {
                    Some(value) => self.disk.insert(key, value),
                    None => self.disk.remove(&key),
                };
            }
            self.stored_observed = self.time().observed;
            self.alarms.extend(batch.alarms);
            self.notices.extend(batch.notices);
        }
    }

    /// The process ends without writing anything more, and starts again after so many seconds.
    pub fn crash(&mut self, down_s: u64) {
        self.starts += 2;
        self.now = Now { mono_ms: 0, wall_ms: self.now.wall_ms + down_s * 1_000 };
        self.observed_less_mono_ms = self.stored_observed.ms() as i64;
        self.health = Health::new(self.name, self.settings.clone(), self.starts, self.time());
        for (key, value) in self.disk.iter().filter(|(key, _)| key.starts_with(STATE_ROWS)) {
            assert!(self.health.restore(key, value));
        }
        self.health.handle_restored();
        self.health.set_store(self.store, self.continued_store);
        self.joined.clear();
        self.profiles
            .clone()
            .into_iter()
            .for_each(|(name, profile)| self.set_profile(&name, profile));
    }

    /// Another machine starts under the same name, with an empty disk.
    pub fn replace(&mut self) {
        self.restore(BTreeMap::new());
    }

    pub fn restore(&mut self, backup: BTreeMap<Vec<u8>, Vec<u8>>) {
        self.store += 1;
        self.disk = backup;
        self.crash(1);
    }

    pub fn start_from_copy(&mut self) {
        self.continued_store = Some(self.store);
        self.restore(self.disk.clone());
    }

    pub fn restart(&mut self, down_s: u64) {
        self.health.handle_stop();
        self.write();
        self.crash(down_s);
    }

    /// Such as `degraded silent`.
    pub fn verdict(&self, name: &str) -> String {
        let verdict = self.health.named(name).expect("it is in the table").verdict();
        words(verdict.state.word(), verdict.cause)
    }

    pub fn text(&self, name: &str) -> String {
        self.health.named(name).expect("it is in the table").text()
    }

    /// The events since the last call, such as `pump down lost` or `pump down lost #1`.
    pub fn events(&mut self) -> Vec<String> {
        let line = |alarm: Alarm| {
            let repeat = match alarm.attempt {
                0 => String::new(),
                _ if alarm.gave_up => " gave up".to_owned(),
                attempt => format!(" #{attempt}"),
            };
            format!(
                "{} {}{repeat}",
                alarm.device,
                words(alarm.verdict.state.word(), alarm.verdict.cause)
            )
        };
        self.alarms.drain(..).map(line).collect()
    }

    /// The events of so many further seconds.
    pub fn events_in(&mut self, seconds: u64) -> Vec<String> {
        self.wait(seconds);
        self.events()
    }
}

pub const NONE: [&str; 0] = [];

pub fn limit(seconds: u32) -> Profile {
    Profile { silent_after_s: Some(seconds), ..Profile::default() }
}

fn words(state: &str, cause: Option<Cause>) -> String {
    cause.map_or(state.to_owned(), |cause| format!("{state} {}", cause.word()))
}
