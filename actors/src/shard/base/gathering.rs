//! Lets the live readings of leaves share a sync at their hub.
//!
//! A leaf has such a reading on its own disk, and its device has the acknowledgement. Subscribers of the hub get the reading before
//! the sync. So only the acknowledgement to the leaf waits, and a sync for each reading would be most of the hub's work.

/// Longest time that a hub gathers the live readings of leaves for one sync. Lower: more syncs and CPU time for a trickle of
/// readings; higher: subscribers get more readings twice after a crash of the hub.
pub const HUB_GATHER_MS: u64 = 200;

/// Bytes of live readings of leaves that a hub gathers for one sync. Lower: more syncs; higher: a leaf waits with a full window,
/// which has at least 64 KiB.
const GATHERED_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Gathering {
    due_ms: Option<u64>,
    bytes: usize,
}

impl Gathering {
    /// Whether the sync of a message may wait.
    pub(crate) fn add(&mut self, bytes: usize, now_ms: u64) -> bool {
        self.due_ms.get_or_insert(now_ms + HUB_GATHER_MS);
        self.bytes += bytes;
        self.bytes <= GATHERED_BYTES_MAX
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due_ms
    }
}
