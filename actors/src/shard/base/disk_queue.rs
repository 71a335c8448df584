//! The rows of a queue on disk. Each backlog is such a queue: that of a session, a bridge, a rule or a sink, the outbox for a member,
//! a leaf or a hub, and the messages that are held for a lost store.
//!
//! A row has a rising number, and names its message, whose [body](super::bodies) is stored once. The owner keeps a window of the first
//! rows in memory, and a [head](super::summary) that sums up the others. Reads show a change only after its sync.

use std::ops::{Deref, Range};

use bytes::Bytes;
use outpost_model::NodeId;
use outpost_store::{ReadError, Space, Store};

use crate::shard::base::journal::Journal;

/// The last byte in the key of a held message. Version 0.1 wrote a 1, and the id of the node instead of the inverted id.
pub(crate) const HELD: u8 = 2;

/// The owner of a queue. The kinds differ only in their keys, which are those of version 0.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum DiskQueue {
    /// The key: the number of the session, 0, the number of the row.
    Session(u64),
    /// The key: the id of the peer, the number of the row.
    Outbox(NodeId),
    /// The key: the address of the lost store, the number of the row, [`HELD`].
    Held(NodeId),
}

pub(crate) struct Key([u8; 17], usize);

/// Some rows with their numbers, in order.
#[derive(Default)]
pub(crate) struct Rows {
    pub(crate) rows: Vec<(u64, Bytes)>,
    /// The number behind the last row that was read, unless the store has no further row.
    pub(crate) next: Option<u64>,
}

impl DiskQueue {
    pub(crate) fn put<H>(self, seq: u64, row: Bytes, journal: &mut Journal<H>) {
        journal.put(self.space(), self.key(seq).to_vec(), row);
    }

    #[inline]
    pub(crate) fn delete<H>(self, seq: u64, journal: &mut Journal<H>) {
        journal.delete_short(self.space(), &self.key(seq));
    }

    pub(crate) fn get(self, seq: u64, store: &dyn Store) -> Result<Option<Bytes>, ReadError> {
        store.get(self.space(), &self.key(seq))
    }

    /// Reads up to `count` rows from the start of `seqs` on, and returns those within `seqs`.
    pub(crate) fn page(
        self,
        seqs: Range<u64>,
        count: usize,
        store: &dyn Store,
    ) -> Result<Rows, ReadError> {
        let start = self.key(seqs.start);
        let stored = store.scan(self.space(), &start[..self.seq_at()], &start, count)?;
        let last = stored.last().filter(|_| stored.len() == count);
        let next = last.and_then(|(key, _)| self.seq_of(key)).map(|seq| seq.saturating_add(1));
        // Version 0.1 kept held messages between the rows of an outbox, under longer keys.
        let own = stored.into_iter().filter(|(key, _)| key.len() == start.len());
        let rows = own.filter_map(|(key, row)| Some((self.seq_of(&key)?, row)));
        Ok(Rows { rows: rows.filter(|(seq, _)| *seq < seqs.end).collect(), next })
    }

    /// The numbers of up to `count` rows from `from` on.
    pub(crate) fn seqs(
        self,
        from: u64,
        count: usize,
        store: &dyn Store,
    ) -> Result<Vec<u64>, ReadError> {
        let start = self.key(from);
        let keys = store.scan_keys(self.space(), &start[..self.seq_at()], &start, count)?;
        Ok(keys.iter().filter_map(|key| self.seq_of(key)).collect())
    }

    pub(crate) fn keys(self, seqs: Range<u64>) -> Range<Vec<u8>> {
        self.key(seqs.start).to_vec()..self.key(seqs.end).to_vec()
    }

    #[inline]
    pub(crate) fn key(self, seq: u64) -> Key {
        let (owner, mut key) = match self {
            Self::Session(number) => (number, Key([0; 17], 17)),
            Self::Outbox(peer) => (peer.0, Key([0; 17], 16)),
            Self::Held(address) => (address.0, Key([HELD; 17], 17)),
        };
        key.0[..8].copy_from_slice(&owner.to_be_bytes());
        key.0[self.seq_at()..][..8].copy_from_slice(&seq.to_be_bytes());
        key
    }

    fn seq_of(self, key: &[u8]) -> Option<u64> {
        key.get(self.seq_at()..)?.first_chunk().copied().map(u64::from_be_bytes)
    }

    fn seq_at(self) -> usize {
        if matches!(self, Self::Session(_)) { 9 } else { 8 }
    }

    fn space(self) -> Space {
        if matches!(self, Self::Session(_)) { Space::Queues } else { Space::Outbox }
    }
}

/// The number of a row in the queue of any session.
pub(crate) fn seq_of(key: &[u8]) -> Option<u64> {
    DiskQueue::Session(0).seq_of(key)
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

#[cfg(test)]
mod tests {
    use outpost_store::{MemoryStore, Op};

    use super::*;

    const KINDS: [DiskQueue; 3] =
        [DiskQueue::Session(7), DiskQueue::Outbox(NodeId(7)), DiskQueue::Held(NodeId(8))];

    #[test]
    fn the_keys_are_those_of_stored_queues() {
        let keys: [&[u8]; 3] = [
            &[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 5],
            &[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 1, 5],
            &[0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 1, 5, 2],
        ];
        assert_eq!(KINDS.map(|queue| queue.key(0x105).to_vec()), keys);
    }

    #[test]
    fn each_kind_pages_through_its_own_rows() {
        let store = MemoryStore::new(1);
        for queue in KINDS {
            let row = |seq| Op::Put(queue.space(), queue.key(seq).to_vec().into(), Bytes::new());
            store.submit([2, 4, 6].map(row).into()).expect("it has room");
        }
        store.sync_all();
        for queue in KINDS {
            let page = |seqs| {
                let Rows { rows, next } = queue.page(seqs, 2, &store).expect("readable");
                (rows.into_iter().map(|(seq, _)| seq).collect::<Vec<_>>(), next)
            };
            assert_eq!(page(0..9), (vec![2, 4], Some(5)));
            assert_eq!(page(5..9), (vec![6], None));
            assert_eq!(page(3..6), (vec![4], Some(7)));
        }
    }
}
