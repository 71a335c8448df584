//! Outgoing QoS 1 and 2 deliveries of a session. [`crate::window`] implements them; this wrapper needs no memory
//! while there are none.

use std::ops::Range;

use outpost_model::age_clock::AgeCorrection;
use outpost_model::{Message, QoS};

use crate::packet::PacketId;
use crate::session::End;
use crate::window::{Delivery, GROWN_HOT_MAX, HOT_MAX, Queue, SendProgress, Transmit};

/// The deliveries of one session. One word while empty, as most sessions are.
#[derive(Debug, Clone, Default)]
pub struct Outbound(Option<Box<Queue>>);

impl Outbound {
    /// A queue whose deliveries in `cold` have to be loaded first.
    pub fn from_disk(cold: Range<u64>) -> Self {
        Self((!cold.is_empty()).then(|| Box::new(Queue::from_disk(cold))))
    }

    /// `durable`: its row is written already, and the delivery may stay on disk only. `waits`: it
    /// is not sent before [`Outbound::handle_synced`].
    pub fn push(&mut self, delivery: Delivery, durable: bool, waits: bool) {
        self.0.get_or_insert_default().push(delivery, durable, waits);
    }

    /// Adds a delivery that stays on disk until it is loaded.
    pub fn push_cold(&mut self, seq: u64) {
        self.0.get_or_insert_default().push_cold(seq);
    }

    /// The payload bytes in memory that an acknowledgement of the client will free.
    pub fn hot_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.hot_bytes())
    }

    /// Adds a non-durable delivery that the caller sends at once, after [`Outbound::takes_at_once`].
    pub fn push_sent(&mut self, delivery: Delivery) {
        self.0.get_or_insert_default().push_sent(delivery);
    }

    /// Whether a delivery with this sequence number would be sent at once, with none before it.
    pub fn takes_at_once(&self, seq: u64, receive_max: u16) -> bool {
        self.0.as_ref().map_or(receive_max > 0, |queue| queue.takes_at_once(seq, receive_max))
    }

    pub fn has_sent_all(&self) -> bool {
        self.0.as_ref().is_none_or(|queue| queue.has_sent_all())
    }

    /// The rows of all sequence numbers below `upto` are durable.
    pub fn handle_synced(&mut self, upto: u64) {
        if let Some(queue) = &mut self.0 {
            queue.handle_synced(upto);
        }
    }

    /// First sequence number and count to load from disk, when there is room in memory.
    pub fn wants_load(&self) -> Option<(u64, usize)> {
        self.0.as_ref()?.wants_load(HOT_MAX)
    }

    /// Like [`Outbound::wants_load`], with room for a grown window and as many deliveries behind it.
    #[inline]
    pub(crate) fn wants_load_ahead(&self, now_ms: u64) -> Option<(u64, usize)> {
        let queue = self.0.as_ref().filter(|queue| !queue.cold.is_empty())?;
        queue.wants_load((2 * queue.growth.size(0, now_ms)).clamp(HOT_MAX, GROWN_HOT_MAX))
    }

    /// The window that the client has earned, for messages of this size or else for the next one.
    pub(crate) fn grown(&self, bytes: Option<usize>, now_ms: u64) -> usize {
        let size = |it: &Queue| it.growth.size(bytes.unwrap_or_else(|| it.next_bytes()), now_ms);
        self.0.as_deref().map_or(0, size)
    }

    pub(crate) fn grow(&mut self, acks: u32, bytes_max: u32, now_ms: u64) {
        if let Some(queue) = &mut self.0 {
            queue.growth.handle_acks(acks, bytes_max, now_ms);
        }
    }

    /// Adds deliveries loaded from sequence number `from` on; ignored unless the cold range starts there. The new
    /// cold range starts at `next`.
    pub fn load(
        &mut self,
        from: u64,
        loaded: impl IntoIterator<Item = (Delivery, SendProgress)>,
        next: u64,
    ) {
        if let Some(queue) = &mut self.0 {
            queue.load(from, loaded, next);
        }
    }

    /// These deliveries wait until the time is certain; others overtake them.
    pub fn hold(&mut self, seqs: &[u64]) {
        if let Some(queue) = self.0.as_mut().filter(|_| !seqs.is_empty()) {
            queue.hold(seqs);
        }
    }

    /// Corrects message ages by `correction` after the time became more certain. Messages whose expiry is still
    /// uncertain go on waiting.
    pub fn recheck_expiry(
        &mut self,
        correction: &AgeCorrection,
        is_expiry_uncertain: impl Fn(&Message) -> bool,
    ) {
        if let Some(queue) = &mut self.0 {
            queue.recheck_expiry(correction, is_expiry_uncertain);
        }
    }

    /// Adds a delivery that another node has sent, or may have. It goes first and keeps its packet id.
    pub fn restore(&mut self, delivery: Delivery, progress: SendProgress) {
        self.0.get_or_insert_default().restore(delivery, progress);
    }

    /// Sequence number of the first delivery not certainly sent; all before it were.
    pub fn first_unsent(&self) -> Option<u64> {
        self.0.as_ref()?.first_unsent()
    }

    /// Deliveries from that one on that may have been sent.
    pub fn unsure(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.unsure())
    }

    /// Starts a new connection: unacknowledged deliveries are sent again first.
    pub fn restart(&mut self) {
        if let Some(queue) = &mut self.0 {
            queue.restart();
        }
    }

    /// The next packet to send, while fewer than `receive_max` deliveries are in flight.
    #[inline]
    pub fn poll_transmit(&mut self, receive_max: u16, wall_ms: u64) -> Option<Transmit> {
        let queue = self.0.as_mut().filter(|queue| queue.may_transmit(receive_max))?;
        queue.poll_transmit(receive_max, wall_ms)
    }

    /// Whether an acknowledgement has the wrong QoS for the delivery with this packet id. An unknown id is no
    /// contradiction.
    pub fn contradicts(&mut self, id: PacketId, qos: QoS) -> bool {
        self.0.as_mut().is_some_and(|queue| queue.contradicts(id, qos))
    }

    /// Whether a PUBCOMP for this id would come before its PUBREC.
    pub fn awaits_pubrec(&self, id: PacketId) -> bool {
        self.0.as_ref().is_some_and(|queue| queue.awaits_pubrec(id))
    }

    /// Whether the client has sent PUBREC for this id, and no PUBCOMP yet.
    pub fn awaits_pubcomp(&self, id: PacketId) -> bool {
        self.0.as_ref().is_some_and(|queue| queue.awaits_pubcomp(id))
    }

    /// Completes a delivery after PUBACK or a PUBREC that refuses. `None` when nothing of that id and QoS is in
    /// flight.
    pub fn handle_done(&mut self, id: PacketId, qos: QoS) -> Option<Delivery> {
        self.0.as_mut()?.handle_done(id, qos)
    }

    /// Handles PUBREC: the client owns the message now. Returns the delivery to record as released; `None` for an
    /// unknown id. A repeated PUBREC gets the same answer.
    pub fn handle_pubrec(&mut self, id: PacketId) -> Option<Delivery> {
        self.0.as_mut()?.handle_pubrec(id)
    }

    /// `None` when the delivery was not released.
    pub fn handle_pubcomp(&mut self, id: PacketId) -> Option<(Delivery, End)> {
        self.0.as_mut()?.handle_pubcomp(id)
    }

    /// Deliveries in memory, queued and in flight.
    pub fn len_hot(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.slots.len())
    }

    pub fn in_flight(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.in_flight)
    }

    /// Deliveries that wait until their expiry is certain.
    pub fn held(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.held)
    }

    /// Time of acceptance of the oldest message in memory.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.0.as_ref()?.slots.front().map(|slot| slot.delivery.message.accepted_wall_ms)
    }

    /// Whether there are no deliveries, in memory or on disk.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|queue| queue.slots.is_empty() && queue.cold.is_empty())
    }

    /// Removes all deliveries in memory, in order; `true` for those the client may have received.
    pub fn drain(&mut self) -> Vec<(Delivery, bool)> {
        self.0.as_mut().map_or_else(Vec::new, |queue| queue.drain())
    }

    /// Deliveries in memory, in order; `true` for those sent and not completed.
    pub fn iter(&self) -> impl Iterator<Item = (&Delivery, bool)> {
        self.0.iter().flat_map(|queue| queue.iter())
    }

    /// Sequence numbers of the deliveries that are on disk only.
    pub fn cold(&self) -> Range<u64> {
        self.0.as_ref().map_or(0..0, |queue| queue.cold.clone())
    }

    /// Deliveries on disk below `next` are no longer needed.
    pub fn skip_cold(&mut self, next: u64) {
        if let Some(queue) = &mut self.0 {
            queue.skip_cold(next);
        }
    }

    /// No delivery, in memory or on disk, has a lower sequence number. `None` when there is none.
    pub fn first(&self) -> Option<u64> {
        let cold = self.cold();
        self.iter().map(|(delivery, _)| delivery.seq).chain(cold.take(1)).min()
    }

    /// Removes at most `limit` deliveries in memory with sequence numbers below `upto`. A QoS 2 delivery that may
    /// have been sent stays: both sides use its packet id until the exchange is over.
    pub fn give_up(&mut self, upto: u64, limit: usize) -> Vec<Delivery> {
        self.0.as_mut().map_or_else(Vec::new, |queue| queue.give_up((upto, limit), |_| true))
    }

    /// Like [`Outbound::give_up`], for the deliveries of one share group.
    pub fn give_up_shared(&mut self, group: &str, limit: usize) -> Vec<Delivery> {
        let is_of_group = |delivery: &Delivery| delivery.share.as_deref() == Some(group);
        self.0.as_mut().map_or_else(Vec::new, |it| it.give_up((u64::MAX, limit), is_of_group))
    }

    /// Like [`Outbound::give_up`], for one delivery.
    pub fn give_up_one(&mut self, seq: u64) -> Option<Delivery> {
        self.0.as_mut()?.give_up((seq + 1, 1), |delivery| delivery.seq == seq).pop()
    }

    /// Removes the oldest unsent delivery in memory for which `may_go` is true.
    pub fn give_up_unsent(&mut self, may_go: impl Fn(&Delivery) -> bool) -> Option<Delivery> {
        self.0.as_mut()?.give_up_unsent(may_go)
    }

    /// The first `count` sequence numbers in memory from `from` on.
    pub fn seqs_from(&self, from: u64, count: usize) -> Vec<u64> {
        self.0.as_ref().map_or_else(Vec::new, |queue| queue.seqs_from(from, count))
    }

    /// Gives an unsent delivery of a session that is not durable a lower sequence number. That number must be above
    /// [`Outbound::first_unsent`], and never used before. Returns `false` when the delivery cannot move now.
    pub fn renumber(&mut self, seq: u64, to: u64) -> bool {
        self.0.as_mut().is_some_and(|queue| queue.renumber(seq, to))
    }

    pub fn free_unused(&mut self) {
        if self.is_empty() {
            self.0 = None;
        }
    }
}
