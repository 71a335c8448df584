//! The urgency of batches, and the release of held work.

use std::sync::Mutex;

use outpost_store::{Listener, MemoryStore, ReadError, Row};

use super::*;
use crate::shard::base::gathering::HUB_GATHER_MS;

/// Notes how urgent its batches are.
struct Watched(MemoryStore, Mutex<Vec<&'static str>>);

impl Store for Watched {
    fn submit(&self, batch: Batch) -> Result<Lsn, SubmitError> {
        self.0.submit(batch)
    }

    fn offer(&self, batch: &mut Batch, urgency: Urgency) -> Result<Lsn, SubmitError> {
        self.1.lock().unwrap().push(["now", "soon", "lazy"][urgency as usize]);
        self.0.offer(batch, urgency)
    }

    fn hurry(&self) {
        self.1.lock().unwrap().push("hurry");
    }

    fn synced(&self) -> Lsn {
        self.0.synced()
    }

    fn listen(&self, _: Listener) {}

    fn get(&self, _: Space, _: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(None)
    }

    fn scan(&self, _: Space, _: &[u8], _: &[u8], _: usize) -> Result<Vec<Row>, ReadError> {
        Ok(Vec::new())
    }

    fn scan_keys(&self, _: Space, _: &[u8], _: &[u8], _: usize) -> Result<Vec<Bytes>, ReadError> {
        Ok(Vec::new())
    }
}

#[test]
fn finished_deliveries_get_no_sync_of_their_own_until_work_waits_for_them() {
    let store = Arc::new(Watched(MemoryStore::new(7), Mutex::default()));
    let mut journal = Journal::new(store.clone(), false, 100);
    journal.delete(Space::Queues, "delivered");
    journal.commit();
    journal.hold("a later acknowledgement");
    journal.commit();
    journal.delete(Space::Queues, "released");
    journal.hold("PUBCOMP");
    journal.commit();
    journal.delete(Space::Meta, "will");
    journal.commit();
    assert_eq!(*store.1.lock().unwrap(), ["soon", "hurry", "now", "now"]);
}

#[test]
fn a_lazy_row_waits_as_long_as_the_other_rows_of_its_batch_allow() {
    let store = Arc::new(Watched(MemoryStore::new(7), Mutex::default()));
    let mut journal: Journal<()> = Journal::new(store.clone(), false, 100);
    for other in [None, Some(Space::Meta), Some(Space::Queues)] {
        journal.put_lazily(Space::Retained, "reading", Bytes::new());
        other.into_iter().for_each(|space| journal.delete(space, "other"));
        journal.commit();
    }
    assert!(!journal.is_readable());
    assert_eq!(*store.1.lock().unwrap(), ["lazy", "now", "soon", "hurry"]);
}

#[test]
fn gathered_readings_share_one_sync_and_are_acknowledged_only_after_it() {
    let store = Arc::new(Watched(MemoryStore::new(7), Mutex::default()));
    let mut journal = Journal::new(store.clone(), false, 100);
    let gather = |journal: &mut Journal<u64>, now_ms| {
        journal.put(Space::Queues, format!("reading at {now_ms}"), Bytes::new());
        assert!(journal.gathering.add(400, now_ms));
        journal.make_lazy(0);
        journal.hold_unhurried(now_ms);
    };
    for now_ms in [0, HUB_GATHER_MS - 1] {
        gather(&mut journal, now_ms);
        assert!(journal.commit().is_empty());
        journal.end_gathering(now_ms);
    }
    assert_eq!(*store.1.lock().unwrap(), ["lazy", "lazy"]);
    // The time is over before the rows of this turn are committed.
    gather(&mut journal, HUB_GATHER_MS);
    journal.end_gathering(HUB_GATHER_MS);
    assert!(journal.commit().is_empty());
    assert_eq!(store.1.lock().unwrap()[2..], ["hurry", "now"]);
    assert_eq!(journal.handle_synced(store.0.sync_all()), [0, HUB_GATHER_MS - 1, HUB_GATHER_MS]);
    assert!(!journal.gathering.add(64 << 10, 1_000), "a whole window of a link");
}

#[test]
fn two_journals_on_one_store_each_wait_for_their_own_batch() {
    let store = Arc::new(MemoryStore::new(7));
    let submit = |name: &'static str| {
        let mut journal = Journal::new(store.clone(), false, 100);
        journal.put(Space::Meta, name, Bytes::new());
        journal.hold(name);
        assert!(journal.commit().is_empty());
        journal
    };
    let mut first = submit("first");
    let synced = store.sync_all();
    let mut second = submit("second");
    assert_eq!(first.handle_synced(synced), ["first"]);
    assert!(second.handle_synced(synced).is_empty());
    assert_eq!(second.handle_synced(store.sync_all()), ["second"]);
}
