//! The memory that one I/O thread shares with its data thread. A lock is held only to exchange or append a buffer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::task::ArcWake;
use outpost_actors::io_queue::{Batch, ToShard, ToWorker};
use parking_lot::Mutex;

use super::list::ThreadStats;
use crate::mqtt::io_worker::reactor::WorkFlag;
use crate::mqtt::listen::Listening;
use crate::mqtt::listen::handshake::Accepted;

/// Input of one thread that waits for the shard; above it the thread stops reading. Lower: the thread is idle while the
/// shard has a long turn; higher: longer turns, and more memory while the shard is behind.
const QUEUED_INPUT_BYTES_MAX: usize = 1 << 20;

/// Work for an I/O thread besides batches. The limit of pending connections bounds the number.
pub(super) enum Task {
    Serve(Accepted, Arc<Listening>),
    ReleaseMemory,
    /// For tests only.
    Run(Box<dyn FnOnce() + Send>),
    Stop,
}

pub(super) struct Mailbox {
    pub stats: Arc<ThreadStats>,
    /// The cause, when the thread has ended by itself.
    pub failure: OnceLock<String>,
    /// Wakes the I/O thread.
    pub for_worker: Arc<WorkFlag>,
    for_shard: Arc<WorkFlag>,
    tasks: Mutex<Vec<Task>>,
    to_worker: Mutex<Batch<ToWorker>>,
    to_shard: Mutex<Batch<ToShard>>,
    /// Both change under the lock of `to_shard`, and are read without it.
    has_input: AtomicBool,
    is_full: AtomicBool,
}

impl Mailbox {
    pub fn new(
        stats: Arc<ThreadStats>,
        for_worker: Arc<WorkFlag>,
        for_shard: Arc<WorkFlag>,
    ) -> Arc<Self> {
        Arc::new(Self {
            stats,
            failure: OnceLock::new(),
            for_worker,
            for_shard,
            tasks: Mutex::default(),
            to_worker: Mutex::default(),
            to_shard: Mutex::default(),
            has_input: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
        })
    }

    pub fn send(&self, task: Task) {
        self.tasks.lock().push(task);
        ArcWake::wake_by_ref(&self.for_worker);
    }

    pub fn tasks_waiting(&self) -> usize {
        self.tasks.lock().len()
    }

    pub fn take_tasks(&self) -> Vec<Task> {
        std::mem::take(&mut *self.tasks.lock())
    }

    pub fn send_to_worker(&self, batch: &mut Batch<ToWorker>) {
        if !batch.is_empty() {
            self.to_worker.lock().append(batch);
            ArcWake::wake_by_ref(&self.for_worker);
        }
    }

    pub fn take_for_worker(&self, into: &mut Batch<ToWorker>) {
        into.append(&mut self.to_worker.lock());
    }

    /// Wakes the data thread only for an urgent batch.
    pub fn send_to_shard(&self, batch: &mut Batch<ToShard>) {
        let mut is_urgent = std::mem::take(&mut batch.is_urgent);
        if !batch.is_empty() {
            let mut waiting = self.to_shard.lock();
            waiting.append(batch);
            self.has_input.store(true, Ordering::SeqCst);
            if waiting.size_bytes() > QUEUED_INPUT_BYTES_MAX {
                self.is_full.store(true, Ordering::SeqCst);
                is_urgent = true;
            }
        }
        if is_urgent {
            ArcWake::wake_by_ref(&self.for_shard);
        }
    }

    /// `false`: there is no batch.
    pub fn take_for_shard(&self, into: &mut Batch<ToShard>) -> bool {
        if !self.has_input.load(Ordering::SeqCst) {
            return false;
        }
        let mut waiting = self.to_shard.lock();
        into.append(&mut waiting);
        self.has_input.store(false, Ordering::SeqCst);
        let was_full = self.is_full.swap(false, Ordering::SeqCst);
        drop(waiting);
        if was_full {
            ArcWake::wake_by_ref(&self.for_worker);
        }
        true
    }

    /// Whether the I/O thread has to stop reading. It is woken when the shard has taken the input.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::SeqCst)
    }

    /// The I/O thread has ended by itself.
    pub fn fail(&self, cause: String) {
        self.failure.get_or_init(|| cause);
        ArcWake::wake_by_ref(&self.for_shard);
    }
}
