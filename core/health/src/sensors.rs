//! Messages on watched topics. Only the news of a device are signs of life: not a command to the device, not the word that
//! it is offline, and not an old message that a gateway or a bridge sends again.

use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::channels::{DEVICE_TOPICS_MAX, short};
use crate::entry::{AWAITED, FOLDED, INTRODUCED, OFFLINE, ONLINE, OWN_WORD, STEADY, UNSAVED};
use crate::readings::{Meaning, Reading};
use crate::sessions::NAPS;
use crate::table::{NONE, OWN};
use crate::{Cause, Health, Id, Ms, Opened, Protocol};

/// So long after its connect, a gateway may be sending the states that it has stored.
pub const REPLAY_MS: Ms = 60_000;

/// An unchanged message that comes again after at least this time is a report, and no replay.
const REPEAT_MS: Ms = 5_000;

/// Keys with the time of a report. An unchanged payload with such a key is an old one.
const TIME_KEYS: [&str; 5] = ["last_seen", "Time", "time", "timestamp", "received_at"];

/// A message on a topic of a device.
#[derive(Debug, Clone, Copy)]
pub struct Published<'a> {
    pub topic: &'a str,
    /// As in [`Health::handle_data`].
    pub topic_id: u32,
    /// `None`: the payload was too long to be passed on.
    pub payload: Option<&'a [u8]>,
    pub meaning: Meaning,
    pub values: Values<'a>,
    /// The topic of a watch or of a description matches. Otherwise the message counts because of its publisher.
    pub is_watched: bool,
    pub is_retained: bool,
    /// `None`: the message came by HTTP, from a driver or from a rule.
    pub publisher: Option<Opened<'a>>,
    /// Milliseconds of the monotonic clock.
    pub at_ms: u64,
}

/// The source of a message's values.
#[derive(Debug, Clone, Copy)]
pub enum Values<'a> {
    Payload,
    /// A description or a preset has read them.
    Read(&'a Map<String, Value>),
    /// These lie over the values of the payload.
    Both(&'a Map<String, Value>),
}

/// What a node knows from the messages of a device or a gateway.
#[derive(Debug, Default)]
pub(crate) struct Sensor {
    /// A JSON object, or nothing.
    pub values: Box<[u8]>,
    pub values_at: Ms,
    /// Those of [`crate::Settings::fleeting_keys`] that the values have, each with the topic that has brought it.
    pub fleeting: Vec<(String, u16)>,
    /// `reported` of its shadow at the last look, as JSON. Empty until the first look.
    pub reported: Box<[u8]>,
    /// A digest of the last payload on each topic.
    pub payloads: Vec<(u16, u32)>,
    /// The keys of the watches that name the device, beside the one in its entry.
    pub watches: Vec<u32>,
    /// A digest of the login and the client id of its own connection, or 0.
    pub client: u64,
    /// When it came online. While it is offline: when that becomes a fault.
    pub presence_at: Ms,
    /// The topic of the last word of presence.
    pub presence_topic: u16,
    /// The last unchanged message that was taken for a replay.
    replayed_at: Option<Ms>,
}

impl Health {
    /// Returns the values of the device as the state of a shadow, if the message had values.
    pub fn handle_published(&mut self, id: Id, message: Published<'_>) -> Option<Value> {
        let connection = message.publisher.map(|publisher| publisher.connection);
        let sender = connection.and_then(|connection| self.device_at(connection));
        let is_own = sender == Some(id);
        let is_login = is_own && connection.is_some_and(|it| !self.adopted.contains(&it));
        // A device with a credential is kept alive only by its own login.
        if !is_own && self.at(id).profile.has_credential {
            return None;
        }
        match message.meaning {
            Meaning::Command | Meaning::Description => return None,
            Meaning::Data if message.payload.is_some_and(<[u8]>::is_empty) => {
                self.handle_cleared(id, message, sender);
                return None;
            }
            // Its connection shows its presence, and each of its messages is a sign of life already.
            Meaning::Presence { .. } if is_login => return None,
            Meaning::Data if is_login => _ = self.note_payload(id, message),
            Meaning::Presence { is_online, is_judged } => {
                self.handle_presence(id, message, is_online, is_judged);
                return None;
            }
            Meaning::Data if self.is_foreign(id, message, is_own) => {}
            Meaning::Data => self.handle_news(id, message),
        }
        self.at_mut(id).set(UNSAVED, true);
        self.take_values(id, message)
    }

    /// A retained message from before the description of a device. Its values count until the device is heard.
    pub fn handle_stored(&mut self, id: Id, message: Published<'_>) -> Option<Value> {
        if self.at(id).site != NONE || self.at(id).profile.has_credential {
            return None;
        }
        self.note_payload(id, message);
        self.take_values(id, message)
    }

    /// When the word that a device is offline becomes a fault.
    pub(crate) fn offline_at(&self, id: Id) -> Option<Ms> {
        self.at(id).is(OFFLINE).then(|| self.sensors.get(&id).map_or(0, |it| it.presence_at))
    }

    pub(crate) fn forget_sensor(&mut self, id: Id) {
        self.remember_client(id, 0);
        let sensor = self.sensors.remove(&id).unwrap_or_default();
        self.kept_bytes -= sensor.values.len() + sensor.reported.len();
        self.checks.remove(&id);
    }

    fn handle_news(&mut self, id: Id, message: Published<'_>) {
        self.claim(id);
        let is_unchanged = self.note_payload(id, message);
        let is_replay = is_unchanged && self.is_replay(id, message);
        self.take_publisher(id, message, !is_replay);
        // On some topics, `offline` is one state among others.
        let is_next_state =
            self.sensors.get(&id).is_some_and(|it| it.presence_topic == short(message.topic_id));
        if !is_unchanged && (is_next_state || self.is_own_connection(id, message)) {
            self.end_offline(id);
        }
        if !is_replay && !self.at(id).is(OFFLINE) {
            self.handle_on_topic(id, message.topic_id, message.at_ms);
            self.hear_parents(id, message.at_ms);
            self.note_sleeper(id);
        }
    }

    fn handle_presence(
        &mut self,
        id: Id,
        message: Published<'_>,
        is_online: bool,
        is_judged: bool,
    ) {
        self.claim(id);
        let at = message.at_ms as Ms;
        if is_online {
            self.end_offline(id);
            if is_judged {
                self.take_publisher(id, message, true);
                self.end_absence(id);
            } else {
                self.handle_news(id, message);
            }
        } else {
            self.take_publisher(id, message, false);
            self.note_payload(id, message);
        }
        let is_own = self.is_own_connection(id, message);
        // The connection of such a device is not known here, so only its words show whether it is steady.
        let is_elsewhere = message.publisher.is_some_and(|publisher| publisher.is_bridge)
            || (self.about(id).is_described && !is_own && !self.has_own_connections(id));
        let may_nap = !self.about(id).stays_awake;
        let (entry, settings) = (self.entries.at_mut(id), &self.settings);
        entry.set(INTRODUCED, entry.is(INTRODUCED) || (is_own && is_online && !is_judged));
        entry.set(UNSAVED, true);
        if entry.is(if is_online { ONLINE } else { OFFLINE }) {
            return;
        }
        let sensor = self.sensors.entry(id).or_default();
        let held_ms = if entry.is(ONLINE) { at - sensor.presence_at } else { 0 };
        // The will of a sleeper says `offline` after each visit.
        let is_will = is_elsewhere && !is_judged;
        if is_will && entry.is(ONLINE) {
            let is_nap = may_nap && held_ms < settings.silent_after_ms_min;
            entry.naps = if is_nap { entry.naps.saturating_add(1) } else { 0 };
            entry.set(STEADY, entry.is(STEADY) && entry.naps < NAPS);
        }
        entry.set(OWN_WORD, is_own || is_will);
        entry.set(ONLINE, is_online);
        entry.set(OFFLINE, !is_online && (!is_will || entry.is(STEADY)));
        // A device that speaks for itself may be rebooting. A gateway has waited already.
        let wait_ms = if !is_online && entry.is(OWN_WORD) { settings.lost_after_ms } else { 0 };
        (sensor.presence_at, sensor.presence_topic) = (at + wait_ms, short(message.topic_id));
        let has_changed = !is_will || entry.is(STEADY);
        self.touch(id);
        if has_changed {
            self.mark_dirty(id);
        }
    }

    /// The gateway has heard the device, which therefore is no longer missing with its siblings.
    fn end_absence(&mut self, id: Id) {
        if self.at(id).is(FOLDED | AWAITED) {
            self.unfold(id);
            self.at_mut(id).set(AWAITED, false);
            self.touch(id);
            self.mark_dirty(id);
        }
    }

    fn end_offline(&mut self, id: Id) {
        if self.at(id).is(OFFLINE) {
            self.at_mut(id).set(OFFLINE, false);
            self.clear_fault(id, Cause::Lost);
            // The time in which the device was offline is no silence.
            self.excuse(id);
            self.mark_dirty(id);
        }
    }

    /// Zigbee2MQTT clears the retained message of a sensor that it has renamed or removed. A renamed plug may clear its will.
    fn handle_cleared(&mut self, id: Id, message: Published<'_>, sender: Option<Id>) {
        let Some(publisher) = message.publisher.filter(|_| message.is_retained) else { return };
        let topics = self.sensors.get(&id).map_or(&[][..], |sensor| &sensor.payloads[..]);
        let has_topic = topics.iter().any(|(topic, _)| *topic == short(message.topic_id));
        let last = message.topic.rsplit('/').next().unwrap_or_default();
        // At a leaf, a preset puts the name of the leaf in front.
        let name = &*self.at(id).name;
        let is_named = last == name || name.split_once(':').is_some_and(|(_, own)| own == last);
        if !has_topic || (!is_named && last != "LWT") {
            return;
        }
        if sender == Some(id) && self.adopted.contains(&publisher.connection) {
            self.detach(id, publisher.connection);
        } else if sender != Some(self.at(id).parent) {
            return;
        }
        self.forget_learned(id);
    }

    fn take_publisher(&mut self, id: Id, message: Published<'_>, may_be_it: bool) {
        if self.at(id).sessions == 0 {
            self.set_protocol(id, Protocol::Topic);
        }
        let top = self.join_declared_parents(id);
        match message.publisher {
            Some(_) if top != id && self.at(top).profile.has_credential => {}
            Some(publisher) => self.attach(top, publisher, message, may_be_it || top != id),
            None if top == id && may_be_it && self.at(id).sessions == 0 => self.set_parent(id, OWN),
            None => {}
        }
    }

    fn is_own_connection(&self, id: Id, message: Published<'_>) -> bool {
        message.publisher.is_some_and(|it| self.device_at(it.connection) == Some(id))
    }

    /// Whether another client writes on a new topic of a device that has connections of its own, as a dashboard does.
    fn is_foreign(&self, id: Id, message: Published<'_>, is_own: bool) -> bool {
        let (entry, topic) = (self.at(id), short(message.topic_id));
        let connects_itself = entry.parent == OWN
            && (entry.sessions > 0 || entry.is(STEADY) || entry.protocol == Some(Protocol::Mqtt));
        let topics = self.sensors.get(&id).map_or(&[][..], |sensor| &sensor.payloads[..]);
        let is_new = !topics.is_empty() && topics.iter().all(|(known, _)| *known != topic);
        // A description has named the topic, and the device may have a new client id.
        let has_returned = self.about(id).has_own_name && entry.sessions == 0;
        !is_own && connects_itself && is_new && !has_returned
    }

    /// Returns whether the payload equals the last one on its topic.
    fn note_payload(&mut self, id: Id, message: Published<'_>) -> bool {
        let payloads = &mut self.sensors.entry(id).or_default().payloads;
        let (topic, digest) = (short(message.topic_id), message.payload.map_or(0, xxh3_64) as u32);
        if let Some((_, last)) = payloads.iter_mut().find(|(known, _)| *known == topic) {
            return std::mem::replace(last, digest) == digest && message.payload.is_some();
        }
        if payloads.len() >= DEVICE_TOPICS_MAX {
            payloads.remove(0);
        }
        payloads.reserve_exact(1);
        payloads.push((topic, digest));
        false
    }

    /// For a message whose payload is unchanged.
    fn is_replay(&mut self, id: Id, message: Published<'_>) -> bool {
        let Some(publisher) = message.publisher else { return false };
        let at = message.at_ms as Ms;
        let is_early = at - (publisher.at_ms as Ms) < REPLAY_MS;
        if !(if publisher.is_bridge { message.is_retained } else { is_early }) {
            return false;
        }
        let has_time = |reading| match reading {
            Reading::Json(json) => TIME_KEYS.iter().any(|key| json.get(key).is_some()),
            Reading::Word(_) => false,
        };
        if message.payload.and_then(Reading::of).is_some_and(has_time) {
            return true;
        }
        let (entry, limit_ms) = (self.at(id), self.limit_ms(id).unwrap_or(Ms::MAX));
        let is_missing = entry.is_absent() || entry.is(FOLDED | AWAITED) || self.is_parent_out(id);
        let has_steady_gateway =
            !publisher.is_bridge && entry.parent != OWN && self.at(entry.parent).is(STEADY);
        if !is_missing && !has_steady_gateway {
            return false;
        }
        // A sleeper connects for each report, and may always report the same.
        let replayed_at = &mut self.sensors.entry(id).or_default().replayed_at;
        match replayed_at.map(|before| at - before).filter(|gap_ms| *gap_ms <= limit_ms) {
            Some(gap_ms) if gap_ms >= REPEAT_MS && (!has_steady_gateway || gap_ms < REPLAY_MS) => {
                *replayed_at = None;
                false
            }
            Some(gap_ms) if gap_ms < REPEAT_MS => true,
            _ => {
                *replayed_at = Some(at);
                true
            }
        }
    }
}
