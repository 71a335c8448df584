//! The spans of one node: pending ones, recent ones for the API, and the queue for the collector.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use outpost_model::{MessageId, NodeId};

use crate::sampler::PerSecond;
use crate::span::{Ending, Outcome, Span, Step};

/// Pending spans. Beyond this the oldest is removed, and begins again when its message is sent. Higher: more memory.
/// `outpost_spans_evicted_total`
pub const PENDING_SPANS_MAX: usize = 2_048;
/// Finished spans kept for the API; a quarter as many of failures are kept apart. Lower: a shorter past; higher: more memory.
pub const RECENT_SPANS_MAX: usize = 1_024;
/// Bytes of spans that wait for the collector. Beyond this the oldest are lost. `outpost_spans_lost_total`
pub const SPAN_QUEUE_BYTES_MAX: usize = 1_280 << 10;
/// Spans a second, and a twentieth of that without a collector. Higher: publishers that mark all messages slow the node.
/// `outpost_spans_lost_total`
pub const SPAN_RATE_MAX: u32 = 20_000;
/// Spans a second for refused messages that are not sampled, and as many for dropped ones. `outpost_spans_suppressed_total`
pub const FAILURE_RATE_MAX: u32 = 10;

type Key = (Step, MessageId);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub finished: u64,
    pub evicted: u64,
    pub suppressed: u64,
    pub over_rate: u64,
    pub shed: u64,
    pub queue_full: u64,
    pub queued: usize,
    pub queued_bytes: usize,
}

#[derive(Debug, Default)]
pub struct Recorder {
    pending: BTreeMap<Key, u64>,
    by_age: BTreeMap<u64, Box<Span>>,
    begun: u64,
    recent: VecDeque<Arc<Span>>,
    failures: VecDeque<Arc<Span>>,
    is_exporting: bool,
    is_shedding: bool,
    queue: VecDeque<Arc<Span>>,
    rate: PerSecond,
    refusals: PerSecond,
    drops: PerSecond,
    counters: Counters,
}

impl Recorder {
    pub fn set_exporting(&mut self, is_exporting: bool) {
        self.is_exporting = is_exporting;
    }

    /// While the node is short of CPU, sampled messages get no spans.
    pub fn set_shedding(&mut self, is_shedding: bool) {
        self.is_shedding = is_shedding;
    }

    /// Whether a sampled message may have another span now.
    pub fn admit(&mut self, now_ms: u64) -> bool {
        if self.is_shedding {
            self.counters.shed += 1;
            return false;
        }
        let limit = if self.is_exporting { SPAN_RATE_MAX } else { SPAN_RATE_MAX / 20 };
        let is_admitted = self.rate.admit(limit, now_ms);
        self.counters.over_rate += u64::from(!is_admitted && self.is_exporting);
        self.counters.suppressed += u64::from(!is_admitted && !self.is_exporting);
        is_admitted
    }

    /// Whether the failure of a message that is not sampled may have a span now.
    pub fn admit_failure(&mut self, outcome: Outcome, now_ms: u64) -> bool {
        let rate = if outcome == Outcome::Refused { &mut self.refusals } else { &mut self.drops };
        let is_admitted = rate.admit(FAILURE_RATE_MAX, now_ms);
        self.counters.suppressed += u64::from(!is_admitted);
        is_admitted
    }

    #[inline]
    pub fn is_pending(&self, step: Step, message: MessageId) -> bool {
        !self.pending.is_empty() && self.pending.contains_key(&(step, message))
    }

    /// A message with a pending span of this step.
    pub fn first_pending(&self, step: Step) -> Option<MessageId> {
        let first = (step, MessageId { node: NodeId(0), seq: 0 });
        let ((found, message), _) = self.pending.range(first..).next()?;
        (*found == step).then_some(*message)
    }

    /// Does nothing when the step is pending already.
    pub fn begin(&mut self, span: Span) {
        if self.is_pending(span.step, span.message) {
            return;
        }
        if self.pending.len() >= PENDING_SPANS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.pending.remove(&(oldest.step, oldest.message));
            self.counters.evicted += 1;
        }
        self.begun += 1;
        self.pending.insert((span.step, span.message), self.begun);
        self.by_age.insert(self.begun, Box::new(span));
    }

    pub fn end(&mut self, step: Step, message: MessageId, ending: Ending, now_us: u64) {
        let number = self.pending.remove(&(step, message));
        if let Some(span) = number.and_then(|number| self.by_age.remove(&number)) {
            self.finish(span.until(now_us), ending);
        }
    }

    pub fn finish(&mut self, span: Span, ending: Ending) {
        let span = Arc::new(Span { ending, ..span });
        self.counters.finished += 1;
        if self.is_exporting {
            self.enqueue(Arc::clone(&span));
        }
        let (ring, limit) = if span.ending.outcome.is_failure() {
            (&mut self.failures, RECENT_SPANS_MAX / 4)
        } else {
            (&mut self.recent, RECENT_SPANS_MAX)
        };
        ring.truncate(limit - 1);
        ring.push_front(span);
    }

    /// Takes the oldest spans from the queue.
    pub fn poll_batch(&mut self, count: usize) -> Vec<Arc<Span>> {
        std::iter::from_fn(|| self.dequeue()).take(count).collect()
    }

    pub fn counters(&self) -> Counters {
        Counters { queued: self.queue.len(), ..self.counters }
    }

    /// Failures, then pending and recent spans.
    pub(crate) fn spans(&self) -> impl Iterator<Item = &Span> {
        let pending = self.by_age.values().map(AsRef::as_ref);
        let recent = self.recent.iter().map(AsRef::as_ref);
        self.failures.iter().map(AsRef::as_ref).chain(pending).chain(recent)
    }

    fn enqueue(&mut self, span: Arc<Span>) {
        self.counters.queued_bytes += span.cost_bytes();
        self.queue.push_back(span);
        while self.counters.queued_bytes > SPAN_QUEUE_BYTES_MAX && self.dequeue().is_some() {
            self.counters.queue_full += 1;
        }
    }

    fn dequeue(&mut self) -> Option<Arc<Span>> {
        self.queue.pop_front().inspect(|span| self.counters.queued_bytes -= span.cost_bytes())
    }
}
