//! Links between nodes: mutual TLS with SPIFFE names, membership by gossip, and frames in lanes over QUIC. The node
//! handles the frames, see [`PeerSink`].

pub mod ca;
mod circuit;
mod cluster;
mod compression;
pub mod config;
mod congestion;
mod credentials;
mod dial;
mod duplicate_identity;
mod eviction;
pub mod join;
mod keep_alive;
pub mod leaf;
mod link;
mod links;
pub mod listener_ca;
mod membership;
mod mesh;
mod older_peers;
mod paths;
mod peer_up;
mod proxy;
mod queue;
mod quic_tasks;
pub mod renewal;
pub mod repeated_join;
pub mod side;
mod sink;
mod stale_links;
pub mod stats;
mod status;
mod tasks;
mod tls;
pub mod tokens;
mod tunnel;
mod udp;
mod usage;

pub use cluster::{Cluster, HANDSHAKES_MAX, StartError};
pub use config::{ClusterConfig, DEFAULT_PORT, LinkLimits};
pub use dial::{DialCause, DialFailure};
pub use duplicate_identity::{DUPLICATES_MAX, DuplicateIdentity};
pub use eviction::EvictError;
pub use older_peers::OLDER_PEERS_MAX;
pub use peer_up::FRAMES_AT_ONCE_MAX;
pub use proxy::is_proxied;
pub use sink::{BoxFuture, LinkFull, LinkHandle, LinkQuality, PeerInfo, PeerSink, Unsent};
pub use stats::{ClusterStatus, CounterStatus, LaneStatus, MemberStatus, RelayStatus, SeedStatus};
pub use tasks::BeginTask;
pub use tls::{TlsError, validity_s};
pub use usage::{DayUsage, Transport, Usage};

/// Eight random bytes from the operating system's generator.
pub(crate) fn random_u64() -> u64 {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system gives random bytes");
    u64::from_le_bytes(bytes)
}
