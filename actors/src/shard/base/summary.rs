//! Summary rows: what a start would otherwise learn by reading every row of a backlog.
//!
//! They lie in `Space::Queues` under the session number 0, which no session has. An earlier release deletes them as the rows of an
//! ended session. The next start of this release then counts everything again.
//!
//! | after the 8 zero bytes | value |
//! |---|---|
//! | 1 | [`TotalsRecord`] |
//! | 2, message id | the number of deliveries that share the body, if more than one |
//! | 3, peer xor topic, message number | empty: the index of an outbox by topic |
//! | 4, session number | [`QueueHead`](crate::record::QueueHead) |
//! | 5, peer | [`OutboxHead`](crate::record::OutboxHead); with the inverted id, that of the messages held for the peer's lost store |
//! | 6, peer, last message number | the same, of an outbox that is being deleted |
//! | 7, session number, topic | the waiting deliveries of a quiet topic, or none for a busy one; topic 0 has the front of this index |

use std::ops::Range;

use minicbor::Decode;
use outpost_store::{ReadError, Space, Store};

use crate::record::{self, TotalsRecord, WrittenBy};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Summary {
    Totals = 1,
    Count,
    Topic,
    Queue,
    Outbox,
    Dropped,
    QueueTopic,
}

/// What a start may take from the summary rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    All,
    /// A repair may have lost rows. Queues are counted again, but a backlog has too many bodies to count them in memory.
    Bodies,
    Nothing,
}

/// Deliveries up to which the bodies are counted again after a repair. Lower: a deleted row that the repair brings back can take the
/// body of another delivery; higher: that start needs more memory.
const RECOUNTED_DELIVERIES: u64 = 500_000;

/// The key of a summary row, and its value if that can be decoded.
type KeyedRow<T> = (Vec<u8>, Option<T>);

impl Summary {
    pub(crate) fn key(self, numbers: &[u64]) -> Vec<u8> {
        let mut key = Vec::with_capacity(9 + 8 * numbers.len());
        key.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 0, self as u8]);
        key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        key
    }

    /// The number at this place of [`Summary::key`].
    pub(crate) fn number(key: &[u8], place: usize) -> Option<u64> {
        key.get(9 + 8 * place..)?.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// All rows of this kind with their keys. `None` for a value that cannot be decoded.
    pub(crate) fn read<T: for<'b> Decode<'b, ()>>(
        self,
        store: &dyn Store,
    ) -> Result<Vec<KeyedRow<T>>, ReadError> {
        let mut rows = Vec::new();
        store.visit(Space::Queues, &self.key(&[]), &mut |key, row| {
            rows.push((key.to_vec(), record::decode("summary", row).ok()));
        })?;
        Ok(rows)
    }
}

pub(crate) fn is_summary(key: &[u8]) -> bool {
    key.starts_with(&[0; 8])
}

impl Trust {
    /// `before` describes the last start.
    pub(crate) fn of(totals: Option<TotalsRecord>, before: WrittenBy) -> Self {
        match totals.filter(|totals| totals.by.life == before.life) {
            Some(totals) if totals.by == before => Self::All,
            Some(totals) if totals.deliveries > RECOUNTED_DELIVERIES => Self::Bodies,
            _ => Self::Nothing,
        }
    }
}

/// Passes the rows of a space from the key `from` on to `each`, except those in the `skipped` ranges of keys.
pub(crate) fn visit_except(
    store: &dyn Store,
    space: Space,
    mut from: Vec<u8>,
    mut skipped: Vec<Range<Vec<u8>>>,
    each: &mut dyn FnMut(&[u8], &[u8]),
) -> Result<(), ReadError> {
    skipped.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    for range in skipped {
        if from < range.start {
            store.visit_range(space, &from, Some(&range.start), each)?;
        }
        from = from.max(range.end);
    }
    store.visit_range(space, &from, None, each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_totals_of_the_last_start_count() {
        let before = WrittenBy { life: 7, store_id: 1 };
        let trust = |life, store_id, deliveries| {
            let by = WrittenBy { life, store_id };
            Trust::of(Some(TotalsRecord { by, deliveries, ..TotalsRecord::default() }), before)
        };
        assert_eq!(trust(7, 1, 20_000), Trust::All);
        assert_eq!(trust(6, 1, 9_000_000), Trust::Nothing, "an earlier release ran in between");
        assert_eq!(trust(7, 2, 20_000), Trust::Nothing, "a small store was repaired");
        assert_eq!(trust(7, 2, 9_000_000), Trust::Bodies);
        assert_eq!(Trust::of(None, before), Trust::Nothing);
    }
}
