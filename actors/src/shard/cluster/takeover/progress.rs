//! Distinguishes a handover that stands behind a backlog from one whose heir or link has failed.
//!
//! A backlog moves while old events cross its link.

use outpost_model::{NodeId, Now};

use crate::shard::Peers;

/// Time without progress after which a backlog counts as stuck.
const STUCK_MS: u64 = 2_500;

/// The last sign of progress on the link to one peer, as a monotonic time.
#[derive(Debug, Default)]
pub(crate) struct BacklogProgress(Option<u64>);

impl BacklogProgress {
    /// Notes that an event of a backlog has crossed the link, in either direction.
    pub(crate) fn handle_old_event(&mut self, now: Now) {
        self.0 = Some(now.mono_ms);
    }
}

impl Peers {
    /// Whether a backlog moves on the link to a peer.
    pub(crate) fn has_moving_backlog(&self, node: NodeId, now: Now) -> bool {
        let seen_ms = self.get(node).and_then(|peer| peer.progress.0);
        seen_ms.is_some_and(|seen_ms| now.mono_ms < seen_ms + STUCK_MS)
    }
}
