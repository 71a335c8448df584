//! Brings each message to the devices that it concerns. `intake` has the messages that are descriptions, and `watched` those
//! whose device a watch names.

mod gateways;
mod intake;
mod sharing;
mod timers;
mod updates;
mod views;
mod watched;

use std::collections::{BTreeMap, BTreeSet};

use outpost_health::readings::{Meaning, mended};
use outpost_health::{Health, Id, Kind, Opened, Published, Values};
use serde_json::Value;

pub use self::sharing::SHARED_REMOVALS_MAX;
use self::watched::{add_watched, hear_watched, hear_will};
use crate::catalog::{Catalog, Key, UNKNOWN};
use crate::description::Description;
use crate::device::Heard;
use crate::template::Payload;
use crate::watches::Watched;
use crate::{Login, Mode, Options, TopicWatch, conventions};

/// The node around the listener.
pub trait Host {
    fn has_credential(&self, name: &str) -> bool;
    fn may_publish(&self, login: &Login, topic: &str) -> bool;
    fn may_receive(&self, login: &Login, topic: &str) -> bool;
    /// Whether the topics of this login begin with this prefix.
    fn is_mount_point(&self, login: &Login, prefix: &str) -> bool;
    /// Gives the new entries of the table their profiles.
    fn profile_added(&self, health: &mut Health);
    /// Runs the checks of a device on its new values. `keys` are those of the watches whose topic matches.
    fn check(&self, health: &mut Health, id: Id, state: &Value, keys: &[u32]);
    /// Passes the shadow of a device to [`Health::with_values`] soon.
    fn read_shadow(&self, name: &str);
}

#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    pub topic: &'a str,
    /// As in [`Published`].
    pub topic_id: u32,
    /// `None`: the payload was too long to be passed on.
    pub payload: Option<&'a [u8]>,
    pub is_retained: bool,
    /// `None`: the message came by HTTP, from a driver or from a rule, or is a will.
    pub publisher: Option<Opened<'a>>,
    pub will_of: Option<&'a Login>,
    /// Milliseconds of the monotonic clock.
    pub at_ms: u64,
}

#[derive(Debug, Default)]
pub struct Listener {
    pub(crate) options: Options,
    pub(crate) watches: Vec<TopicWatch>,
    pub(crate) catalog: Catalog,
    /// The described device of each name.
    pub(crate) names: BTreeMap<String, Key>,
    /// The described devices that have kept their own name, by the name that a watch gives their topics.
    pub(crate) watched_as: BTreeMap<String, Key>,
    /// Described topics whose retained message was not looked at.
    pub(crate) unread: BTreeSet<String>,
    pub(crate) has_new_topics: bool,
    /// Each device with a timer, by its [`crate::device::Device::wake_ms`].
    pub(crate) waking: BTreeSet<(u64, Key)>,
    sharing: sharing::Sharing,
}

impl Listener {
    pub fn configure(&mut self, options: &Options, watches: &[TopicWatch]) {
        if self.options != *options || self.watches != watches {
            self.options = options.clone();
            self.watches = watches.to_vec();
            let all: Vec<Key> = self.catalog.keys().collect();
            self.catalog.stale.extend(all);
            self.has_new_topics = true;
        }
    }

    pub fn handle_message(&mut self, health: &mut Health, message: Message<'_>, host: &dyn Host) {
        let is_on = self.options.mode != Mode::Off;
        if is_on && message.will_of.is_none() && conventions::is_description(message.topic) {
            self.handle_description(health, message, host);
            // A birth has values too.
            if !message.topic.contains("BIRTH/") {
                return;
            }
        }
        self.settle(health, host);
        // A payload that is too long is no empty one.
        let text = message.payload.unwrap_or(b" ");
        let is_known =
            |name: &str, key| health.named(name).is_some_and(|thing| thing.has_watch(key));
        let watched =
            Watched::of(&self.watches, &self.options.prefix, message.topic, text, &is_known);
        let watched = watched.map(|it| self.apart_from_login(it, message.topic, host));
        if let Some((watched, login)) = watched.as_ref().zip(message.will_of) {
            hear_will(health, watched, login, host);
        }
        let is_watched = watched.is_some();
        let watched = watched.filter(|_| message.will_of.is_none());
        let watched = watched.filter(|it| !self.is_of_other_owner(it, message, host));
        let watched = watched.and_then(|it| {
            let known = self.known_otherwise(health, &it, message);
            Some((add_watched(health, &it, known, message, host)?, it))
        });
        let mut reached = Vec::new();
        if is_on && !text.is_empty() {
            let text = mended(text);
            let payload = Payload::new(&text);
            for key in self.readers_of(health, message, host) {
                let watched = watched.as_ref().map(|(id, watched)| (*id, watched));
                reached.extend(self.hear(health, &key, (message, &payload), watched, host));
            }
        }
        if is_on && text.is_empty() {
            self.hear_empty(health, message, host);
        }
        match watched {
            Some((id, watched)) if !reached.contains(&id) => {
                hear_watched(health, id, message, &watched, host)
            }
            None if !is_watched => hear_client(health, message, &reached, host),
            _ => {}
        }
    }

    pub fn prefix(&self) -> &str {
        &self.options.prefix
    }

    /// Topics whose retained message belongs to [`Listener::handle_stored`].
    pub fn take_unread(&mut self, count_max: usize) -> Vec<String> {
        std::iter::from_fn(|| self.unread.pop_first()).take(count_max).collect()
    }

    pub fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// A retained message from before the description. It proves no life, and it has no known publisher.
    pub fn handle_stored(&mut self, health: &mut Health, message: Message<'_>, host: &dyn Host) {
        let text = mended(message.payload.unwrap_or_default());
        let payload = Payload::new(&text);
        for key in self.matching(message.topic) {
            let Some(device) = self.catalog.device_mut(&key) else { continue };
            // The right to publish was checked only for exact topics. A retained message may be another client's.
            let may_read =
                |it: &Description| it.login.is_bridge || host.may_receive(&it.login, message.topic);
            if !device.topics().contains(message.topic)
                || !device.descriptions.values().any(may_read)
            {
                continue;
            }
            let Some(id) = device.name.as_deref().and_then(|name| health.find(name)) else {
                continue;
            };
            let Heard { is_online, values } =
                device.read(message.topic, &payload, health.time_at(message.at_ms));
            values.iter().for_each(|read| device.start_timers(&read.samples, message.at_ms));
            if is_online == Some(true) {
                health.handle_stored_online(id);
            }
            self.schedule(&key);
            let stored = |values| message.published(Meaning::Data, Values::Read(values));
            if let Some(state) = values.as_ref().and_then(|it| health.handle_stored(id, stored(it)))
            {
                host.check(health, id, &state, &[]);
            }
            if self.line_of(&key).pop().is_some_and(|top| top != key && self.is_heard(health, &top))
            {
                self.pass_on_word(health, &key, message.at_ms);
            }
        }
    }

    fn matching(&self, topic: &str) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        self.catalog.readers.matches(topic, |key| _ = keys.insert(key.clone()));
        keys
    }

    /// The described devices for which a message counts: those of its sender, and those whose owner may use its topic.
    fn readers_of(
        &mut self,
        health: &mut Health,
        message: Message<'_>,
        host: &dyn Host,
    ) -> BTreeSet<Key> {
        let mut keys = self.matching(message.topic);
        if keys.is_empty() {
            return keys;
        }
        let sender = message.publisher.map(Login::of).or_else(|| message.will_of.cloned());
        let unowned = keys.iter().find(|(owner, _)| owner == UNKNOWN && self.options.is_open);
        if let Some((key, sender)) = unowned.zip(sender.as_ref()) {
            self.give_family(key, sender);
            self.settle(health, host);
            keys = self.matching(message.topic);
        }
        let sender = sender.as_ref().map(Login::owner);
        // A device that has got a new login does not keep its earlier entry alive.
        let has_own = keys.iter().any(|key| Some(&key.0) == sender.as_ref());
        keys.retain(|key| {
            let login = self.catalog.device(key).and_then(|it| it.descriptions.values().next());
            let may_use = |login| {
                host.may_publish(login, message.topic) && host.may_receive(login, message.topic)
            };
            key.0 != UNKNOWN
                && (Some(&key.0) == sender.as_ref()
                    || (!has_own && login.is_some_and(|it| may_use(&it.login))))
        });
        keys
    }

    /// Returns the device, if it has taken the message.
    fn hear(
        &mut self,
        health: &mut Health,
        key: &Key,
        (message, payload): (Message<'_>, &Payload<'_>),
        watched: Option<(Id, &Watched<'_>)>,
        host: &dyn Host,
    ) -> Option<Id> {
        let top = self.line_of(key).pop()?;
        if self.is_late_will(health, &top, message) {
            return self.id_of(health, key);
        }
        let was_heard = self.is_heard(health, &top);
        let is_only_titled = self.is_only_titled(self.catalog.device(key)?);
        let is_foreign = !is_only_titled && self.is_of_stranger(health, &top, message);
        let device = self.catalog.device_mut(key)?;
        let id = health.find(device.name.as_deref()?)?;
        let watched = watched.filter(|(watched, _)| *watched == id).map(|(_, watched)| watched);
        let keys = watched.map_or(&[][..], |watched| &watched.keys);
        let Heard { is_online, values } =
            device.read(message.topic, payload, health.time_at(message.at_ms));
        values.iter().for_each(|read| device.start_timers(&read.samples, message.at_ms));
        let is_judged = device.is_behind_gateway;
        let is_birth = device.is_sparkplug() && is_online == Some(true);
        let has_client_checks = device.is_merged && !health.thing(id)?.profile().checks.is_empty();
        self.schedule(key);
        let read = values.as_ref().map(|values| {
            if watched.is_some() || has_client_checks {
                Values::Both(values)
            } else {
                Values::Read(values)
            }
        });
        if is_only_titled {
            let is_own =
                message.publisher.is_some_and(|it| health.device_at(it.connection) == Some(id));
            let meaning = watched
                .map(|it| it.meaning)
                .or((is_own && is_online.is_none()).then_some(Meaning::Data))?;
            let published =
                Published { is_watched: watched.is_some(), ..message.published(meaning, read?) };
            take(health, id, published, keys, host);
            return Some(id);
        }
        let thing = health.thing(id)?;
        let sleeps = thing.about().sleeps;
        // The topic speaks of a parent, or has a word that means nothing.
        if is_online.is_none() && values.is_none() {
            // The end of its connection shows the loss of a gateway already.
            if message.will_of.is_none() {
                self.hear_radio(health, key, id, message.topic);
            }
            return Some(id);
        }
        let is_unheard = thing.node().is_none();
        let is_farewell = message.will_of.is_some() || is_online == Some(false);
        if let Some(read) = values.as_ref().filter(|_| is_farewell) {
            health.handle_samples(id, &read.samples);
        }
        if message.will_of.is_some() && (sleeps || health.has_own_connections(id)) {
            return Some(id);
        }
        // A bridge gets the retained messages of the other broker when it connects.
        let is_bridged = message.is_retained && message.publisher.is_some_and(|it| it.is_bridge);
        if is_bridged
            && is_unheard
            && health.is_first_on_topic(id, message.published(Meaning::Data, Values::Payload))
        {
            self.handle_stored(health, message, host);
            return Some(id);
        }
        if let Some(read) = read.filter(|_| is_foreign && is_online.is_none()) {
            let state = health.handle_foreign(id, message.published(Meaning::Data, read));
            state.iter().for_each(|state| host.check(health, id, state, keys));
            return Some(id);
        }
        if let Some(is_online) = is_online.filter(|is_online| *is_online || !sleeps) {
            let meaning = Meaning::Presence { is_online, is_judged };
            health.handle_published(id, message.published(meaning, Values::Payload));
        } else {
            self.pass_on_word(health, key, message.at_ms);
        }
        if let Some(read) = read.filter(|_| !is_farewell) {
            take(health, id, message.published(Meaning::Data, read), keys, host);
        }
        if is_birth {
            // Each device of an edge node has a birth of its own in each session.
            let children =
                self.children_of(key).into_iter().filter_map(|child| self.id_of(health, &child));
            children.collect::<Vec<_>>().into_iter().for_each(|child| health.expect_online(child));
        }
        if !was_heard && self.is_heard(health, &top) {
            self.family_of(&top)
                .iter()
                .for_each(|key| self.pass_on_word(health, key, message.at_ms));
        }
        Some(id)
    }

    /// An empty message is no sign of life. It ends a text that is the whole payload.
    fn hear_empty(&mut self, health: &mut Health, message: Message<'_>, host: &dyn Host) {
        for key in self.readers_of(health, message, host) {
            let id = self.id_of(health, &key);
            let device = self.catalog.device_mut(&key).filter(|it| !it.is_sparkplug());
            let now = health.time_at(message.at_ms);
            let read = device.and_then(|it| it.read(message.topic, &Payload::new(b""), now).values);
            if let Some((id, read)) = id.zip(read) {
                health.handle_samples(id, &read.samples);
            }
        }
    }

    /// Whether a third client has sent the message, such as a dashboard. The connection of a device with a topic of availability
    /// is the one that has said `online` there, or has described the device. `top` is the device or its highest parent.
    fn is_of_stranger(&self, health: &Health, top: &Key, message: Message<'_>) -> bool {
        let Some((device, client)) = self.catalog.device(top).zip(message.publisher) else {
            return false;
        };
        let has_described = |it: &Description| it.login.client_id == client.client_id;
        let thing = self.id_of(health, top).and_then(|id| health.thing(id));
        let is_connected = thing.is_some_and(|it| it.is_connected() == Some(true));
        !client.is_bridge
            && health.device_at(client.connection).is_none()
            && device.has_presence()
            && !device.is_behind_gateway
            && (is_connected || device.is_online() == Some(false))
            && !device.descriptions.values().any(has_described)
    }

    /// A gateway that lives vouches for its retained word about a device that was never heard.
    fn pass_on_word(&self, health: &mut Health, key: &Key, at_ms: u64) {
        let Some(device) =
            self.catalog.device(key).filter(|it| it.is_behind_gateway && !self.is_only_titled(it))
        else {
            return;
        };
        let unheard = self
            .id_of(health, key)
            .filter(|id| health.thing(*id).is_some_and(|it| it.node().is_none()));
        if let Some((id, is_online)) = unheard.zip(device.is_online()) {
            let payload = Some(&b" "[..]);
            let publisher = None;
            let will_of = None;
            let word = Message {
                topic: "",
                topic_id: 0,
                payload,
                is_retained: true,
                publisher,
                will_of,
                at_ms,
            };
            let meaning = Meaning::Presence { is_online, is_judged: true };
            health.handle_published(id, word.published(meaning, Values::Payload));
        }
    }

    pub(crate) fn id_of(&self, health: &Health, key: &Key) -> Option<Id> {
        health.find(self.catalog.device(key)?.name.as_deref()?)
    }

    /// Whether this node judges the device.
    fn is_heard(&self, health: &Health, key: &Key) -> bool {
        let thing = self.id_of(health, key).and_then(|id| health.thing(id));
        thing.is_some_and(|thing| thing.node().is_some() && !thing.is_remote())
    }
}

impl<'a> Message<'a> {
    fn published(self, meaning: Meaning, values: Values<'a>) -> Published<'a> {
        let Self { topic, topic_id, payload, is_retained, publisher, at_ms, .. } = self;
        Published {
            topic,
            topic_id,
            payload,
            meaning,
            values,
            is_watched: true,
            is_retained,
            publisher,
            at_ms,
        }
    }
}

/// The message of a client that is a device with checks counts for that device, on whichever topic.
fn hear_client(health: &mut Health, message: Message<'_>, reached: &[Id], host: &dyn Host) {
    let id = message.publisher.and_then(|client| health.device_at(client.connection));
    let device = id
        .and_then(|id| health.thing(id))
        .filter(|it| it.kind() == Kind::Device && !it.about().has_own_name);
    if let Some(id) = device
        .filter(|it| !it.profile().checks.is_empty() && !reached.contains(&it.id))
        .map(|it| it.id)
    {
        let meaning = Meaning::of(message.topic, message.payload.unwrap_or(b" "), &|_| true);
        let published =
            Published { is_watched: false, ..message.published(meaning, Values::Payload) };
        take(health, id, published, &[], host);
    }
}

/// Returns the new values of the device, as the state of a shadow.
fn take(
    health: &mut Health,
    id: Id,
    message: Published<'_>,
    keys: &[u32],
    host: &dyn Host,
) -> Option<Value> {
    let state = health.handle_published(id, message);
    if let Some(thing) = health.thing(id).filter(|_| health.needs_shadow(id)) {
        host.read_shadow(thing.name());
    }
    let state = state?;
    host.check(health, id, &state, keys);
    Some(state)
}
