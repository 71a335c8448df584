//! The store, as the rows of a job.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use outpost_keyed::{Row, Rows, Unreadable};
use outpost_store::disk::DiskStore;
use outpost_store::{Space, Store as _};

/// Weak, so that a handler which hangs does not keep the store open.
#[derive(Clone)]
pub(super) struct StoreRows(pub Weak<DiskStore>);

impl StoreRows {
    /// Waits until all accepted batches can be read.
    pub(super) fn sync(&self) -> Result<(), Unreadable> {
        self.store()?.sync_unless_stalled().map(drop).map_err(unreadable)
    }

    pub(super) fn keys(&self, prefix: &[u8], from: &[u8]) -> Result<Vec<Bytes>, Unreadable> {
        self.store()?.scan_keys(Space::Meta, prefix, from, 4_096).map_err(unreadable)
    }

    fn store(&self) -> Result<Arc<DiskStore>, Unreadable> {
        self.0.upgrade().ok_or_else(|| unreadable("the store is closed"))
    }
}

impl Rows for StoreRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        self.store()?.get(Space::Meta, key).map_err(unreadable)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        self.store()?.scan(Space::Meta, prefix, from, limit).map_err(unreadable)
    }
}

fn unreadable(why: impl std::fmt::Display) -> Unreadable {
    Unreadable(why.to_string())
}
