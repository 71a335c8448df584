//! Carries frames of firmware on the bulk lane of a link or circuit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use outpost_cluster::{LinkFull, LinkHandle};
use outpost_images::{Images, Link};
use outpost_membership::{Lane, PeerFrame};
use outpost_model::NodeId;

use crate::cluster::links::LinkPart;

/// Waiting bytes of the bulk lane above which frames of firmware are dropped, and requested again later
/// (`outpost_firmware_frames_dropped_total`). Higher: shadows and the registry find the lane full.
const FIRMWARE_LANE_BYTES_MAX: usize = 4 << 20;

struct BulkLane(LinkHandle);

impl LinkPart for Images {
    fn peer_up(&self, link: &LinkHandle) {
        let peer = link.peer();
        if !peer.legacy {
            let relay = peer.relay.as_deref().map(NodeId::from_name);
            Self::peer_up(self, peer.id, relay, Arc::new(BulkLane(link.clone())));
        }
    }

    fn peer_down(&self, peer: NodeId) {
        Self::peer_down(self, peer);
    }

    fn take_frame(&self, peer: NodeId, frame: &PeerFrame) -> bool {
        let PeerFrame::Firmware(bytes) = frame else { return false };
        self.peer_frame(peer, bytes);
        true
    }
}

impl Link for BulkLane {
    fn name(&self) -> &str {
        &self.0.peer().name
    }

    fn rtt(&self) -> Duration {
        self.0.quality().rtt
    }

    fn send(&self, frame: Bytes) -> bool {
        self.0.queued_bytes(Lane::Sync) < FIRMWARE_LANE_BYTES_MAX
            && matches!(self.0.try_send(PeerFrame::Firmware(frame)), Ok(()) | Err(LinkFull::Closed))
    }
}
