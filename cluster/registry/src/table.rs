//! The rows of one node in key order, with a digest for each bucket of keys.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;
use std::ops::Bound;

use hashbrown::{DefaultHashBuilder, HashTable};
use xxhash_rust::xxh3::xxh3_64;

use crate::row::Row;
use crate::update::{Copied, Update};

/// Part of the protocol. One differing row costs the transfer of its bucket.
pub(crate) const BUCKETS: usize = 4_096;

pub struct Table {
    live: BTreeSet<ByKey>,
    /// Apart from the live rows, so that scans do not pass them.
    tombstones: BTreeSet<ByKey>,
    /// All rows again. A search in a large tree waits for the memory at each of its steps, and a login needs several searches.
    by_hash: HashTable<Row>,
    hasher: DefaultHashBuilder,
    /// For each bucket, the XOR of the digests of its rows.
    digests: Vec<u64>,
    bytes: usize,
    /// At a leaf: the keys that its hub has sent.
    copies: BTreeMap<String, Copied>,
}

/// A place in [`Table::rows_after`]. The default is the start.
#[derive(Default)]
pub(crate) struct Cursor {
    is_live: bool,
    key: Vec<u8>,
}

impl Table {
    /// A table of rows with distinct keys. Sorted rows take linear time.
    pub fn new(mut rows: Vec<Row>) -> Self {
        let mut digests = vec![0; BUCKETS];
        rows.iter().for_each(|row| digests[bucket(row)] ^= row.digest());
        let bytes = rows.iter().map(Row::bytes).sum();
        let hasher = DefaultHashBuilder::default();
        let hash = |row: &Row| hasher.hash_one(row.key_bytes());
        let mut by_hash = HashTable::with_capacity(rows.len());
        rows.iter().for_each(|row| _ = by_hash.insert_unique(hash(row), row.clone(), hash));
        let tombstones = rows.extract_if(.., |row| row.value().is_none()).map(ByKey).collect();
        let live = rows.into_iter().map(ByKey).collect();
        Self { live, tombstones, by_hash, hasher, digests, bytes, copies: BTreeMap::new() }
    }

    /// Adds the stored marks of [`Update::copies`].
    pub fn with_copies(mut self, copies: Vec<(String, Copied)>) -> Self {
        self.copies.extend(copies);
        self
    }

    /// Whether this node is a leaf, and has the present row of this key from its hub.
    pub fn is_copy(&self, key: &str) -> bool {
        self.copied(key)
            .zip(self.row(key))
            .is_some_and(|(copied, row)| copied.newest == row.digest())
    }

    /// Whether the hub of this leaf sends a row for this key, even if the leaf has written a later one.
    pub fn is_sent_by_hub(&self, key: &str) -> bool {
        self.copied(key).is_some()
    }

    /// Whether the present row of this key is a removal that was not sent by a hub. It gives way to any row of the hub.
    pub(crate) fn is_own_removal(&self, key: &str) -> bool {
        self.tombstones.contains(key.as_bytes()) && !self.is_copy(key)
    }

    pub fn apply(&mut self, update: Update) {
        update.dropped.iter().for_each(|key| self.remove(key.as_bytes()));
        update.rows.into_iter().for_each(|row| self.merge(row));
        for (key, copied) in update.copies {
            match copied {
                Some(copied) => self.copies.insert(key, copied),
                None => self.copies.remove(&key),
            };
        }
    }

    /// The changes that make a node a leaf. A former member holds the rows of the whole cluster. Its rows then count
    /// as copies, so the first link drops those that the hub does not send.
    pub fn all_as_copies(&self) -> Update {
        let copies = self.rows_below("").map(|row| (row.key().to_owned(), Some(Copied::of(row))));
        Update { copies: copies.collect(), ..Update::default() }
    }

    /// The changes that make a former leaf a member.
    pub fn none_as_copies(&self) -> Update {
        Update {
            copies: self.copies.keys().map(|key| (key.clone(), None)).collect(),
            ..Update::default()
        }
    }

    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.row(key)?.value()
    }

    /// The live row or the tombstone of a key.
    pub fn row(&self, key: &str) -> Option<&Row> {
        let key = key.as_bytes();
        self.by_hash.find(self.hasher.hash_one(key), |row| row.key_bytes() == key)
    }

    /// Keys with this prefix that are greater than `after`, with their values.
    pub fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after.as_bytes()),
            _ => Bound::Included(prefix.as_bytes()),
        };
        rows_from(&self.live, start)
            .filter_map(|row| Some((row.key(), row.value()?)))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Whether [`Table::merge`] would take this row.
    pub fn is_new(&self, row: &Row) -> bool {
        self.row(row.key()).is_none_or(|present| row.wins_over(present))
    }

    pub fn merge(&mut self, row: Row) {
        if !self.is_new(&row) {
            return;
        }
        self.remove(row.key_bytes());
        self.digests[bucket(&row)] ^= row.digest();
        self.bytes += row.bytes();
        let hash = |row: &Row| self.hasher.hash_one(row.key_bytes());
        self.by_hash.insert_unique(hash(&row), row.clone(), hash);
        let set = if row.value().is_some() { &mut self.live } else { &mut self.tombstones };
        set.insert(ByKey(row));
    }

    pub fn live_rows(&self) -> usize {
        self.live.len()
    }

    pub fn tombstones(&self) -> usize {
        self.tombstones.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn remove(&mut self, key: &[u8]) {
        let hash = self.hasher.hash_one(key);
        if let Ok(entry) = self.by_hash.find_entry(hash, |row| row.key_bytes() == key) {
            let (old, _) = entry.remove();
            let set = if old.value().is_some() { &mut self.live } else { &mut self.tombstones };
            set.remove(key);
            self.digests[bucket(&old)] ^= old.digest();
            self.bytes -= old.bytes();
        }
    }

    pub(crate) fn copied(&self, key: &str) -> Option<Copied> {
        self.copies.get(key).copied()
    }

    pub(crate) fn copies(&self) -> impl Iterator<Item = (&str, Copied)> {
        self.copies.iter().map(|(key, copied)| (key.as_str(), *copied))
    }

    /// The tombstones and the live rows whose key has this prefix.
    pub(crate) fn rows_below<'t>(&'t self, prefix: &str) -> impl Iterator<Item = &'t Row> {
        [&self.tombstones, &self.live].into_iter().flat_map(move |set| {
            let rows = rows_from(set, Bound::Included(prefix.as_bytes()));
            rows.take_while(move |row| row.key_bytes().starts_with(prefix.as_bytes()))
        })
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digests.iter().fold(0, |all, digest| all ^ digest)
    }

    pub(crate) fn digests(&self) -> &[u64] {
        &self.digests
    }

    /// All rows behind a cursor. Tombstones come first, because removals are the most urgent rows.
    pub(crate) fn rows_after(&self, cursor: &Cursor) -> impl Iterator<Item = &Row> + use<'_> {
        let after = Bound::Excluded(&cursor.key[..]);
        let tombstones = (!cursor.is_live).then(|| rows_from(&self.tombstones, after));
        let live = rows_from(&self.live, if cursor.is_live { after } else { Bound::Unbounded });
        tombstones.into_iter().flatten().chain(live)
    }
}

impl Cursor {
    pub(crate) fn at(row: &Row) -> Self {
        Self { is_live: row.value().is_some(), key: row.key_bytes().to_vec() }
    }
}

pub(crate) fn bucket(row: &Row) -> usize {
    (xxh3_64(row.key_bytes()) % BUCKETS as u64) as usize
}

pub(crate) fn bucket_of(key: &str) -> usize {
    (xxh3_64(key.as_bytes()) % BUCKETS as u64) as usize
}

fn rows_from<'a>(
    set: &'a BTreeSet<ByKey>,
    start: Bound<&[u8]>,
) -> impl Iterator<Item = &'a Row> + use<'a> {
    set.range::<[u8], _>((start, Bound::Unbounded)).map(|found| &found.0)
}

struct ByKey(Row);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key_bytes()
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key_bytes().cmp(other.0.key_bytes())
    }
}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByKey {}
