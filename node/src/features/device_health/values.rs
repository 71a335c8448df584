//! The values of a device as people see them: with titles and units, and the measurements first.

use outpost_api::features::things::{ThingReading, ThingValue};
use outpost_discovery::{Field, Preset};
use outpost_health::Thing;
use outpost_health::readings::{DIAGNOSTIC, SINGLE, rank};
use serde_json::Value;

use super::Supervisor;

/// Values on the page of a device.
const READINGS_SHOWN: usize = 300;

/// Bytes of a text that counts as a reading, such as `ON`.
const WORD_BYTES: usize = 32;

impl Supervisor {
    /// `state` has the form of a shadow's state.
    pub(super) fn readings(&self, thing: Thing<'_>, state: &Value) -> Vec<ThingReading> {
        let (watches, listener) = (self.watches(), self.listener.lock());
        let preset = watches.of_thing(thing).find_map(|watch| watch.preset);
        let fields: Vec<_> = listener
            .fields_of(thing.name())
            .map(|(topic, field)| (field.name(), topic, field))
            .collect();
        let field_of = |name: &str| {
            fields
                .iter()
                .find(|(known, ..)| known == name)
                .map(|(_, topic, field)| (*topic, *field))
        };
        ranked(state, &field_of, preset)
    }

    /// The value that says most about a device.
    pub(super) fn main_value(&self, thing: Thing<'_>, state: &Value) -> Option<ThingValue> {
        first_of(self.readings(thing, state))
    }
}

/// Of a shadow, which has no units.
pub(super) fn first_value(state: &Value) -> Option<ThingValue> {
    first_of(ranked(state, &|_| None, None))
}

/// A text counts only if a description names it.
fn first_of(readings: Vec<ThingReading>) -> Option<ThingValue> {
    readings
        .into_iter()
        .find(|it| it.topic.is_some() || !it.value.value.is_string())
        .map(|it| it.value)
}

fn ranked<'a>(
    state: &Value,
    field_of: &dyn Fn(&str) -> Option<(&'a str, &'a Field)>,
    preset: Option<Preset>,
) -> Vec<ThingReading> {
    let reported = state["reported"].as_object().into_iter().flatten();
    let mut open: Vec<(String, &Value)> =
        reported.map(|(name, value)| (name.clone(), value)).collect();
    let mut found = Vec::new();
    while let Some((name, value)) = open.pop() {
        match value {
            Value::Object(parts) => {
                open.extend(parts.iter().map(|(part, value)| (format!("{name}.{part}"), value)))
            }
            Value::String(text) if text.len() > WORD_BYTES => {}
            Value::Null | Value::Array(_) => {}
            _ => found.push((field_of(&name), name, value)),
        }
    }
    let reading = |(described, name, value): (Option<(&str, &Field)>, String, &Value)| {
        let field = described.map(|(_, field)| field);
        let unit =
            field.map_or_else(|| preset?.unit(&name).map(str::to_owned), |it| it.unit.clone());
        let unit = unit.filter(|_| !value.is_string());
        let place = match field {
            Some(field) if field.is_diagnostic => DIAGNOSTIC,
            // The name of a described value is free text, so its class counts too.
            Some(Field { class: Some(class), .. }) => rank(&name).min(rank(class)),
            _ => rank(&name),
        };
        // The word `ON` of a relay called `POWER` is no measurement of power.
        let place = if value.is_string() { place.max(DIAGNOSTIC - 1) } else { place };
        let order = (
            name == SINGLE,
            place,
            field.is_none() && unit.is_none(),
            !value.is_number(),
            name.contains('.'),
        );
        let reading = ThingReading {
            value: ThingValue {
                name,
                value: value.clone(),
                title: field.and_then(|it| it.title.clone()),
                unit,
            },
            diagnostic: place == DIAGNOSTIC,
            topic: described.map(|(topic, _)| topic.to_owned()),
            field: field.and_then(Field::raw_name),
        };
        (order, reading)
    };
    let mut all: Vec<_> = found.into_iter().map(reading).collect();
    all.sort_by(|(a, one), (b, other)| (a, &one.value.name).cmp(&(b, &other.value.name)));
    all.into_iter().take(READINGS_SHOWN).map(|(_, reading)| reading).collect()
}
