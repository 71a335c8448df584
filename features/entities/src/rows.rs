//! The rows of a kind, and their changes within one turn.
//!
//! | key | value |
//! |---|---|
//! | `c` | the [`Summary`] |
//! | `k` key | the [`KeyRow`] |
//! | `t` time key | none; the next time at which the key has work |
//! | `q` key | none; the key has a parked message or a failing reminder |
//! | `p` key 0 number | a parked message |
//! | `a` number | a message that is set aside |
//! | `o` leaf topic | the numbers that a leaf's messages on that topic have had |

use std::collections::BTreeMap;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use outpost_keyed::{Change, Rows, Unreadable, decode, encode};

use crate::letter::Letter;

pub(crate) const DUE: &[u8] = b"t";
pub(crate) const TROUBLED: &[u8] = b"q";
pub(crate) const ASIDE: &[u8] = b"a";
const SUMMARY: &[u8] = b"c";

/// The time of work that only an operator's retry brings back.
pub(crate) const NEVER: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Summary {
    #[n(0)]
    pub keys: u64,
    /// Keys with a parked message or a failing reminder.
    #[n(1)]
    pub troubled: u64,
    #[n(2)]
    pub parked: u64,
    #[n(3)]
    pub(crate) parked_bytes: u64,
    #[n(4)]
    pub aside: u64,
    #[n(5)]
    pub(crate) aside_bytes: u64,
    /// No message that is set aside has a lower number.
    #[n(6)]
    pub(crate) aside_first: u64,
    #[n(7)]
    pub(crate) aside_next: u64,
    /// Messages that a limit has deleted from those that are set aside, since an operator has discarded all of them.
    #[n(8)]
    pub aside_dropped: u64,
    #[n(9)]
    pub(crate) is_started: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct KeyRow {
    /// `None`: no step has succeeded yet.
    #[n(0)]
    pub state: Option<ByteVec>,
    /// The empty name starts a singleton.
    #[n(1)]
    pub reminders: BTreeMap<String, Reminder>,
    #[n(2)]
    pub parked: Option<Parked>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Reminder {
    #[n(0)]
    pub due_ms: u64,
    #[n(1)]
    pub period_ms: Option<u64>,
    #[n(2)]
    pub retry: Option<Retry>,
}

/// The parked messages of a key have the numbers from `first` to below `next`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Parked {
    #[n(0)]
    pub first: u64,
    #[n(1)]
    pub next: u64,
    #[n(2)]
    pub retry: Retry,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Retry {
    #[n(0)]
    pub due_ms: u64,
    #[n(1)]
    pub failures: u32,
    #[n(2)]
    pub cause: String,
}

/// A message that is parked or set aside.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Held {
    #[n(0)]
    pub letter: Letter,
    #[n(1)]
    pub accepted_ms: u64,
    #[n(2)]
    pub is_repeat: bool,
    /// The reason for which it is set aside.
    #[n(3)]
    pub cause: Option<String>,
}

/// The rows as they are with the changes of this turn. A scan does not show these changes.
pub(crate) struct Table<'a> {
    pub rows: &'a dyn Rows,
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Of all writes, also of those that a later one has replaced.
    pub written_bytes: usize,
}

impl Summary {
    pub fn read(rows: &dyn Rows) -> Result<Self, Unreadable> {
        Ok(Table::new(rows).get(SUMMARY)?.unwrap_or_default())
    }

    pub(crate) fn write(&self, table: &mut Table<'_>) {
        table.put(SUMMARY.to_vec(), self);
    }
}

impl KeyRow {
    pub fn is_empty(&self) -> bool {
        self.state.is_none() && self.reminders.is_empty() && self.parked.is_none()
    }

    /// The first failure that is being retried.
    pub fn trouble(&self) -> Option<&Retry> {
        let parked = self.parked.as_ref().map(|parked| &parked.retry);
        parked.or_else(|| self.reminders.values().find_map(|reminder| reminder.retry.as_ref()))
    }

    pub fn due_ms(&self) -> Option<u64> {
        let parked = self.parked.iter().map(|parked| parked.retry.due_ms);
        self.reminders.values().map(Reminder::next_ms).chain(parked).min().filter(|it| *it != NEVER)
    }
}

impl Reminder {
    pub fn next_ms(&self) -> u64 {
        self.retry.as_ref().map_or(self.due_ms, |retry| retry.due_ms)
    }
}

impl Retry {
    /// The pause doubles from 0.1 s to a minute.
    pub fn fail(&mut self, cause: String, now_ms: u64) {
        self.due_ms = now_ms + (100_u64 << self.failures.min(10)).min(60_000);
        self.failures = self.failures.saturating_add(1);
        self.cause = cause;
    }
}

impl<'a> Table<'a> {
    pub fn new(rows: &'a dyn Rows) -> Self {
        Self { rows, changes: BTreeMap::new(), written_bytes: 0 }
    }

    pub fn get<T: for<'b> Decode<'b, ()>>(&self, key: &[u8]) -> Result<Option<T>, Unreadable> {
        let read = |bytes: &[u8]| decode("a row of the entities", bytes);
        match self.changes.get(key) {
            Some(changed) => changed.as_deref().map(read).transpose(),
            None => self.rows.get(key)?.as_deref().map(read).transpose(),
        }
    }

    pub fn put(&mut self, key: Vec<u8>, value: &impl Encode<()>) {
        self.set(key, Some(encode(value)));
    }

    pub fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.written_bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        self.changes.insert(key, value);
    }

    pub fn into_changes(self) -> Vec<Change> {
        self.changes.into_iter().map(|(key, value)| Change { key, value }).collect()
    }
}

pub(crate) fn of_key(key: &str) -> Vec<u8> {
    [b"k", key.as_bytes()].concat()
}

pub(crate) fn due(due_ms: u64, key: &str) -> Vec<u8> {
    [DUE, &due_ms.to_be_bytes(), key.as_bytes()].concat()
}

pub(crate) fn read_due(row_key: &[u8]) -> Option<(u64, &str)> {
    let (due_ms, key) = row_key.strip_prefix(DUE)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*due_ms), str::from_utf8(key).ok()?))
}

pub(crate) fn troubled(key: &str) -> Vec<u8> {
    [TROUBLED, key.as_bytes()].concat()
}

pub(crate) fn parked(key: &str, number: u64) -> Vec<u8> {
    [b"p", key.as_bytes(), &[0], &number.to_be_bytes()].concat()
}

pub(crate) fn aside(number: u64) -> Vec<u8> {
    [ASIDE, &number.to_be_bytes()].concat()
}

pub(crate) fn origins(leaf: u64, topic: u64) -> Vec<u8> {
    [&b"o"[..], &leaf.to_be_bytes(), &topic.to_be_bytes()].concat()
}
