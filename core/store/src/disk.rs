//! The disk store: the engine fjall behind [`Store`], with one writer thread and group commit.
//!
//! ```text
//!  submit ─▶ backlog ─▶ writer thread: all waiting batches as one fjall batch ─▶ journal + fdatasync ─▶ memtables
//!  (any thread, never waits)                  synced = lsn, listeners ◀──────────┘
//!  get, scan ─▶ fjall, or a view of its rows while fjall is closed, on the reader's own thread
//! ```
//! An idle store syncs an urgent batch at once. Batches that arrive during a sync share the next one. The changes to messages,
//! queues and outboxes are one row of that fjall batch, and are read from memory; see `disk/recent/mod.rs`.
//!
//! # In the directory
//! `LOCK` (the process using the store), `data/` (the engine's files), `data.damaged-<n>` (quarantined files, see
//! [`OpenReport`]), `mending/` (temporary files of a repair, see `disk/repair.rs`), `reserve` (see `disk/reserve.rs`).
//!
//! # When the disk fails
//! Behaviour of fjall 3.1, from its source, and how this store handles it:
//! - A failed journal write (disk full, I/O error) or fdatasync poisons the engine, and the batch fails. Rows reach
//!   the memtables only after the fdatasync, so unsynced rows are never read. A poisoned engine can still be read.
//! - A failed flush or compaction in the background poisons the engine too. The next batch reports `Poisoned`; the
//!   cause is in the log (target `fjall`).
//! - In each case this store *stalls*: it sends [`StoreEvent::Stalled`](crate::StoreEvent), acknowledges nothing and
//!   keeps the submitted batches. It closes the engine, and waits until the disk takes writes ([`SPACE_POLL`]). Then it
//!   cuts the journal back to the last synced batch: the kernel may show pages it could not write, and the engine
//!   writes its buffer when it closes. It opens the engine again and repeats the batch, with pauses up to
//!   [`RETRY_PAUSE_MAX`]. Synced data is never touched.
//! - The engine cannot open without writing. A store on a disk that takes no writes therefore starts in that stall.
//!   Reading never needs the engine, see `disk/view.rs`.
//! - Below [`Options::reserve_bytes`] of free space the store stalls before anything has failed. It still writes: the
//!   reserve is for rows that free space (deletes, cursors) and for the engine's own tables.
//! - An irreparable error while reopening (a newer format, a store beyond repair) ends in
//!   [`StoreEvent::Failed`](crate::StoreEvent); the next start of the process quarantines the store.
//! - When flushes are far behind, the engine blocks its caller after a commit, in a loop that ignores the poison.
//!   This store checks first and waits itself, so that loop is never entered.
//! - Table blocks are verified when they are read, not at the start. A damaged block fails the reads of its rows, or
//!   a compaction, which poisons the engine. Then `disk/search.rs` finds the table, which is rewritten
//!   without the unreadable parts.
//!
//! `disk/disk_usage.rs` keeps the files in proportion to the disk, and `disk/reclaim.rs` frees the space of delivered backlogs.

mod archive;
mod backlog;
mod bad_sectors;
mod copy;
mod dead_tables;
mod disk_usage;
mod filler_block;
mod flushes;
mod footprint;
pub mod journal;
mod journals;
mod manifest;
mod open;
mod original;
pub mod private;
mod quarantine;
mod recent;
mod reclaim;
mod recovery;
mod repair;
mod report;
mod reserve;
mod search;
mod table_repair;
mod view;
mod writer;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::Duration,
};

use bytes::Bytes;
use fjall::{Database, Keyspace, KvPair, LsmError, OwnedWriteBatch, PersistMode};
use outpost_flow::Histogram;
use parking_lot::RecursiveRwLock;

pub use self::copy::{CopyError, Receipt};
pub use self::disk_usage::{JOURNAL_SHARE, RESERVE_SHARE_MAX, own_bytes};
pub use self::open::OpenError;
pub use self::quarantine::{pieces_with_rows, whole_stores};
pub use self::recent::{Unpacked, unpack};
pub use self::recovery::{RETRY_PAUSE_MAX, SPACE_POLL};
pub use self::report::{Cut, OpenReport, Quarantine, Repaired};
pub use self::reserve::held_bytes;
use self::{manifest::Lists, recent::Recent, view::View, writer::Writer};
use crate::{
    BACKLOG_BYTES_DEFAULT, Batch, Footprint, Listener, Lsn, ReadError, Row, Space, Stall, Store,
    SubmitError, Urgency, after_prefix,
};

/// A value of this size has a block of its own in the engine.
const SHARED_VALUE_BYTES: usize = 256 << 10;

/// The engine's key spaces, whose folders are numbered from 1: those of [`Space::ALL`], and one for packs.
pub const KEYSPACE_COUNT: usize = Space::ALL.len() + 1;

pub const RESERVE_BYTES_DEFAULT: u64 = 16 * 1024 * 1024;

/// Repairs that [`DiskStore::read_repaired`] waits for. Lower: a start fails on a store with more damaged tables.
const AWAITED_REPAIRS_MAX: usize = 64;

/// Interval of checks while flushes are behind.
const FLUSH_POLL: Duration = Duration::from_millis(2);

/// Longest wait for a poisoned engine at closing. A healthy engine is awaited without a limit, as its backlog is
/// bounded.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The defaults suit a small edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Bytes accepted but not synced before a submit returns busy, see [`BACKLOG_BYTES_DEFAULT`]. An empty backlog
    /// accepts one batch of any size.
    pub backlog_bytes_max: usize,
    /// Bytes that share one sync (a single batch may be larger). Lower: bursts need more syncs; higher: the first
    /// batch waits longer for its acknowledgement, and memtables exceed their limit by as much.
    pub group_bytes_max: usize,
    /// Shortest time from the start of one sync to the next, unless a whole group waits. Zero, the default, still groups
    /// batches that arrive during a sync; higher: fewer writes to a flash card, more latency.
    pub sync_interval: Duration,
    /// Cache for table blocks. Lower: old rows are read from disk; higher: more resident memory.
    pub cache_bytes: u64,
    /// Size of a memtable, per space; the engine may hold up to five when flushes are slow. Lower: many small tables
    /// to compact; higher: more resident memory. Fixed at creation. Recent rows may take six times this size.
    pub memtable_bytes: u64,
    /// Open table files. Lower: files are reopened often; higher: the process's limit may be exhausted.
    pub files_max: usize,
    /// Threads for flushes and compactions. With one, a flush waits for a running compaction and writers may stall. With
    /// two, the engine's first thread spins during each compaction: it hands further compactions back until a thread is free.
    pub workers: usize,
    /// Quarantined directories to keep; the oldest is deleted when there is a new one. Zero: no evidence remains;
    /// higher: more disk space.
    pub quarantines_max: usize,
    /// Free bytes of the file system below which the store stalls ([`StoreEvent::Stalled`](crate::StoreEvent)).
    /// Lower: deliveries, whose completion also writes rows, may stop on a full disk; higher: more unused space.
    /// Zero: only failed writes stall the store.
    pub reserve_bytes: u64,
    /// Journal size above which its rows are moved to tables and a new journal begins. Lower: more frequent pauses of
    /// some milliseconds; higher: more disk space for rows stored twice. `None`: one part in [`JOURNAL_SHARE`] of the
    /// file system. The engine itself starts a new journal above 64 MB.
    pub journal_bytes_max: Option<u64>,
    /// Read every table completely when opening. Otherwise damaged rows are found when they are read.
    pub check_tables: bool,
    /// Seed for the store id, for tests; `None`: random.
    pub store_id_seed: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            backlog_bytes_max: BACKLOG_BYTES_DEFAULT,
            group_bytes_max: 1024 * 1024,
            sync_interval: Duration::ZERO,
            cache_bytes: 1024 * 1024,
            memtable_bytes: 1024 * 1024,
            files_max: 64,
            workers: 3,
            quarantines_max: 4,
            reserve_bytes: RESERVE_BYTES_DEFAULT,
            journal_bytes_max: None,
            check_tables: false,
            store_id_seed: None,
        }
    }
}

/// Dropping the store syncs all submitted batches and releases the directory.
pub struct DiskStore {
    engine: Arc<Slot>,
    writer: Arc<Writer>,
    thread: Option<JoinHandle<()>>,
    path: PathBuf,
    store_id: u64,
    report: OpenReport,
    /// Dropped last: the next process must find the directory unused.
    _lock: open::Lock,
}

/// Shared by readers. The writer locks it only to exchange its content. A reader does not wait for a writer that waits itself,
/// so that a stop can find out why that writer is stuck.
type Slot = RecursiveRwLock<Reader>;

enum Reader {
    Open(Box<Engine>),
    /// While the engine is reopened, and as long as the disk takes no writes.
    Closed(Box<View>),
}

/// The open database and its key spaces, in the order of [`Space::ALL`], followed by the one for packs.
struct Engine {
    // Dropped first: its threads end with it.
    database: Database,
    spaces: Spaces,
    recent: Recent,
    flushes: flushes::Flushes,
    /// Size of its journals when it was opened.
    journal_bytes: u64,
}

/// The key spaces. Their folders name the engine's last table lists once they are dropped.
struct Spaces(Vec<Keyspace>);

impl DiskStore {
    /// Creates a missing store and quarantines one beyond repair. Blocks. An error leaves the rows
    /// unchanged. On a disk that takes no writes, the store can be read and has a [`DiskStore::stall`].
    pub fn open(path: impl AsRef<Path>, options: Options) -> Result<Self, OpenError> {
        let path = path.as_ref().to_owned();
        let opened = open::open(&path, &options)?;
        let writer = Arc::new(Writer::new(path.clone(), options, &opened));
        opened.stall.into_iter().for_each(|stall| writer.stall(stall));
        let engine = Arc::new(Slot::new(opened.reader));
        let thread = {
            let writer = writer.clone();
            let engine = Arc::clone(&engine);
            let builder = std::thread::Builder::new().name("store".into());
            let spawned = builder.spawn(move || writer.run(&engine));
            spawned.map_err(|source| OpenError::Thread { path: path.clone(), source })?
        };
        let store_id = opened.store_id;
        let report = opened.report;
        Ok(Self {
            engine,
            writer,
            thread: Some(thread),
            path,
            store_id,
            report,
            _lock: opened.lock,
        })
    }

    /// The id of the store. It changes whenever acknowledged rows may have been lost: a peer's knowledge of another
    /// id does not apply to this store.
    pub fn store_id(&self) -> u64 {
        self.store_id
    }

    /// Waits until all submitted batches are durable and the listeners were informed, also through stalls. For tools
    /// and tests; must not be called by a listener.
    ///
    /// # Errors
    /// [`SubmitError::Failed`] when the store stops before that.
    pub fn sync_all(&self) -> Result<Lsn, SubmitError> {
        self.writer.wait_until_notified(true)
    }

    /// Like [`DiskStore::sync_all`], but does not wait for a full or failing disk.
    ///
    /// # Errors
    /// [`SubmitError::Failed`] when the store stalls or stops before that.
    pub fn sync_unless_stalled(&self) -> Result<Lsn, SubmitError> {
        self.writer.wait_until_notified(false)
    }

    /// Repeats `read` after each repair that its failure causes. For the start of a part, because this waits for the repairs.
    ///
    /// # Errors
    /// The last error of `read`.
    pub fn read_repaired<T, E>(&self, mut read: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let suspicion = &self.writer.suspicion;
        for _ in 0..AWAITED_REPAIRS_MAX {
            let before = suspicion.repairs();
            match read() {
                Err(_) if suspicion.wait_for_repair(before) => {}
                result => return result,
            }
        }
        read()
    }

    /// The current stall, if any. Listeners get later changes.
    pub fn stall(&self) -> Option<Stall> {
        self.writer.stalled()
    }

    /// For reports: the current stall, or a disk that does not return from a write. Such a disk gives no error, so the store
    /// still accepts batches.
    pub fn stall_or_hang(&self) -> Option<Stall> {
        /// A slow card completes a sync within this time.
        const HANGS_AFTER: Duration = Duration::from_secs(10);
        let hang = || Stall {
            full: false,
            cause: format!(
                "the disk has not completed a write for over {} s; acknowledgements wait for it",
                HANGS_AFTER.as_secs()
            ),
        };
        self.stall().or_else(|| self.writer.hangs_for(HANGS_AFTER).then(hang))
    }

    /// Like [`DiskStore::stall`], without a lock.
    pub fn is_stalled(&self) -> bool {
        self.writer.is_stalled.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The time that each group commit took, retries included.
    pub fn sync_times(&self) -> Histogram {
        self.writer.sync_times.lock().clone()
    }

    /// Stalls since the store was opened.
    pub fn stalls(&self) -> u64 {
        self.writer.stalls()
    }

    /// Commits that were slowed down for a compaction, since the store was opened.
    pub fn delayed_commits(&self) -> u64 {
        self.writer.delayed.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Free bytes of its file system for ordinary users; `None` when unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        recovery::free_bytes(&self.path)
    }

    /// Acknowledged data that is lost, found at opening or since.
    pub fn losses(&self) -> Vec<String> {
        let mut losses = self.report.losses();
        losses.extend(self.writer.losses());
        losses.extend(self.writer.skipped.losses());
        losses
    }

    pub fn report(&self) -> &OpenReport {
        &self.report
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Bytes accepted and not yet synced.
    pub fn backlog_bytes(&self) -> usize {
        self.writer.waiting_bytes()
    }

    /// Bytes on disk without quarantined files. The journal counts with its reserved 64 MiB, mostly a hole in the
    /// file.
    pub fn disk_bytes(&self) -> Result<u64, ReadError> {
        let fail = |cause: String| ReadError { space: "all", cause };
        let engine = self.engine.read();
        let engine = engine.as_ref().ok_or_else(|| fail(CLOSED.to_owned()))?;
        engine.database.disk_space().map_err(|cause| fail(cause.to_string()))
    }
}

impl DiskStore {
    /// Passes up to `limit` rows with this prefix to `take`, from key `from` on.
    fn walk(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        take: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        self.walk_range(space, prefix.max(from), after_prefix(prefix).as_deref(), limit, take)
    }

    fn walk_range(
        &self,
        space: Space,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
        take: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let reader = self.engine.read();
        // A snapshot hides later batches. It may still see the beginning of one; see `last_changes`.
        match &*reader {
            Reader::Open(engine) => {
                self.pass(space, start, engine.rows(space, start, end, limit), take)
            }
            Reader::Closed(view) => {
                self.pass(space, start, view.rows(space, start, end, limit), take)
            }
        }
    }

    /// Passes rows from the key `start` on to `take`.
    fn pass(
        &self,
        space: Space,
        start: &[u8],
        rows: impl Iterator<Item = fjall::Result<KvPair>>,
        take: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        let mut last = None;
        for row in rows {
            let (key, value) = row.map_err(|cause| {
                self.read_error(space, last.as_deref().unwrap_or(start), &cause)
            })?;
            take(&key, &value);
            last = Some(key);
        }
        Ok(())
    }

    /// The read has failed at `key`, or behind it.
    fn read_error(&self, space: Space, key: &[u8], cause: &fjall::Error) -> ReadError {
        let is_suspect = match cause {
            // Rows the disk cannot deliver now may be lost for good; other errors concern the process.
            fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => {
                bad_sectors::is_medium_error(error)
            }
            _ => true, // the disk delivered something that is no row
        };
        if is_suspect {
            self.writer.suspect(space, key);
        }
        ReadError { space: space.name(), cause: cause.to_string() }
    }
}

impl Store for DiskStore {
    fn submit(&self, mut batch: Batch) -> Result<Lsn, SubmitError> {
        self.writer.submit(&mut batch, Urgency::Now)
    }

    fn offer(&self, batch: &mut Batch, urgency: Urgency) -> Result<Lsn, SubmitError> {
        self.writer.submit(batch, urgency)
    }

    fn hurry(&self) {
        self.writer.hurry();
    }

    fn synced(&self) -> Lsn {
        self.writer.synced()
    }

    fn footprint(&self) -> Option<Footprint> {
        self.engine.read().as_ref().map(Engine::footprint)
    }

    fn listen(&self, listener: Listener) {
        self.writer.listen(listener);
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if key.is_empty() {
            return Ok(None); // the engine has no empty keys, and would panic on one
        }
        let value = match &*self.engine.read() {
            Reader::Open(engine) => match engine.recent.value(space, key) {
                None => engine.space(space).get(key),
                recent => return Ok(recent),
            },
            Reader::Closed(view) => view.get(space, key),
        };
        let value = value.map_err(|cause| self.read_error(space, key, &cause))?;
        // A large value shares the engine's memory. A small one could keep its whole block alive.
        Ok(value.map(|value| match value.len() {
            ..SHARED_VALUE_BYTES => Bytes::copy_from_slice(&value),
            _ => Bytes::from_owner(value),
        }))
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, ReadError> {
        let mut rows = Vec::new();
        self.walk(space, prefix, from, limit, &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        })?;
        Ok(rows)
    }

    fn visit_range(
        &self,
        space: Space,
        from: &[u8],
        end: Option<&[u8]>,
        each: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), ReadError> {
        self.walk_range(space, from, end, usize::MAX, each)
    }

    fn scan_keys(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let mut keys = Vec::new();
        self.walk(space, prefix, from, limit, &mut |key, _| {
            keys.push(Bytes::copy_from_slice(key))
        })?;
        Ok(keys)
    }
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.writer.close();
        let Some(thread) = self.thread.take() else { return };
        if self.writer.wait_until_done(&self.engine) {
            if thread.join().is_err() {
                tracing::error!(path = %self.path.display(), "the store's writer thread panicked while closing");
            }
            let reader =
                std::mem::replace(&mut *self.engine.write(), Reader::Closed(Box::default()));
            // Without an engine, the journal may end in a batch that was never synced.
            if let Reader::Open(engine) = reader {
                drop(engine);
                open::note_end(&self.path);
            }
        } else {
            tracing::error!(path = %self.path.display(), "the store's engine failed and still blocks its writer");
        }
    }
}

impl Reader {
    /// The engine, while it is open.
    fn as_ref(&self) -> Option<&Engine> {
        match self {
            Self::Open(engine) => Some(engine),
            Self::Closed(_) => None,
        }
    }

    /// Leaves a view in the place of an open engine, and returns the rest of that engine.
    fn take(&mut self) -> Option<(Database, Spaces)> {
        let (rest, view) = match std::mem::replace(self, Self::Closed(Box::default())) {
            Self::Closed(view) => (None, view),
            Self::Open(engine) => {
                let Engine { database, spaces, recent, .. } = *engine;
                let view = Box::new(View::of(&spaces.0, recent));
                (Some((database, spaces)), view)
            }
        };
        *self = Self::Closed(view);
        rest
    }
}

impl Engine {
    fn space(&self, space: Space) -> &Keyspace {
        &self.spaces.0[space as usize]
    }

    /// An empty batch that is synced at its commit.
    fn batch(&self) -> OwnedWriteBatch {
        self.database.batch().durability(Some(PersistMode::SyncData))
    }

    /// Waits for work of the engine's threads. Fails when they have failed.
    #[expect(clippy::disallowed_methods, reason = "the engine tells nobody when a flush is done")]
    fn wait_until(&self, is_done: &dyn Fn() -> bool) -> fjall::Result<()> {
        while !is_done() {
            self.database.persist(PersistMode::Buffer)?;
            std::thread::sleep(FLUSH_POLL);
        }
        Ok(())
    }
}

impl Drop for Spaces {
    fn drop(&mut self) {
        if let Err(error) = Lists::of(&self.0).put_back() {
            tracing::error!(%error, "cannot restore the engine's last table lists");
        }
    }
}

/// The error of a question that only the engine can answer.
const CLOSED: &str = "its engine is closed until the disk takes writes; try again later";

#[cfg(test)]
mod tests;
