//! The keys of `[store]`. They depend on the machine's disk, so no push replaces them.

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// How the store writes to its disk.
    pub struct Store {
        /// Shortest time in milliseconds between two syncs. The messages of that time share one sync, and their
        /// acknowledgements wait for it. Lower: more wear of a flash card; higher: a client that waits for each
        /// acknowledgement sends only one message in this time. Metric: `outpost_store_sync_seconds`.
        pub sync_interval_ms: u64 = 0, if Range(0, 2_000);
    }
}
