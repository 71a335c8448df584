//! Builders of arrays and objects. They leave out Undefined values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;

use super::validate::string;
use crate::Value;

/// An array, or an object with distinct keys, written in order.
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub fn array() -> Self {
        Self::open(b'[')
    }

    pub fn object() -> Self {
        Self::open(b'{')
    }

    fn open(bracket: u8) -> Self {
        let mut out = Vec::with_capacity(64);
        out.push(bracket);
        Self(out)
    }

    pub fn element(&mut self, value: &Value<'_>) {
        if !value.is_undefined() {
            value.write_json(&mut self.0);
            self.0.push(b',');
        }
    }

    pub fn member(&mut self, key: &str, value: &Value<'_>) {
        if !value.is_undefined() {
            write(key, &mut self.0);
            self.0.push(b':');
            self.element(value);
        }
    }

    pub fn finish(mut self) -> Value<'static> {
        self.0.pop_if(|last| *last == b',');
        self.0.push(if self.0[0] == b'[' { b']' } else { b'}' });
        Value::Json(into_text(self.0).into())
    }
}

/// An object in which a later member replaces an earlier one of the same key, in its place.
#[derive(Default)]
pub(crate) struct Object<'a> {
    members: Vec<(Cow<'a, str>, Value<'a>)>,
    places: BTreeMap<Cow<'a, str>, usize>,
}

impl<'a> Object<'a> {
    /// The members of a value, or none if it is not an object.
    pub fn of(value: &'a Value<'_>) -> Self {
        let mut object = Self::default();
        object.extend(value);
        object
    }

    pub fn extend(&mut self, value: &'a Value<'_>) {
        value.members().into_iter().flatten().for_each(|(key, value)| self.insert(key, value));
    }

    pub fn insert(&mut self, key: Cow<'a, str>, value: Value<'a>) {
        *self.slot(key) = value;
    }

    /// Inserts below a path of keys, and returns the bytes that were rewritten on the way.
    pub fn insert_at(&mut self, path: &'a [Box<str>], value: Value<'a>) -> usize {
        let Some((key, below)) = path.split_first() else { return 0 };
        let slot = self.slot(Cow::Borrowed(key));
        if below.is_empty() {
            *slot = value;
            return 0;
        }
        let before = std::mem::take(slot).decoded();
        let mut inner = Object::of(&before);
        let rewritten = inner.insert_at(below, value);
        *slot = inner.finish();
        rewritten + slot.size_bytes()
    }

    fn slot(&mut self, key: Cow<'a, str>) -> &mut Value<'a> {
        let place = *self.places.entry(key.clone()).or_insert(self.members.len());
        if place == self.members.len() {
            self.members.push((key, Value::Undefined));
        }
        &mut self.members[place].1
    }

    pub fn finish(&self) -> Value<'static> {
        object(self.members.iter().map(|(key, value)| (&**key, value.borrowed())))
    }
}

pub(crate) fn array<'a>(elements: impl IntoIterator<Item = Value<'a>>) -> Value<'static> {
    let mut writer = Writer::array();
    elements.into_iter().for_each(|value| writer.element(&value));
    writer.finish()
}

pub(crate) fn object<'a>(
    members: impl IntoIterator<Item = (&'a str, Value<'a>)>,
) -> Value<'static> {
    let mut writer = Writer::object();
    members.into_iter().for_each(|(key, value)| writer.member(key, &value));
    writer.finish()
}

/// A member as EMQX lists it.
pub(crate) fn entry(key: Value<'_>, value: Value<'_>) -> Value<'static> {
    object([("key", key), ("value", value)])
}

pub(crate) fn write(scalar: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, scalar).expect("a scalar can be written to memory");
}

/// Appends valid JSON without the space between its tokens.
pub(crate) fn write_compact(json: &str, out: &mut Vec<u8>) {
    let (bytes, mut at, mut copied) = (json.as_bytes(), 0, 0);
    while let Some(byte) = bytes.get(at) {
        if byte.is_ascii_whitespace() {
            out.extend_from_slice(&bytes[copied..at]);
            copied = at + 1;
        }
        at = string(bytes, at).map_or(at + 1, |(end, _)| end);
    }
    out.extend_from_slice(&bytes[copied..]);
}

pub(crate) fn into_text(json: Vec<u8>) -> String {
    String::from_utf8(json).expect("JSON is written as UTF-8")
}
