//! Reaction of the writer to a full or failing disk: free space, wait, reopen the engine, and report a stall.

use std::{io, path::Path, sync::Arc, sync::atomic::Ordering, time::Duration, time::Instant};

use fjall::{AbstractTree, LsmError};

use super::dead_tables::DeadTables;
use super::disk_usage::{self, DiskUsage};
use super::manifest::Lists;
use super::open::{self, Problem};
use super::reclaim::Reclaim;
use super::writer::Writer;
use super::{Engine, Slot, open::OpenError, quarantine};
use crate::{Space, Stall};

/// Interval of free-space checks. Lower: more system calls; higher: clients are refused for longer than needed, and
/// more data arrives that must wait.
pub const SPACE_POLL: Duration = Duration::from_millis(500);

/// Longest pause between attempts to reopen a failed engine. Lower: a broken disk stays busy; higher: clients are
/// refused for longer than needed.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(20);

/// Free space needed before a full engine is reopened: opening needs some.
const REOPEN_BYTES_MIN: u64 = 1024 * 1024;

/// Without a reserve, space is freed below this.
const ROOM_BYTES_MIN: u64 = 2 * 1024 * 1024;

/// Two failures within this time may come from a damaged table, on which every compaction fails.
const FAILURES_APART: Duration = Duration::from_mins(1);

/// Shortest time between complete checks of all tables. Lower: a big store is closed for long.
const CHECK_PAUSE: Duration = Duration::from_mins(10);

/// Written bytes, or else the time, after which the store looks for dead tables.
const SEARCH_AFTER: (u64, Duration) = (8 << 20, Duration::from_secs(2));

/// State of the disk as seen by the writer: free space and consecutive failures.
pub(super) struct Recovery<'a> {
    writer: &'a Writer,
    slot: &'a Arc<Slot>,
    /// Free space is below the reserve.
    low: bool,
    /// The engine failed, and nothing has been written since.
    broken: bool,
    pause: Duration,
    looked: Option<Instant>,
    /// Bytes written since the last check.
    unseen_bytes: u64,
    reserve: u64,
    disk_usage: DiskUsage,
    reclaim: Reclaim,
    dead_tables: DeadTables,
    /// Bytes written since the last search for dead tables, and the time of that search.
    searched: (u64, Instant),
    /// Table lists of the failed engine, until they are restored.
    lists: Option<Lists>,
    /// All batches below this number are in tables; the journals will start there.
    begin: u64,
    /// Time of the last complete check of the tables.
    checked: Option<Instant>,
    /// Time of the last failure other than a full disk.
    failed: Option<Instant>,
}

impl<'a> Recovery<'a> {
    pub(super) fn new(writer: &'a Writer, slot: &'a Arc<Slot>) -> Self {
        let (path, options) = (&writer.path, &writer.options);
        let journal_bytes = slot.read().as_ref().map_or(0, |engine| engine.journal_bytes);
        Self {
            writer,
            slot,
            low: false,
            broken: false,
            pause: RETRY_PAUSE_FIRST,
            looked: None,
            unseen_bytes: 0,
            reserve: disk_usage::reserve_bytes(path, options.reserve_bytes),
            disk_usage: DiskUsage::new(path, options, journal_bytes),
            reclaim: Reclaim::new(),
            dead_tables: DeadTables::default(),
            searched: (0, Instant::now()),
            lists: None,
            begin: 0,
            checked: None,
            failed: None,
        }
    }

    pub(super) fn written(&mut self, bytes: usize) {
        self.disk_usage.wrote(bytes);
        self.unseen_bytes += bytes as u64;
        self.searched.0 += bytes as u64;
        self.pause = RETRY_PAUSE_FIRST;
        if std::mem::take(&mut self.broken) {
            self.looked = None;
            self.low = false;
            if !self.look_at_space() {
                self.writer.resume();
            }
        } else {
            self.look();
        }
    }

    /// Checks the disk when idle and after writes.
    pub(super) fn look(&mut self) {
        if self.writer.is_suspect() {
            self.check_tables();
        }
        self.tend_files();
        self.look_at_space();
    }

    /// Compares the free space with the reserve, every [`SPACE_POLL`] and after many writes. `true` when there is too
    /// little and none could be freed.
    pub(super) fn look_at_space(&mut self) -> bool {
        let is_recent = self.looked.is_some_and(|at| at.elapsed() < SPACE_POLL);
        if is_recent && self.unseen_bytes < self.reserve.max(ROOM_BYTES_MIN) / 8 {
            return self.low;
        }
        self.looked = Some(Instant::now());
        self.unseen_bytes = 0;
        let Some(mut free) = free_bytes(&self.writer.path) else { return self.low };
        let reserve = self.reserve;
        // A stall ends a little above the reserve, so that it does not flap with each table.
        let enough = if self.low { reserve + reserve / 8 } else { reserve };
        let is_short = free < enough.max(ROOM_BYTES_MIN) && free >= REOPEN_BYTES_MIN;
        if is_short && !self.reclaim.is_running() && self.disk_usage.is_worth_trying() {
            self.make_room();
            let before = free;
            free = free_bytes(&self.writer.path).unwrap_or(before);
            tracing::info!(before, free, "the disk is nearly full; made room in the store");
            self.disk_usage.tried(free >= enough && free > before);
        }
        let low = free < enough;
        if low && !self.low {
            let cause = format!(
                "{free} bytes are free on the disk of {}, less than the reserve of {reserve}; what is accepted \
                 already is still written",
                self.writer.path.display()
            );
            self.writer.stall(Stall { full: true, cause });
        } else if self.low && !low {
            self.writer.resume();
        }
        self.low = low;
        low
    }

    /// Drops replaced and deleted rows, and quarantined pieces.
    fn make_room(&mut self) {
        let path = &self.writer.path;
        quarantine::drop_pieces(path);
        while self.drop_dead_tables() {}
        let merged =
            self.with_engine(|_, engine| engine.merge_all(|| free_bytes(path).unwrap_or(0)));
        match merged {
            Some(Ok(number)) => self.begin_journal_at(number),
            Some(Err(error)) => tracing::warn!(%error, "cannot merge the store's tables"),
            None => {}
        }
    }

    /// At closing, moves the recent rows to tables and empties a long journal. The engine would replay all of the journal at
    /// every start, also the rows that are in tables already.
    pub(super) fn checkpoint(&mut self) {
        if self.low || self.broken {
            return;
        }
        if let Err(error) = self.writer.write(self.slot, &Engine::retire_all_packs) {
            tracing::warn!(%error, "the store keeps its packs; earlier releases cannot open it");
            return;
        }
        if !self.disk_usage.is_slow_to_replay() {
            return;
        }
        if let Some(Ok(number)) = self.with_engine(|_, engine| engine.flush()) {
            self.begin_journal_at(number);
        }
    }

    /// Frees the space of deleted rows, and starts a new journal when it is too long for the disk. Both wait until a backup
    /// has copied the rows.
    fn tend_files(&mut self) {
        let writer = self.writer;
        let Some(_no_copy) = writer.copying.tending.try_lock() else { return };
        // The reserve stays free, so that a compaction refuses no client.
        let free = || free_bytes(&writer.path).unwrap_or(0).saturating_sub(self.reserve);
        if self.reclaim.tend(self.slot, free) {
            self.disk_usage.renew_journal();
        }
        if self.reclaim.is_running() {
            return;
        }
        if self.searched.0 >= SEARCH_AFTER.0 || self.searched.1.elapsed() >= SEARCH_AFTER.1 {
            self.searched = (0, Instant::now());
            self.drop_dead_tables();
        }
        let ready = self.with_engine(DiskUsage::tend_journal);
        if let Some(Ok(Some(number))) = ready {
            self.begin_journal_at(number);
        }
    }

    /// One step, while the messages take a third of the disk or more. Returns whether tables were dropped.
    fn drop_dead_tables(&mut self) -> bool {
        let (slot, free) = (self.slot.read(), free_bytes(&self.writer.path).unwrap_or(u64::MAX));
        let Some(engine) = slot.as_ref() else { return false };
        let space = engine.space(Space::Messages);
        if free < REOPEN_BYTES_MIN || free / 2 >= space.tree.disk_space() {
            return false;
        }
        self.dead_tables.drop_some(space).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot drop the tables of deleted messages; the store tries again");
            self.disk_usage.renew_journal(); // restores a list of tables that is half written
            false
        })
    }

    fn with_engine<T>(&mut self, work: impl FnOnce(&mut DiskUsage, &Engine) -> T) -> Option<T> {
        let slot = self.slot.read();
        slot.as_ref().map(|engine| work(&mut self.disk_usage, engine))
    }

    /// Reopens the engine with journals from batch `number` on; earlier batches are in tables.
    fn begin_journal_at(&mut self, number: u64) {
        self.begin = number;
        self.renew(false);
    }

    /// Reads all tables completely and repairs damaged ones.
    fn check_tables(&mut self) {
        if self.may_check() {
            self.renew(true);
        }
    }

    fn may_check(&self) -> bool {
        self.checked.is_none_or(|at| at.elapsed() > CHECK_PAUSE)
    }

    /// Closes and reopens the engine. After a failure the next check finds it missing.
    fn renew(&mut self, whole: bool) {
        let why = match self.reopen(whole) {
            Ok(()) => return,
            Err(Problem::Damage(why)) => why,
            Err(Problem::Stop(error)) => error.to_string(),
        };
        tracing::warn!(why, "the store's engine was closed and cannot be opened yet");
    }

    /// Handles a failed commit; returns when it should be repeated.
    ///
    /// # Errors
    /// The reason why this process cannot continue.
    pub(super) fn after(&mut self, cause: &fjall::Error) -> Result<(), String> {
        let full = is_full(cause) || self.lacks_room();
        if !self.broken || full {
            // The engine prints an error of the operating system in Rust's debug form.
            let cause = io_error(cause).map_or_else(|| cause.to_string(), ToString::to_string);
            let cause = format!(
                "cannot write a batch and sync it: {cause}; it and all that follows wait in memory and are written \
                 when the disk takes them"
            );
            self.writer.stall(Stall { full, cause });
        }
        // The first retry is immediate, as a single flush may have failed. The second time, a damaged table may be
        // the cause.
        let again = std::mem::replace(&mut self.broken, true);
        if again || full {
            self.rest()?;
        }
        let mut whole = !full && (again || self.fails_again()) && self.may_check();
        loop {
            while self.lacks_room() && !self.has_room_in_old_tables() {
                if self.writer.pause(SPACE_POLL) {
                    return Err(closed());
                }
            }
            // A complete check at each attempt would keep a failing disk busy.
            match self.reopen(std::mem::take(&mut whole)) {
                Ok(()) => return Ok(()),
                Err(Problem::Stop(error @ OpenError::Newer { .. })) => {
                    return Err(error.to_string());
                }
                Err(Problem::Damage(why)) => {
                    return Err(format!("damage was found while opening the engine again: {why}"));
                }
                Err(Problem::Stop(error)) => {
                    tracing::warn!(%error, "the engine cannot be opened again yet");
                    self.rest()?;
                }
            }
        }
    }

    fn rest(&mut self) -> Result<(), String> {
        let pause = self.pause;
        self.pause = (pause * 2).min(RETRY_PAUSE_MAX);
        if self.writer.pause(pause) { Err(closed()) } else { Ok(()) }
    }

    fn lacks_room(&self) -> bool {
        free_bytes(&self.writer.path).is_some_and(|free| free < REOPEN_BYTES_MIN)
    }

    /// A compaction may have filled the disk before it failed. Only opening the engine deletes those files.
    fn has_room_in_old_tables(&self) -> bool {
        self.slot.read().as_ref().is_some_and(|engine| engine.unlisted_bytes() >= ROOM_BYTES_MIN)
    }

    fn fails_again(&mut self) -> bool {
        let last = self.failed.replace(Instant::now());
        last.is_some_and(|at| at.elapsed() < FAILURES_APART)
    }

    fn reopen(&mut self, whole: bool) -> Result<(), Problem> {
        self.reclaim.wait(); // before the lock, for which all readers would wait too
        self.writer.copying.must_end.store(true, Ordering::Release);
        let mut slot = self.slot.write();
        self.writer.copying.must_end.store(false, Ordering::Release);
        if let Some(engine) = slot.take() {
            self.lists = Some(engine.close());
        }
        let path = &self.writer.path;
        if let Some(lists) = &self.lists {
            lists.put_back().map_err(|error| {
                Problem::Stop(open::io_error("name the lists of tables in", path, error))
            })?;
            self.lists = None;
        }
        let numbers = self.begin..self.writer.next_number.load(Ordering::Acquire);
        let (engine, report) = open::reopen(path, &self.writer.options, &numbers, whole)?;
        if whole {
            self.checked = Some(Instant::now());
        }
        for loss in report.losses() {
            tracing::error!(loss, "store.lost: acknowledged rows may be missing");
            self.writer.lost(loss);
        }
        // The engine continues from its newest row: numbers of removed batches are reused.
        self.begin = 0;
        self.disk_usage.opened(engine.journal_bytes);
        self.writer.next_number.store(engine.database.seqno(), Ordering::Release);
        *slot = Some(engine);
        Ok(())
    }
}

fn closed() -> String {
    "the store was closed while the disk did not take what was submitted; that is lost, and was never acknowledged"
        .to_owned()
}

/// Whether an error means no space, no quota, or the file size limit.
fn is_full(error: &fjall::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    io_error(error)
        .is_some_and(|it| matches!(it.kind(), StorageFull | QuotaExceeded | FileTooLarge))
}

fn io_error(error: &fjall::Error) -> Option<&io::Error> {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => Some(error),
        _ => None,
    }
}

/// Free bytes for ordinary users on the file system of `path`.
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}
