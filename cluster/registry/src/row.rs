//! One version of a key, in a single allocation.
//!
//! ```text
//!  key length u16 | key | generation u64 | stamp u64 | removed u8 | value
//!                       └───────────────────── body ─────────────────────┘
//! ```
//! Numbers are big endian. Of two rows of a key, the one with the greater body wins.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

/// Longest key in the registry. Lower: long names are refused; higher: more memory for keys that wait for a peer.
pub const KEY_BYTES_MAX: usize = 1_024;

/// Longest value in the registry. Lower: a large configuration cannot be pushed; higher: one row delays other frames on
/// a slow link.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

const REMOVED_AT: usize = 16;
const VALUE_AT: usize = 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    #[error("the key has {0} bytes, not 1 to {KEY_BYTES_MAX} (KEY_BYTES_MAX)")]
    Key(usize),
    #[error("the value has {0} bytes, more than {VALUE_BYTES_MAX} (VALUE_BYTES_MAX)")]
    Value(usize),
    #[error("the row is malformed")]
    Malformed,
}

/// The relation of a new value to the present one. Creating and removing a key always begin a new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// Stays in the generation, and so loses to its removal or replacement on another node, whatever the clocks show.
    Update,
    /// Begins a new generation, as a new secret must.
    Replace,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row(Arc<[u8]>);

impl Row {
    /// The row that wins over `present`. A `value` of `None` makes a tombstone.
    pub fn after(
        present: Option<&Self>,
        key: &str,
        value: Option<&[u8]>,
        kind: WriteKind,
        wall_ms: u64,
    ) -> Result<Self, RowError> {
        let stamp = present.map_or(0, |row| row.number(8).saturating_add(1)).max(wall_ms);
        let is_update = kind == WriteKind::Update && value.is_some();
        let updated = present.filter(|row| is_update && row.value().is_some());
        let generation = updated.map_or(stamp, |row| row.number(0));
        let body = [
            &generation.to_be_bytes()[..],
            &stamp.to_be_bytes(),
            &[u8::from(value.is_none())],
            value.unwrap_or_default(),
        ];
        Self::from_parts(key.as_bytes(), &body.concat())
    }

    /// Checks a row from the store or from a peer.
    pub fn from_parts(key: &[u8], body: &[u8]) -> Result<Self, RowError> {
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(RowError::Key(key.len()));
        }
        let has_form = matches!(body.get(REMOVED_AT..), Some([0, ..] | [1]));
        if !has_form || body[..8] > body[8..REMOVED_AT] || str::from_utf8(key).is_err() {
            return Err(RowError::Malformed);
        }
        if body.len() - VALUE_AT > VALUE_BYTES_MAX {
            return Err(RowError::Value(body.len() - VALUE_AT));
        }
        Ok(Self([&(key.len() as u16).to_be_bytes(), key, body].concat().into()))
    }

    pub fn key(&self) -> &str {
        str::from_utf8(self.key_bytes()).expect("checked when the row was made")
    }

    /// `None` in a tombstone.
    pub fn value(&self) -> Option<&[u8]> {
        let body = self.body();
        (body[REMOVED_AT] == 0).then(|| &body[VALUE_AT..])
    }

    /// Version and value, as the store keeps them.
    pub fn body(&self) -> &[u8] {
        &self.0[self.body_at()..]
    }

    /// The wall time of the write, or a later time.
    pub fn stamp_ms(&self) -> u64 {
        self.number(8)
    }

    pub fn wins_over(&self, other: &Self) -> bool {
        self.body() > other.body()
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn key_bytes(&self) -> &[u8] {
        &self.0[2..self.body_at()]
    }

    pub(crate) fn digest(&self) -> u64 {
        xxh3_64(&self.0)
    }

    fn body_at(&self) -> usize {
        2 + usize::from(u16::from_be_bytes([self.0[0], self.0[1]]))
    }

    fn number(&self, at: usize) -> u64 {
        u64::from_be_bytes(*self.body()[at..].first_chunk().expect("a body has two numbers"))
    }
}
