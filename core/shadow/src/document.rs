//! One shadow: both sections, the version, the home and the time of the last delete.

use std::borrow::Cow;

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::change::WireChange;
use crate::desired::{Desired, Merged, Part, Unsound, WriteContext};
use crate::home::{Home, NodeSlot};
use crate::leaves::{Leaf, Leaves, tree};
use crate::mutations::{Mutation, is_active};
use crate::overrides::Marks;
use crate::request::Update;
use crate::stamp::Stamp;
use crate::version::{self, Class, Known, StateDigest, VERSION_MAX};
use crate::wire::{Reader, WireError, Writer};

/// A path and its new value; `None` deletes.
type Write = (String, Option<String>);

/// The first byte of a row: increase it when the format changes.
const ROW_FORMAT: u8 = 2;

/// Format of older releases: without [`Home::sure`], when every home had the owner's numbers, and without marks.
const ROW_FORMAT_FIRST: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shadow {
    /// The requested state, written by any client.
    pub desired: Desired,
    /// The state reported by the device: last-writer-wins registers.
    pub reported: Leaves,
    /// Increases with every accepted update, see [`version`].
    pub version: u64,
    /// Stamp of the last accepted update.
    pub touched: Stamp,
    /// Stamp of the last accepted delete. The shadow exists if `touched` is later.
    pub deleted: Stamp,
    /// `None` when it was created without contact to the node that appoints homes.
    pub home: Option<Home>,
    /// Sequence number in this node's feed.
    pub seq: u64,
    /// Satisfied writes of `desired`.
    pub marks: Marks,
    /// Digest of the visible state; stored, as every merge needs it.
    digest: StateDigest,
}

/// The part of a shadow that is sent to a peer: changes above a sequence number in the feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub version: u64,
    /// Digest of the sender's visible state.
    pub digest: StateDigest,
    pub touched: Stamp,
    pub deleted: Stamp,
    pub home: Option<Home>,
    pub reported: Vec<Leaf>,
    pub desired: Part,
    pub marks: Marks,
}

impl Default for Shadow {
    fn default() -> Self {
        let mut shadow = Self {
            desired: Desired::default(),
            reported: Leaves::default(),
            version: 0,
            touched: Stamp::default(),
            deleted: Stamp::default(),
            home: None,
            seq: 0,
            marks: Marks::default(),
            digest: StateDigest::default(),
        };
        shadow.update_digest();
        shadow
    }
}

impl Shadow {
    /// Whether it was created and not deleted since.
    pub fn exists(&self) -> bool {
        self.touched > self.deleted
    }

    pub fn known(&self) -> Known {
        Known { digest: self.digest, version: self.version }
    }

    /// Applies a checked update. `class` determines the version numbers it may use.
    pub fn update(&mut self, update: &Update, context: &WriteContext, class: Class) {
        let desired = with_emptied(&update.desired, &update.emptied, self.desired.leaves());
        if !desired.is_empty() {
            self.desired.write(&desired, context);
        }
        let reported = with_emptied(&update.reported, &update.emptied, &self.reported);
        self.report(&reported, context);
        self.touched = self.touched.max(context.stamp);
        self.finish_write(context, class);
    }

    /// Deletes both sections and sets `deleted`, so that only later writes restore the shadow.
    pub fn delete(&mut self, context: &WriteContext, class: Class) {
        self.desired.write(&[("d".to_owned(), None)], context);
        self.report(&[("r".to_owned(), None)], context);
        self.deleted = self.deleted.max(context.stamp);
        self.reported.delete_until(self.deleted, context.seq);
        self.finish_write(context, class);
    }

    /// The term of reports from the device now.
    pub fn term(&self) -> u64 {
        self.home.map_or(0, |home| home.term)
    }

    fn report(&mut self, writes: &[(String, Option<String>)], context: &WriteContext) {
        let term = if is_active(Mutation::TermLeftOut) { 0 } else { self.term() };
        let stamp = context.stamp.with_term(term);
        for (path, value) in writes {
            self.reported.join(path, stamp, value.as_deref(), context.seq);
        }
    }

    fn finish_write(&mut self, context: &WriteContext, class: Class) {
        self.version = version::next(self.version, class);
        self.seq = context.seq;
        self.update_digest();
    }

    /// Merges a peer's item. The home may change, and with it the version numbers available to this node. Call this
    /// only on a scratch copy.
    pub fn merge(&mut self, item: &Item, me: NodeSlot, seq: u64) -> Result<Merged, Unsound> {
        let before = self.known();
        let (touched, deleted, home) = (self.touched, self.deleted, self.home);
        let part = self.desired.merge(&item.desired, seq)?;
        if part == Merged::Incomplete {
            return Ok(part);
        }
        let mut changed = part != Merged::Unchanged;
        for leaf in &item.reported {
            changed |= self.reported.join(&leaf.path, leaf.stamp, leaf.value.as_deref(), seq);
        }
        self.touched = touched.max(item.touched);
        if !is_active(Mutation::DeleteMarkLost) {
            self.deleted = deleted.max(item.deleted);
        }
        changed |= self.reported.delete_until(self.deleted, seq);
        self.home = me.join(home, item.home);
        changed |= self.join_marks(&item.marks);
        self.update_digest();
        let theirs = Known { digest: item.digest, version: item.version };
        self.version = version::merged(before, self.digest, theirs, me.class(self.home));
        changed |= (touched, deleted, home, before)
            != (self.touched, self.deleted, self.home, self.known());
        if changed {
            self.seq = seq;
        }
        let as_theirs = (self.known(), self.touched, self.deleted, self.home)
            == (theirs, item.touched, item.deleted, item.home);
        let as_theirs = as_theirs && self.marks.satisfied().eq(item.marks.satisfied());
        Ok(match (changed, as_theirs && part != Merged::Extended) {
            (false, _) => Merged::Unchanged,
            (true, true) => Merged::Taken,
            (true, false) => Merged::Extended,
        })
    }

    /// Changes made here at sequence numbers above `since`.
    pub fn item_since(&self, since: u64) -> Item {
        Item {
            version: self.version,
            digest: self.digest,
            touched: self.touched,
            deleted: self.deleted,
            home: self.home,
            reported: self.reported.iter().filter(|leaf| leaf.seq > since).cloned().collect(),
            desired: self.desired.part_since(since),
            marks: self.marks.clone(),
        }
    }

    /// A digest that is equal on two nodes exactly when visible state, version, marks, home, epoch and automerge
    /// heads are.
    pub fn full_digest(&self) -> [u8; 16] {
        let mut out = Writer::default();
        out.fixed(&self.digest);
        out.varint(self.version);
        out.stamp(&self.touched);
        out.stamp(&self.deleted);
        encode_home(&mut out, self.home);
        out.varint(self.desired.epoch().number);
        self.desired.heads().iter().for_each(|head| out.fixed(head));
        for (path, stamp) in self.marks.satisfied() {
            out.bytes(path.as_bytes());
            out.stamp(&stamp);
        }
        digest_of(&out.0)
    }

    pub(crate) fn update_digest(&mut self) {
        let mut hash = Sha256::new();
        hash.update([u8::from(self.exists())]);
        for leaf in self.desired.leaves().live().chain(self.reported.live()) {
            let value = leaf.value.as_deref().unwrap_or("");
            hash.update((leaf.path.len() as u64).to_be_bytes());
            hash.update((value.len() as u64).to_be_bytes());
            hash.update(leaf.stamp.hlc.0.to_be_bytes());
            hash.update(leaf.stamp.node.to_be_bytes());
            hash.update(leaf.path.as_bytes());
            hash.update(value.as_bytes());
        }
        self.digest.copy_from_slice(&hash.finalize()[..8]);
    }

    /// Whether the state has at most `bytes_max` bytes, without creating its JSON.
    pub fn fits_in(&self, bytes_max: usize) -> bool {
        // A separator becomes `"":{},`; a character or digit takes at most six bytes.
        let most =
            |leaf: &Leaf| 32 + 6 * (leaf.path.len() + leaf.value.as_deref().map_or(0, str::len));
        let live = self.desired.leaves().live().chain(self.reported.live());
        64 + live.map(most).sum::<usize>() <= bytes_max || self.state_bytes() <= bytes_max
    }

    pub fn memory_bytes(&self) -> usize {
        let leaves = self.desired.leaves().iter().chain(self.reported.iter());
        let text: usize = leaves
            .map(|l| size_of::<Leaf>() + l.path.len() + l.value.as_deref().map_or(0, str::len))
            .sum();
        size_of::<Self>() + self.desired.document_bytes() + text
    }

    /// `{desired?, reported?}`.
    pub fn state(&self) -> Value {
        sections(self.desired.leaves().state(), self.reported.state())
    }

    /// The values of `desired` that `reported` lacks or has with another value. An array is compared as a whole.
    pub fn delta(&self) -> Option<Value> {
        tree(self.delta_leaves())
    }

    pub(crate) fn delta_leaves(&self) -> impl Iterator<Item = &Leaf> {
        // Both sections are sorted alike behind the letter of the section.
        let mut reported = self.reported.live().peekable();
        self.desired.leaves().live().filter(move |wanted| {
            let path = &wanted.path[1..];
            while reported.next_if(|shown| shown.path[1..] < *path).is_some() {}
            let shown = reported.peek().filter(|shown| shown.path[1..] == *path);
            let is_same =
                |shown: &&Leaf| shown.value == wanted.value || same(&shown.json(), &wanted.json());
            !shown.is_some_and(is_same) && !self.marks.is_muted(&wanted.path)
        })
    }

    pub fn to_row(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.byte(ROW_FORMAT);
        out.varint(self.seq);
        encode_facts(&mut out, self.version, &self.touched, &self.deleted, self.home);
        Leaves::encode(&mut out, self.reported.iter(), true);
        self.desired.encode(&mut out);
        self.marks.encode(&mut out);
        out.0
    }

    /// Reads sequence number, version and home from the beginning of a row.
    pub fn read_facts(from: &mut Reader<'_>) -> Result<(u64, u64, Option<Home>), WireError> {
        if from.byte()? != ROW_FORMAT {
            return Err(WireError::Range("row format"));
        }
        let seq = from.varint()?;
        let (version, _, _, home) = decode_facts(from, false)?;
        Ok((seq, version, home))
    }

    pub fn from_row(row: &[u8]) -> Result<Self, WireError> {
        let mut from = Reader::new(row);
        let is_first = match from.byte()? {
            ROW_FORMAT => false,
            ROW_FORMAT_FIRST => true,
            _ => return Err(WireError::Range("row format")),
        };
        let seq = from.varint()?;
        let (version, touched, deleted, home) = decode_facts(&mut from, is_first)?;
        let reported = Leaves::from_sorted(Leaves::decode(&mut from, 'r', true)?)?;
        let desired = Desired::decode(&mut from)?;
        let marks = if is_first { Marks::default() } else { Marks::decode(&mut from)? };
        from.end()?;
        let mut shadow = Self {
            desired,
            reported,
            version,
            touched,
            deleted,
            home,
            seq,
            marks,
            digest: StateDigest::default(),
        };
        shadow.update_digest();
        Ok(shadow)
    }

    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        let leaves = self.desired.leaves().iter().chain(self.reported.iter());
        leaves.map(|leaf| leaf.stamp).chain([self.touched, self.deleted])
    }
}

impl Item {
    /// Approximate size in a frame, before compression.
    pub fn weight(&self) -> usize {
        let leaves = self.reported.iter().chain(self.desired.base.iter().flatten());
        let text = |leaf: &Leaf| 24 + leaf.path.len() + leaf.value.as_deref().map_or(0, str::len);
        let changes = self.desired.changes.iter().map(WireChange::weight);
        96 + leaves.map(text).sum::<usize>() + changes.sum::<usize>()
    }

    pub fn latest(&self) -> u64 {
        let stamps = self.reported.iter().map(|leaf| leaf.stamp).chain(self.desired.stamps());
        let stamps = stamps.chain([self.touched, self.deleted]).map(|s| s.hlc.0.max(s.term));
        stamps.chain(self.home.map(|home| home.term)).max().unwrap_or(0)
    }
}

/// The writes, with a deletion for each leaf that an empty object replaces.
fn with_emptied<'a>(writes: &'a [Write], emptied: &[String], leaves: &Leaves) -> Cow<'a, [Write]> {
    let gone: Vec<Write> = emptied
        .iter()
        .filter(|path| leaves.is_live(path))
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

fn decode_facts(
    from: &mut Reader<'_>,
    is_first: bool,
) -> Result<(u64, Stamp, Stamp, Option<Home>), WireError> {
    let version = from.number(VERSION_MAX, "version")?;
    let (touched, deleted) = (from.stamp()?, from.stamp()?);
    let (term, node) = (from.varint()?, from.node()?);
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
