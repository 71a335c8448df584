//! A described device: all its descriptions together, and the reading of its messages.

use std::collections::{BTreeMap, BTreeSet};

use outpost_health::readings::SINGLE;
use outpost_health::{BATTERY, BATTERY_LOW};
use outpost_model::topic::pattern_matches;
use serde_json::{Map, Value};

use crate::conventions::sparkplug;
use crate::description::{Agreement, Availability, Description, Entity, Field, Source, Words};
use crate::template::{Payload, equals, number, number_in};

/// Values of one described device. Further values are listed as unread.
pub const DEVICE_FIELDS_MAX: usize = 256;

/// Topics of one described device. A description with a further topic is refused
/// (`outpost_fleet_descriptions_refused_total`).
pub const DESCRIBED_TOPICS_MAX: usize = 256;

/// Stands in for a measurement that no longer comes. A check keeps its result, and says that it cannot use the value.
const UNAVAILABLE: &str = "unavailable";

/// A measurement is unavailable after so many failed readings in a row. Many probes fail once now and then.
const FAILED_READINGS: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct Device {
    /// By the topics on which they came.
    pub descriptions: BTreeMap<String, Description>,
    /// Its name in the table of health, while it is listed.
    pub name: Option<String>,
    /// The name is that of a credential or of a watched topic.
    pub is_merged: bool,
    /// Its words of presence come from a gateway.
    pub is_behind_gateway: bool,
    /// The topics with data, and the values of each.
    channels: BTreeMap<String, Vec<Field>>,
    /// One for each different availability of its entities.
    presences: Vec<Presence>,
    /// `bdSeq` of the last birth.
    session: Option<String>,
    surplus_fields: usize,
    /// For the path of each measurement that has come: its failed readings in a row.
    failures: BTreeMap<Vec<String>, u8>,
    /// The paths of measurements that the descriptions no longer have.
    gone: BTreeSet<Vec<String>>,
    /// For each topic with `expire_after` that has had a message: when its values expire, on the monotonic clock.
    expiries: BTreeMap<String, u64>,
}

#[derive(Debug)]
struct Presence {
    agreement: Agreement,
    topics: Vec<Availability>,
    /// The last word on each of the topics: whether the device is online.
    words: Vec<Option<bool>>,
    latest: Option<bool>,
}

/// What a message says about a device.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    pub is_online: Option<bool>,
    /// `None`: the topic has no data.
    pub values: Option<Map<String, Value>>,
}

impl Device {
    /// The first answer among its descriptions.
    pub fn fact(&self, of: fn(&Description) -> &Option<String>) -> Option<&str> {
        self.descriptions.values().find_map(|description| of(description).as_deref())
    }

    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.descriptions.values().flat_map(|description| &description.entities)
    }

    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.channels.values().flatten()
    }

    pub fn fields_with_topics(&self) -> impl Iterator<Item = (&str, &Field)> {
        self.channels.iter().flat_map(|(topic, all)| all.iter().map(move |field| (&**topic, field)))
    }

    pub fn data_topics(&self) -> impl Iterator<Item = &String> {
        self.channels.keys()
    }

    pub fn topics(&self) -> BTreeSet<String> {
        let presence = self.presences.iter().flat_map(|it| &it.topics).map(|one| &one.topic);
        self.data_topics().chain(presence).cloned().collect()
    }

    pub fn has_presence(&self) -> bool {
        !self.presences.is_empty()
    }

    pub fn has_battery(&self) -> bool {
        self.fields()
            .any(|field| field.is_battery() && [BATTERY, BATTERY_LOW].contains(&&*field.name()))
    }

    pub fn is_sparkplug(&self) -> bool {
        self.entities()
            .next()
            .is_some_and(|it| it.availability.iter().any(|one| one.words == Words::Birth))
    }

    pub fn unread(&self) -> Vec<String> {
        let named: BTreeSet<&String> =
            self.descriptions.values().flat_map(|it| &it.unread).collect();
        let surplus = (self.surplus_fields > 0)
            .then(|| format!("{} values beyond DEVICE_FIELDS_MAX", self.surplus_fields));
        named.into_iter().cloned().chain(surplus).collect()
    }

    /// Joins the descriptions. `is_shared` picks the topics of availability that speak of a parent.
    pub fn arrange(&mut self, is_shared: &dyn Fn(&str) -> bool) {
        let usual = self.fact(|description| &description.usual_topic);
        let topic_of = |entity: &Entity| {
            Some(&*entity.topic).filter(|it| !it.is_empty()).or(usual).map(str::to_owned)
        };
        let mut channels: BTreeMap<String, Vec<Field>> =
            self.entities().filter_map(topic_of).map(|topic| (topic, Vec::new())).collect();
        let mut fields: Vec<(String, Field)> =
            self.entities().filter_map(|it| topic_of(it).zip(it.field.clone())).collect();
        let surplus_fields = fields.drain(fields.len().min(DEVICE_FIELDS_MAX)..).count();
        name_fields(&mut fields);
        for (topic, field) in fields {
            channels.entry(topic).or_default().push(field);
        }
        let mut presences: Vec<Presence> = Vec::new();
        for entity in self.entities() {
            let own = entity.availability.iter().filter(|one| !is_shared(&one.topic));
            let topics: Vec<Availability> = own.cloned().collect();
            let is_same = |it: &&Presence| it.topics == topics && it.agreement == entity.agreement;
            let has_room = presences.len() < DEVICE_FIELDS_MAX;
            if has_room && !topics.is_empty() && !presences.iter().any(|it| is_same(&it)) {
                let known = self.presences.iter().find(is_same);
                let (words, latest) = known
                    .map_or((vec![None; topics.len()], None), |it| (it.words.clone(), it.latest));
                presences.push(Presence { agreement: entity.agreement, topics, words, latest });
            }
        }
        (self.channels, self.presences, self.surplus_fields) =
            (channels, presences, surplus_fields);
        let paths: BTreeSet<Vec<String>> = self.fields().map(|it| it.path.clone()).collect();
        self.gone.extend(
            self.failures.extract_if(.., |path, _| !paths.contains(path)).map(|(path, _)| path),
        );
        self.gone.retain(|path| !paths.contains(path));
        // Only a live message empties the set, and a device may be described again and again without one.
        while self.gone.len() > DEVICE_FIELDS_MAX {
            self.gone.pop_first();
        }
        self.expiries.retain(|topic, _| self.channels.contains_key(topic));
    }

    /// A device is offline when all its entities are. `None`: no word has come.
    pub fn is_online(&self) -> Option<bool> {
        let all = || self.presences.iter().map(Presence::is_online);
        all().any(|is| is.is_some()).then(|| all().any(|is| is != Some(false)))
    }

    pub fn read(&mut self, topic: &str, payload: &Payload<'_>) -> Heard {
        if self.is_sparkplug() {
            return self.read_sparkplug(topic, payload.bytes);
        }
        let has_word = self.take_word(topic, &|words| {
            let Words::Pair(template, online, offline) = words else { return None };
            let value = template.read(payload)?;
            [(online, true), (offline, false)]
                .into_iter()
                .find(|(word, _)| equals(&value, word))
                .map(|(_, is)| is)
        });
        let mut heard = Heard { is_online: self.is_online().filter(|_| has_word), values: None };
        for (_, fields) in self.channels.iter().filter(|(filter, _)| pattern_matches(filter, topic))
        {
            let values = heard.values.get_or_insert_default();
            for field in fields {
                if let Source::Template(template) = &field.source {
                    let has_value = field.put(template.read(payload), values);
                    if field.unit.is_some() && (has_value || template.finds_no_number(payload)) {
                        let failures = self.failures.entry(field.path.clone()).or_default();
                        *failures = if has_value { 0 } else { failures.saturating_add(1) };
                        if *failures >= FAILED_READINGS {
                            put_at(&field.path, UNAVAILABLE.into(), values);
                        }
                    }
                }
            }
        }
        heard
    }

    /// Adds to the values of a live message those that have expired, or whose description is gone.
    pub fn mark_stale(&mut self, topic: &str, at_ms: u64, values: &mut Map<String, Value>) {
        let of_topic = self.entities().filter(|entity| entity.topic == topic);
        if let Some(seconds) = of_topic.filter_map(|entity| entity.expire_after_s).max() {
            self.expiries.insert(topic.to_owned(), at_ms + u64::from(seconds) * 1_000);
        }
        let expired = self.expiries.extract_if(.., |_, end_ms| *end_ms < at_ms);
        let fields = expired.filter_map(|(topic, _)| self.channels.get(&topic)).flatten();
        for path in fields.map(|field| field.path.clone()).chain(std::mem::take(&mut self.gone)) {
            put_at(&path, UNAVAILABLE.into(), values);
        }
    }

    fn read_sparkplug(&mut self, topic: &str, payload: &[u8]) -> Heard {
        let metrics = sparkplug::metrics(payload).unwrap_or_default();
        let mut words = self.presences.iter().flat_map(|it| &it.topics);
        let is_birth = words.find(|one| one.topic == topic).map(|one| one.words == Words::Birth);
        let session = sparkplug::session(&metrics);
        match is_birth {
            Some(true) => self.session = session,
            // The will of an earlier connection may follow the new birth.
            Some(false)
                if session.is_some() && self.session.is_some() && session != self.session =>
            {
                return Heard::default();
            }
            _ => {}
        }
        self.take_word(topic, &|_| is_birth);
        let mut values = Map::new();
        for field in self.fields() {
            if let Source::Metric { alias, datatype } = field.source {
                field.put(sparkplug::value(&metrics, &field.id, alias, datatype), &mut values);
            }
        }
        Heard { is_online: is_birth, values: (is_birth != Some(false)).then_some(values) }
    }

    /// Returns whether the message had a word of presence.
    fn take_word(&mut self, topic: &str, word_of: &dyn Fn(&Words) -> Option<bool>) -> bool {
        let mut has_word = false;
        for Presence { topics, words, latest, .. } in &mut self.presences {
            for (one, last) in topics.iter().zip(words) {
                if let Some(word) =
                    pattern_matches(&one.topic, topic).then(|| word_of(&one.words)).flatten()
                {
                    (*last, *latest, has_word) = (Some(word), Some(word), true);
                }
            }
        }
        has_word
    }
}

impl Presence {
    fn is_online(&self) -> Option<bool> {
        let latest = self.latest?;
        Some(match self.agreement {
            Agreement::Latest => latest,
            Agreement::All => !self.words.contains(&Some(false)),
            Agreement::Any => self.words.iter().any(|word| *word != Some(false)),
        })
    }
}

impl Field {
    /// The dotted path below `reported`.
    pub fn name(&self) -> String {
        self.path.join(".")
    }

    /// The dotted path in the payload, as the history has it. `None`: the payload's own value has another unit.
    pub fn raw_name(&self) -> Option<String> {
        let Source::Template(template) = &self.source else { return None };
        let path =
            if template.path.is_empty() { SINGLE.to_owned() } else { template.path.join(".") };
        template.is_plain().then_some(path)
    }

    fn is_battery(&self) -> bool {
        self.class.as_deref() == Some(BATTERY)
            && (self.on.is_some() || self.unit.as_deref() == Some("%"))
    }

    /// Returns whether there was a value.
    fn put(&self, value: Option<Value>, values: &mut Map<String, Value>) -> bool {
        let value = match (value, &self.on) {
            (Some(value), Some(on)) if self.is_battery() => Some(equals(&value, on).into()),
            // A probe that has failed sends `nan` or `unavailable`.
            (Some(text @ Value::String(_)), None) if self.unit.is_some() => {
                number_in(&text).and_then(number)
            }
            (value, _) => value,
        };
        value.map(|value| put_at(&self.path, value, values)).is_some()
    }
}

fn put_at(path: &[String], value: Value, mut values: &mut Map<String, Value>) {
    let Some((last, above)) = path.split_last() else { return };
    for key in above {
        let part = values.entry(key).or_insert_with(|| Map::new().into());
        let Some(part) = part.as_object_mut() else { return };
        values = part;
    }
    values.insert(last.clone(), value);
}

/// The one battery of a device has the same name at all devices. Two fields with the same path get their ids instead.
fn name_fields(fields: &mut [(String, Field)]) {
    for (name, is_flag) in [(BATTERY, false), (BATTERY_LOW, true)] {
        let is_it = |field: &Field| field.is_battery() && field.on.is_some() == is_flag;
        if fields.iter().filter(|(_, field)| is_it(field)).count() == 1 {
            for (_, field) in fields.iter_mut() {
                if is_it(field) {
                    (field.path, field.is_diagnostic) = (vec![name.to_owned()], true);
                } else if field.path == [name] {
                    field.path = vec![format!("{name}_value")];
                }
            }
        }
    }
    let mut ids = BTreeMap::<Vec<String>, BTreeSet<String>>::new();
    for (_, field) in fields.iter() {
        ids.entry(field.path.clone()).or_default().insert(field.id.clone());
    }
    for (_, field) in fields.iter_mut().filter(|(_, field)| ids[&field.path].len() > 1) {
        field.path = vec![field.id.clone()];
    }
}
