//! A hub reads the link of a busy leaf more slowly, so that one leaf cannot take the hub's time from the others.

use std::time::Duration;

use outpost_flow::token_bucket::Rate;
use outpost_membership::PeerFrame;
use outpost_model::NodeId;

use super::admin::LeafAdmin;

/// The work of this many seconds may come at once, such as the first exchange of a link.
const BURST_S: u64 = 5;

impl LeafAdmin {
    /// Waits until the leaf may send these frames.
    pub async fn pace(&self, leaf: NodeId, frames: &[PeerFrame]) {
        let per_second = self.config.borrow().cluster.as_ref().map(|it| it.leaf_work_per_s);
        let Some(per_second) = per_second.filter(|_| !self.leaves.is_leaf()) else { return };
        let rate = Rate { per_second, burst: BURST_S * per_second };
        let mut left: u64 = frames.iter().map(work).sum();
        while left > 0 {
            let step = left.min(per_second);
            match self.leaves.take_work(leaf, rate, step) {
                Ok(()) => left -= step,
                Err(slow) => tokio::time::sleep(Duration::from_millis(slow.wait_ms)).await,
            }
        }
    }
}

/// See `cluster.leaf_work_per_s`.
fn work(frame: &PeerFrame) -> u64 {
    let (base, bytes) = match frame {
        PeerFrame::Event { message, .. } | PeerFrame::EventAhead { message, .. } => {
            (1, message.payload.len())
        }
        PeerFrame::EventAck { .. } | PeerFrame::AheadAck { .. } => (1, 0),
        PeerFrame::Shadow(bytes)
        | PeerFrame::Registry(bytes)
        | PeerFrame::Health(bytes)
        | PeerFrame::Query(bytes)
        | PeerFrame::Firmware(bytes) => (10, bytes.len()),
        PeerFrame::InterestAll(filters) | PeerFrame::InterestAdd(filters) => {
            (10 + filters.len(), 0)
        }
        other => (10, other.cost_bytes()),
    };
    (base + bytes / 1_000) as u64
}
