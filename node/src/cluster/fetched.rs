//! The row that names the copy from which this store has begun.

use outpost_pool::Place;
use outpost_store::{DiskStore, Space, Store as _};
use serde::{Deserialize, Serialize};

/// The prefix keeps the row out of this store's own copy.
const FETCHED_KEY: &[u8] = b"store/fetched";

#[derive(Serialize, Deserialize)]
struct Row {
    #[serde(flatten)]
    place: Place,
    /// The cluster has named the copy as current. A copy that an operator has chosen may be of any age.
    #[serde(default)]
    is_current: bool,
}

/// The key in `Space::Meta`, and its value.
pub(crate) fn row(place: Place, is_current: bool) -> (&'static [u8], Vec<u8>) {
    (FETCHED_KEY, serde_json::to_vec(&Row { place, is_current }).expect("plain values"))
}

/// `None` also for an unreadable row. The holder then keeps the copy, and lists it as a problem.
pub(crate) fn read(store: &DiskStore) -> Option<Place> {
    read_row(store).map(|row| row.place)
}

/// The store that this one continues, without a gap of more than seconds. Any other copy counts as a backup.
pub(crate) fn continued_store(store: &DiskStore) -> Option<u64> {
    read_row(store).filter(|row| row.is_current).map(|row| row.place.store)
}

fn read_row(store: &DiskStore) -> Option<Row> {
    serde_json::from_slice(&store.get(Space::Meta, FETCHED_KEY).ok()??).ok()
}
