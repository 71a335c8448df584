//! Links between a hub and its leaves. They have their own table, and take no part in routes or circuits.
//!
//! ```text
//!   join       a gateway gets its certificate from the hub, with the token of its line
//!   issue      the node with the CA's key makes that token and signs the certificate
//!   link       the admission of a link, and the frames that the link does not carry
//!   gathering  the frames that wait to share a packet
//!   uplink     a leaf's search for a hub
//! ```

pub(crate) mod gathering;
mod issue;
pub mod join;
pub(crate) mod link;
pub mod site_ca;
mod transfer;
pub(crate) mod uplink;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use outpost_model::NodeId;
use tokio::sync::Semaphore;

use crate::cluster::Cluster;
use crate::config::LinkLimits;
use crate::links::Links;
use crate::usage::{Transport, Usage};

/// Bytes that wait for one leaf before QoS 0 messages for that leaf are dropped (`outpost_peers_dropped_total`). Lower:
/// bursts lose messages; higher: a broadcast to a thousand slow leaves fills the hub's memory.
pub const LEAF_QOS0_BYTES_MAX: usize = 512 << 10;

/// The links of a hub to its leaves.
pub(crate) struct LeafLinks {
    pub(crate) table: Links,
    /// One permit for each leaf in its first exchange.
    turns: Arc<Semaphore>,
    joins: Semaphore,
    waiting: AtomicUsize,
    refused: AtomicU64,
    /// At a leaf.
    uplink: uplink::Uplink,
}

/// The link to one leaf, present or past.
#[derive(Debug, Clone, PartialEq)]
pub struct LeafLink {
    pub linked: bool,
    /// The last change of `linked`.
    pub since_wall_ms: u64,
    /// The source of the leaf's packets. This and the next three are `None` without a link.
    pub address: Option<SocketAddr>,
    pub transport: Option<Transport>,
    pub rtt_ms: Option<f64>,
    pub certificate_expires_s: Option<i64>,
    pub wire: Usage,
}

/// The links of all leaves of this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeafCounts {
    pub linked: usize,
    /// Leaves that wait for their first exchange.
    pub waiting: usize,
    /// Connections of leaves that were refused since the start.
    pub refused: u64,
}

impl LeafLinks {
    pub(crate) fn new(limits: &LinkLimits) -> Self {
        Self {
            // Only a leaf with a row gets an entry, and the node removes the entry with the row.
            table: Links::new(limits.leaves_max, usize::MAX),
            turns: Arc::new(Semaphore::new(limits.leaf_syncs_max)),
            joins: Semaphore::new(join::LEAF_JOINS_MAX),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            uplink: uplink::Uplink::default(),
        }
    }
}

impl Cluster {
    pub fn is_leaf(&self) -> bool {
        self.context.config.hub.is_some()
    }

    /// `None` unless the leaf has had a link since the start.
    pub fn leaf_link(&self, leaf: NodeId) -> Option<LeafLink> {
        let peers = self.context.leaves.table.lock();
        let peer = peers.get(&leaf)?;
        let connection = peer.link.as_ref().map(|link| &link.shared().connection);
        Some(LeafLink {
            linked: connection.is_some(),
            since_wall_ms: peer.since_wall_ms,
            address: connection.map(quinn::Connection::remote_address),
            transport: connection.map(|connection| self.context.tunnels.transport(connection)),
            rtt_ms: connection.map(|connection| connection.rtt().as_secs_f64() * 1_000.0),
            certificate_expires_s: peer.link.as_ref().map(|link| link.peer().certificate_expires_s),
            wire: peer.counters.usage(),
        })
    }

    pub fn leaf_counts(&self) -> LeafCounts {
        let leaves = &self.context.leaves;
        LeafCounts {
            linked: leaves.table.lock().values().filter(|peer| peer.link.is_some()).count(),
            waiting: leaves.waiting.load(Relaxed),
            refused: leaves.refused.load(Relaxed),
        }
    }

    /// At a leaf: the IP bytes of its links and dials since the cluster part has started, in both directions.
    pub fn uplink_bytes(&self) -> u64 {
        let peers = self.context.links.lock();
        let usages = peers.values().map(|peer| peer.counters.usage());
        let of_links: u64 = usages.map(|usage| usage.bytes_in + usage.bytes_out).sum();
        of_links + self.context.udp.dial_bytes()
    }

    /// For a stop: no frame waits any more to share a packet. The ping of a leaf asks its hub for the same.
    pub fn stop_gathering(&self) {
        for table in [&self.context.links, &self.context.leaves.table] {
            for link in table.lock().values().filter_map(|peer| peer.link.as_ref()) {
                gathering::flush(link, true);
                if self.is_leaf() {
                    _ = link.shared().connection.send_datagram(bytes::Bytes::new());
                }
            }
        }
    }

    /// Drops the figures of a leaf that is no longer a leaf of this node.
    pub fn forget_leaf(&self, leaf: NodeId) {
        let removed = self.context.leaves.table.lock().remove(&leaf);
        if let Some(link) = removed.and_then(|peer| peer.link) {
            link.close("this node is no longer the hub of that leaf");
        }
    }
}
