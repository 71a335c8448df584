//! The writer thread: a bounded backlog, group commit, and stalls when the disk fails or is full.

use std::{
    collections::HashSet,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use fjall::PersistMode;
use outpost_flow::Histogram;
use parking_lot::{Condvar, Mutex};

use super::backlog::{Group, Waiting};
use super::copy::Copying;
use super::open::Opened;
use super::recovery::Recovery;
use super::search::Suspicion;
use super::view::Skipped;
use super::{CLOSE_TIMEOUT, Engine, Options, Slot};
use crate::changes::Tap;
use crate::{
    Batch, Listener, Lsn, Op, Space, Stall, StoreEvent, SubmitError, Urgency, batch_bytes,
    check_keys,
};

/// Losses remembered by name; the log has all of them.
const LOSSES_MAX: usize = 64;

/// Shortest time from the start of one sync to the next, for each change in the first. A sync costs as much CPU as hundreds of
/// changes, and writes whole blocks. So a fast disk under a heavy load gets fewer and larger syncs, while a load below 125,000
/// changes a second never waits.
const SPACING_PER_CHANGE: Duration = Duration::from_micros(8);

/// Longest such spacing. Lower: more CPU for a message under a heavy load; higher: later acknowledgements.
const SPACING_MAX: Duration = Duration::from_millis(2);

/// Shared by submitters and the writer thread.
pub(super) struct Writer {
    backlog: Mutex<Backlog>,
    /// There are waiting batches, or the store is closing.
    wake: Condvar,
    /// A group was completed, or the thread has ended.
    progress: Condvar,
    synced: AtomicU64,
    listeners: Mutex<Vec<Listener>>,
    pub(super) tap: Mutex<Option<Weak<Tap>>>,
    pub(super) options: Options,
    pub(super) path: PathBuf,
    /// The engine's number for the next batch: all earlier ones are synced.
    pub(super) next_number: AtomicU64,
    stalls: AtomicU64,
    pub(super) is_stalled: AtomicBool,
    pub(super) delayed: AtomicU64,
    pub(super) sync_times: Mutex<Histogram>,
    /// A read has failed since the last look at `suspicion`.
    suspect: AtomicBool,
    pub(super) suspicion: Suspicion,
    pub(super) skipped: Arc<Skipped>,
    /// The last batch that deletes a message, and so can free space.
    last_freeing: AtomicU64,
    /// Losses found since the store was opened.
    losses: Mutex<Vec<String>>,
    pub(super) copying: Copying,
    /// Close without any work on the files.
    #[cfg(test)]
    pub(super) crashes: AtomicBool,
}

#[derive(Default)]
struct Backlog {
    waiting: Waiting,
    /// When the first of the waiting batches has come.
    since: Option<Instant>,
    /// When the thread has begun its present work.
    busy_since: Option<Instant>,
    /// Bytes in `waiting` and in the group being synced.
    bytes: usize,
    /// The last number assigned.
    last: u64,
    /// The last number reported to the listeners.
    notified: u64,
    closing: bool,
    done: bool,
    stalled: Option<Stall>,
    failed: Option<String>,
}

enum Next {
    Group(Group),
    Look,
    Closed,
}

impl Writer {
    pub(super) fn new(path: PathBuf, options: Options, opened: &Opened) -> Self {
        let engine = opened.reader.as_ref();
        Self {
            path,
            next_number: AtomicU64::new(engine.map_or(u64::MAX, |it| it.database.seqno())),
            stalls: AtomicU64::new(0),
            is_stalled: AtomicBool::new(false),
            delayed: AtomicU64::new(0),
            sync_times: Mutex::default(),
            suspect: AtomicBool::new(false),
            suspicion: Suspicion::default(),
            skipped: Arc::clone(&opened.skipped),
            last_freeing: AtomicU64::new(0),
            losses: Mutex::default(),
            copying: Copying::default(),
            #[cfg(test)]
            crashes: AtomicBool::new(false),
            backlog: Mutex::default(),
            wake: Condvar::new(),
            progress: Condvar::new(),
            synced: AtomicU64::new(0),
            listeners: Mutex::default(),
            tap: Mutex::default(),
            options,
        }
    }

    pub(super) fn submit(&self, batch: &mut Batch, urgency: Urgency) -> Result<Lsn, SubmitError> {
        check_keys(batch)?;
        let bytes = batch_bytes(batch);
        let frees = batch.iter().any(|op| matches!(op, Op::Delete(Space::Messages, _)));
        let mut backlog = self.backlog.lock();
        if let Some(why) = &backlog.failed {
            return Err(SubmitError::Failed(why.clone()));
        }
        let bytes_max = self.options.backlog_bytes_max;
        if backlog.stalled.is_some() && backlog.bytes + bytes > bytes_max / 4 {
            backlog.bytes -= backlog.waiting.merge(bytes_max / 8);
        }
        if backlog.bytes > 0 && backlog.bytes + bytes > bytes_max {
            return Err(SubmitError::Busy { waiting_bytes: backlog.bytes });
        }
        backlog.bytes += bytes;
        backlog.last += 1;
        if frees {
            self.last_freeing.store(backlog.last, Ordering::Relaxed);
        }
        if backlog.waiting.is_empty() {
            backlog.since = Some(Instant::now());
        }
        let is_news = backlog.waiting.push(std::mem::take(batch), bytes, urgency)
            || backlog.bytes >= self.options.group_bytes_max;
        let lsn = Lsn(backlog.last);
        drop(backlog);
        if is_news {
            self.wake.notify_one();
        }
        Ok(lsn)
    }

    pub(super) fn hurry(&self) {
        if self.backlog.lock().waiting.raise(Urgency::Now) {
            self.wake.notify_one();
        }
    }

    pub(super) fn synced(&self) -> Lsn {
        Lsn(self.synced.load(Ordering::Acquire))
    }

    pub(super) fn last_accepted(&self) -> Lsn {
        Lsn(self.backlog.lock().last)
    }

    pub(super) fn listen(&self, listener: Listener) {
        self.listeners.lock().push(listener);
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.backlog.lock().bytes
    }

    pub(super) fn stalled(&self) -> Option<Stall> {
        self.backlog.lock().stalled.clone()
    }

    /// Whether batches wait, and the thread has been in one piece of work for this time.
    pub(super) fn hangs_for(&self, time: Duration) -> bool {
        let backlog = self.backlog.lock();
        let is_waited_for = backlog.bytes > 0 && !backlog.done;
        is_waited_for && backlog.busy_since.is_some_and(|since| since.elapsed() >= time)
    }

    pub(super) fn stalls(&self) -> u64 {
        self.stalls.load(Ordering::Relaxed)
    }

    pub(super) fn last_freeing(&self) -> Lsn {
        Lsn(self.last_freeing.load(Ordering::Relaxed))
    }

    /// Requests the search for a damaged table at this key.
    pub(super) fn suspect(&self, space: Space, key: &[u8]) {
        self.suspicion.raise(space, key);
        if !self.suspect.swap(true, Ordering::Relaxed) {
            self.wake.notify_one();
        }
    }

    pub(super) fn lost(&self, loss: String) {
        let mut losses = self.losses.lock();
        if losses.len() < LOSSES_MAX {
            losses.push(loss);
        }
    }

    pub(super) fn losses(&self) -> Vec<String> {
        self.losses.lock().clone()
    }

    pub(super) fn wait_until_notified(&self, through_stalls: bool) -> Result<Lsn, SubmitError> {
        self.hurry();
        let mut backlog = self.backlog.lock();
        let last = backlog.last;
        while backlog.notified < last {
            if let Some(why) = backlog.failed.as_ref().filter(|_| backlog.done) {
                return Err(SubmitError::Failed(why.clone()));
            }
            if let Some(stall) = backlog.stalled.as_ref().filter(|_| !through_stalls) {
                return Err(SubmitError::Failed(stall.cause.clone()));
            }
            self.progress.wait(&mut backlog);
        }
        Ok(Lsn(last))
    }

    pub(super) fn close(&self) {
        self.backlog.lock().closing = true;
        self.wake.notify_one();
    }

    /// Waits for the thread to end; `false` when a failed engine blocks it for too long.
    pub(super) fn wait_until_done(&self, slot: &Slot) -> bool {
        let mut backlog = self.backlog.lock();
        while !backlog.done {
            let timeout = self.progress.wait_for(&mut backlog, CLOSE_TIMEOUT).timed_out();
            if timeout && !backlog.done && is_poisoned(slot) == Some(true) {
                return false;
            }
        }
        true
    }

    /// The thread: runs until the store is closed and drained, or has failed.
    pub(super) fn run(&self, slot: &Arc<Slot>) {
        let mut recovery = Recovery::new(self, slot);
        recovery.look_at_space();
        let mut earliest = Instant::now();
        loop {
            let next = self.next_group(earliest, recovery.look_after());
            self.backlog.lock().busy_since = Some(Instant::now());
            let group = match next {
                Next::Group(group) => group,
                Next::Look => {
                    if is_poisoned(slot) == Some(false) {
                        recovery.look();
                    } else if let Err(why) = recovery.after(&fjall::Error::Poisoned) {
                        return self.fail(&why);
                    } else {
                        recovery.written(0);
                    }
                    continue;
                }
                Next::Closed => break,
            };
            let began = Instant::now();
            while let Err(cause) = self.commit(slot, &group) {
                if let Err(why) = recovery.after(&cause) {
                    return self.fail(&why);
                }
            }
            self.sync_times.lock().record(began.elapsed().as_micros() as u64, 1);
            self.publish(&group);
            earliest = began + spacing(group.changes).max(self.options.sync_interval);
            recovery.written(group.bytes);
        }
        #[cfg(test)]
        if self.crashes.load(Ordering::Acquire) {
            return self.leave(None);
        }
        recovery.checkpoint();
        self.leave(None);
    }

    /// Waits for `time`, or until the store closes; `true` when it does.
    pub(super) fn pause(&self, time: Duration) -> bool {
        let until = Instant::now() + time;
        let mut backlog = self.backlog.lock();
        while !backlog.closing && !self.wake.wait_until(&mut backlog, until).timed_out() {}
        backlog.closing
    }

    pub(super) fn stall(&self, stall: Stall) {
        tracing::error!(full = stall.full, cause = stall.cause, "the store stalls");
        let is_new = !self.is_stalled.swap(true, Ordering::Relaxed);
        self.backlog.lock().stalled = Some(stall.clone());
        self.stalls.fetch_add(u64::from(is_new), Ordering::Relaxed);
        self.progress.notify_all();
        self.notify(&StoreEvent::Stalled(stall));
    }

    pub(super) fn resume(&self) {
        tracing::warn!("the store writes again; nothing that was acknowledged is missing");
        self.backlog.lock().stalled = None;
        self.is_stalled.store(false, Ordering::Relaxed);
        self.notify(&StoreEvent::Resumed);
    }

    fn commit(&self, slot: &Slot, group: &Group) -> Result<(), fjall::Error> {
        self.write(slot, &|engine| commit(engine, group, &self.delayed))
    }

    /// Runs work that commits batches of the engine.
    pub(super) fn write(
        &self,
        slot: &Slot,
        work: &dyn Fn(&Engine) -> fjall::Result<()>,
    ) -> Result<(), fjall::Error> {
        let engine = slot.read();
        let Some(engine) = engine.as_ref() else { return Err(fjall::Error::Poisoned) };
        let _committing = self.copying.commit.lock();
        // The engine asserts on its own locks; a panic here must not look like a slow disk.
        catch_unwind(AssertUnwindSafe(|| work(engine))).unwrap_or(Err(fjall::Error::Poisoned))?;
        self.next_number.store(engine.database.seqno(), Ordering::Release);
        Ok(())
    }

    /// Waits for batches. Unless they fill a group, more are gathered until `earliest`, and while their urgency allows.
    fn next_group(&self, earliest: Instant, look_after: Duration) -> Next {
        let look_at = Instant::now() + look_after;
        let mut backlog = self.backlog.lock();
        backlog.busy_since = None;
        loop {
            let mut until = look_at;
            let now = Instant::now();
            if !backlog.waiting.is_empty() {
                let wait = backlog.waiting.wait();
                let due = earliest.max(backlog.since.unwrap_or(now) + wait);
                if backlog.closing || backlog.bytes >= self.options.group_bytes_max || due <= now {
                    return Next::Group(backlog.waiting.take(self.options.group_bytes_max));
                }
                until = until.min(due);
            } else if backlog.closing {
                return Next::Closed;
            }
            if self.suspect.swap(false, Ordering::Relaxed) || look_at <= now {
                return Next::Look;
            }
            self.wake.wait_until(&mut backlog, until);
        }
    }

    fn publish(&self, group: &Group) {
        self.backlog.lock().bytes -= group.bytes;
        let synced = self.synced.fetch_add(group.count, Ordering::AcqRel) + group.count;
        self.notify(&StoreEvent::Synced(Lsn(synced)));
        // After the listeners, so that no acknowledgement waits for the copy.
        let tap = self.tap.lock().as_ref().and_then(Weak::upgrade);
        if let Some(tap) = tap {
            tap(Lsn(synced), &group.batches);
        }
        self.backlog.lock().notified = synced;
        self.progress.notify_all();
    }

    fn fail(&self, why: &str) {
        tracing::error!(
            why,
            "the store stopped; nothing is acknowledged from it until it is reopened"
        );
        self.backlog.lock().failed = Some(why.into());
        self.notify(&StoreEvent::Failed(why.into()));
        self.leave(Some(why));
    }

    fn leave(&self, failed: Option<&str>) {
        let mut backlog = self.backlog.lock();
        backlog.done = true;
        backlog.failed.get_or_insert_with(|| failed.unwrap_or("the store was closed").into());
        backlog.waiting = Waiting::default();
        self.progress.notify_all();
    }

    fn notify(&self, event: &StoreEvent) {
        let listeners = self.listeners.lock().clone(); // a listener may add another
        for listener in listeners {
            if catch_unwind(AssertUnwindSafe(|| listener(event.clone()))).is_err() {
                tracing::error!(?event, "a listener of the store panicked");
            }
        }
    }
}

/// Whether a thread of the engine has failed. `None`: the engine is closed.
fn is_poisoned(slot: &Slot) -> Option<bool> {
    let reader = slot.read();
    reader.as_ref().map(|engine| engine.database.persist(PersistMode::Buffer).is_err())
}

/// Shortest time from the start of a sync with so many changes to the start of the next.
fn spacing(changes: usize) -> Duration {
    SPACING_PER_CHANGE.saturating_mul(changes.try_into().unwrap_or(u32::MAX)).min(SPACING_MAX)
}

/// Writes a group as one engine batch and syncs it. After an error none of it is readable.
fn commit(engine: &Engine, group: &Group, delayed: &AtomicU64) -> fjall::Result<()> {
    engine.tend_flushes()?;
    engine.tend_packs(group.changes)?;
    engine.wait_for_flushes(group.changes, delayed)?;
    let mut batch = engine.batch();
    let packed = engine.pack(&group.batches, &mut batch);
    for op in last_changes(group.batches.iter().flatten().filter(|op| !packed.covers(op))) {
        let (Op::Put(space, key, _) | Op::Delete(space, key)) = op;
        match op {
            Op::Put(_, _, value) => {
                batch.insert(engine.space(*space), key.as_ref(), value.as_ref());
            }
            Op::Delete(..) => batch.remove(engine.space(*space), key.as_ref()),
        }
    }
    engine.commit_with(batch, packed.pack())
}

/// The last change of each key, since all rows of an engine batch have one sequence number.
///
/// A flush that ends meanwhile exposes the applied part of a batch, even to snapshots. So message bodies come first, and other
/// rows keep their order: the reader of a queue finds neither a gap nor a row without its body.
fn last_changes<'a>(
    changes: impl DoubleEndedIterator<Item = &'a Op>,
) -> impl Iterator<Item = &'a Op> {
    let mut seen = HashSet::new();
    let newest_first = changes.rev();
    let (bodies, rows): (Vec<_>, Vec<_>) = newest_first
        .filter(|&(Op::Put(space, key, _) | Op::Delete(space, key))| {
            seen.insert((*space, &key[..]))
        })
        .partition(|op| matches!(op, Op::Put(Space::Messages, ..)));
    bodies.into_iter().chain(rows.into_iter().rev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_groups_delay_the_next_sync_and_by_two_milliseconds_at_most() {
        let spacings = [0, 4, 100, 250, usize::MAX].map(|changes| spacing(changes).as_micros());
        assert_eq!(spacings, [0, 32, 800, 2_000, 2_000]);
    }
}
