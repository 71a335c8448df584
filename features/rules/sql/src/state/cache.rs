//! The rows of a state that are in memory. A changed row stays until the store shows its change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::row::{Key, Row};
use super::stored::seal;
use super::table::StateLimits;

/// The memory of a row's entries in the maps of a [`Cache`].
const ROW_OVERHEAD_BYTES: usize = 224;

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Each row with the number of its last change.
    rows: BTreeMap<Key, (u64, Row)>,
    by_use: BTreeSet<(u64, Key)>,
    /// The changes that are not taken yet, and whether the store has a row under each key.
    changed: BTreeMap<Key, bool>,
    /// The changes that are on their way to the store.
    unsynced: BTreeSet<Key>,
    bytes: usize,
}

pub(super) fn memory_bytes(row: &Row) -> usize {
    ROW_OVERHEAD_BYTES + row.bytes.len()
}

impl Cache {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, key: Key) -> Option<&Row> {
        self.rows.get(&key).map(|(_, row)| row)
    }

    pub fn keys(&self, range: RangeInclusive<Key>) -> impl Iterator<Item = Key> {
        self.rows.range(range).map(|(key, _)| *key)
    }

    /// Whether the store may still show an earlier row under this key.
    pub fn is_ahead(&self, key: Key) -> bool {
        self.changed.contains_key(&key) || self.unsynced.contains(&key)
    }

    /// Takes a row as the store has it.
    pub fn load(&mut self, key: Key, used: u64, row: Row) {
        self.remove(key);
        self.changed.remove(&key);
        self.insert(key, used, row);
    }

    /// Replaces or deletes a row. `existed`: the state had a row under the key, here or in the store.
    pub fn change(&mut self, key: Key, row: Option<Row>, existed: bool) {
        self.remove(key);
        let is_stored = *self.changed.entry(key).or_insert(existed);
        if let Some(row) = row {
            self.insert(key, self.by_use.last().map_or(0, |(used, _)| used + 1), row);
        } else if !is_stored {
            self.changed.remove(&key);
        }
    }

    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let changed = std::mem::take(&mut self.changed);
        self.unsynced.extend(changed.keys());
        let sealed = |key: Key| {
            let value = self.rows.get(&key).map(|(used, row)| seal(&key.0, *used, &row.bytes));
            (key.0.to_vec(), value)
        };
        changed.into_keys().map(sealed).collect()
    }

    /// Half of the keys are left for the changes of a stalled disk.
    pub fn needs_sync(&self, limits: StateLimits) -> bool {
        !self.unsynced.is_empty() && (self.unsynced.len() > limits.keys / 2 || self.exceeds(limits))
    }

    pub fn handle_sync(&mut self) {
        self.unsynced.clear();
    }

    /// Drops the rows that were changed longest ago, as far as the store has them.
    pub fn trim(&mut self, limits: StateLimits) {
        while self.exceeds(limits)
            && let Some((_, key)) = self.by_use.first().filter(|(_, key)| !self.is_ahead(*key))
        {
            self.remove(*key);
        }
    }

    fn exceeds(&self, limits: StateLimits) -> bool {
        self.rows.len() > limits.keys || self.bytes > limits.bytes
    }

    fn insert(&mut self, key: Key, used: u64, row: Row) {
        self.bytes += memory_bytes(&row);
        self.by_use.insert((used, key));
        self.rows.insert(key, (used, row));
    }

    fn remove(&mut self, key: Key) {
        if let Some((used, row)) = self.rows.remove(&key) {
            self.bytes -= memory_bytes(&row);
            self.by_use.remove(&(used, key));
        }
    }
}
