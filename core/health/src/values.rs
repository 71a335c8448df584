//! The newest values of a device's messages, which stand in for `reported`. Each message overlays the values before it.

use serde_json::{Map, Value};

use crate::channels::short;
use crate::entry::UNREADABLE;
use crate::readings::{Reading, SINGLE, name_in};
use crate::{Cause, Health, Id, Ms, Published, Source, Values};

/// Bytes of the values that one device has collected over its messages. Above this size, only those of the newest message
/// stay (`outpost_fleet_values_left_out_total`). The checks keep their results.
pub const DEVICE_VALUES_BYTES_MAX: usize = 16 << 10;

impl Health {
    /// The values of a device, as the state of a shadow.
    pub fn payload_state(&self, id: Id) -> Option<Value> {
        Some(state_of(self.values_of(id)?))
    }

    /// Whether the values of a device have come on several topics. Its `value` then says little.
    pub fn has_several_topics(&self, id: Id) -> bool {
        self.sensors.get(&id).is_some_and(|sensor| sensor.payloads.len() > 1)
    }

    /// Whether the shadow of a device must be passed to [`Health::with_values`], although the shadow has not changed.
    pub fn needs_shadow(&self, id: Id) -> bool {
        self.at(id).has_source(Source::Shadow)
            && self.sensors.get(&id).is_some_and(|it| it.reported.is_empty())
    }

    /// The state of a device's shadow, with the values of its messages. Where both have a key, the one that has changed last
    /// counts. `written_ms`: when a client of this node has written `reported`. `None`: the messages have no values.
    pub fn with_values(&mut self, id: Id, state: &Value, written_ms: Option<u64>) -> Option<Value> {
        if let Some(at_ms) = written_ms.filter(|_| !self.at(id).profile.checks.is_empty()) {
            self.reported_at.insert(id, at_ms as Ms);
        }
        let sensor = self.sensors.get(&id)?;
        let mut reported = state["reported"].as_object().cloned().unwrap_or_default();
        // At a first look, all keys count as changed if the shadow is later than the last message.
        let is_later = self.reported_at.get(&id).is_some_and(|at| *at >= sensor.values_at);
        let before =
            serde_json::from_slice(&sensor.reported).ok().or_else(|| is_later.then(Map::new));
        self.keep_reported(id, serde_json::to_vec(&reported).ok()?);
        let mut values = self.values_of(id)?;
        if before.is_some_and(|before| take_changes(&mut values, &before, &reported)) {
            self.keep_values(id, serde_json::to_vec(&values).ok()?);
        }
        overlay(&mut reported, &values);
        let mut merged = state_of(reported);
        if let Some(desired) = state.get("desired") {
            merged["desired"] = desired.clone();
        }
        Some(merged)
    }

    /// Messages and topics that found no room since the start.
    pub fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Returns the new state, unless the message has no values.
    pub(crate) fn take_values(&mut self, id: Id, message: Published<'_>) -> Option<Value> {
        let Published { topic, payload, .. } = message;
        let raw = || values_in(&self.at(id).name, topic, payload?);
        let news = match message.values {
            Values::Payload => raw(),
            Values::Read(read) => (!read.is_empty()).then(|| read.clone()),
            Values::Both(read) if read.is_empty() => raw(),
            Values::Both(read) => {
                let mut values = raw().unwrap_or_default();
                overlay(&mut values, read);
                Some(values)
            }
        };
        let Some(mut news) = news else {
            let is_broken = |payload: &[u8]| {
                payload.trim_ascii_start().starts_with(b"{") && Reading::of(payload).is_none()
            };
            if payload.is_none_or(is_broken) {
                self.left_out += u64::from(payload.is_none());
                self.set_unreadable(id, true);
            }
            return None;
        };
        let at = message.at_ms as Ms;
        if !self.at(id).has_source(Source::Shadow) {
            // Whatever a later shadow reports is newer.
            self.keep_reported(id, b"{}".to_vec());
        } else if !message.is_watched {
            // A client may publish about other things than itself, so its shadow decides the keys that the shadow has.
            let reported: Map<String, Value> =
                serde_json::from_slice(&self.sensors.get(&id)?.reported).ok()?;
            news.retain(|key, _| !reported.contains_key(key));
        } else if self.reported_at.get(&id).is_some_and(|written| *written >= at) {
            // The shadow has overtaken this message, and needs another look.
            self.keep_reported(id, Vec::new());
        }
        let mut values = self.values_of(id).unwrap_or_default();
        let sensor = self.sensors.entry(id).or_default();
        sensor.values_at = at;
        for key in &self.settings.fleeting_keys {
            let (source, is_there) =
                ((key.clone(), short(message.topic_id)), news.contains_key(key));
            if is_there || sensor.fleeting.contains(&source) {
                values.remove(key);
                sensor.fleeting.retain(|(known, _)| known != key);
                sensor.fleeting.extend(is_there.then_some(source));
            }
        }
        overlay(&mut values, &news);
        let mut json = serde_json::to_vec(&values).ok()?;
        if json.len() > DEVICE_VALUES_BYTES_MAX && values != news {
            self.left_out += 1;
            values.clear();
            overlay(&mut values, &news);
            json = serde_json::to_vec(&values).ok()?;
        }
        self.keep_values(id, json);
        self.set_unreadable(id, false);
        let state = state_of(values);
        self.handle_values(id, &state, true);
        Some(state)
    }

    /// A device with a shadow keeps its results, because the shadow stays.
    pub(crate) fn forget_values(&mut self, id: Id) {
        if self.sensors.contains_key(&id) && !self.at(id).has_source(Source::Shadow) {
            self.checks.remove(&id);
            self.clear_fault(id, Cause::Check);
            self.keep_values(id, Vec::new());
            self.columns.iter_mut().for_each(|column| column.set(id, None));
        }
    }

    /// Old values give way also if the new ones find no room.
    pub(crate) fn keep_values(&mut self, id: Id, mut json: Vec<u8>) {
        let sensor = self.sensors.entry(id).or_default();
        self.kept_bytes -= sensor.values.len();
        if !json.is_empty() && self.kept_bytes + json.len() > self.settings.values_bytes_max {
            self.left_out += 1;
            json.clear();
        }
        self.kept_bytes += json.len();
        sensor.values = json.into();
    }

    /// Without room, it stays unknown which keys of the shadow change, and the messages decide.
    pub(crate) fn keep_reported(&mut self, id: Id, mut json: Vec<u8>) {
        let sensor = self.sensors.entry(id).or_default();
        self.kept_bytes -= sensor.reported.len();
        if self.kept_bytes + json.len() > self.settings.values_bytes_max && json.len() > 4 {
            self.left_out += 1;
            json = b"null".to_vec();
        }
        self.kept_bytes += json.len();
        sensor.reported = json.into();
    }

    fn set_unreadable(&mut self, id: Id, is_unreadable: bool) {
        if self.at(id).is(UNREADABLE) != is_unreadable {
            self.at_mut(id).set(UNREADABLE, is_unreadable);
            self.report_again(id);
        }
    }

    fn values_of(&self, id: Id) -> Option<Map<String, Value>> {
        serde_json::from_slice(&self.sensors.get(&id)?.values).ok()
    }
}

/// A single value is called `value`, and has the name that its topic gives it. The value of an output 0 also has that name
/// without the number. An object of a numbered part, such as Shelly's `switch:1`, also stands below the name of that part.
fn values_in(device: &str, topic: &str, payload: &[u8]) -> Option<Map<String, Value>> {
    let name = name_in(topic);
    let single = match Reading::of(payload)? {
        Reading::Word(word) => Value::from(word),
        Reading::Json(json) => match outpost_json::parse(json.as_str().as_bytes()).ok()? {
            Value::Object(mut values) => {
                if topic.rsplit('/').next().is_some_and(|last| last.contains(':') && last != device)
                {
                    values.insert(name, Value::Object(values.clone()));
                }
                return Some(values);
            }
            single => single,
        },
    };
    let names = [Some(&*name), name.strip_suffix("_0"), Some(SINGLE)].into_iter().flatten();
    Some(
        names
            .filter(|name| *name != device)
            .map(|name| (name.to_owned(), single.clone()))
            .collect(),
    )
}

/// Replaces the values whose key has changed in `reported`. Returns whether there were any.
fn take_changes(
    values: &mut Map<String, Value>,
    before: &Map<String, Value>,
    reported: &Map<String, Value>,
) -> bool {
    let (mut has_changed, nothing) = (false, Map::new());
    for (key, value) in values {
        let Some(new) = reported.get(key).filter(|new| before.get(key) != Some(new)) else {
            continue;
        };
        has_changed |= if let (Value::Object(values), Value::Object(new)) = (&mut *value, new) {
            take_changes(
                values,
                before.get(key).and_then(Value::as_object).unwrap_or(&nothing),
                new,
            )
        } else {
            std::mem::replace(value, new.clone()) != *new
        };
    }
    has_changed
}

/// A null leaves the value before it.
fn overlay(values: &mut Map<String, Value>, news: &Map<String, Value>) {
    for (key, new) in news {
        match (values.get_mut(key), new) {
            (Some(_), Value::Null) => {}
            (Some(Value::Object(old)), Value::Object(new)) => overlay(old, new),
            (Some(old), new) => old.clone_from(new),
            (None, new) => _ = values.insert(key.clone(), new.clone()),
        }
    }
}

fn state_of(values: Map<String, Value>) -> Value {
    Value::Object([("reported".to_owned(), Value::Object(values))].into_iter().collect())
}
