//! Durable storage: one trait, a common test suite, and two implementations.
//!
//! ```text
//!  shard, shadow service, link ──submit(batch)──▶ Store ──(group commit, fdatasync)──▶ disk
//!            ▲                                  │
//!            └────── listener(Synced(lsn)) ◀────┘   acknowledgements leave only now
//! ```
//! Submitting never waits for the disk. Callers hold back their acknowledgements until [`Store::synced`] reaches the
//! number of the batch. When the disk fails or is full the store *stalls*: it acknowledges nothing, keeps accepted
//! batches in memory, recovers its engine, writes the batches again, and continues. See [`disk`].

pub mod changes;
pub mod disk;
pub mod memory;
pub mod rows;
#[cfg(any(test, feature = "suite"))]
pub mod suite;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use disk::{DiskStore, OpenError, OpenReport, Options, RESERVE_BYTES_DEFAULT};
pub use memory::{FaultPlan, MemoryStore};

/// Version of the stored rows. When older nodes cannot read them any more, it must rise above [`FORMAT_WITH_PACKS`].
pub const FORMAT: u64 = 3;

/// A disk store with rows of [`FORMAT`], some of which may be only in packs. A store has
/// this format from its first pack on; see `disk/recent/mod.rs`.
pub const FORMAT_WITH_PACKS: u64 = 4;

/// The format that a store gets when it is opened. The releases of the formats 1 and 2 would skip today's rows of shadows, so
/// those releases must refuse the store from then on.
fn upgraded(format: u64) -> u64 {
    match format {
        1 => FORMAT,
        2 => FORMAT_WITH_PACKS,
        other => other,
    }
}

/// In [`Space::Meta`]: the store's [`FORMAT`], 8 bytes big endian. Keys with the prefix `store/` belong to the store.
pub const FORMAT_KEY: &[u8] = b"store/format";

/// In [`Space::Meta`]: the store's id, 8 bytes big endian, random at its creation. A peer's cursor is valid only for
/// the store it was made with: after a lost disk a node has another id.
pub const STORE_ID_KEY: &[u8] = b"store/id";

/// Bytes accepted but not synced before a batch is refused as busy. Lower: bursts are refused that one sync could
/// write; higher: waiting batches may exhaust the memory of an edge node.
pub const BACKLOG_BYTES_DEFAULT: usize = 16 * 1024 * 1024;

/// Longest wait of a batch with [`Urgency::Soon`]. Lower: a trickle of messages needs a second sync for each finished delivery;
/// higher: more duplicates after a crash.
pub const SOON: Duration = Duration::from_secs(5);

/// Longest wait of a batch with [`Urgency::Lazy`]. Lower: more wear of a flash card; higher: a power cut takes back more changes
/// that were never acknowledged.
pub const LAZY: Duration = Duration::from_secs(30);

/// Longest key, by the engine's limit (16 bits). Owners of a space hash longer ones.
pub const KEY_BYTES_MAX: usize = 65_535;

/// Cost of a change beside its key and value, in backlog bytes: empty deletes are not free.
const OP_BYTES: usize = 64;

/// Rows per scan in the default [`Store::visit`]. Lower: more scans; higher: more memory.
const VISIT_ROWS: usize = 1_024;

/// The key spaces. Each has one owner that writes to it; keys are sorted as bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Space {
    /// Node-wide values: format version, incarnation, clock floor, message number blocks.
    Meta = 0,
    /// Persistent MQTT sessions: client id → session record.
    Sessions = 1,
    /// Their subscriptions: client id, filter → options.
    Subscriptions = 2,
    /// Message bodies, stored once: message id → message record.
    Messages = 3,
    /// Queued deliveries: session number, sequence number → message id and options.
    Queues = 4,
    /// Retained messages: topic → message record and stamp.
    Retained = 5,
    /// Shadows: thing, name → shadow record.
    Shadows = 6,
    /// Messages for a peer: peer, sequence number → message id.
    Outbox = 7,
    /// State of peers: interest and cursors.
    Peers = 8,
}

impl Space {
    /// All spaces, by number.
    pub const ALL: [Self; 9] = [
        Self::Meta,
        Self::Sessions,
        Self::Subscriptions,
        Self::Messages,
        Self::Queues,
        Self::Retained,
        Self::Shadows,
        Self::Outbox,
        Self::Peers,
    ];

    /// Its name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Sessions => "sessions",
            Self::Subscriptions => "subscriptions",
            Self::Messages => "messages",
            Self::Queues => "queues",
            Self::Retained => "retained",
            Self::Shadows => "shadows",
            Self::Outbox => "outbox",
            Self::Peers => "peers",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Put(Space, Bytes, Bytes),
    Delete(Space, Bytes),
}

/// Changes that are applied atomically.
pub type Batch = Vec<Op>;

/// When a batch is synced. Every sync includes all earlier batches, and [`Store::hurry`] ends each wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Urgency {
    /// As soon as possible.
    Now,
    /// Within [`SOON`].
    Soon,
    /// Within [`LAZY`].
    #[default]
    Lazy,
}

/// The number of a batch. Batches become durable in the order of their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Lsn(pub u64);

/// An event for listeners. They are called on the store's own thread: forward events and do no work there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreEvent {
    /// Every batch up to this number is durable.
    Synced(Lsn),
    /// The disk fails, or is full or nearly full. Submitted batches are kept and written later; callers should refuse
    /// what they can. May be repeated with another cause.
    Stalled(Stall),
    /// The stall is over: all batches submitted before it are durable.
    Resumed,
    /// The store has stopped for good; nothing after the last `Synced` may be acknowledged.
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    /// For lack of space, not because of a failing disk.
    pub full: bool,
    /// The failed operation and the next step, as text.
    pub cause: String,
}

pub type Listener = Arc<dyn Fn(StoreEvent) + Send + Sync>;

/// Nothing of the batch will be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The backlog is full: the disk is slower than the writers. Try again after the next `Synced`.
    #[error(
        "the store's backlog is full ({waiting_bytes} bytes wait for the disk); nothing was written"
    )]
    Busy { waiting_bytes: usize },
    /// A key is empty or longer than [`KEY_BYTES_MAX`].
    #[error("a key of {bytes} bytes cannot be stored (1 to {KEY_BYTES_MAX}); nothing was written")]
    Key { bytes: usize },
    /// The store has stopped after an error.
    #[error(
        "the store stopped after an error: {0}; nothing is written any more until it is reopened"
    )]
    Failed(String),
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read {space} from the store: {cause}")]
pub struct ReadError {
    pub space: &'static str,
    pub cause: String,
}

pub type Row = (Bytes, Bytes);

/// The disk space of a store's rows, without its journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The files of messages, queues and outboxes, with the deleted rows that are still in them.
    pub backlog_bytes: u64,
    /// The files of all other spaces.
    pub other_bytes: u64,
    /// The average of a message body with its rows in queues and outboxes. `None`: there is no body to measure.
    pub bytes_per_message: Option<u64>,
}

/// Keyed, ordered, durable storage with group commit.
pub trait Store: Send + Sync + 'static {
    /// Accepts a batch without waiting. It is durable when [`Store::synced`] reaches the returned number.
    fn submit(&self, batch: Batch) -> Result<Lsn, SubmitError>;

    /// Like [`Store::submit`], for a caller that tries again: an accepted batch is left empty, a refused one unchanged.
    fn offer(&self, batch: &mut Batch, _urgency: Urgency) -> Result<Lsn, SubmitError> {
        let lsn = self.submit(batch.clone())?;
        batch.clear();
        Ok(lsn)
    }

    /// Makes all accepted batches urgent, because the caller waits for them now.
    fn hurry(&self) {}

    /// Every batch up to this number is durable.
    fn synced(&self) -> Lsn;

    /// `None`: the store has no files, or cannot be measured now.
    fn footprint(&self) -> Option<Footprint> {
        None
    }

    /// Adds a listener for all further events. `Synced` numbers may be skipped, but never repeat.
    fn listen(&self, listener: Listener);

    /// The durable value of a key. Batches above [`Store::synced`] may or may not be visible.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Up to `limit` rows whose key begins with `prefix` and is not below `from`, in key order.
    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, ReadError>;

    /// Passes all rows with this prefix to `each`, in key order and each once, from a single snapshot if the store
    /// supports it. `each` must not call the store. One pass costs a fraction of as many scans.
    ///
    /// # Errors
    /// [`ReadError`] when the engine fails; some rows may have been passed by then.
    fn visit(
        &self,
        space: Space,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        self.visit_range(space, prefix, after_prefix(prefix).as_deref(), each)
    }

    /// Like [`Store::visit`], for the keys from `from` on and below `end`. The disk store reads nothing outside that range, where
    /// millions of deleted rows may lie.
    fn visit_range(
        &self,
        space: Space,
        from: &[u8],
        end: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        let mut from = from.to_vec();
        loop {
            let mut rows = self.scan(space, &[], &from, VISIT_ROWS)?;
            rows.retain(|(key, _)| end.is_none_or(|end| key[..] < *end));
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = [last, &[0][..]].concat();
            rows.iter().for_each(|(key, value)| each(key, value));
        }
    }

    /// Like [`Store::scan`], but returns only the keys, without copying values.
    fn scan_keys(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Bytes>, ReadError>;
}

/// The first key after all keys with this prefix; `None` for a prefix of only 0xFF.
fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xFF)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

fn batch_bytes(batch: &Batch) -> usize {
    let op = |op: &Op| match op {
        Op::Put(_, key, value) => OP_BYTES + key.len() + value.len(),
        Op::Delete(_, key) => OP_BYTES + key.len(),
    };
    batch.iter().map(op).sum()
}

/// Rejects keys on which the engine would panic.
fn check_keys(batch: &Batch) -> Result<(), SubmitError> {
    for op in batch {
        let (Op::Put(_, key, _) | Op::Delete(_, key)) = op;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(SubmitError::Key { bytes: key.len() });
        }
    }
    Ok(())
}
