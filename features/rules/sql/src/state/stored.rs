//! The rows of a state as the store has them.
//!
//! A value is `[format][number of its last use: 8][CBOR][checksum of key and value: 8]`.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use outpost_keyed::{Row, Rows, Unreadable};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::row::Key;

const FORMAT: u8 = 1;

/// Rows that one scan of the store reads.
const PAGE_ROWS: usize = 1_024;

/// The stored rows of one state. After a failed read they look empty, and [`StoredRows::failure`] has the cause.
/// Clones share that failure.
#[derive(Clone)]
pub struct StoredRows {
    rows: Arc<dyn Rows + Send + Sync>,
    failure: Arc<OnceLock<Unreadable>>,
}

impl StoredRows {
    pub fn new(rows: Arc<dyn Rows + Send + Sync>) -> Self {
        Self { rows, failure: Arc::default() }
    }

    pub fn failure(&self) -> Option<&Unreadable> {
        self.failure.get()
    }

    fn fail(&self, why: Unreadable) {
        _ = self.failure.set(why);
    }

    /// The content of a row.
    pub(super) fn get(&self, key: Key) -> Option<Vec<u8>> {
        let value = self.rows.get(&key.0).map_err(|why| self.fail(why)).ok()??;
        let content = unseal(&key.0, &value).map(|(_, bytes)| bytes.to_vec());
        if content.is_none() {
            self.fail(Unreadable("a row of a rule's state is damaged".to_owned()));
        }
        content
    }

    pub(super) fn keys(&self, range: &RangeInclusive<Key>) -> Vec<Key> {
        let (first, last) = (&range.start().0, &range.end().0);
        let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let rows = self.scan(&first[..shared]);
        rows.filter_map(|(key, _)| key[..].try_into().ok().map(Key)).collect()
    }

    /// The rows whose keys begin so. It reads a page at a time.
    pub fn scan<'s>(&'s self, prefix: &'s [u8]) -> impl Iterator<Item = Row> + 's {
        let mut from = Some(prefix.to_vec());
        let next_page = move || {
            let page = self.rows.scan(prefix, &from.take()?, PAGE_ROWS);
            let page = page.map_err(|why| self.fail(why)).ok()?;
            from = page.get(PAGE_ROWS - 1).map(|(last, _)| [last, &[0][..]].concat());
            Some(page)
        };
        std::iter::from_fn(next_page).flatten()
    }
}

impl fmt::Debug for StoredRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRows").field("failure", &self.failure).finish_non_exhaustive()
    }
}

pub(super) fn seal(key: &[u8], number: u64, bytes: &[u8]) -> Vec<u8> {
    let mut value = [&[FORMAT][..], &number.to_be_bytes(), bytes].concat();
    value.extend(checksum(key, &value));
    value
}

pub(super) fn unseal<'v>(key: &[u8], value: &'v [u8]) -> Option<(u64, &'v [u8])> {
    let (content, sum) = value.split_last_chunk()?;
    let (number, bytes) = content.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    (*sum == checksum(key, content)).then_some((u64::from_be_bytes(*number), bytes))
}

fn checksum(key: &[u8], content: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(content, xxh3_64(key)).to_be_bytes()
}
