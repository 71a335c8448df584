//! The cluster side of a node: one UDP port and supervised tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outpost_flow::liveness::KEEP_ALIVE_MS_MAX;
use outpost_membership::Member;
use outpost_membership::leaf::Role;
use outpost_model::NodeId;
use outpost_security::identity;
use quinn::{
    AckFrequencyConfig, ConnectionError, Endpoint, Incoming, MtuDiscoveryConfig, TransportConfig,
    VarInt,
};
use quinn_proto::TransportErrorCode;
use rustls::AlertDescription;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::ca;
use crate::config::ClusterConfig;
use crate::credentials::{Credentials, CurrentCredentials};
use crate::dial;
use crate::duplicate_identity::DuplicateIdentities;
use crate::eviction;
use crate::join;
use crate::leaf;
use crate::link;
use crate::links::{Links, PEERS_MAX};
use crate::membership::Members;
use crate::mesh::MeshDriver;
use crate::older_peers::OlderPeers;
use crate::paths::Paths;
use crate::peer_up::PeerLocks;
use crate::quic_tasks::QuicTasks;
use crate::renewal;
use crate::side;
use crate::sink::{CLOSED_NOT_A_NODE, CLOSED_SHUTDOWN, PeerSink};
use crate::stats::{ClusterCounters, ClusterStatus, LANES, RelayStatus, bump};
use crate::status::status;
use crate::tasks::{self, Diallers};
use crate::tls::{self, NodeTls, TlsError};
use crate::tunnel::Tunnels;
use crate::udp::{self, UdpPort};

/// Handshakes at once. Above this, clients must prove their address first; above twice this they are refused. Lower:
/// many nodes that start together wait for each other; higher: a flood of first packets costs more memory.
pub const HANDSHAKES_MAX: usize = 64;
/// Longest handshake of a link over UDP. Lower: very slow lines get no link; higher: a dial that is stuck ends later.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(40);
/// An incoming handshake that takes longer is slow, and gives up its place among the others.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(5);
/// Slow incoming handshakes at once. Further ones are dropped, and their nodes dial again. Lower: many sites on slow lines
/// return later; higher: a flood of first packets costs more memory.
pub const SLOW_HANDSHAKES_MAX: usize = 128;
/// Refused addresses remembered, to log each once a minute and not at each attempt.
const REFUSALS_REMEMBERED_MAX: usize = 64;
/// Length of the peer's error text in the log.
const REASON_CHARS_MAX: usize = 300;
const REFUSAL_SILENCE: Duration = Duration::from_mins(1);
/// Time for the last queued frames before the links close.
const CLOSE_GRACE: Duration = Duration::from_millis(50);
/// Interval of searches for a larger packet size. Each costs some ten kilobytes on a path with a small MTU.
const MTU_SEARCH_INTERVAL: Duration = Duration::from_hours(24);
/// Packets that may arrive before QUIC sends an acknowledgement of its own. The acknowledgement of a shorter burst travels with the
/// node's answer. Lower: more packets and wake-ups; higher: a sender with the first congestion window of ten packets must wait.
const UNACKNOWLEDGED_PACKETS: u32 = 7;

/// The cluster side did not start. Nothing runs.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An invalid name in the configuration.
    #[error("{0:?} cannot be the name of a {1}")]
    BadName(String, &'static str),
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The UDP port could not be opened.
    #[error("cannot listen at UDP {addr}: {cause}")]
    Bind {
        addr: SocketAddr,
        #[source]
        cause: std::io::Error,
    },
    /// The TCP port could not be opened.
    #[error("cannot listen at TCP {0} (cluster.tls_bind): {1}")]
    BindTls(SocketAddr, #[source] std::io::Error),
    /// The CA could not be read; only on the node that accepts new ones.
    #[error(transparent)]
    Ca(#[from] ca::CaError),
}

/// A running cluster side. Dropping it ends its tasks; [`Cluster::shutdown`] also informs the peers.
pub struct Cluster {
    pub(crate) context: Arc<Context>,
    tls_addr: Option<SocketAddr>,
}

/// Shared by all tasks.
pub(crate) struct Context {
    pub(crate) config: ClusterConfig,
    pub(crate) id: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) started: Instant,
    pub(crate) udp: Arc<UdpPort>,
    quic_tasks: Arc<QuicTasks>,
    /// See [`ClusterConfig::runtime`].
    pub(crate) runtime: Handle,
    pub(crate) paths: Paths,
    pub(crate) tunnels: Tunnels,
    pub(crate) targets: dial::Targets,
    pub(crate) bound: SocketAddr,
    pub(crate) advertised: SocketAddr,
    pub(crate) endpoint: Endpoint,
    pub(crate) evictions: eviction::InForce,
    /// A peer has refused this node as evicted, and none has accepted it since.
    pub(crate) is_evicted: AtomicBool,
    pub(crate) credentials: CurrentCredentials,
    pub(crate) sink: Arc<dyn PeerSink>,
    /// The links to members; at a leaf, the link to its hub.
    pub(crate) links: Links,
    pub(crate) leaves: leaf::LeafLinks,
    pub(crate) duplicates: DuplicateIdentities,
    pub(crate) older_peers: OlderPeers,
    pub(crate) members: Members,
    pub(crate) mesh: MeshDriver,
    pub(crate) peer_locks: PeerLocks,
    pub(crate) renewal: renewal::State,
    pub(crate) sides: side::Receiver,
    pub(crate) counters: ClusterCounters,
    pub(crate) diallers: Diallers,
    /// Ends all tasks.
    pub(crate) is_stopped: watch::Sender<bool>,
    refusals: Mutex<BTreeMap<(std::net::IpAddr, String), Instant>>,
}

impl Cluster {
    /// Opens the port and connects to the other nodes. `incarnation` must differ with each start; the time in
    /// milliseconds will do.
    ///
    /// # Errors
    /// [`StartError`] when the files or the address cannot be used.
    pub async fn start(
        config: ClusterConfig,
        sink: Arc<dyn PeerSink>,
        incarnation: u64,
    ) -> Result<Self, StartError> {
        if !identity::is_cluster_name(&config.cluster) {
            return Err(StartError::BadName(config.cluster, "cluster"));
        }
        if !identity::is_node_name(&config.name) {
            return Err(StartError::BadName(config.name, "node"));
        }
        let credentials = CurrentCredentials::load(&config)?;
        let listener = listen_tcp(&config).await?;
        let current = credentials.now();
        let failed = |cause| StartError::Bind { addr: config.bind, cause };
        let server = server_config(&config, &current.tls);
        let runtime = config.runtime.clone().unwrap_or_else(Handle::current);
        let quic_tasks = Arc::new(QuicTasks::new(runtime.clone()));
        let (endpoint, udp) =
            udp::open(config.bind, server, current.tls.reset_key.clone(), quic_tasks.clone())
                .map_err(failed)?;
        let bound = endpoint.local_addr().map_err(failed)?;
        let advertised = config.advertise.unwrap_or(bound);
        let context = Arc::new(Context {
            id: NodeId::from_name(&config.name),
            incarnation,
            started: Instant::now(),
            udp,
            quic_tasks,
            runtime,
            paths: Paths::default(),
            tunnels: Tunnels::default(),
            targets: dial::Targets::default(),
            bound,
            advertised,
            endpoint,
            evictions: eviction::restore(&config.evictions, &credentials.now().tls.ca_der),
            is_evicted: AtomicBool::new(false),
            credentials,
            sink,
            links: Links::new(config.limits.links_max, PEERS_MAX),
            leaves: leaf::LeafLinks::new(&config.limits),
            duplicates: DuplicateIdentities::new(),
            older_peers: OlderPeers::default(),
            members: Members::default(),
            mesh: MeshDriver::new(
                Member::new(&config.name, advertised, incarnation),
                config.limits.relay_queue_bytes_max > 0,
            ),
            peer_locks: PeerLocks::default(),
            renewal: renewal::State::default(),
            sides: side::Receiver::default(),
            counters: ClusterCounters::default(),
            diallers: Diallers::default(),
            is_stopped: watch::Sender::new(false),
            refusals: Mutex::default(),
            config,
        });
        tracing::info!(node = %context.config.name, %bound, advertised = %context.advertised, "cluster port is open");
        let tls_addr = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        tasks::start(&context, listener);
        Ok(Self { context, tls_addr })
    }

    /// The local address of the TCP port, if one is configured.
    pub fn tls_addr(&self) -> Option<SocketAddr> {
        self.tls_addr
    }

    /// The local address of the port.
    pub fn local_addr(&self) -> SocketAddr {
        self.context.bound
    }

    /// The current state of the cluster as seen from this node.
    pub fn status(&self) -> ClusterStatus {
        status(&self.context)
    }

    pub fn relay_status(&self) -> RelayStatus {
        self.context.mesh.status()
    }

    /// Polls the certificate files, and loads a change for new links at its second poll. `None`: nothing was loaded.
    pub fn reload_changed(&self) -> Option<Result<(), StartError>> {
        let context = &self.context;
        let reloaded = context.credentials.reload_changed(&context.config)?;
        Some(reloaded.map(|current| context.use_credentials(&current)))
    }

    /// Start and end of validity of this node's certificate, in seconds since 1970.
    pub fn validity_s(&self) -> (i64, i64) {
        let current = self.context.credentials.now();
        (current.tls.identity.not_before_s, current.tls.identity.not_after_s)
    }

    /// Whether every seed has turned out to be this node, which then has no cluster to wait for.
    pub fn is_its_only_seed(&self) -> bool {
        self.context.config.seeds.iter().all(|name| self.context.targets.seeds.is_own(name))
    }

    /// Seeds whose last attempt failed, with the reason.
    pub fn failing_seeds(&self) -> BTreeMap<String, dial::DialFailure> {
        if self.context.has_uplink() {
            return BTreeMap::new();
        }
        let linked: Vec<SocketAddr> = {
            let peers = self.context.links.lock();
            peers.values().filter_map(|peer| Some(peer.link.as_ref()?.peer().addr)).collect()
        };
        self.context.targets.seeds.failing(&linked)
    }

    /// Informs the peers and closes all links and the port.
    pub async fn shutdown(self) {
        tokio::time::sleep(CLOSE_GRACE).await;
        self.context.stop();
        let _ = timeout(Duration::from_secs(1), self.context.endpoint.wait_idle()).await;
        self.context.quic_tasks.abort();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.context.stop();
    }
}

impl Context {
    /// Applies certificates that were just loaded. Open links stay.
    pub(crate) fn use_credentials(&self, current: &Credentials) {
        let ca_der = &current.tls.ca_der;
        self.evictions.send_modify(|all| Arc::make_mut(all).retain_signed_by(ca_der));
        self.endpoint.set_server_config(Some(server_config(&self.config, &current.tls)));
    }

    /// Starts a dial task for a node that a route has named. Membership limits their number.
    pub(crate) fn dial_member(&self, id: NodeId) {
        self.diallers.request(id);
    }

    /// Counts a refused peer, and logs it once a minute.
    pub(crate) fn refuse(&self, addr: SocketAddr, why: &str) {
        bump(&self.counters.refused_handshakes);
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.retain(|_, at| at.elapsed() < REFUSAL_SILENCE);
        let key = (addr.ip(), why.to_owned());
        if refusals.contains_key(&key) || refusals.len() >= REFUSALS_REMEMBERED_MAX {
            return;
        }
        refusals.insert(key, Instant::now());
        tracing::warn!(%addr, cluster = %self.config.cluster, "refused a connection: {why}");
    }

    /// Checks whether a connection failed for lack of trust.
    pub(crate) fn note_failure(&self, addr: SocketAddr, error: &ConnectionError) {
        if eviction::is_cause(error) {
            eviction::note_own(self, addr);
        } else if dial::is_refusal(error) {
            let expired = TransportErrorCode::crypto(AlertDescription::CertificateExpired.into());
            if matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == expired)
            {
                self.renewal.note_rejection();
            }
            self.refuse(addr, &refusal(error));
        } else {
            tracing::debug!(%addr, %error, "no connection");
        }
    }

    /// Whether a node is neither listed nor dialled: it is forgotten, or it has become a leaf.
    pub(crate) fn is_no_member(&self, id: NodeId) -> bool {
        self.members.is_forgotten(id) || self.sink.leaf(id).is_some()
    }

    /// The table for a peer with this role.
    pub(crate) fn links_of(&self, role: &Role) -> &Links {
        if matches!(role, Role::Leaf(_)) { &self.leaves.table } else { &self.links }
    }

    pub(crate) fn link_panicked(&self) {
        bump(&self.counters.link_panics);
        tracing::error!("a link's task panicked; only that link restarts");
    }

    fn stop(&self) {
        self.endpoint.close(CLOSED_SHUTDOWN, b"the node stops");
        self.tunnels.close_all();
        self.is_stopped.send_replace(true);
    }
}

/// Describes a refused certificate from this node's point of view.
pub(crate) fn refusal(error: &ConnectionError) -> String {
    if let ConnectionError::ConnectionClosed(close) = error {
        let why = reason(close).replace(tls::OWN_CA, "the other side's CA");
        format!("the other side does not accept this node's certificate: {why}")
    } else {
        format!("the certificate of the other side is not accepted: {}", reason(error))
    }
}

/// The readable part of a TLS error: without the library's prefix when this side refused.
pub(crate) fn reason(error: &impl std::fmt::Display) -> String {
    // Part of it may be the peer's text.
    let error: String =
        error.to_string().chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
    match error.split_once("OtherError(") {
        Some((_, ours)) => ours.trim_end_matches(')').to_owned(),
        None => error,
    }
}

pub(crate) async fn accept(context: Arc<Context>) {
    let permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let slow_permits = Arc::new(Semaphore::new(SLOW_HANDSHAKES_MAX));
    while let Some(incoming) = context.endpoint.accept().await {
        match Arc::clone(&permits).try_acquire_owned() {
            _ if context.config.hub.is_some() => incoming.ignore(),
            Ok(permit) => {
                let context = Arc::clone(&context);
                let slow_permits = Arc::clone(&slow_permits);
                tokio::spawn(async move {
                    let addr = incoming.remote_address();
                    let hold_place = async move {
                        tokio::time::sleep(SLOW_HANDSHAKE).await;
                        drop(permit);
                        if let Ok(_permit) = slow_permits.try_acquire() {
                            std::future::pending::<()>().await;
                        }
                    };
                    let established = tokio::select! {
                        established = handshake(&context, incoming) => established,
                        () = hold_place => {
                            context.refuse(addr, "its handshake is slow, like many others (SLOW_HANDSHAKES_MAX)");
                            None
                        }
                    };
                    if let Some(connection) = established {
                        serve(context, connection).await;
                    }
                });
            }
            Err(_) if incoming.may_retry() => {
                let _ = incoming.retry();
            }
            Err(_) => incoming.refuse(),
        }
    }
}

pub(crate) async fn handshake(context: &Context, incoming: Incoming) -> Option<quinn::Connection> {
    let addr = incoming.remote_address();
    let connecting = incoming.accept().ok()?;
    match timeout(HANDSHAKE_TIME_MAX, connecting).await.ok()? {
        Ok(connection) => Some(connection),
        Err(error) => {
            context.note_failure(addr, &error);
            None
        }
    }
}

pub(crate) async fn serve(context: Arc<Context>, connection: quinn::Connection) {
    let protocol = tls::alpn(&connection);
    let join_server = context.credentials.now().join_server.clone();
    match (protocol.as_deref(), &join_server) {
        _ if tls::link_protocol(&connection).is_some() => {
            let addr = connection.remote_address();
            let link = link::run(Arc::clone(&context), connection.clone(), false);
            let ran = context.runtime.spawn(link).await;
            if ran.is_err_and(|error| error.is_panic()) {
                context.link_panicked();
            }
            if let Some(reason) = connection.close_reason().filter(dial::is_refusal) {
                context.note_failure(addr, &reason);
            }
        }
        (Some(renewal::ALPN), _) => renewal::serve(&context, connection).await,
        (Some(side::ALPN), _) => side::serve(&context, connection).await,
        (Some(tls::ALPN_JOIN), Some(join_server)) => {
            join::serve(&context, join_server, connection).await
        }
        (Some(tls::ALPN_LEAF_JOIN), _) => leaf::join::serve(&context, connection).await,
        _ => connection.close(CLOSED_NOT_A_NODE, b"no such protocol here"),
    }
}

async fn listen_tcp(config: &ClusterConfig) -> Result<Option<TcpListener>, StartError> {
    let Some(addr) = config.tls_bind.filter(|_| config.hub.is_none()) else { return Ok(None) };
    TcpListener::bind(addr).await.map(Some).map_err(|cause| StartError::BindTls(addr, cause))
}

pub(crate) fn server_config(config: &ClusterConfig, tls: &NodeTls) -> quinn::ServerConfig {
    let mut server = quinn::ServerConfig::with_crypto(tls.server.clone());
    server.transport_config(Arc::new(transport(config.lossy_links)));
    server.max_incoming(HANDSHAKES_MAX * 2);
    server
}

pub(crate) fn transport(lossy: bool) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let mut mtu_discovery = MtuDiscoveryConfig::default();
    mtu_discovery.interval(MTU_SEARCH_INTERVAL);
    let mut acknowledgements = AckFrequencyConfig::default();
    // A gap is reported at once, as without this extension.
    acknowledgements
        .ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_PACKETS))
        .reordering_threshold(VarInt::from_u32(1));
    // The keep-alive task ends dead links long before.
    let idle_ms = 2 * KEEP_ALIVE_MS_MAX as u32;
    transport
        .max_idle_timeout(Some(VarInt::from_u32(idle_ms).into()))
        .mtu_discovery_config(Some(mtu_discovery))
        .ack_frequency_config(Some(acknowledgements))
        .initial_rtt(Duration::from_millis(100))
        .max_concurrent_uni_streams(VarInt::from_u32(LANES.len() as u32))
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .stream_receive_window(VarInt::from_u32(2 << 20))
        .receive_window(VarInt::from_u32(8 << 20))
        .send_window(8 << 20)
        .datagram_receive_buffer_size(Some(64 << 10))
        .datagram_send_buffer_size(64 << 10);
    transport.congestion_controller_factory(crate::congestion::factory(lossy));
    transport
}
