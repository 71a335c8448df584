//! Lines, other events, the records of polls and the outcomes of commands on their way to the bus. No later reading replaces them, so they wait.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tracing::warn;

use super::{Device, Inner};

/// Bytes of one device's lines and polls that wait for the data thread. Further ones are dropped
/// (`outpost_hardware_readings_dropped_total`). Lower: a short stall loses readings; higher: more memory in a long one.
pub const READINGS_WAITING_BYTES_MAX: usize = 256 << 10;

/// Time for which a serial line is not read while the data thread takes none of its lines. Lower: a burst has to fit into
/// `READINGS_WAITING_BYTES_MAX`; higher: the kernel's buffer of a fast line overflows, which no counter shows.
pub const LINE_WAIT_MS_MAX: u64 = 2_000;

/// The memory of a waiting message beside its payload.
const PARCEL_BYTES: usize = 96;

const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// A loss is a fault of its device for this time.
const LOSS_NOTICE_MS: u64 = 3_600_000;

pub(super) const BUSY: &str = "the data thread is busy or down";
const FULL: &str = "the data thread is busy or down (READINGS_WAITING_BYTES_MAX)";
const REFUSED: &str = "the node has refused them; see `outpost ledger`";

#[derive(Default)]
pub(super) struct Outbox {
    waiting: VecDeque<Parcel>,
    bytes: usize,
    /// The time since which the bus has taken nothing of `waiting`.
    stalled_since_ms: Option<u64>,
    lost: u64,
    /// The time and the cause.
    last_loss: Option<(u64, &'static str)>,
}

pub(super) enum Parcel {
    Event { topic: String, payload: Bytes, is_text: bool },
    Poll(Bytes),
    Result { topic: String, payload: Bytes, correlation: Option<Bytes> },
}

impl Outbox {
    pub fn loss(&self, now_ms: u64) -> Option<String> {
        let (_, cause) = self.last_loss.filter(|(at_ms, _)| now_ms < at_ms + LOSS_NOTICE_MS)?;
        Some(format!("readings were lost (dropped: {}): {cause}", self.lost))
    }
}

impl Parcel {
    fn bytes(&self) -> usize {
        match self {
            Self::Event { payload, .. } | Self::Poll(payload) => PARCEL_BYTES + payload.len(),
            Self::Result { topic, payload, correlation } => {
                PARCEL_BYTES
                    + topic.len()
                    + payload.len()
                    + correlation.as_ref().map_or(0, Bytes::len)
            }
        }
    }
}

impl Device {
    /// Blocks the thread of a stream until the bus has its lines, so that the sender waits too.
    pub fn wait_for_bus(&self) {
        loop {
            let mut inner = self.inner.lock();
            self.send_waiting(&mut inner);
            let is_recent = |since_ms| self.context.now_ms() < since_ms + LINE_WAIT_MS_MAX;
            if !inner.outbox.stalled_since_ms.is_some_and(is_recent) {
                return;
            }
            drop(inner);
            crate::port::sleep(RETRY_PAUSE);
        }
    }

    pub(super) fn send_in_order(&self, inner: &mut Inner, parcel: Parcel) {
        self.send_waiting(inner);
        let outbox = &mut inner.outbox;
        if outbox.bytes >= READINGS_WAITING_BYTES_MAX {
            return self.count_lost(inner, 1, FULL);
        }
        outbox.bytes += parcel.bytes();
        outbox.waiting.push_back(parcel);
        self.send_waiting(inner);
    }

    pub(super) fn flush_outbox(&self, inner: &mut Inner) {
        self.send_waiting(inner);
        let root = format!("{}/{}", self.config.topic_prefix, self.config.name);
        self.count_lost(inner, self.context.bus.take_refused(&root), REFUSED);
    }

    /// For a device that ends.
    pub(super) fn close_outbox(&self, inner: &mut Inner) {
        self.flush_outbox(inner);
        let count = inner.outbox.waiting.drain(..).count();
        inner.outbox.bytes = 0;
        self.count_lost(inner, count as u64, BUSY);
    }

    pub(super) fn count_lost(&self, inner: &mut Inner, count: u64, cause: &'static str) {
        if count == 0 {
            return;
        }
        let now_ms = self.context.now_ms();
        self.context.counters.readings_dropped.fetch_add(count, Relaxed);
        inner.outbox.lost += count;
        inner.outbox.last_loss = Some((now_ms, cause));
        if inner.notices.admit("readings", now_ms) {
            warn!(
                device = self.config.name,
                dropped = inner.outbox.lost,
                "dropped readings: {cause}"
            );
        }
    }

    fn send_waiting(&self, inner: &mut Inner) {
        let outbox = &mut inner.outbox;
        let bus = &self.context.bus;
        while let Some(parcel) = outbox.waiting.front() {
            let sent = match parcel {
                Parcel::Event { topic, payload, is_text: true } => {
                    bus.publish(topic, payload.clone(), false)
                }
                Parcel::Event { topic, payload, .. } => {
                    bus.publish_number(topic, payload.clone(), false)
                }
                Parcel::Poll(record) => bus.raise_poll(&self.config.name, record.clone()),
                Parcel::Result { topic, payload, correlation } => {
                    bus.publish_result(topic, payload.clone(), correlation.clone())
                }
            };
            if sent.is_err() {
                outbox.stalled_since_ms.get_or_insert(self.context.now_ms());
                return;
            }
            outbox.bytes -= parcel.bytes();
            outbox.stalled_since_ms = None;
            outbox.waiting.pop_front();
        }
    }
}
