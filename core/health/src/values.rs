//! The newest values of a device's messages, which stand in for `reported`. Each message overlays the values before it.

use serde_json::{Map, Value};

use crate::entry::TOO_LONG;
use crate::readings::{Reading, SINGLE, name_in};
use crate::{Health, Id};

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

    /// Messages and topics that found no room since the start.
    pub fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Returns the new state, unless the message has no values. `None` as the payload: it was too long to be passed on.
    pub(crate) fn take_values(
        &mut self,
        id: Id,
        topic: &str,
        payload: Option<&[u8]>,
    ) -> Option<Value> {
        let Some(payload) = payload else {
            self.left_out += 1;
            self.at_mut(id).set(TOO_LONG, true);
            return None;
        };
        let news = values_in(&self.at(id).name, topic, payload)?;
        let mut values = self.values_of(id).unwrap_or_default();
        overlay(&mut values, &news);
        let mut json = serde_json::to_vec(&values).ok()?;
        if json.len() > DEVICE_VALUES_BYTES_MAX && values != news {
            self.left_out += 1;
            values.clear();
            overlay(&mut values, &news);
            json = serde_json::to_vec(&values).ok()?;
        }
        self.keep_values(id, json);
        self.at_mut(id).set(TOO_LONG, false);
        let state = state_of(values);
        self.handle_values(id, &state, true);
        Some(state)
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

    fn values_of(&self, id: Id) -> Option<Map<String, Value>> {
        serde_json::from_slice(&self.sensors.get(&id)?.values).ok()
    }
}

/// A single value has two names: `value`, and the one that its topic gives it.
fn values_in(device: &str, topic: &str, payload: &[u8]) -> Option<Map<String, Value>> {
    let single = match Reading::of(payload)? {
        Reading::Word(word) => Value::from(word),
        Reading::Json(json) => match outpost_json::parse(json.as_str().as_bytes()).ok()? {
            Value::Object(values) => return Some(values),
            single => single,
        },
    };
    let name = Some(name_in(topic)).filter(|name| name != device);
    Some(name.into_iter().chain([SINGLE.to_owned()]).map(|name| (name, single.clone())).collect())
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
