//! The time of a forwarded request.
//!
//! The node of a client waits for `forward_timeout_ms`, and then executes the request itself. A peer that executes the request
//! after that, as after a pause, would undo the writes that were accepted since. So a request carries its time by the sender's
//! clock, and the receiver has only three quarters of the timeout. With 2 s, a home refuses a request that is older than 1.5 s. The
//! other 0.5 s are for the way of the answer, and for the error of the receiver's estimate of the sender's clock.

use outpost_model::{NodeId, Now};

use crate::forward::Request;
use crate::service::ShadowService;
use crate::sync::ForwardedKind;

/// A request is too old, by this estimate of its sender's clock.
pub(crate) struct Late {
    peer_ms: u64,
}

impl Late {
    /// The body of the refusal.
    pub fn encode(&self) -> Vec<u8> {
        self.peer_ms.to_be_bytes().to_vec()
    }

    fn decode(body: &[u8]) -> Option<Self> {
        Some(Self { peer_ms: u64::from_be_bytes(body.try_into().ok()?) })
    }
}

impl ShadowService {
    /// The deadline of a request that a client of this node makes now.
    pub(crate) fn deadline_of_own(&self, now: Now) -> u64 {
        now.mono_ms + self.config.limits.forward_timeout_ms
    }

    /// The deadline of a request that a peer has forwarded. A `sent_ms` of 0 stands for a request without a time.
    pub(crate) fn deadline_of_forwarded(
        &mut self,
        from: NodeId,
        sent_ms: u64,
        now: Now,
    ) -> Result<u64, Late> {
        let allowed_ms = self.config.limits.forward_timeout_ms - self.margin_ms();
        if sent_ms == 0 {
            return Ok(now.mono_ms + allowed_ms);
        }
        let clock = &mut self.peer_mut(from).clock;
        let estimate_ms = clock.map_or(0, |then| {
            then.wall_ms.saturating_add(now.mono_ms.saturating_sub(then.mono_ms))
        });
        // No request arrives before it was made, so a later time corrects the estimate.
        let peer_ms = estimate_ms.max(sent_ms);
        *clock = Some(Now { wall_ms: peer_ms, ..now });
        let left_ms = allowed_ms.checked_sub(peer_ms - sent_ms).ok_or(Late { peer_ms })?;
        Ok(now.mono_ms + left_ms)
    }

    /// The time that gives a request the same deadline at the peer `to` as here. A request that has waited for 300 ms is sent as
    /// 300 ms old.
    pub(crate) fn time_of_request(&self, request: &Request, to: NodeId, now: Now) -> u64 {
        let age_ms = self.deadline_of_own(now).saturating_sub(request.deadline_ms);
        let error_ms = self.peer(to).map_or(0, |peer| peer.clock_error_ms);
        self.time_ms(now).saturating_add(error_ms).saturating_sub(age_ms).max(1)
    }

    /// Reads the body of a refusal. If the peer's estimate is ahead of this node's clock, the two have drifted apart, and the
    /// next requests get times that are as far ahead.
    pub(crate) fn correct_time_for(&mut self, peer: NodeId, body: &[u8], now: Now) {
        if let Some(Late { peer_ms }) = Late::decode(body) {
            self.peer_mut(peer).clock_error_ms = peer_ms.saturating_sub(self.time_ms(now));
        }
    }

    /// Whether a peer would refuse the request as late.
    pub(crate) fn would_be_late(&self, request: &Request, now: Now) -> bool {
        request.deadline_ms <= now.mono_ms + self.margin_ms()
    }

    /// Whether the answer of a peer would come after the deadline. Both nodes would then execute the request, and a device would
    /// get its command twice. Only the home executes a handover.
    pub(crate) fn would_answer_late(&self, request: &Request, to: NodeId, now: Now) -> bool {
        let round_trip_ms = self.peer(to).map_or(0, |peer| peer.round_trip_ms);
        !matches!(request.kind, ForwardedKind::SetHome(_))
            && request.deadline_ms <= now.mono_ms + round_trip_ms + self.margin_ms() / 4
    }

    /// The peers for which [`ShadowService::handle_link_quality`] matters now.
    pub fn links_to_measure(&self) -> impl Iterator<Item = NodeId> {
        let is_wanted =
            |node: &NodeId| self.peer(*node).is_some_and(|it| it.is_linked() && !it.is_behind());
        self.pending.to_measure.iter().copied().filter(is_wanted).chain(self.behind())
    }

    pub(crate) fn note_round_trip(&mut self, peer: NodeId, round_trip_ms: u64) {
        // The figures of a circuit are not measured again.
        let known = self.peer_mut(peer);
        known.round_trip_ms = if known.relayed { 0 } else { round_trip_ms };
        if round_trip_ms > self.config.limits.forward_timeout_ms / 2 {
            self.pending.to_measure.insert(peer);
        } else {
            self.pending.to_measure.remove(&peer);
        }
    }

    /// Whether the peer that has forwarded the request has executed the request itself by now, as after a pause of this node.
    pub(crate) fn has_sender_given_up(&self, request: &Request, now: Now) -> bool {
        now.mono_ms > request.deadline_ms + self.margin_ms() / 2
    }

    fn margin_ms(&self) -> u64 {
        self.config.limits.forward_timeout_ms / 4
    }
}
