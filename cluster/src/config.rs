//! Configuration of the cluster side, and the limits of links.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use outpost_system::dial::Dialer;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};

/// Default UDP port.
pub const DEFAULT_PORT: u16 = 17447;
/// Default TCP port of peers, for links over TLS.
pub const DEFAULT_TLS_PORT: u16 = 443;

/// Configuration for [`crate::Cluster::start`].
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Name of the cluster; the trust domain of all its certificates.
    pub cluster: String,
    /// Name of this node, as in its certificate.
    pub name: String,
    /// Name of the first hub, if this node is a leaf. A leaf links to one member at a time, and accepts no connection.
    pub hub: Option<String>,
    /// UDP address to listen at.
    pub bind: SocketAddr,
    /// Address for other nodes to dial, when it is not `bind`: behind NAT or a relay. The source address of packets
    /// is never used for that. Without it, a node bound to 0.0.0.0 is dialled only by nodes that have it as a seed.
    pub advertise: Option<SocketAddr>,
    /// TCP address at which links over TLS are accepted.
    pub tls_bind: Option<SocketAddr>,
    /// TCP port of peers that do not answer over UDP; 0 for none. Default: [`DEFAULT_TLS_PORT`], except on loopback.
    pub tls_port: Option<u16>,
    /// Decides which nodes are reached through a proxy.
    pub dialer: Dialer,
    /// Interval of pings on idle links. Default: the peer's setting.
    pub keep_alive: Option<Duration>,
    /// File for the addresses of linked peers, which are probed after a restart.
    pub addresses_file: Option<PathBuf>,
    /// `host:port` of the first nodes to contact. Each address of a name is dialled, and the name is resolved again
    /// while a link is missing.
    pub seeds: Vec<String>,
    /// The cluster's CA certificate.
    pub ca_pem: PathBuf,
    pub cert_pem: PathBuf,
    pub key_pem: PathBuf,
    /// The stored evictions, encoded; see [`crate::Cluster::evictions`].
    pub evictions: Vec<bytes::Bytes>,
    /// The CA's private key, on the node that accepts new nodes. Its folder also holds the join tokens.
    pub ca_key: Option<PathBuf>,
    /// The renewal of this node's certificate, and of those of other nodes.
    pub renewal: crate::renewal::Settings,
    /// Treats all links as lossy without measuring (BBR instead of CUBIC). On a full link this takes more than a fair share.
    pub lossy_links: bool,
    /// Time and size limits.
    pub limits: LinkLimits,
    /// The clock for certificate validity.
    pub clock: Arc<dyn TimeProvider>,
    /// Runs QUIC and the tasks of links and circuits. Default: the runtime that starts the cluster.
    pub runtime: Option<tokio::runtime::Handle>,
}

/// Limits of one link. The defaults suit a LAN and a good WAN.
#[derive(Debug, Clone)]
pub struct LinkLimits {
    /// Longest connection attempt without any answer. Higher: fewer packets; lower: a restored link is used sooner.
    pub dial_timeout: Duration,
    /// First pause between two attempts.
    pub redial_min: Duration,
    /// Longest pause between attempts of a node without any link. Higher: fewer packets, later return of a restored link.
    pub redial_max: Duration,
    /// Pause before a node whose name is in use by another live node tries again. Lower: more refused connections;
    /// higher: it connects later when the other node is gone.
    pub stand_back: Duration,
    /// Bytes queued on the control lane. A full queue means that the peer has not read for long.
    pub control_queue_bytes_max: usize,
    /// Bytes queued on the events lane, and on the express lane. Lower: bursts are refused sooner; higher: more memory per peer.
    pub events_queue_bytes_max: usize,
    /// Bytes queued on the sync lane.
    pub sync_queue_bytes_max: usize,
    /// Bytes of other nodes queued on a lane of a link; set by `cluster.relay_queue_bytes_max`. 0: this node does not relay.
    pub relay_queue_bytes_max: usize,
    /// Links to members at once. Further nodes are reached over relays.
    pub links_max: usize,
    /// Links to leaves at once. Further leaves are refused.
    pub leaves_max: usize,
    /// Leaves in their first exchange after a link came up. Further leaves wait in the order of their arrival.
    pub leaf_syncs_max: usize,
}

impl ClusterConfig {
    /// Default port and limits, with the usual file names in `folder`: `ca.pem`, `node.pem`, `node.key`, and `ca.key`
    /// if it exists.
    pub fn in_folder(cluster: &str, name: &str, folder: &std::path::Path) -> Self {
        let ca_key = folder.join(crate::ca::CA_KEY_FILE);
        Self {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            hub: None,
            bind: SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT)),
            advertise: None,
            tls_bind: None,
            tls_port: None,
            dialer: Dialer::default(),
            keep_alive: None,
            addresses_file: None,
            seeds: Vec::new(),
            ca_pem: folder.join(crate::ca::CA_FILE),
            cert_pem: folder.join(crate::ca::NODE_FILE),
            key_pem: folder.join(crate::ca::NODE_KEY_FILE),
            evictions: Vec::new(),
            ca_key: ca_key.exists().then_some(ca_key),
            renewal: crate::renewal::Settings::default(),
            lossy_links: false,
            limits: LinkLimits::default(),
            clock: Arc::new(DefaultTimeProvider),
            runtime: None,
        }
    }
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_millis(1_500),
            redial_min: Duration::from_millis(100),
            redial_max: Duration::from_secs(1),
            stand_back: Duration::from_secs(30),
            control_queue_bytes_max: 8 << 20,
            events_queue_bytes_max: 16 << 20,
            sync_queue_bytes_max: 8 << 20,
            relay_queue_bytes_max: 32 << 20,
            links_max: 256,
            leaves_max: 2_000,
            leaf_syncs_max: 32,
        }
    }
}
