//! The dead letters of one sink: rows in the store, and their sizes in memory.
//!
//! In `Space::Meta`, `sink/NAME/SEQ` is a letter, and `sink/NAME/SEQ/retry` marks it for another delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_sink_formats::DeadLetter;
use outpost_store::{Batch, Lsn, Op, ReadError, Space, Store, StoreEvent};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Error;

const PREFIX: &str = "sink/";
const RETRY: &str = "/retry";

/// The store, with a way to wait for its syncs.
#[derive(Clone)]
pub(crate) struct Disk {
    store: Arc<dyn Store>,
    synced: watch::Receiver<Lsn>,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Bytes of each row.
    pub(crate) sizes: BTreeMap<u64, usize>,
    pub(crate) bytes: usize,
    pub(crate) retrying: BTreeSet<u64>,
}

pub(crate) struct DeadLetters {
    sink: String,
    disk: Disk,
    /// Changes together with the submission of a batch, so that both have the same order.
    pub(crate) index: Mutex<Index>,
}

impl Disk {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        let (sender, synced) = watch::channel(Lsn::default());
        store.listen(Arc::new(move |event| {
            if let StoreEvent::Synced(lsn) = event {
                sender.send_replace(lsn);
            }
        }));
        Self { store, synced }
    }

    /// The letters of all sinks, configured or not.
    pub(crate) fn load(&self) -> Result<BTreeMap<String, Index>, ReadError> {
        let mut all = BTreeMap::<String, Index>::new();
        self.store.visit(Space::Meta, PREFIX.as_bytes(), &mut |key, row| {
            let mut parts = str::from_utf8(key).unwrap_or_default().split('/').skip(1);
            let (Some(sink), Some(Ok(seq))) = (parts.next(), parts.next().map(str::parse)) else {
                return;
            };
            let index = all.entry(sink.to_owned()).or_default();
            match parts.next() {
                None => index.insert(seq, row.len()),
                Some(_) => index.retrying.extend(index.sizes.contains_key(&seq).then_some(seq)),
            }
        })?;
        Ok(all)
    }

    /// Waits until the batch is durable, and so can be read.
    async fn durable(&self, lsn: Lsn) {
        // The store keeps the sender.
        let _ = self.synced.clone().wait_for(|synced| *synced >= lsn).await;
    }
}

impl Index {
    fn insert(&mut self, seq: u64, bytes: usize) {
        self.remove(seq);
        self.sizes.insert(seq, bytes);
        self.bytes += bytes;
    }

    fn remove(&mut self, seq: u64) {
        self.bytes -= self.sizes.remove(&seq).unwrap_or(0);
        self.retrying.remove(&seq);
    }

    /// The oldest letters that must go so that a new one fits.
    fn excess(&self, new: (u64, usize), count_max: usize, bytes_max: usize) -> Vec<u64> {
        let others = self.sizes.iter().filter(|(seq, _)| **seq != new.0);
        let replaced = self.sizes.get(&new.0);
        let mut count = self.sizes.len() + usize::from(replaced.is_none());
        let mut bytes = self.bytes + new.1 - replaced.unwrap_or(&0);
        let excess = others.take_while(|(_, size)| {
            let is_full = count > count_max || bytes > bytes_max;
            (count, bytes) = (count - 1, bytes - **size);
            is_full
        });
        excess.map(|(seq, _)| *seq).collect()
    }

    /// One letter, or all.
    pub(crate) fn select(&self, seq: Option<u64>) -> Vec<u64> {
        let range = self.sizes.range(seq.unwrap_or(0)..=seq.unwrap_or(u64::MAX));
        range.map(|(seq, _)| *seq).collect()
    }
}

impl DeadLetters {
    pub(crate) fn new(sink: &str, disk: &Disk, index: Index) -> Self {
        Self { sink: sink.to_owned(), disk: disk.clone(), index: Mutex::new(index) }
    }

    /// Stores a letter durably. Returns the number of letters that were dropped for it.
    pub(crate) async fn add(
        &self,
        letter: DeadLetter,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<usize, Error> {
        let (seq, row) = (letter.record.seq, letter.encode());
        let (lsn, dropped) = {
            let (mut index, bytes) = (self.index.lock(), row.len());
            let excess = index.excess((seq, bytes), count_max, bytes_max);
            let mut batch = self.deletions(&excess);
            batch.push(Op::Delete(Space::Meta, self.key(seq, RETRY)));
            batch.push(Op::Put(Space::Meta, self.key(seq, ""), row));
            let lsn = self.disk.store.submit(batch)?;
            excess.iter().for_each(|seq| index.remove(*seq));
            index.insert(seq, bytes);
            (lsn, excess.len())
        };
        self.disk.durable(lsn).await;
        Ok(dropped)
    }

    /// Deletes those of these letters that exist, durably. Returns their number.
    pub(crate) async fn remove(&self, seqs: Vec<u64>) -> Result<usize, Error> {
        self.change(seqs, |seqs| self.deletions(seqs), Index::remove).await
    }

    /// Marks those of these letters that exist, durably. Returns their number.
    pub(crate) async fn mark_for_retry(&self, seqs: Vec<u64>) -> Result<usize, Error> {
        let mark = |seq: &u64| Op::Put(Space::Meta, self.key(*seq, RETRY), Bytes::new());
        let marks = |seqs: &[u64]| seqs.iter().map(mark).collect();
        self.change(seqs, marks, |index, seq| _ = index.retrying.insert(seq)).await
    }

    /// Reads letters until they have `bytes_max`. Damaged letters and those that wait for their sync are left out.
    pub(crate) fn read(&self, seqs: &[u64], bytes_max: usize) -> Result<Vec<DeadLetter>, Error> {
        let (mut letters, mut bytes) = (Vec::new(), 0);
        for &seq in seqs {
            let row = self.disk.store.get(Space::Meta, &self.key(seq, ""))?.unwrap_or_default();
            letters.extend(DeadLetter::decode(seq, &row));
            bytes += row.len();
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(letters)
    }

    async fn change(
        &self,
        mut seqs: Vec<u64>,
        batch: impl FnOnce(&[u64]) -> Batch,
        apply: impl Fn(&mut Index, u64),
    ) -> Result<usize, Error> {
        let lsn = {
            let mut index = self.index.lock();
            seqs.retain(|seq| index.sizes.contains_key(seq));
            if seqs.is_empty() {
                return Ok(0);
            }
            let lsn = self.disk.store.submit(batch(&seqs))?;
            seqs.iter().for_each(|seq| apply(&mut index, *seq));
            lsn
        };
        self.disk.durable(lsn).await;
        Ok(seqs.len())
    }

    fn deletions(&self, seqs: &[u64]) -> Batch {
        let keys = seqs.iter().flat_map(|seq| [self.key(*seq, ""), self.key(*seq, RETRY)]);
        keys.map(|key| Op::Delete(Space::Meta, key)).collect()
    }

    fn key(&self, seq: u64, suffix: &str) -> Bytes {
        format!("{PREFIX}{}/{seq}{suffix}", self.sink).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_letters_make_room_and_a_replaced_one_counts_once() {
        let mut index = Index::default();
        (1..=3).for_each(|seq| index.insert(seq, 10));
        assert_eq!(index.excess((4, 10), 4, 40), [0; 0]);
        assert_eq!(index.excess((4, 10), 3, 40), [1]);
        assert_eq!(index.excess((4, 25), 4, 40), [1, 2]);
        assert_eq!(index.excess((4, 99), 4, 40), [1, 2, 3]);
        assert_eq!(index.excess((1, 10), 3, 30), [0; 0]);
    }
}
