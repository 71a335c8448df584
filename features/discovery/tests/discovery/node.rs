//! A node around the listener and the table: a clock, a disk, clients with wills, retained messages and access rules.

use std::collections::{BTreeMap, BTreeSet};

use outpost_discovery::{
    DESCRIPTION_ROWS, Host, Listener, Login, Message, Mode, Options, Preset, TopicWatch,
};
use outpost_health::{
    Cause, Ending, Health, Id, Opened, Profile, Protocol, STATE_ROWS, Settings, Source, watch_key,
};
use outpost_model::Now;
use outpost_model::topic::pattern_matches;
use serde_json::Value;

pub const NONE: [&str; 0] = [];

pub struct Node {
    pub health: Health,
    pub listener: Listener,
    pub rules: Rules,
    pub options: Options,
    pub now: Now,
    pub retained: BTreeMap<String, Vec<u8>>,
    disk: BTreeMap<Vec<u8>, Vec<u8>>,
    events: Vec<String>,
    clients: BTreeMap<String, Client>,
    connections: u32,
}

#[derive(Default)]
pub struct Rules {
    pub credentials: BTreeSet<String>,
    /// Users that may use only these filters. Other users may use all topics.
    pub limited: BTreeMap<String, Vec<&'static str>>,
    pub watches: Vec<TopicWatch>,
}

struct Client {
    connection: u32,
    login: Login,
    since_ms: u64,
    will: Option<(String, Vec<u8>)>,
}

/// A restart takes no time here, so all of it is observed.
fn time(now: Now) -> outpost_model::Time {
    outpost_model::Time { mono_ms: now.mono_ms, ..outpost_model::Time::undisturbed(now.wall_ms) }
}

impl Node {
    pub fn new(mode: Mode) -> Self {
        let now = Now { mono_ms: 0, wall_ms: 1_800_000_000_000 };
        Self {
            health: Health::new("home", Settings::default(), 0, time(now)),
            listener: Listener::default(),
            rules: Rules::default(),
            options: Options { mode, ..Options::default() },
            now,
            retained: BTreeMap::new(),
            disk: BTreeMap::new(),
            events: Vec::new(),
            clients: BTreeMap::new(),
            connections: 0,
        }
    }

    pub fn watch(&mut self, topic: Option<&str>, preset: Option<Preset>) {
        let key = watch_key(&format!("{topic:?}{preset:?}"));
        self.rules.watches.push(TopicWatch::new(key, topic, preset).unwrap());
    }

    /// `client` is `USER/CLIENT ID`, or a bridge.
    pub fn connect(&mut self, client: &str, will: Option<(&str, &[u8])>) {
        self.close(client, Ending::Broken);
        let (user, id) = client.split_once('/').expect("a user and a client id");
        let is_bridge = user == "$bridge";
        let client_id = if is_bridge { client } else { id }.to_owned();
        let login = Login { user: Some(user.to_owned()), client_id, is_bridge };
        let will = will.map(|(topic, payload)| (topic.to_owned(), payload.to_vec()));
        self.connections += 1;
        let new = Client { connection: self.connections, login, since_ms: self.now.mono_ms, will };
        if self.rules.credentials.contains(user) {
            let id = self.health.add(user, Source::Profile).unwrap();
            self.rules.profile_added(&mut self.health);
            self.health.handle_opened(id, new.opened());
        } else {
            self.health.handle_publisher(new.opened());
        }
        self.clients.insert(client.to_owned(), new);
    }

    pub fn is_connected(&self, client: &str) -> bool {
        self.clients.contains_key(client)
    }

    pub fn close(&mut self, client: &str, ending: Ending) {
        let Some(Client { connection, login, will, .. }) = self.clients.remove(client) else {
            return;
        };
        self.health.handle_closed(connection, ending, self.now.mono_ms);
        if let Some((topic, payload)) = will.filter(|_| ending == Ending::Broken) {
            let will = Message { will_of: Some(&login), ..message(&topic, &payload, self.now) };
            self.listener.handle_message(&mut self.health, will, &self.rules);
            self.retained.insert(topic, payload);
        }
    }

    pub fn publish(&mut self, client: &str, topic: &str, payload: impl AsRef<[u8]>) {
        self.send(client, topic, payload.as_ref(), false);
    }

    pub fn retain(&mut self, client: &str, topic: &str, payload: impl AsRef<[u8]>) {
        self.retained.insert(topic.to_owned(), payload.as_ref().to_vec());
        self.send(client, topic, payload.as_ref(), true);
    }

    /// What a node does at its start, and every ten minutes.
    pub fn look_for_retained(&mut self) {
        for (topic, payload) in &self.retained {
            self.listener.handle_retained(topic, payload);
        }
        self.step(1);
    }

    /// One round, and then so many seconds pass.
    pub fn step(&mut self, seconds: u64) {
        self.listener.configure(&self.options, &self.rules.watches);
        self.listener.handle_timeout(&mut self.health, self.now.mono_ms);
        self.listener.settle(&mut self.health, &self.rules);
        for topic in self.listener.take_unread(usize::MAX) {
            if let Some(payload) = self.retained.get(&topic) {
                self.listener.handle_stored(
                    &mut self.health,
                    message(&topic, payload, self.now),
                    &self.rules,
                );
            }
        }
        self.rules.profile_added(&mut self.health);
        self.health.handle_timeout();
        let batch = self.health.take_batch(usize::MAX);
        for (key, value) in batch.rows.into_iter().chain(self.listener.take_rows(usize::MAX)) {
            match value {
                Some(value) => self.disk.insert(key, value),
                None => self.disk.remove(&key),
            };
        }
        for alarm in batch.alarms.iter().filter(|alarm| alarm.attempt == 0) {
            let name = alarm.title.as_ref().unwrap_or(&alarm.device);
            let cause = alarm.verdict.cause;
            self.events.push(format!("{name}: {}", cause.map_or("ok", Cause::word)));
        }
        let ms = seconds * 1_000;
        self.now = Now { mono_ms: self.now.mono_ms + ms, wall_ms: self.now.wall_ms + ms };
        self.health.set_time(time(self.now));
    }

    /// The events without their repeats, up to so many seconds from now, such as `Hall: lost`.
    pub fn events_in(&mut self, seconds: u64) -> Vec<String> {
        (0..seconds).for_each(|_| self.step(1));
        std::mem::take(&mut self.events)
    }

    /// All connections end, and the node starts from its disk.
    pub fn restart(&mut self) {
        self.health.handle_stop();
        self.step(1);
        self.clients.clear();
        self.health = Health::new("home", Settings::default(), self.now.mono_ms, time(self.now));
        self.listener = Listener::default();
        for (key, value) in &self.disk {
            assert!(!key.starts_with(STATE_ROWS) || self.health.restore(key, value));
            assert!(!key.starts_with(DESCRIPTION_ROWS) || self.listener.restore(key, value));
        }
        self.health.handle_restored();
        self.listener.configure(&self.options, &self.rules.watches);
        self.listener.handle_restored(&mut self.health, &self.rules);
        self.look_for_retained();
    }

    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> =
            self.health.things().skip(1).map(outpost_health::Thing::name).collect();
        names.sort_unstable();
        names
    }

    /// Such as `down lost`.
    pub fn verdict(&self, name: &str) -> String {
        let verdict = self
            .health
            .named(name)
            .unwrap_or_else(|| panic!("{name} is not among {:?}", self.names()))
            .verdict();
        [verdict.state.word()]
            .into_iter()
            .chain(verdict.cause.map(Cause::word))
            .collect::<Vec<_>>()
            .join(" ")
    }

    pub fn values(&self, name: &str) -> Value {
        let id = self
            .health
            .find(name)
            .unwrap_or_else(|| panic!("{name} is not among {:?}", self.names()));
        self.health.payload_state(id).unwrap_or_default()["reported"].take()
    }

    fn send(&mut self, client: &str, topic: &str, payload: &[u8], is_retained: bool) {
        self.listener.configure(&self.options, &self.rules.watches);
        let publisher = self.clients[client].opened();
        self.health.handle_data(publisher.connection, watch_key(topic), self.now.mono_ms);
        let message = Message {
            publisher: Some(publisher),
            is_retained,
            ..message(topic, payload, self.now)
        };
        self.listener.handle_message(&mut self.health, message, &self.rules);
    }
}

fn message<'a>(topic: &'a str, payload: &'a [u8], now: Now) -> Message<'a> {
    let topic_id = watch_key(topic);
    let payload = Some(payload);
    Message {
        topic,
        topic_id,
        payload,
        is_retained: true,
        publisher: None,
        will_of: None,
        at_ms: now.mono_ms,
    }
}

impl Client {
    fn opened(&self) -> Opened<'_> {
        Opened {
            connection: self.connection,
            client_id: &self.login.client_id,
            user: self.login.user.as_deref(),
            protocol: Protocol::Mqtt,
            has_keep_alive: true,
            is_bridge: self.login.is_bridge,
            at_ms: self.since_ms,
        }
    }
}

impl Host for Rules {
    fn has_credential(&self, name: &str) -> bool {
        self.credentials.contains(name)
    }

    fn may_publish(&self, login: &Login, topic: &str) -> bool {
        let filters = self.limited.get(login.user.as_deref().unwrap_or_default());
        filters.is_none_or(|filters| filters.iter().any(|filter| pattern_matches(filter, topic)))
    }

    fn may_receive(&self, login: &Login, topic: &str) -> bool {
        !login.is_bridge && self.may_publish(login, topic)
    }

    fn is_mount_point(&self, login: &Login, prefix: &str) -> bool {
        login.user.as_deref() == Some("tenant") && prefix == "flat-2/"
    }

    fn profile_added(&self, health: &mut Health) {
        for id in health.take_added() {
            let Some(thing) = health.thing(id) else { continue };
            let is_watched = self.watches.iter().any(|watch| thing.has_watch(watch.key));
            let has_credential = self.has_credential(thing.name());
            health.set_profile(id, Profile { has_credential, is_watched, ..Profile::default() });
        }
    }

    fn check(&self, health: &mut Health, id: Id, _: &Value, _: &[u32]) {
        health.handle_checks(id, Vec::new());
    }

    fn read_shadow(&self, name: &str) {
        panic!("{name} has no shadow");
    }
}
