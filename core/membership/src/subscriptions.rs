//! Which of two requests of one client holds, when they were made at two nodes: a SUBSCRIBE, or an UNSUBSCRIBE or a clean start.
//!
//! A removal gets the stamp just above the subscription that its node knows. So a fast clock cannot remove a newer subscription. When
//! the two requests have not seen each other, the node whose request was certainly the later one writes that request again.

use outpost_model::Hlc;
use outpost_model::peer_clocks::SKEW_LIMIT_MS;

use crate::takeover::ClockLead;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    pub is_removal: bool,
    /// The stamp of the entry in the cluster state.
    pub stamp: Hlc,
    /// The writer's stamp at the time of the request. It is above that of each request that the writer knew.
    pub asked: Hlc,
    /// The time of the request, by the clock that [`ClockLead`] measures.
    pub asked_ms: u64,
}

impl Request {
    /// Whether this node's request holds against the request of a peer that has the higher stamp.
    pub fn outlasts(self, theirs: Self, lead: Option<ClockLead>, now_ms: u64) -> bool {
        let is_later = match lead {
            // This node's clock has been set back since.
            _ if now_ms < self.asked_ms => false,
            // Within one millisecond the subscription holds.
            Some(lead) => {
                lead.is_before(theirs.asked_ms, self.asked_ms + u64::from(!self.is_removal))
            }
            None => theirs.asked.ms().saturating_add(SKEW_LIMIT_MS) < self.asked.ms(),
        };
        let may_be_seen = if self.is_removal {
            self.asked <= theirs.asked
        } else {
            theirs.stamp == just_above(self.stamp)
        };
        self.is_removal != theirs.is_removal && is_later && !may_be_seen
    }
}

pub fn just_above(stamp: Hlc) -> Hlc {
    Hlc(stamp.0.saturating_add(1))
}
