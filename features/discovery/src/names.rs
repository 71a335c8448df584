//! Gives each described device its name, and tells the table of health about the device.

use std::collections::BTreeSet;

use outpost_health::readings::Meaning;
use outpost_health::{ANCESTORS_MAX, About, Health, Id, Published, Read, Source, Values};
use serde_json::Value;

use crate::catalog::{Key, UNKNOWN};
use crate::device::Device;
use crate::{Host, Listener, TopicWatch};

/// A device that has sent one report and no retained description is removed after this time. Receivers such as rtl_433 also
/// describe the sensors of passing cars.
const PASSING_S: u64 = 86_400;

/// `fleet.discovery`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Off,
    /// Described devices raise no events, and change nothing about the alarms of other devices.
    List,
    Alarm,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    pub mode: Mode,
    /// Stands before the names. A leaf has `NAME:`, so that its devices lie within its share.
    pub prefix: String,
    /// Every client may use every topic, so the first publisher for a device becomes the owner of its retained description.
    pub is_open: bool,
    /// The node is a member of the pool, whose members have the same descriptions.
    pub is_shared: bool,
    /// `firmware.tasmota_topic`
    pub tasmota_topic: Option<String>,
}

impl Listener {
    /// Brings the changes of descriptions to the table. Call this after the messages of a round.
    pub fn settle(&mut self, health: &mut Health, host: &dyn Host) {
        for name in health.take_forgotten() {
            if let Some(key) = self.names.get(&name) {
                for (topic, _) in self.catalog.remove_device(key) {
                    self.catalog.refusals.retain(|refusal| refusal.topic != topic);
                }
            }
        }
        while !self.catalog.stale.is_empty() {
            let stale = std::mem::take(&mut self.catalog.stale);
            let mut moved = Vec::new();
            for key in &stale {
                let before = self.catalog.readers.len();
                let new = self.catalog.arrange(key);
                self.has_new_topics |= !new.is_empty() || self.catalog.readers.len() != before;
                moved.extend(self.rename(key, &new, health, host));
                self.unread
                    .extend(new.into_iter().filter(|it| key.0 != UNKNOWN && !it.contains('+')));
            }
            let mut watched = Vec::new();
            for key in &stale {
                self.describe_to(health, key);
                self.join_update(health, key, host);
                watched.extend(self.apply_watches(health, key));
                self.end_values(health, key);
                self.catalog.drop_if_empty(key);
            }
            host.profile_added(health);
            for (name, state) in moved {
                carry_values(health, &name, &state, host);
            }
            for id in watched {
                health.payload_state(id).inspect(|state| host.check(health, id, state, &[]));
            }
        }
        for (id, state) in health.take_unchecked() {
            match health.thing(id).filter(|_| health.needs_shadow(id)) {
                Some(thing) => host.read_shadow(thing.name()),
                None => host.check(health, id, &state, &[]),
            }
        }
    }

    /// Credentials have changed, and with them perhaps the names.
    pub fn handle_credentials(&mut self, host: &dyn Host) {
        for (owner, holding) in &self.catalog.owners {
            if holding.has_credential != host.has_credential(owner) {
                self.catalog
                    .stale
                    .extend(holding.devices.keys().map(|id| (owner.clone(), id.clone())));
            }
        }
    }

    /// All rows of descriptions and of health are loaded.
    pub fn handle_restored(&mut self, health: &mut Health, host: &dyn Host) {
        self.settle(health, host);
        let described = health.things().filter(|thing| thing.about().is_described);
        let orphans: Vec<_> =
            described.filter(|it| !self.names.contains_key(it.name())).map(|it| it.id).collect();
        orphans.into_iter().for_each(|id| health.undescribe(id));
        for key in self.catalog.keys().collect::<Vec<_>>() {
            self.catalog.device_mut(&key).into_iter().for_each(Device::restore_timers);
            self.schedule(&key);
        }
        for (name, key) in &self.names {
            let has_will = self
                .catalog
                .device(key)
                .is_some_and(|it| it.has_presence() && !it.is_behind_gateway);
            if let Some(id) = health
                .find(name)
                .filter(|_| has_will && *name != key.0 && host.has_credential(&key.0))
            {
                health.await_online(id);
            }
        }
        host.profile_added(health);
    }

    /// Removes the devices that have only passed by. Call this once an hour.
    pub fn expire(&mut self, health: &Health) {
        for (name, key) in &self.names {
            let is_passing = |device: &Device| {
                !device.is_merged
                    && !device.has_presence()
                    && device.descriptions.values().all(|it| !it.is_retained)
            };
            let is_gone = health.named(name).is_some_and(|thing| {
                thing.is_heard_once()
                    && !thing.is_remote()
                    && !thing.about().is_parent
                    && !thing.profile().is_watched
                    && thing.silent_s().unwrap_or(thing.since_s()) > PASSING_S
            });
            if is_gone && self.catalog.device(key).is_some_and(is_passing) {
                self.catalog.remove_device(key);
            }
        }
    }

    /// The device and its described parents.
    pub(crate) fn line_of(&self, key: &Key) -> Vec<Key> {
        let parent = |key: &Key| {
            let id = self.catalog.device(key)?.fact(|description| &description.parent)?;
            Some((key.0.clone(), id.to_owned()))
                .filter(|parent| self.catalog.device(parent).is_some())
        };
        std::iter::successors(Some(key.clone()), parent).take(1 + ANCESTORS_MAX).collect()
    }

    pub(crate) fn children_of(&self, (owner, id): &Key) -> Vec<Key> {
        let children = self.catalog.owners.get(owner).into_iter().flat_map(|it| it.children.of(id));
        children.map(|child| (owner.clone(), child.clone())).collect()
    }

    /// The highest parent of a device, and all devices below that parent.
    pub(crate) fn family_of(&self, key: &Key) -> BTreeSet<Key> {
        let mut family = BTreeSet::new();
        let mut open = self.line_of(key);
        while let Some(key) = open.pop() {
            if !family.contains(&key) {
                open.extend(self.children_of(&key));
                family.insert(key);
            }
        }
        family
    }

    /// Returns the new name of a device that had values under another one, and those values. `new` are the topics that the
    /// device has just got.
    fn rename(
        &mut self,
        key: &Key,
        new: &[String],
        health: &mut Health,
        host: &dyn Host,
    ) -> Option<(String, Value)> {
        let chosen = self.choose_name(key, new, health, host);
        let level = self.catalog.device_mut(key).and_then(|device| device.watched_as.take());
        level.inspect(|level| _ = self.watched_as.remove(level));
        let is_own = chosen.as_ref().is_some_and(|(_, is_merged)| !is_merged);
        let level = is_own.then(|| self.watched_name(key, health, host, &|_| true)).flatten();
        self.watched_as.extend(level.clone().map(|level| (level, key.clone())));
        let holding = self.catalog.owners.get_mut(&key.0)?;
        holding.has_credential = host.has_credential(&key.0);
        let device = holding.devices.get_mut(&key.1)?;
        device.watched_as = level;
        device.is_merged = chosen.as_ref().is_some_and(|(_, is_merged)| *is_merged);
        let name = chosen.map(|(name, _)| name);
        if device.name == name {
            return None;
        }
        let mut state = None;
        if let Some(old) = std::mem::replace(&mut device.name, name.clone()) {
            self.names.remove(&old);
            if let Some(id) = health.find(&old) {
                state = health.payload_state(id);
                health.undescribe(id);
            }
        }
        let topics = device.topics().into_iter().filter(|topic| !topic.contains('+'));
        self.unread.extend(topics.filter(|_| name.is_some()));
        self.names.extend(name.clone().map(|name| (name, key.clone())));
        self.has_new_topics = true;
        let children = self.children_of(key);
        self.catalog.stale.extend(children);
        name.zip(state)
    }

    /// The name, and whether a credential or a watch has that name too. `None`: the device is not listed.
    fn choose_name(
        &self,
        key: &Key,
        new: &[String],
        health: &Health,
        host: &dyn Host,
    ) -> Option<(String, bool)> {
        let (owner, id) = key;
        let device = self.catalog.device(key)?;
        let children = &self.catalog.owners[owner].children;
        let is_parent = children.of(id).len() > 0 && !device.descriptions.is_empty();
        let has_data = device.data_topics().next().is_some();
        if self.options.mode == Mode::Off || owner == UNKNOWN || !(has_data || is_parent) {
            return None;
        }
        let is_login = |name: &str| is_login(name, health, host);
        let is_free = |name: &str| self.names.get(name).is_none_or(|holder| holder == key);
        let own = format!("{}{}@{owner}", self.options.prefix, id.replace('@', "_"));
        let listed = health.named(&own).filter(|it| it.about().is_described && is_free(&own));
        // A login that describes one device, with or without children, is that device. The first sensor that a receiver
        // describes is not: it has no will, and another name than the login.
        let names = [Some(&**id), device.fact(|description| &description.title)];
        let is_namesake = names.into_iter().flatten().any(|it| it.eq_ignore_ascii_case(owner));
        if is_login(owner)
            && children.of("").eq([id])
            && (is_parent || device.has_presence() || (is_namesake && listed.is_none()))
            && is_free(owner)
        {
            return Some((owner.clone(), true));
        }
        // A watch that comes later than a device renames nothing. The next description of a new device may still bring the
        // topic of an earlier watch.
        let is_new = |topic: &String| device.name.is_some() && new.contains(topic);
        let may_rename = |topic: &String| {
            listed
                .is_none_or(|it| is_new(topic) && !self.watches.iter().any(|w| it.has_watch(w.key)))
        };
        if let Some(name) = self.watched_name(key, health, host, &may_rename) {
            return Some((name, true));
        }
        (is_free(&own) && !is_login(&own)).then_some((own, false))
    }

    /// The name that a watch gives one of those data topics that count, unless another device has that name.
    fn watched_name(
        &self,
        key: &Key,
        health: &Health,
        host: &dyn Host,
        counts: &dyn Fn(&String) -> bool,
    ) -> Option<String> {
        // A filter with a wildcard was not compared with the rights of the owner.
        let topics = self.catalog.device(key)?.data_topics();
        let mut names = topics.filter(|it| !it.contains('+') && counts(it)).filter_map(|topic| {
            self.watches.iter().find_map(|it| it.name_in(topic, &self.options.prefix))
        });
        let name = names.find(|name| {
            let holder = self.names.get(&**name).or_else(|| self.watched_as.get(&**name));
            // A name with `@` may be the one that another owner needs later.
            holder.is_none_or(|holder| holder == key)
                && (*name == key.0 || !is_login(name, health, host))
                && !name.contains('@')
        });
        name.map(Into::into)
    }

    /// Lets the watches of its topics apply to a device before its next message. Returns the device, if any of them is new.
    fn apply_watches(&self, health: &mut Health, key: &Key) -> Option<Id> {
        let (device, id) = self.catalog.device(key).zip(self.id_of(health, key))?;
        let name =
            device.watched_as.as_deref().or(device.name.as_deref().filter(|_| device.is_merged))?;
        let names_it = |watch: &&TopicWatch| {
            let mut exact = device.data_topics().filter(|topic| !topic.contains('+'));
            exact.any(|it| watch.name_in(it, &self.options.prefix).as_deref() == Some(name))
        };
        let new = self.watches.iter().filter(names_it).filter(|it| health.add_watch(id, it.key));
        (new.count() > 0).then_some(id)
    }

    /// For the values that a device no longer describes.
    fn end_values(&mut self, health: &mut Health, key: &Key) {
        let id = self.id_of(health, key);
        let Some(device) = self.catalog.device_mut(key) else { return };
        let (forgotten, missing) = device.take_gone();
        if let Some(id) = id {
            health.drop_values(id, &forgotten);
            health.handle_lapsed(id, missing);
        }
        if let Some(wake_ms) = device.wake_ms.filter(|_| device.descriptions.is_empty()) {
            self.waking.remove(&(wake_ms, key.clone()));
        }
    }

    fn describe_to(&self, health: &mut Health, key: &Key) {
        let Some(device @ Device { name: Some(name), .. }) = self.catalog.device(key) else {
            return;
        };
        let title = device.fact(|description| &description.title).unwrap_or_default().to_owned();
        let about = if self.is_only_titled(device) {
            About { title, ..About::default() }
        } else {
            let parent =
                self.line_of(key).get(1).and_then(|it| self.catalog.device(it)?.name.clone());
            let is_sparkplug = device.is_sparkplug();
            let is_parent = self.catalog.owners[&key.0].children.of(&key.1).len() > 0;
            // Only Tasmota says that it does not sleep.
            let sleeps = device.sleeps();
            let is_tasmota = device.is_tasmota();
            About {
                title,
                parent,
                stays_awake: !sleeps && (is_tasmota || (is_parent && device.has_presence())),
                silent_after_s: device.silent_after_s(),
                has_battery: device.has_battery(),
                sleeps,
                is_judged: device.is_behind_gateway && device.has_presence(),
                reports_changes: is_sparkplug,
                is_parent,
                is_described: true,
                has_own_name: !device.is_merged,
                is_quiet: self.options.mode != Mode::Alarm,
                is_receiver: false,
            }
        };
        if let Some(id) = health.describe(name, about) {
            health.set_described_version(id, device.fact(|description| &description.firmware));
        }
    }

    /// Without `alarm`, a description must not change the alarms that a watched device had before.
    pub(crate) fn is_only_titled(&self, device: &Device) -> bool {
        device.is_merged && self.options.mode != Mode::Alarm
    }
}

fn is_login(name: &str, health: &Health, host: &dyn Host) -> bool {
    host.has_credential(name)
        || health.named(name).is_some_and(|thing| thing.has_source(Source::Certificate))
}

/// The values count under the new name until the device is heard.
fn carry_values(health: &mut Health, name: &str, state: &Value, host: &dyn Host) {
    let Some((id, values)) = health.find(name).zip(state["reported"].as_object()) else { return };
    let read = Read { values: values.clone(), ..Read::default() };
    let stored = Published {
        topic: "",
        topic_id: 0,
        payload: Some(b" "),
        meaning: Meaning::Data,
        values: Values::Read(&read),
        is_watched: true,
        is_retained: true,
        publisher: None,
        at_ms: 0,
    };
    if let Some(state) = health.handle_stored(id, stored) {
        host.check(health, id, &state, &[]);
    }
}
