//! The I/O threads of a data thread. Each has an [`IoWorker`](super::io_worker::IoWorker) with its own sockets, and makes
//! the handshakes of its connections.
//!
//! ```text
//!  data thread: listeners ──Accepted, in turn──▶ Mailbox ──▶ io-0, io-1, …
//!               Shard ⇄ ShardEnd ⇄ one batch each way for each turn ⇄ WorkerEnd ⇄ IoWorker
//! ```
//! The threads begin and end with their data thread. When one of them fails, the supervisor starts all of them again.

mod list;
mod mailbox;
mod thread;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use outpost_actors::io_queue::{Batch, INPUT_CREDIT_BYTES, ShardEnd, Tally, ToShard};
use outpost_actors::outages::Outages;
use outpost_actors::shard::Shard;
use outpost_model::Now;
use tracing::warn;

use crate::config::Limits;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::mqtt::io_worker::reactor::{ThreadWaker, WorkFlag};
use crate::mqtt::listen::Listening;
use crate::mqtt::listen::handshake::Accepted;
use mailbox::{Mailbox, Task};

pub use list::IoThreadList;

pub const ROLE: &str = "io";

/// Cores from which a node has I/O threads by default. With fewer, waking a second thread costs more than it gains.
const CORES_MIN: usize = 4;

/// Most I/O threads by default. More would wait for the one shard.
const DEFAULT_THREADS_MAX: usize = 16;

/// A thread with this many connections that it has not taken yet gets more only when all threads have as many. Lower:
/// connections spread unevenly; higher: more clients wait for a stalled thread.
const ARRIVALS_WAITING_MAX: usize = 32;

/// Time for the last writes of the threads. Shorter: clients miss their DISCONNECT on a busy machine; longer: a stalled
/// thread delays a stop or restart as long.
const LAST_WRITES_WAIT_MAX: Duration = Duration::from_secs(5);

/// The settings of the threads that serve sockets.
#[derive(Debug, Clone)]
pub struct IoSpec {
    pub threads: usize,
    /// Longest pause between turns while clients send fast, microseconds.
    pub gather_us: u64,
    /// Connections written to with one system call, at most.
    pub sends_at_once_max: usize,
    outages: Outages,
}

impl IoSpec {
    /// A thread that fails is reported in `outages`.
    pub fn new(limits: &Limits, outages: &Outages) -> Self {
        // The standard library minds the affinity of the process and the quota of its control group, of v1 and v2.
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            threads: limits.io_threads.unwrap_or_else(|| threads_for(cores())),
            gather_us: u64::from(limits.gather_us_max),
            sends_at_once_max: limits.sends_at_once_max,
            outages: outages.clone(),
        }
    }
}

/// One core is left for the shard.
fn threads_for(cores: usize) -> usize {
    if cores < CORES_MIN { 0 } else { (cores - 1).min(DEFAULT_THREADS_MAX) }
}

/// The data thread's side of its I/O threads. Dropping it ends them.
pub struct IoThreads {
    pub end: ShardEnd,
    mailboxes: Vec<Arc<Mailbox>>,
    /// Set by a thread that has an urgent batch, or has ended.
    for_batches: Arc<WorkFlag>,
    /// Empty between turns; kept for its allocation.
    incoming: Batch<ToShard>,
    /// The thread for the next connection, and the thread whose batch is taken first.
    next: usize,
    first: usize,
    /// Has no sender left when all threads have ended. `None` after the wait for that.
    ended: Option<Receiver<io::Result<Arc<Mailbox>>>>,
}

impl IoThreads {
    /// Starts the threads, within the calling runtime. `None`: there are to be none. `thread_waker` wakes the data thread.
    ///
    /// # Errors
    /// The system's error; no thread stays.
    pub fn start(
        spec: &IoSpec,
        handle: &DataThreadHandle,
        thread_waker: &Arc<ThreadWaker>,
    ) -> io::Result<Option<Self>> {
        if spec.threads == 0 {
            return Ok(None);
        }
        let mut threads = Self {
            end: ShardEnd::new(spec.threads, INPUT_CREDIT_BYTES),
            mailboxes: Vec::new(),
            for_batches: WorkFlag::new(thread_waker),
            incoming: Batch::default(),
            next: 0,
            first: 0,
            ended: None,
        };
        let (started, has_started) = sync_channel(1);
        for index in 0..spec.threads {
            let stats = handle.io_threads().stats(index);
            let turns = Arc::clone(handle.turns());
            thread::spawn(spec, stats, turns, &threads.for_batches, started.clone())?;
            threads.mailboxes.push(has_started.recv().map_err(io::Error::other)??);
        }
        threads.ended = Some(has_started);
        handle.io_threads().set_mailboxes(&threads.mailboxes);
        Ok(Some(threads))
    }

    /// Gives a new connection to the next thread. A connection cannot move later.
    pub fn assign(&mut self, accepted: Accepted, listening: &Arc<Listening>) {
        let count = self.mailboxes.len();
        listening.limits.cost.set_threads(count);
        let mut in_turn = (self.next..self.next + count).map(|index| index % count);
        let has_room =
            |index: &usize| self.mailboxes[*index].tasks_waiting() < ARRIVALS_WAITING_MAX;
        let index = in_turn.find(has_room).unwrap_or(self.next);
        self.next = (index + 1) % count;
        self.mailboxes[index].send(Task::Serve(accepted, Arc::clone(listening)));
    }

    pub fn has_work(&self) -> bool {
        self.for_batches.is_set() || self.end.has_waiting()
    }

    /// Passes the batches of all threads to the shard, then the input that has waited. `false`: there was no work.
    ///
    /// # Panics
    /// When a thread has ended.
    pub fn take_batches(&mut self, shard: &mut Shard, now: Now) -> bool {
        self.for_batches.take();
        let count = self.mailboxes.len();
        let mut has_work = self.end.has_waiting()
            || self.end.poll_timeout().is_some_and(|due_ms| due_ms <= now.mono_ms);
        // The first thread gets the largest share of a turn.
        self.first = (self.first + 1) % count;
        for index in (self.first..count).chain(0..self.first) {
            let mailbox = &self.mailboxes[index];
            if let Some(cause) = mailbox.failure.get() {
                panic!("{} has ended: {cause}", mailbox.stats.name);
            }
            if mailbox.take_for_shard(&mut self.incoming) {
                self.end.take(index, &mut self.incoming, shard, now);
                has_work = true;
            }
        }
        if has_work {
            self.end.serve_waiting(shard, now);
        }
        has_work
    }

    /// Sends each thread its batch of this turn.
    pub fn end_turn(&mut self, now: Now) -> Tally {
        self.end.end_turn(now);
        for (index, mailbox) in self.mailboxes.iter().enumerate() {
            mailbox.send_to_worker(self.end.outgoing(index));
        }
        let tally = self.end.take_tally();
        for index in &tally.stalled {
            let stats = &self.mailboxes[*index].stats;
            // The log shows the first stall, the second, the fourth, and so on.
            if (stats.stalls.fetch_add(1, Ordering::Relaxed) + 1).is_power_of_two() {
                warn!(
                    "thread {} does not write, so its clients count as slow receivers; give the node more CPU, or lower limits.io_threads",
                    stats.name
                );
            }
        }
        tally
    }

    /// Returns the memory of ended connections to the system, on all threads.
    pub fn release_memory(&mut self) {
        self.end.shrink();
        self.mailboxes.iter().for_each(|mailbox| mailbox.send(Task::ReleaseMemory));
    }

    /// Lets the threads write the bytes that they have got, and waits until they have closed their connections.
    pub fn stop(&mut self) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.send(Task::Stop));
        let Some(ended) = self.ended.take() else { return };
        if let Err(std::sync::mpsc::RecvTimeoutError::Timeout) =
            ended.recv_timeout(LAST_WRITES_WAIT_MAX)
        {
            warn!("an I/O thread has not ended; its clients stay connected until it does");
        }
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_have_no_io_threads_and_large_ones_keep_a_core_for_the_shard() {
        assert_eq!([1, 2, 3, 4, 8, 17, 64].map(threads_for), [0, 0, 0, 3, 7, 16, 16]);
    }
}
