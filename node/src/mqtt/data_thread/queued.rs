//! The parts of the data thread's round that exist only with I/O threads.

use std::cell::RefCell;

use outpost_actors::shard::Event;
use outpost_model::Now;

use super::thread::DataThread;
use crate::mqtt::io_threads::IoThreads;
use crate::mqtt::io_worker::IoWorker;
use crate::system::clock::{now, now_and_us};

impl DataThread {
    /// Whether an I/O thread has woken this thread, or a client waits for its share of a turn.
    #[inline]
    pub(super) fn has_queued_work(&self) -> bool {
        self.io_threads.as_ref().is_some_and(|threads| threads.borrow().has_work())
    }

    #[inline]
    pub(super) fn has_queued_input(&self) -> bool {
        self.io_threads.as_ref().is_some_and(|threads| threads.borrow().end.has_waiting())
    }

    /// Passes the batches of the I/O threads to the shard.
    ///
    /// # Panics
    /// When an I/O thread has ended. The supervisor starts all threads again.
    #[inline]
    pub(super) fn take_queued(&self) {
        if let Some(threads) = &self.io_threads {
            self.take_batches(&mut threads.borrow_mut());
        }
    }

    #[inline(never)]
    fn take_batches(&self, threads: &mut IoThreads) {
        let (now, us) = now_and_us();
        if threads.take_batches(&mut self.shard.borrow_mut(), now) {
            if !self.is_turn_due() {
                self.began_us.set(us);
            }
            self.schedule_turn();
        }
    }

    /// Carries out the events of a turn. `worker` has the connections that no I/O thread has.
    #[inline(never)]
    pub(super) fn carry_out_queued(
        &self,
        threads: &RefCell<IoThreads>,
        worker: &IoWorker<Self>,
        now: Now,
    ) {
        let mut threads = threads.borrow_mut();
        loop {
            let mut shard = self.shard.borrow_mut();
            while let Some(id) = shard.poll_flush() {
                if !threads.end.flush(id, &mut shard) {
                    drop(shard);
                    worker.flush(id);
                    shard = self.shard.borrow_mut();
                }
            }
            let Some(event) = shard.poll_event() else { break };
            let is_done = match &event {
                Event::Close(id) => threads.end.close(*id, &mut shard, now),
                Event::Resume(id) => threads.end.resume(*id),
                _ => false,
            };
            drop(shard);
            if !is_done {
                self.carry_out(event, worker);
            }
        }
        let tally = threads.end_turn(now);
        self.reads.set(self.reads.get() + tally.reads);
        self.count_connections(tally.accepted, tally.lost);
        if tally.waited > 0 {
            self.handle.turns().count_waits(tally.waited);
        }
        // A connection may have ended during the events, and its will needs a turn.
        if tally.lost > 0 {
            self.schedule_turn();
        }
    }

    /// Lets the I/O threads write the rest, and waits for their end.
    pub(super) fn stop_io_threads(&self) {
        if let Some(threads) = &self.io_threads {
            let mut threads = threads.borrow_mut();
            threads.end.flush_all(&mut self.shard.borrow_mut());
            threads.end_turn(now());
            threads.stop();
        }
    }
}
