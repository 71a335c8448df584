//! The interface between links and the node.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use outpost_membership::leaf::placement::{Greeting, Welcome};
use outpost_membership::leaf::{self, Leaf, Role};
use outpost_membership::wire;
use outpost_membership::{Lane, PeerFrame};
use outpost_mesh::{BUNDLED_FRAME_BYTES_MAX, DIRECT, Label, Refused, SendQueue};
use outpost_model::{NodeId, Share};
use tokio::sync::Notify;

use crate::circuit::CircuitEnd;
use crate::config::LinkLimits;
use crate::leaf::LEAF_QOS0_BYTES_MAX;
use crate::leaf::gathering::{self, Gathered};
use crate::leaf::join::{LeafGrant, LeafRequest};
use crate::paths::watch::LinkPath;
use crate::queue::LaneQueue;
use crate::stats::{LANES, PeerCounters, lane_index, lane_name};

/// The future returned by [`PeerSink::frames`].
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Handles events of links. Called from their tasks; must not block.
///
/// For one peer the order is `peer_up`, frames, `peer_down`, and perhaps `peer_up` again.
pub trait PeerSink: Send + Sync + 'static {
    /// A link came up; both sides are authenticated. The first frame to send through `link` is [`PeerFrame::Hello`].
    fn peer_up(&self, peer: PeerInfo, link: LinkHandle);
    /// The link is gone; unacknowledged frames may be lost.
    fn peer_down(&self, peer: NodeId);
    /// Handles frames that arrived together, at most [`crate::FRAMES_AT_ONCE_MAX`]. No further frame of this lane and peer is
    /// read until the future is done.
    fn frames(&self, peer: NodeId, frames: Vec<PeerFrame>) -> BoxFuture<'_, ()>;
    /// Runs a task of the cluster side, and begins it again after a panic.
    fn supervise(&self, name: &str, begin: crate::BeginTask);

    /// A path to the peer is failing, so the link may be replaced soon; or that is over. Each link begins with `false`.
    fn path_may_change(&self, _peer: NodeId, _may_change: bool) {}

    /// The row of a leaf of any hub. A member links to a leaf only while the row names that member.
    fn leaf(&self, _id: NodeId) -> Option<Arc<Leaf>> {
        None
    }

    /// Whether a name is or was that of a leaf. Other leaves are not told of its eviction.
    fn was_leaf(&self, name: &str) -> bool {
        self.leaf(NodeId::from_name(name)).is_some()
    }

    /// A leaf wants a link, and may become a leaf of this node. `Err`: the reason why the leaf should knock again.
    fn take_leaf(&self, _id: NodeId, _: Greeting) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The wall clock for a leaf that has no time source. 0: this node doubts its clock.
    fn time_for_leaves_ms(&self) -> u64 {
        crate::links::wall_ms()
    }

    /// At a leaf: the first words on a connection.
    fn greeting(&self) -> Greeting {
        Greeting::default()
    }

    /// At a leaf: its present share, whose things the hub need not send again.
    fn own_share(&self) -> Option<Share> {
        None
    }

    /// At a leaf: `host:port` of the members that take leaves. They are dialled like seeds.
    fn hub_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// At a leaf: the hub has sent this node's row. The link comes up when the future is done, and only after `true`.
    fn take_welcome(&self, _welcome: Welcome) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(true))
    }

    /// A leaf has sent something that its link does not carry. It was dropped.
    fn dropped_from_leaf(&self, _leaf: NodeId, _what: &str) {}

    /// Decides the request of a gateway that wants to become a leaf of this node. The gateway gets the error's text.
    fn admit_leaf(&self, _request: LeafRequest) -> BoxFuture<'_, Result<LeafGrant, String>> {
        Box::pin(std::future::ready(Err("this node is no hub".to_owned())))
    }
}

/// The node at the other end of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    pub id: NodeId,
    /// Its name, from its certificate.
    pub name: String,
    /// The current source address of its packets, which is not the address to dial.
    pub addr: SocketAddr,
    /// End of its certificate's validity in seconds since 1970.
    pub certificate_expires_s: i64,
    /// Whether this node opened the connection.
    pub dialled: bool,
    /// The first relay, when the peer is reached over a circuit. Address and certificate are the relay's then.
    pub relay: Option<String>,
    /// The role holds for the whole life of the link. A link whose leaf's row changes is closed.
    pub role: Role,
}

/// A frame was not accepted by a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkFull {
    /// The queue of the lane is full; try again later.
    #[error("the {} queue towards the peer is full", lane_name(*.0))]
    Full(Lane),
    #[error("the link is down")]
    Closed,
    #[error("the frame is larger than {} bytes", BUNDLED_FRAME_BYTES_MAX)]
    TooLarge,
    #[error("a link between a hub and a leaf does not carry this kind of frame")]
    NotForLeaves,
}

/// Measurements of a link. Packets are counted since it came up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkQuality {
    /// Estimated round trip.
    pub rtt: Duration,
    pub shortest_rtt: Duration,
    pub sent: u64,
    /// Packets counted as lost.
    pub lost: u64,
    /// Congestion window in bytes.
    pub window_bytes: u64,
}

/// The sending side of a link, or of a circuit that begins with this link. Clones share it.
#[derive(Clone)]
pub struct LinkHandle(Arc<LinkShared>, Option<Arc<CircuitEnd>>);

pub(crate) struct LinkShared {
    pub(crate) peer: PeerInfo,
    pub(crate) connection: quinn::Connection,
    pub(crate) counters: Arc<PeerCounters>,
    /// Random number of the peer's process; 0 when unknown.
    pub(crate) process: AtomicU64,
    pub(crate) path: LinkPath,
    /// A lane has carried bytes, or a datagram has come. The failure detector of an idle link waits for this.
    pub(crate) traffic: Notify,
    /// Bytes that the lanes have passed to QUIC.
    pub(crate) written: AtomicU64,
    /// Lanes that have received a part of a frame.
    pub(crate) open_frames: AtomicU64,
    pub(crate) gathered: Option<Gathered>,
    queues: [LaneQueue; LANES.len()],
}

/// Frames that wait for their sender to add more. Dropping this sends them together.
#[must_use]
pub struct Unsent {
    link: Arc<LinkShared>,
    lane: Lane,
    is_urgent: bool,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.link.queues[lane_index(self.lane)].wake(self.is_urgent);
    }
}

impl LinkHandle {
    pub(crate) fn new(
        peer: PeerInfo,
        connection: quinn::Connection,
        counters: Arc<PeerCounters>,
        limits: &LinkLimits,
    ) -> Self {
        let queues = LANES.map(|lane| {
            let bytes_max = match lane {
                Lane::Control => limits.control_queue_bytes_max,
                Lane::Events | Lane::Express => limits.events_queue_bytes_max,
                Lane::Sync => limits.sync_queue_bytes_max,
            };
            LaneQueue::new(SendQueue::new(bytes_max, limits.relay_queue_bytes_max))
        });
        let shared = LinkShared {
            gathered: Gathered::new(&peer.role),
            peer,
            connection,
            counters,
            process: AtomicU64::new(0),
            path: LinkPath::default(),
            traffic: Notify::new(),
            written: AtomicU64::new(0),
            open_frames: AtomicU64::new(0),
            queues,
        };
        Self(Arc::new(shared), None)
    }

    /// Queues a frame in its lane. Never waits.
    ///
    /// # Errors
    /// [`LinkFull`]; the frame was not queued.
    pub fn try_send(&self, frame: PeerFrame) -> Result<(), LinkFull> {
        let lane = frame.lane();
        // Another sender may still hold the `Unsent` of this lane.
        self.try_queue(frame).map(|_| self.queue(lane).wake(true))
    }

    /// Like [`LinkHandle::try_send`], for a sender of many frames. Keep each [`Unsent`] until the last frame is queued.
    ///
    /// # Errors
    /// [`LinkFull`]; the frame was not queued.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "a queue of values may stand here one day; clones are cheap"
    )]
    pub fn try_queue(&self, frame: PeerFrame) -> Result<Option<Unsent>, LinkFull> {
        let role = &self.peer().role;
        let lane = frame.lane();
        if !role.is_member() && !leaf::crosses(&frame) {
            return Err(LinkFull::NotForLeaves);
        }
        if matches!((role, &frame), (Role::Leaf(_), PeerFrame::Event { seq: 0, .. }))
            && self.queued_bytes(lane) > LEAF_QOS0_BYTES_MAX
        {
            self.counters().refused_full.fetch_add(1, Ordering::Relaxed);
            return Err(LinkFull::Full(lane));
        }
        let bytes = wire::encode(&frame).map_err(|_| LinkFull::TooLarge)?;
        let length = bytes.len();
        if length > BUNDLED_FRAME_BYTES_MAX {
            return Err(LinkFull::TooLarge);
        }
        if gathering::offer(self, &frame, &bytes) {
            return Ok(None);
        }
        let pushed = self.queue(lane).push_quietly(self.label(), bytes);
        let is_first = pushed.map_err(|refused| match refused {
            Refused::Closed => LinkFull::Closed,
            Refused::Full => {
                self.counters().refused_full.fetch_add(1, Ordering::Relaxed);
                LinkFull::Full(lane)
            }
        })?;
        if let Some(circuit) = &self.1 {
            circuit.counters.sent(lane).count(length, 1);
        }
        // Only the control lane rests, and only acknowledgements of events wait for that.
        let is_urgent = lane == Lane::Control && !matches!(frame, PeerFrame::EventAck { .. });
        Ok((is_first || is_urgent).then(|| Unsent { link: Arc::clone(&self.0), lane, is_urgent }))
    }

    /// Bytes of a lane that are not written yet.
    pub fn queued_bytes(&self, lane: Lane) -> usize {
        self.queue(lane).lock().bytes(self.label())
    }

    /// Current measurements; for a circuit those of its first link.
    pub fn quality(&self) -> LinkQuality {
        let path = self.0.connection.stats().path;
        LinkQuality {
            rtt: path.rtt,
            shortest_rtt: path.min_rtt,
            sent: path.sent_packets,
            lost: path.lost_packets,
            window_bytes: path.cwnd,
        }
    }

    /// Closes the link. It is reopened after the usual pause.
    pub fn close(&self, why: &str) {
        if let Some(circuit) = &self.1 {
            tracing::info!(peer = %circuit.peer.name, %why, "closing the circuit");
            self.close_flow(circuit.label);
            return circuit.closed.notify_one();
        }
        let why = why.as_bytes();
        self.0.connection.close(CLOSED_BY_NODE, &why[..why.len().min(200)]);
    }

    pub fn peer(&self) -> &PeerInfo {
        self.1.as_ref().map_or(&self.0.peer, |circuit| &circuit.peer)
    }

    pub(crate) fn queue(&self, lane: Lane) -> &LaneQueue {
        &self.0.queues[lane_index(lane)]
    }

    pub(crate) fn shared(&self) -> &LinkShared {
        &self.0
    }

    pub(crate) fn with_circuit(&self, end: Arc<CircuitEnd>) -> Self {
        Self(Arc::clone(&self.0), Some(end))
    }

    pub(crate) fn circuit(&self) -> Option<&Arc<CircuitEnd>> {
        self.1.as_ref()
    }

    pub(crate) fn counters(&self) -> &PeerCounters {
        self.1.as_ref().map_or(&self.0.counters, |circuit| &circuit.counters)
    }

    pub(crate) fn open_flow(&self, label: Label, forwarded: bool) {
        self.0.queues.iter().for_each(|queue| queue.lock().open(label, forwarded));
    }

    /// See [`SendQueue::close`].
    pub(crate) fn close_flow(&self, label: Label) -> usize {
        self.0.queues.iter().map(|queue| queue.lock().close(label)).sum()
    }

    pub(crate) fn forwarded_bytes(&self) -> usize {
        self.0.queues.iter().map(|queue| queue.lock().forwarded_bytes()).sum()
    }

    fn label(&self) -> Label {
        self.1.as_ref().map_or(DIRECT, |circuit| circuit.label)
    }
}

impl fmt::Debug for LinkHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LinkHandle").field(self.peer()).finish()
    }
}

/// Application error codes of a connection.
pub(crate) const CLOSED_SHUTDOWN: quinn::VarInt = quinn::VarInt::from_u32(0);
pub(crate) const CLOSED_BY_NODE: quinn::VarInt = quinn::VarInt::from_u32(1);
pub(crate) const CLOSED_DUPLICATE: quinn::VarInt = quinn::VarInt::from_u32(2);
pub(crate) const CLOSED_SELF: quinn::VarInt = quinn::VarInt::from_u32(3);
pub(crate) const CLOSED_BAD_FRAME: quinn::VarInt = quinn::VarInt::from_u32(4);
pub(crate) const CLOSED_NOT_A_NODE: quinn::VarInt = quinn::VarInt::from_u32(5);
pub(crate) const CLOSED_SAME_NAME: quinn::VarInt = quinn::VarInt::from_u32(6);
