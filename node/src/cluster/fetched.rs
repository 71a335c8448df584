//! The row that names the copy from which this store has begun.

use outpost_pool::Place;
use outpost_store::{DiskStore, Space, Store as _};

/// The prefix keeps the row out of this store's own copy.
const FETCHED_KEY: &[u8] = b"store/fetched";

/// The key in `Space::Meta`, and its value.
pub(crate) fn row(place: &Place) -> (&'static [u8], Vec<u8>) {
    (FETCHED_KEY, serde_json::to_vec(place).expect("a text and a number"))
}

/// `None` also for an unreadable row. The holder then keeps the copy, and lists it as a problem.
pub(crate) fn read(store: &DiskStore) -> Option<Place> {
    serde_json::from_slice(&store.get(Space::Meta, FETCHED_KEY).ok()??).ok()
}
