//! One shadow: both sections, the version, the home and the time of the last delete.

use std::borrow::Cow;

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::desired::{Desired, WriteContext};
use crate::doubled::Replaced;
use crate::fields::{EXISTS, Field, Write, tree};
use crate::home::Home;
use crate::mutations::{Mutation, is_active};
use crate::overrides::Marks;
use crate::request::Update;
use crate::section::Section;
use crate::stamp::Stamp;
use crate::version::{self, Class, Known, StateDigest, VERSION_MAX};
use crate::wire::{Reader, WireError, Writer};

/// The first byte of a row: increase it when the format changes.
const ROW_FORMAT: u8 = 3;

/// Format of [`crate::earlier`] releases, with registers.
const ROW_FORMAT_REGISTERS: u8 = 2;

/// Format of older releases: without [`Home::sure`], when every home had the owner's numbers, and without marks.
const ROW_FORMAT_FIRST: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shadow {
    /// The requested state, written by any client.
    pub desired: Desired,
    /// The state reported by the device.
    pub reported: Section,
    /// See [`crate::cleared`].
    pub cleared: Section,
    /// Increases with every accepted update, see [`version`].
    pub version: u64,
    /// Stamp of the last accepted update.
    pub touched: Stamp,
    /// Stamp of the last accepted delete.
    pub deleted: Stamp,
    /// `None` when it was created without contact to the node that appoints homes.
    pub home: Option<Home>,
    /// Sequence number in this node's change log.
    pub seq: u64,
    /// Satisfied writes of `desired`.
    pub marks: Marks,
    pub replaced: Replaced,
    /// Digest of the visible state; stored, as every merge needs it.
    digest: StateDigest,
}

impl Default for Shadow {
    fn default() -> Self {
        let mut shadow = Self {
            desired: Desired::default(),
            reported: Section::default(),
            cleared: Section::default(),
            version: 0,
            touched: Stamp::default(),
            deleted: Stamp::default(),
            home: None,
            seq: 0,
            marks: Marks::default(),
            replaced: Replaced::default(),
            digest: StateDigest::default(),
        };
        shadow.update_digest();
        shadow
    }
}

impl Shadow {
    /// Whether there is an update that no delete has seen. A delete has a higher stamp than all updates that it has seen.
    pub fn exists(&self) -> bool {
        self.touched > self.deleted || self.sections().iter().any(|it| !it.values.is_empty())
    }

    /// `desired` and `reported`.
    pub fn sections(&self) -> [&Section; 2] {
        [self.desired.fields(), &self.reported]
    }

    pub fn known(&self) -> Known {
        Known { digest: self.digest, version: self.version }
    }

    /// Applies a checked update. `class` determines the version numbers it may use.
    pub fn update(&mut self, update: &Update, context: &WriteContext, class: Class) {
        let desired = with_emptied(&update.desired, &update.emptied, self.desired.fields());
        self.note_cleared(&desired, context);
        self.desired.write(&desired, context);
        if desired.iter().any(|(_, value)| value.is_none()) {
            // A hidden rival of a cleared value may lie beside the null.
            self.drop_beaten(context.seq, || (context.writer, context.stamp.hlc));
        }
        let mut reported = with_emptied(&update.reported, &update.emptied, &self.reported);
        if desired.iter().chain(&*reported).all(|(_, value)| value.is_none()) {
            reported.to_mut().push((EXISTS.to_owned(), Some("true".to_owned())));
        }
        self.report(&reported, context);
        self.touched = self.touched.max(context.stamp);
        self.finish_write(context, class);
    }

    /// Drops all values, and keeps what was seen.
    pub fn delete(&mut self, context: &WriteContext, class: Class) {
        // A new epoch, so that the record keeps no document with the former values.
        self.desired.write(&[("d".to_owned(), None)], &WriteContext { rebase_at: 0, ..*context });
        self.report(&[("r".to_owned(), None), (EXISTS.to_owned(), None)], context);
        self.forget_cleared(context.seq);
        self.deleted = self.deleted.max(context.stamp);
        self.finish_write(context, class);
    }

    /// The term of reports from the device now.
    pub fn term(&self) -> u64 {
        self.home.map_or(0, |home| home.term)
    }

    fn report(&mut self, writes: &[Write], context: &WriteContext) {
        if writes.is_empty() {
            return;
        }
        let term = if is_active(Mutation::TermLeftOut) { 0 } else { self.term() };
        let stamp = context.stamp.with_term(term);
        let dot = context.dot_in(&self.reported);
        let before = self.marked_reports();
        self.reported.write(writes, stamp, dot, context.seq);
        self.note_changed_reports(before, stamp.hlc);
    }

    fn finish_write(&mut self, context: &WriteContext, class: Class) {
        self.version = version::next(self.version, class);
        self.seq = context.seq;
        self.update_digest();
    }

    /// A digest that is equal on two nodes exactly when all that they exchange of the shadow is.
    pub fn full_digest(&self) -> [u8; 16] {
        let mut out = Writer(Vec::with_capacity(256));
        out.fixed(&self.digest);
        out.varint(self.version);
        out.stamp(&self.touched);
        out.stamp(&self.deleted);
        encode_home(&mut out, self.home);
        out.fixed(&self.desired.epoch().base);
        self.desired.heads().iter().for_each(|head| out.fixed(&head.0));
        self.reported.describe(&mut out, |field| !field.is_shown);
        for (path, satisfied) in self.marks.satisfied() {
            out.bytes(path.as_bytes());
            out.stamp(&satisfied.write);
            out.u64(satisfied.changed.0);
        }
        if !self.cleared.is_empty() {
            self.cleared.describe(&mut out, |_| true);
        }
        digest_of(&out.0)
    }

    pub(crate) fn update_digest(&mut self) {
        // One call of the hash costs less than six for each field.
        let mut out = Writer(Vec::with_capacity(512));
        out.byte(u8::from(self.exists()));
        for field in self.desired.fields().live().chain(self.reported.live()) {
            let value = field.value.as_deref().unwrap_or("");
            out.u64(field.path.len() as u64);
            out.u64(value.len() as u64);
            out.u64(field.stamp.hlc.0);
            out.u64(field.stamp.node);
            out.fixed(field.path.as_bytes());
            out.fixed(value.as_bytes());
        }
        self.digest.copy_from_slice(&Sha256::digest(&out.0)[..8]);
    }

    /// Whether the state has at most `bytes_max` bytes, without creating its JSON.
    pub fn fits_in(&self, bytes_max: usize) -> bool {
        // A separator becomes `"":{},`; a character or digit takes at most six bytes.
        let most = |field: &Field| 32 + 6 * field.text_bytes();
        let live = self.desired.fields().live().chain(self.reported.live());
        64 + live.map(most).sum::<usize>() <= bytes_max || self.state_bytes() <= bytes_max
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.desired.memory_bytes()
            + self.reported.memory_bytes()
            + self.cleared.memory_bytes()
            + self.replaced.memory_bytes()
    }

    /// `{desired?, reported?}`.
    pub fn state(&self) -> Value {
        sections(self.desired.fields().state(), self.reported.state())
    }

    /// The values of `desired` that `reported` lacks or has with another value. An array is compared as a whole.
    pub fn delta(&self) -> Option<Value> {
        tree(self.delta_fields())
    }

    pub(crate) fn delta_fields(&self) -> impl Iterator<Item = &Field> {
        // Both sections are sorted alike behind the letter of the section.
        let mut reported = self.reported.live().peekable();
        self.desired.fields().live().filter(move |wanted| {
            let path = &wanted.path[1..];
            while reported.next_if(|shown| shown.path[1..] < *path).is_some() {}
            let shown = reported.peek().filter(|shown| shown.path[1..] == *path);
            let is_same =
                |shown: &&Field| shown.value == wanted.value || same(&shown.json(), &wanted.json());
            !shown.is_some_and(is_same) && !self.marks.is_muted(&wanted.path)
        })
    }

    pub fn encode(&self, out: &mut Writer) {
        out.byte(ROW_FORMAT);
        out.varint(self.seq);
        encode_facts(out, self.version, &self.touched, &self.deleted, self.home);
        self.reported.encode(out);
        self.desired.encode(out);
        self.replaced.encode(out);
        self.marks.encode(out);
        if !self.cleared.is_empty() {
            self.cleared.encode(out);
        }
    }

    /// Reads sequence number, version and home from the beginning of a row, and whether an earlier release wrote the row.
    pub fn read_facts(from: &mut Reader<'_>) -> Result<(u64, u64, Option<Home>, bool), WireError> {
        let format = decode_format(from)?;
        let seq = from.varint()?;
        let (version, _, _, home) = decode_facts(from, format == ROW_FORMAT_FIRST)?;
        Ok((seq, version, home, format <= ROW_FORMAT_REGISTERS))
    }

    pub fn from_row(row: &[u8]) -> Result<Self, WireError> {
        let from = &mut Reader::new(row);
        let format = decode_format(from)?;
        let seq = from.varint()?;
        let (version, touched, deleted, home) = decode_facts(from, format == ROW_FORMAT_FIRST)?;
        let mut shadow = Self { version, touched, deleted, home, seq, ..Self::default() };
        if format == ROW_FORMAT {
            shadow.reported = Section::decode(from, 'r')?;
            shadow.desired = Desired::decode(from)?;
            shadow.replaced = Replaced::decode(from)?;
        } else {
            shadow.decode_registers(from)?;
        }
        if format != ROW_FORMAT_FIRST {
            shadow.marks = Marks::decode(from, format == ROW_FORMAT)?;
        }
        if format == ROW_FORMAT && from.left() > 0 {
            shadow.cleared = Section::decode(from, 'd')?;
        }
        from.end()?;
        shadow.update_digest();
        Ok(shadow)
    }

    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        let fields = self.sections().into_iter().chain([&self.cleared]).flat_map(Section::iter);
        fields.map(|field| field.stamp).chain([self.touched, self.deleted])
    }
}

/// The writes, with a deletion for each field that an empty object replaces.
fn with_emptied<'a>(writes: &'a [Write], emptied: &[String], fields: &Section) -> Cow<'a, [Write]> {
    let gone: Vec<Write> = emptied
        .iter()
        .filter(|path| fields.get(path).is_some())
        .map(|path| (path.clone(), None))
        .collect();
    if gone.is_empty() { Cow::Borrowed(writes) } else { Cow::Owned([writes, &gone].concat()) }
}

fn encode_facts(
    out: &mut Writer,
    version: u64,
    touched: &Stamp,
    deleted: &Stamp,
    home: Option<Home>,
) {
    out.varint(version);
    out.stamp(touched);
    out.stamp(deleted);
    encode_home(out, home);
}

fn encode_home(out: &mut Writer, home: Option<Home>) {
    out.varint(home.map_or(0, |home| home.term));
    out.u64(home.map_or(0, |home| home.node.0));
    out.byte(u8::from(home.is_some_and(|home| home.sure)));
}

fn decode_format(from: &mut Reader<'_>) -> Result<u8, WireError> {
    match from.byte()? {
        format @ ROW_FORMAT_FIRST..=ROW_FORMAT => Ok(format),
        _ => Err(WireError::Range("row format")),
    }
}

fn decode_facts(
    from: &mut Reader<'_>,
    is_first: bool,
) -> Result<(u64, Stamp, Stamp, Option<Home>), WireError> {
    let version = from.number(VERSION_MAX, "version")?;
    let touched = from.stamp()?;
    let deleted = from.stamp()?;
    let term = from.varint()?;
    let node = from.node()?;
    let home = Home { term, node, sure: is_first || from.flag()? };
    Ok((version, touched, deleted, (home.term > 0).then_some(home)))
}

/// Equality of JSON values; 1 and 1.0 are the same number.
pub fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| same(a, b)))
        }
        _ if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
        _ => a == b,
    }
}

fn sections(desired: Option<Value>, reported: Option<Value>) -> Value {
    let named = [("desired", desired), ("reported", reported)];
    Value::Object(
        named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect(),
    )
}

fn digest_of(bytes: &[u8]) -> [u8; 16] {
    let mut digest = [0; 16];
    digest.copy_from_slice(&Sha256::digest(bytes)[..16]);
    digest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_number_is_the_same_with_a_fraction_of_zero_also_inside_an_array() {
        assert!(same(&json!([1, { "x": 2 }]), &json!([1.0, { "x": 2.0 }])));
        for other in [json!([1, 1]), json!([1.5]), json!(["1"]), json!(1.0)] {
            assert!(!same(&json!([1]), &other), "{other}");
        }
    }
}
