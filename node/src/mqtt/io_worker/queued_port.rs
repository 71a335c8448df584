//! The port of a worker on an I/O thread. Calls become records for the shard; [`WorkerEnd`] makes the decisions.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::DerefMut;
use std::time::Duration;

use outpost_actors::io_queue::{Arrival, INPUT_CREDIT_BYTES, Order, WorkerEnd};
use outpost_actors::out_buffer::OutBuffer;
use outpost_actors::ports::Origin;
use outpost_actors::shard::{ConnId, Incident, Received};
use outpost_flow::AdmissionLimits;

use super::connection::Connection;
use super::{FULL, IoWorker, Output, ShardPort};
use crate::mqtt::listen::connection_limits::Refusal;

pub struct QueuedPort {
    pub end: RefCell<WorkerEnd>,
    /// Chunks of bytes that were read in this turn.
    pub reads: Cell<usize>,
}

impl Default for QueuedPort {
    fn default() -> Self {
        Self { end: RefCell::new(WorkerEnd::new(INPUT_CREDIT_BYTES)), reads: Cell::new(0) }
    }
}

impl IoWorker<QueuedPort> {
    /// # Errors
    /// The system's error when it cannot report events any more.
    pub fn carry_out(&self, order: Order) -> io::Result<()> {
        match order {
            Order::Poll => return self.reactor.wait(Some(Duration::ZERO), &self.thread_waker),
            Order::Resume(id) => self.with_connection(id, Connection::resume),
            Order::Opened(id) => self.with_connection(id, |opened| opened.end_pending(self)),
            Order::Close(id) => self.with_connection(id, Connection::close),
            Order::Refuse(id, remote) => self.with_connection(id, |refused| {
                refused.with_permit(|permit| {
                    self.refuse(permit.limits(), Some(remote), Refusal::Connections, FULL);
                });
                self.connection_lost(id);
            }),
        };
        Ok(())
    }
}

impl ShardPort for QueuedPort {
    /// No listener runs on an I/O thread.
    fn admission(&self) -> AdmissionLimits {
        AdmissionLimits::default()
    }

    /// A full shard answers later, with [`Order::Refuse`].
    fn accept(&self, origin: Origin, arrived_ms: u64) -> Option<ConnId> {
        Some(self.end.borrow_mut().open(Arrival { origin, arrived_ms }))
    }

    fn credit(&self, id: ConnId) -> usize {
        self.end.borrow().credit(id)
    }

    fn receive(&self, id: ConnId, bytes: &[u8], _: usize) -> Received {
        self.reads.set(self.reads.get() + 1);
        self.end.borrow_mut().receive(id, bytes)
    }

    fn connection_lost(&self, id: ConnId) {
        self.end.borrow_mut().connection_lost(id);
    }

    fn refused(&self, incident: Incident) {
        self.end.borrow_mut().refused(incident);
    }

    fn input_too_large(&self, id: ConnId) {
        self.end.borrow_mut().input_too_large(id);
    }

    fn connect_is_old(&self, id: ConnId, age_ms: u32) {
        self.end.borrow_mut().connect_is_old(id, age_ms);
    }

    fn connect_given_up(&self, id: ConnId) {
        self.end.borrow_mut().connect_given_up(id);
    }

    fn reads_before_login(&self, id: ConnId) -> bool {
        self.end.borrow().is_pending(id)
    }

    fn with_out_buffer(
        &self,
        id: ConnId,
        write: impl FnOnce(&mut OutBuffer) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let mut end = self.end.borrow_mut();
        let Some(out) = end.out_buffer(id) else { return Ok(true) };
        let written = write(out)?;
        end.written(id);
        Ok(written)
    }

    fn output(&self) -> impl DerefMut<Target = impl Output> {
        self.end.borrow_mut()
    }
}

impl Output for WorkerEnd {
    fn flushes_waiting(&self) -> usize {
        WorkerEnd::flushes_waiting(self)
    }

    fn poll_flush(&mut self) -> Option<ConnId> {
        WorkerEnd::poll_flush(self)
    }

    fn poll_flushes(&mut self, count_max: usize, into: &mut Vec<ConnId>) {
        into.extend(std::iter::from_fn(|| WorkerEnd::poll_flush(self)).take(count_max));
    }

    fn unwritten(&self, id: ConnId) -> Option<&[u8]> {
        self.out_bytes(id)
    }

    fn written(&mut self, id: ConnId, count: usize) -> bool {
        let Some(out) = self.out_buffer(id) else { return true };
        out.advance(count);
        let is_all = out.is_empty();
        WorkerEnd::written(self, id);
        is_all
    }
}
