//! The JSON of answers and notifications, in the formats of AWS IoT.
//!
//! The text is written straight from the fields, which are sorted by path. Members stand in the order of their names.

use std::io::Write as _;

use serde::Serialize;
use serde_json::Value;

use crate::document::Shadow;
use crate::fields::{Field, SEPARATOR};
use crate::request::{Reject, Update};
use crate::stamp::Stamp;

/// A part of a message that is written for each field.
type Content = fn(&mut Vec<u8>, &Field);

/// An object that is being written.
struct Object<'a> {
    out: &'a mut Vec<u8>,
}

impl Shadow {
    /// The answer to a get: the state with its delta.
    pub fn get_accepted(&self, timestamp_s: u64, token: Option<&str>) -> Vec<u8> {
        message(token, |body| {
            body.object("metadata", |metadata| self.write_sections(metadata, write_timestamps));
            body.object("state", |state| {
                state.tree("delta", self.delta_fields(), write_value);
                self.write_sections(state, write_value);
            });
            body.value("timestamp", &timestamp_s);
            body.value("version", &self.version);
        })
    }

    /// The answer to an update: the requested changes with their metadata.
    pub fn update_accepted(&self, update: &Update, stamp: &Stamp, timestamp_s: u64) -> Vec<u8> {
        message(update.token.as_deref(), |body| {
            match &update.state {
                Value::Null => body.object("metadata", |_| ()),
                state => timestamps(body.member("metadata"), state, stamp.seconds()),
            }
            body.value("state", &update.state);
            body.value("timestamp", &timestamp_s);
            body.value("version", &self.version);
        })
    }

    pub fn delete_accepted(&self, timestamp_s: u64, token: Option<&str>) -> Vec<u8> {
        message(token, |body| {
            body.value("timestamp", &timestamp_s);
            body.value("version", &self.version);
        })
    }

    /// The delta message, if there is a difference.
    pub fn delta_message(&self, timestamp_s: u64, token: Option<&str>) -> Option<Vec<u8>> {
        let fields: Vec<&Field> = self.delta_fields().collect();
        (!fields.is_empty()).then(|| {
            message(token, |body| {
                body.tree("metadata", fields.iter().copied(), write_timestamps);
                body.tree("state", fields.iter().copied(), write_value);
                body.value("timestamp", &timestamp_s);
                body.value("version", &self.version);
            })
        })
    }

    /// The documents message; without `previous` for a new shadow.
    pub fn documents_message(
        &self,
        previous: Option<&Self>,
        timestamp_s: u64,
        token: Option<&str>,
    ) -> Vec<u8> {
        message(token, |body| {
            body.object("current", |current| self.write_summary(current));
            if let Some(previous) = previous.filter(|previous| previous.exists()) {
                body.object("previous", |object| previous.write_summary(object));
            }
            body.value("timestamp", &timestamp_s);
        })
    }

    /// Size of the state as compact JSON, to which the size limit applies.
    pub fn state_bytes(&self) -> usize {
        let mut out = Vec::new();
        write_tree(&mut out, self.desired.fields().live(), write_value);
        write_tree(&mut out, self.reported.live(), write_value);
        out.len()
    }

    fn write_summary(&self, object: &mut Object<'_>) {
        object.object("metadata", |metadata| self.write_sections(metadata, write_timestamps));
        object.object("state", |state| self.write_sections(state, write_value));
        object.value("version", &self.version);
    }

    fn write_sections(&self, object: &mut Object<'_>, content: Content) {
        object.tree("desired", self.desired.fields().live(), content);
        object.tree("reported", self.reported.live(), content);
    }
}

impl Reject {
    pub(crate) fn message(&self, timestamp_s: u64, token: Option<&str>) -> Vec<u8> {
        message(token, |body| {
            body.value("code", &self.code);
            if let Some(detail) = &self.detail {
                body.value("detail", detail);
            }
            body.value("message", &self.message);
            body.value("timestamp", &timestamp_s);
        })
    }
}

impl Object<'_> {
    /// Writes a name. The caller writes the value.
    fn member(&mut self, name: &str) -> &mut Vec<u8> {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        write_json(self.out, name);
        self.out.push(b':');
        self.out
    }

    fn value(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        write_json(self.member(name), value);
    }

    fn object(&mut self, name: &str, members: impl FnOnce(&mut Object<'_>)) {
        write_object(self.member(name), members);
    }

    /// Leaves the member out if there are no fields.
    fn tree<'a>(&mut self, name: &str, fields: impl Iterator<Item = &'a Field>, content: Content) {
        let mut fields = fields.peekable();
        if fields.peek().is_some() {
            write_tree(self.member(name), fields, content);
        }
    }
}

fn message(token: Option<&str>, members: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 << 10);
    write_object(&mut out, |body| {
        if let Some(token) = token {
            body.value("clientToken", token);
        }
        members(body);
    });
    // The message may wait in a queue, which counts only its length.
    out.as_slice().into()
}

fn write_object(out: &mut Vec<u8>, members: impl FnOnce(&mut Object<'_>)) {
    out.push(b'{');
    members(&mut Object { out });
    out.push(b'}');
}

/// Nests live fields by their paths. Two neighbours share the objects of the keys with which both paths begin.
fn write_tree<'a>(out: &mut Vec<u8>, fields: impl Iterator<Item = &'a Field>, content: Content) {
    // A search for one `char` has a set-up that costs more than these short paths.
    let keys = |path: &'a str| path.split([SEPARATOR]).skip(1);
    let mut last = None;
    let mut open = 0_usize;
    for field in fields {
        let shared = last.map_or(0, |last| {
            keys(last).zip(keys(&field.path)).take_while(|(one, other)| one == other).count()
        });
        if last.is_some() {
            // A live field never lies below another, so the paths differ before either ends.
            out.resize(out.len() + open.saturating_sub(shared + 1), b'}');
            open = shared + 1;
        }
        for (depth, key) in keys(&field.path).enumerate().skip(shared) {
            if depth >= open {
                out.push(b'{');
                open += 1;
            }
            Object { out }.member(key);
        }
        content(out, field);
        last = Some(&field.path);
    }
    out.resize(out.len() + open, b'}');
}

fn write_value(out: &mut Vec<u8>, field: &Field) {
    out.extend_from_slice(field.value.as_deref().unwrap_or("null").as_bytes());
}

fn write_timestamps(out: &mut Vec<u8>, field: &Field) {
    let is_array = field.value.as_deref().is_some_and(|text| text.trim_start().starts_with('['));
    timestamps(out, &if is_array { field.json() } else { Value::Null }, field.stamp.seconds());
}

/// One timestamp for a scalar, one for each element of an array, and the same structure for an object.
fn timestamps(out: &mut Vec<u8>, value: &Value, seconds: u64) {
    match value {
        Value::Array(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                timestamps(out, item, seconds);
            }
            out.push(b']');
        }
        Value::Object(members) => write_object(out, |object| {
            members.iter().for_each(|(key, value)| timestamps(object.member(key), value, seconds));
        }),
        _ => {
            out.extend_from_slice(br#"{"timestamp":"#);
            write_json(out, &seconds);
            out.push(b'}');
        }
    }
}

fn write_json(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out.by_ref(), value)
        .expect("a Vec takes all bytes, and all keys are texts");
}

#[cfg(test)]
mod tests {
    use outpost_model::{Hlc, NodeId};
    use serde_json::json;

    use super::*;
    use crate::section::Section;
    use crate::seen::Dot;

    #[test]
    fn the_text_of_random_fields_is_their_tree() {
        let keys = ["a", "ab", "a\u{1}", "", "é\"{", "b"];
        let values = [Some("1"), Some(r#""{""#), Some("[1,{\"x\":[]}]"), None];
        let mut dice = 7_u64;
        let mut below = |limit: usize| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (dice >> 33) as usize % limit
        };
        for _ in 0..2_000 {
            let mut fields = Section::default();
            for moment in 1..=below(9) as u64 {
                let mut path = "d".to_owned();
                for _ in 0..below(4) {
                    path.extend(["\u{1f}", keys[below(keys.len())]]);
                }
                let stamp = Stamp::new(Hlc(moment), NodeId(1));
                let dot = Dot { start: 1, count: moment, request: 0 };
                fields.write(&[(path, values[below(4)].map(str::to_owned))], stamp, dot, 0);
            }
            let mut text = Vec::new();
            write_tree(&mut text, fields.live(), write_value);
            assert_eq!(serde_json::from_slice(&text).ok(), fields.state(), "{fields:?}");
            assert_eq!(text.len(), fields.state().map_or(0, |state| state.to_string().len()));
        }
    }

    #[test]
    fn each_element_of_an_array_has_a_timestamp() {
        let mut text = Vec::new();
        timestamps(&mut text, &json!({ "a": [1, { "x": [] }], "b": null }), 5);
        assert_eq!(text, br#"{"a":[{"timestamp":5},{"x":[]}],"b":{"timestamp":5}}"#);
    }
}
