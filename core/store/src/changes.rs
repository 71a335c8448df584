//! The changes of a store as bytes, for a copy that follows the store.
//!
//! A change is a row as in [`crate::rows`]. A deletion has the highest bit set in its first byte, and no value. The rows that
//! belong to the store itself are left out, because the copy is a store too.

use std::sync::Weak;

use bytes::Bytes;

use crate::rows::{encode_tagged, split_row};
use crate::{Batch, Lsn, Op, ReadError, Space};

const DELETION: u8 = 0x80;

/// Begins the keys in [`Space::Meta`] that no copy has.
const OWN_PREFIX: &[u8] = b"store/";

/// Takes each group of batches after its sync, with the number of its last batch. It runs on the store's thread, and must not wait.
pub type Tap = dyn Fn(Lsn, &[Batch]) + Send + Sync;

/// Takes a key and a value. `false` ends the reading.
pub type EachUntil<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// A store that a copy can follow.
pub trait Original: Send + Sync {
    /// Replaces the tap, which works until it is dropped. Returns the last batch that the tap may miss.
    fn set_tap(&self, tap: Weak<Tap>) -> Lsn;

    /// Makes all accepted batches urgent, and returns the number of the last one.
    fn flush(&self) -> Lsn;

    /// Passes rows to `each` in key order, from the key `from` on. The store may stop early, after at least one row.
    fn read_from(
        &self,
        space: Space,
        from: &[u8],
        each: &mut EachUntil<'_>,
    ) -> Result<(), ReadError>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the changes of a store are damaged at byte {0}")]
pub struct Damaged(pub usize);

/// Reads all rows of a store in pages, while the store changes.
#[derive(Debug, Default)]
pub struct Pages {
    /// The index in [`Space::ALL`].
    space: usize,
    from: Vec<u8>,
}

impl Pages {
    pub fn have_ended(&self) -> bool {
        self.space == Space::ALL.len()
    }

    /// Appends the next rows as changes, until `out` has `bytes` or the rows end.
    pub fn read(
        &mut self,
        store: &dyn Original,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        while let Some(&space) = Space::ALL.get(self.space).filter(|_| out.len() < bytes) {
            let mut next = Vec::new();
            store.read_from(space, &self.from, &mut |key, value| {
                encode_change(out, space, key, Some(value));
                next.clear();
                next.extend_from_slice(key);
                next.push(0);
                out.len() < bytes
            })?;
            self.space += usize::from(next.is_empty());
            self.from = next;
        }
        Ok(())
    }
}

pub fn encode(out: &mut Vec<u8>, batches: &[Batch]) {
    for op in batches.iter().flatten() {
        match op {
            Op::Put(space, key, value) => encode_change(out, *space, key, Some(value)),
            Op::Delete(space, key) => encode_change(out, *space, key, None),
        }
    }
}

/// The keys and values share the memory of `bytes`.
pub fn decode(bytes: &Bytes) -> Result<Batch, Damaged> {
    let mut batch = Batch::new();
    let mut rest = &bytes[..];
    while let Some(&tag) = rest.first() {
        let damaged = || Damaged(bytes.len() - rest.len());
        let space = *Space::ALL.get(usize::from(tag & !DELETION)).ok_or_else(damaged)?;
        let (key, value, after) = split_row(rest).ok_or_else(damaged)?;
        if key.is_empty() || is_own(space, key) {
            return Err(damaged());
        }
        batch.push(match tag & DELETION {
            0 => Op::Put(space, bytes.slice_ref(key), bytes.slice_ref(value)),
            _ => Op::Delete(space, bytes.slice_ref(key)),
        });
        rest = after;
    }
    Ok(batch)
}

fn encode_change(out: &mut Vec<u8>, space: Space, key: &[u8], value: Option<&[u8]>) {
    if !is_own(space, key) {
        let tag = if value.is_some() { space as u8 } else { space as u8 | DELETION };
        encode_tagged(out, tag, key, value.unwrap_or_default());
    }
}

fn is_own(space: Space, key: &[u8]) -> bool {
    space == Space::Meta && key.starts_with(OWN_PREFIX)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn change() -> impl Strategy<Value = Op> {
        let value = proptest::option::of(vec(any::<u8>(), 0..9));
        (0..Space::ALL.len(), vec(any::<u8>(), 1..5), value).prop_map(|(space, key, value)| {
            match value {
                Some(value) => Op::Put(Space::ALL[space], key.into(), value.into()),
                None => Op::Delete(Space::ALL[space], key.into()),
            }
        })
    }

    proptest! {
        #[test]
        fn changes_come_back_without_the_rows_of_the_store(batch in vec(change(), 0..9)) {
            let own = Op::Put(Space::Meta, crate::STORE_ID_KEY.into(), Bytes::new());
            let mut bytes = Vec::new();
            encode(&mut bytes, &[vec![own], batch.clone()]);
            prop_assert_eq!(decode(&bytes.clone().into()), Ok(batch));
            if bytes.pop().is_some() {
                prop_assert!(decode(&bytes.into()).is_err());
            }
        }
    }

    #[test]
    fn a_change_that_the_store_could_not_take_is_damage() {
        for (tag, key) in [(9, &b"k"[..]), (0, b""), (0, crate::FORMAT_KEY)] {
            let mut bytes = Vec::new();
            encode_tagged(&mut bytes, tag, key, b"");
            assert_eq!(decode(&bytes.into()), Err(Damaged(0)));
        }
    }
}
