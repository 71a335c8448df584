//! Joining: a machine without a certificate gets one from the node that holds the CA.
//!
//! ```text
//!   newcomer ── connects ──────────────► node presents its certificate and the CA's
//!   a person compares the CA's fingerprint and confirms
//!   newcomer ── connects again, same CA ► token, requested name, signing request
//!            ◄─────────────────────────── certificate and CA, or an error
//! ```
//! The private key never leaves the newcomer, and the token is sent only to a node of the confirmed CA. A join that loses its
//! answer can be repeated, see [`crate::repeated_join`].

use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outpost_membership::leaf::LEAF_ROW_BYTES_MAX;
use outpost_membership::wire;
use outpost_security::eviction::Evictions;
use outpost_security::identity::{self, Identity, IdentityKind};
use outpost_system::dial::Dialer;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, Endpoint};
use rcgen::CertificateParams;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use wincode::{SchemaRead, SchemaWrite};

use crate::ca::{self, CA_FILE, Ca, CaError, Issued};
use crate::cluster::{Context, transport};
use crate::dial::{self, SEED_ADDRESSES_MAX};
use crate::leaf::join::{LEAF_VERSION, RequestWithCa};
use crate::leaf::link::SHARE_WAIT;
use crate::leaf::site_ca::SiteCa;
use crate::proxy::{self, Proxied};
use crate::repeated_join::{PendingKey, is_repetition};
use crate::sink::{CLOSED_BY_NODE, CLOSED_SHUTDOWN};
use crate::stats::bump;
use crate::tls::{self, SERVER_NAME};
use crate::tokens::Tokens;
use crate::tunnel::{self, Tunnel};

/// Newcomers served at once; others are refused and may try again.
pub const JOINS_MAX: usize = 8;
/// Longest request or answer; real ones have about 2 KB.
pub const JOIN_BYTES_MAX: usize = 64 * 1024;
/// Failed requests within [`REFUSED_WINDOW`] before joining is blocked for everybody. Lower: a few typing mistakes
/// block all newcomers; higher: tokens can be guessed faster, at 128 bits still in vain.
pub const REFUSED_MAX: usize = 10;
/// See [`REFUSED_MAX`].
pub const REFUSED_WINDOW: Duration = Duration::from_mins(1);
pub(crate) const EXCHANGE_MAX: Duration = Duration::from_secs(10);
/// Time for an answer over UDP, before TLS is tried.
const UDP_WAIT: Duration = Duration::from_secs(3);

/// Joining failed. Except for the last two, no file was written but the pending key.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{0:?} cannot be the name of a node: a-z, 0-9 and - can")]
    BadName(String),
    #[error("cannot reach {at}: {why}")]
    Unreachable { at: String, why: String },
    /// The peer is not a node that accepts new ones.
    #[error("{at} is not a node that accepts new ones: {why}")]
    NotANode { at: String, why: String, cause: NotANodeCause },
    /// The person rejected the CA. The token was not sent.
    #[error("the fingerprint {0} was not confirmed; the token was not sent")]
    NotConfirmed(String),
    #[error("the node refused: {0}")]
    Refused(String),
    /// The answer is not a certificate for this node.
    #[error("the node's answer is invalid: {0}")]
    BadAnswer(String),
    /// An error with a key or a file.
    #[error(transparent)]
    Ca(#[from] CaError),
}

/// The cause of [`JoinError::NotANode`]. When the addresses of a name differ in it, the first cause of this list counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotANodeCause {
    /// The peer does not offer the protocol for joining.
    NoJoining,
    /// By the clock of this machine, the peer's certificate has expired or is not valid yet.
    CertificateDates,
    Other,
}

impl NotANodeCause {
    fn of(error: &quinn::ConnectionError) -> Self {
        if dial::is_alert(error, rustls::AlertDescription::NoApplicationProtocol) {
            Self::NoJoining
        } else if dial::is_alert(error, rustls::AlertDescription::CertificateExpired) {
            // TLS has one alert for both ends of the validity.
            Self::CertificateDates
        } else {
            Self::Other
        }
    }
}

#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// `host:port` of the node that holds the CA. The name may have the addresses of other nodes too.
    pub at: String,
    /// Its TCP port, as in [`crate::ClusterConfig::tls_port`].
    pub tls_port: Option<u16>,
    /// The token made there.
    pub token: String,
    /// The requested node name.
    pub name: String,
    /// Destination of `ca.pem`, `node.pem` and `node.key`.
    pub folder: PathBuf,
    /// Only for a leaf: a new CA for its listeners, in case the members keep none for the site.
    pub site_ca: Option<SiteCa>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    pub cluster: String,
    pub name: String,
    /// The trusted CA.
    pub ca_fingerprint: String,
    /// The CA that the members keep for the site.
    pub site_ca: Option<SiteCa>,
}

pub(crate) struct JoinServer {
    pub(crate) ca: Ca,
    pub(crate) tokens: Tokens,
    permits: Semaphore,
    refused: Mutex<VecDeque<Instant>>,
}

#[derive(SchemaWrite, SchemaRead)]
pub(crate) struct Request<'a> {
    pub(crate) version: u8,
    pub(crate) token: &'a str,
    pub(crate) name: &'a str,
    pub(crate) csr_der: &'a [u8],
}

#[derive(SchemaWrite, SchemaRead)]
pub(crate) struct Answer<'a> {
    pub(crate) version: u8,
    /// Empty when granted.
    pub(crate) refused: &'a str,
    pub(crate) cert_pem: &'a str,
    pub(crate) ca_pem: &'a str,
}

pub(crate) const VERSION: u8 = 1;
pub(crate) const UNREADABLE: &str = "the request cannot be read";

impl JoinServer {
    pub(crate) fn open(ca_pem: &Path, ca_key: &Path) -> Result<Self, CaError> {
        let folder = ca_key.parent().unwrap_or(Path::new("."));
        Ok(Self {
            ca: Ca::load(ca_pem, ca_key)?,
            tokens: Tokens::in_folder(folder),
            permits: Semaphore::new(JOINS_MAX),
            refused: Mutex::default(),
        })
    }

    fn too_many_refused(&self) -> bool {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        while refused.front().is_some_and(|at| at.elapsed() > REFUSED_WINDOW) {
            refused.pop_front();
        }
        refused.len() >= REFUSED_MAX
    }

    fn note_refused(&self) {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).push_back(Instant::now());
    }

    /// Checks token, name and request. Returns the certificate or the error text.
    fn decide(&self, request: &[u8], evictions: &Evictions) -> Result<(String, String), String> {
        if self.too_many_refused() {
            return Err("too many requests were refused; wait a minute".to_owned());
        }
        let decided = self.decide_one(request, evictions);
        if decided.is_err() {
            self.note_refused();
        }
        decided
    }

    fn decide_one(
        &self,
        request: &[u8],
        evictions: &Evictions,
    ) -> Result<(String, String), String> {
        let request: Request<'_> = wire::read_plain(request).map_err(|_| UNREADABLE)?;
        if request.version != VERSION {
            return Err(format!("this node supports version {VERSION} of joining"));
        }
        let earlier = self.tokens.member_certificate(request.token, request.name);
        if let Some(cert_pem) = earlier.filter(|it| is_repetition(it, request.csr_der, evictions)) {
            return Ok((request.name.to_owned(), cert_pem));
        }
        // Signed first, so that an invalid request does not use up its token; the result is sent only afterwards.
        let cert_pem = self
            .ca
            .sign_node_request(request.name, request.csr_der)
            .map_err(|error| error.to_string())?;
        self.tokens.redeem(request.token, request.name).map_err(|error| error.to_string())?;
        self.tokens.keep_certificate(request.token, &cert_pem);
        Ok((request.name.to_owned(), cert_pem))
    }
}

/// Serves one newcomer: exactly one exchange on its connection.
pub(crate) async fn serve(
    context: &Context,
    join_server: &Arc<JoinServer>,
    connection: Connection,
) {
    let Ok(_permit) = join_server.permits.try_acquire() else {
        connection.close(CLOSED_BY_NODE, b"too many newcomers, try again");
        return;
    };
    if timeout(EXCHANGE_MAX, exchange(context, join_server, &connection)).await.is_err() {
        connection.close(CLOSED_BY_NODE, b"that took too long");
    }
}

async fn exchange(context: &Context, join_server: &Arc<JoinServer>, connection: &Connection) {
    let Ok((mut to, mut from)) = connection.accept_bi().await else { return };
    let Ok(request) = from.read_to_end(JOIN_BYTES_MAX).await else { return };
    // This reads and writes files and signs.
    let decider = Arc::clone(join_server);
    let evictions = Arc::clone(&context.evictions.borrow());
    let decided = tokio::task::spawn_blocking(move || decider.decide(&request, &evictions));
    let decided =
        decided.await.unwrap_or_else(|_| Err("the request could not be handled".to_owned()));
    let addr = connection.remote_address();
    let answer = match &decided {
        Ok((name, cert_pem)) => {
            bump(&context.counters.joins_granted);
            tracing::info!(%addr, node = %name, ca = %join_server.ca.fingerprint(), "a node joined");
            Answer { version: VERSION, refused: "", cert_pem, ca_pem: join_server.ca.pem() }
        }
        Err(why) => {
            bump(&context.counters.joins_refused);
            tracing::warn!(%addr, %why, "refused a request to join");
            Answer { version: VERSION, refused: why, cert_pem: "", ca_pem: "" }
        }
    };
    if let Ok(bytes) = wire::write_plain(&answer)
        && to.write_all(&bytes).await.is_ok()
        && to.finish().is_ok()
    {
        // The newcomer closes the connection after reading the answer.
        connection.closed().await;
    }
}

/// Joins a cluster. `confirm` gets the fingerprint of its CA and returns whether to trust it; nothing secret is sent
/// before.
///
/// # Errors
/// [`JoinError`] tells how far it got.
pub async fn join(
    request: JoinRequest,
    confirm: impl FnOnce(&str) -> bool,
) -> Result<Joined, JoinError> {
    join_through(request, &Dialer::default(), confirm).await
}

/// [`join`] from a site that may be behind a proxy.
///
/// # Errors
/// [`JoinError`] tells how far it got.
pub async fn join_through(
    request: JoinRequest,
    dialer: &Dialer,
    confirm: impl FnOnce(&str) -> bool,
) -> Result<Joined, JoinError> {
    if !identity::is_node_name(&request.name) {
        return Err(JoinError::BadName(request.name));
    }
    let Found { addr, ca_der, cluster } = find(&request, dialer).await?;
    let ca_fingerprint = ca::fingerprint(&ca_der);
    if !confirm(&ca_fingerprint) {
        return Err(JoinError::NotConfirmed(ca_fingerprint));
    }
    let pending = PendingKey::open(&request.folder, &request.name)?;
    let csr =
        CertificateParams::default().serialize_request(&pending.key).map_err(CaError::from)?;
    let offer = request.site_ca.as_ref().map(SiteCa::encode);
    let is_leaf = request.kind() == IdentityKind::Leaf;
    let (version, wait) =
        if is_leaf { (LEAF_VERSION, SHARE_WAIT) } else { (VERSION, EXCHANGE_MAX) };
    let bytes = encode_request(&request, version, csr.der(), offer.as_deref())?;
    let (endpoint, connection, _tunnel) =
        connect(&request, dialer, addr, Some(ca_der.clone())).await?;
    let answer = ask(&request.at, &connection, &bytes, wait).await;
    connection.close(CLOSED_SHUTDOWN, b"thank you");
    let _ = timeout(Duration::from_secs(1), endpoint.wait_idle()).await;
    let answer = answer?;
    let (row, answer) = request.split(&answer);
    let (site_ca, answer) = if offer.is_some() { request.split(answer) } else { (&[][..], answer) };
    let granted = granted(answer);
    if let Err(JoinError::Refused(why)) = &granted {
        pending.handle_refusal(why);
    }
    let (cert_pem, ca_pem) = granted?;
    check_granted(&cert_pem, &ca_pem, &ca_der, &cluster, &request)?;
    let issued = Issued { cert_pem, key_pem: pending.key.serialize_pem() };
    issued.write_as_node(&request.folder)?;
    ca::save(&request.folder.join(CA_FILE), ca_pem.as_bytes(), 0o644)?;
    request.save_row(row)?;
    pending.remove();
    Ok(Joined { cluster, name: request.name, ca_fingerprint, site_ca: SiteCa::decode(site_ca) })
}

fn encode_request(
    request: &JoinRequest,
    version: u8,
    csr_der: &[u8],
    site_ca: Option<&[u8]>,
) -> Result<Vec<u8>, JoinError> {
    let token = request.token.trim();
    let name = &*request.name;
    let request = Request { version, token, name, csr_der };
    let written = match site_ca {
        Some(site_ca) => wire::write_plain(&RequestWithCa { request, site_ca }),
        None => wire::write_plain(&request),
    };
    written.map_err(|error| JoinError::BadAnswer(error.to_string()))
}

/// A node that accepts new ones.
struct Found {
    addr: SocketAddr,
    ca_der: CertificateDer<'static>,
    cluster: String,
}

/// Tries all addresses of the name at once, and returns the first node that shows a CA.
async fn find(request: &JoinRequest, dialer: &Dialer) -> Result<Found, JoinError> {
    let at = request.at.clone();
    let addresses = proxy::addresses(dialer, &at, request.tls_port).await;
    let addresses = addresses.map_err(|why| JoinError::Unreachable { at: at.clone(), why })?;
    if let [only] = addresses[..] {
        return look(request, dialer, only).await;
    }
    let mut attempts = JoinSet::new();
    for addr in addresses.iter().copied().take(SEED_ADDRESSES_MAX) {
        let request = request.clone();
        let dialer = dialer.clone();
        attempts.spawn(async move {
            look(&request, &dialer, addr).await.map_err(|error| (addr, error))
        });
    }
    let mut causes = Vec::new();
    let mut answers = Vec::new();
    while let Some(attempt) = attempts.join_next().await {
        causes.push(match attempt {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err((addr, JoinError::NotANode { why, cause, .. }))) => {
                answers.push(cause);
                format!("{addr}: {why}")
            }
            Ok(Err((addr, JoinError::Unreachable { why, .. }))) => format!("{addr}: {why}"),
            Ok(Err((addr, error))) => format!("{addr}: {error}"),
            Err(error) => error.to_string(),
        });
    }
    if addresses.len() > SEED_ADDRESSES_MAX {
        causes.push(format!("only {SEED_ADDRESSES_MAX} addresses were tried (SEED_ADDRESSES_MAX)"));
    }
    let why = causes.join("; ");
    Err(match answers.into_iter().min() {
        Some(cause) => JoinError::NotANode { at, why, cause },
        None => JoinError::Unreachable { at, why },
    })
}

/// Fetches the CA of the node at one address.
async fn look(
    request: &JoinRequest,
    dialer: &Dialer,
    addr: SocketAddr,
) -> Result<Found, JoinError> {
    let not = |why: &str| JoinError::NotANode {
        at: request.at.clone(),
        why: why.to_owned(),
        cause: NotANodeCause::Other,
    };
    let (endpoint, connection, _tunnel) = connect(request, dialer, addr, None).await?;
    let chain = connection
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    connection.close(CLOSED_SHUTDOWN, b"just looking");
    let _ = timeout(Duration::from_secs(1), endpoint.wait_idle()).await;
    let ca_der =
        chain.and_then(|chain| chain.get(1).cloned()).ok_or_else(|| not("it shows no CA"))?;
    let cluster = ca::cluster_of(&ca_der).ok_or_else(|| not("its CA names no cluster"))?;
    Ok(Found { addr, ca_der, cluster })
}

async fn connect(
    request: &JoinRequest,
    dialer: &Dialer,
    addr: SocketAddr,
    ca: Option<CertificateDer<'static>>,
) -> Result<(Endpoint, Connection, Option<Tunnel>), JoinError> {
    let at = request.at.as_str();
    let tls = visitor_tls(ca, request.alpn()).map_err(|e| JoinError::NotANode {
        at: at.to_owned(),
        why: e.to_string(),
        cause: NotANodeCause::Other,
    })?;
    visit(at, addr, request.tls_port, dialer, tls).await
}

/// A connection that is no link, to one address of `at`: through a proxy, or over UDP and else through a tunnel.
pub(crate) async fn visit(
    at: &str,
    addr: SocketAddr,
    tls_port: Option<u16>,
    dialer: &Dialer,
    tls: rustls::ClientConfig,
) -> Result<(Endpoint, Connection, Option<Tunnel>), JoinError> {
    visit_from(None, at, addr, tls_port, dialer, tls).await
}

/// Like [`visit`], from the UDP port of a running node.
pub(crate) async fn visit_from(
    port: Option<Endpoint>,
    at: &str,
    addr: SocketAddr,
    tls_port: Option<u16>,
    dialer: &Dialer,
    tls: rustls::ClientConfig,
) -> Result<(Endpoint, Connection, Option<Tunnel>), JoinError> {
    let unreachable = |why: String| JoinError::Unreachable { at: at.to_owned(), why };
    let silent = || unreachable("no answer".to_owned());
    let way = Proxied::to(dialer, at, tls_port);
    let mut tcp_addr = addr;
    if way.is_none() {
        let endpoint = port.map_or_else(|| Endpoint::client(any_port_for(addr)), Ok);
        let endpoint = endpoint.map_err(|e| unreachable(e.to_string()))?;
        if let Ok(answer) = timeout(UDP_WAIT, handshake(at, &endpoint, addr, tls.clone())).await {
            return Ok((endpoint, answer?, None));
        }
        tcp_addr = tunnel::fallback_addr(addr, tls_port).ok_or_else(silent)?;
    }
    let tunnel = Tunnel::connect(tcp_addr, Some(at), way.as_ref(), tls.clone()).await;
    let tunnel = tunnel.map_err(|why| match &way {
        Some(way) => unreachable(way.failure(why)),
        None => unreachable(format!("no answer over UDP; TLS to {tcp_addr}: {why}")),
    })?;
    let answer = timeout(EXCHANGE_MAX, handshake(at, &tunnel.endpoint, tunnel.remote, tls)).await;
    Ok((tunnel.endpoint.clone(), answer.map_err(|_| silent())??, Some(tunnel)))
}

/// The local address from which `addr` is reached.
pub(crate) fn any_port_for(addr: SocketAddr) -> SocketAddr {
    if addr.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    }
}

async fn handshake(
    at: &str,
    endpoint: &Endpoint,
    addr: SocketAddr,
    tls: rustls::ClientConfig,
) -> Result<Connection, JoinError> {
    let unreachable = |why: String| JoinError::Unreachable { at: at.to_owned(), why };
    let tls = QuicClientConfig::try_from(tls).map_err(|e| unreachable(e.to_string()))?;
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport(false)));
    let connecting =
        endpoint.connect_with(config, addr, SERVER_NAME).map_err(|e| unreachable(e.to_string()))?;
    match connecting.await {
        Err(error) if dial::is_refusal(&error) => {
            let cause = NotANodeCause::of(&error);
            Err(JoinError::NotANode { at: at.to_owned(), why: error.to_string(), cause })
        }
        connected => connected.map_err(|e| unreachable(e.to_string())),
    }
}

pub(crate) async fn ask(
    at: &str,
    connection: &Connection,
    request: &[u8],
    wait: Duration,
) -> Result<Vec<u8>, JoinError> {
    let broken = |why: String| JoinError::Unreachable { at: at.to_owned(), why };
    let exchange = async {
        let (mut to, mut from) = connection.open_bi().await.map_err(|e| broken(e.to_string()))?;
        to.write_all(request).await.map_err(|e| broken(e.to_string()))?;
        to.finish().map_err(|e| broken(e.to_string()))?;
        from.read_to_end(JOIN_BYTES_MAX + LEAF_ROW_BYTES_MAX)
            .await
            .map_err(|e| broken(e.to_string()))
    };
    timeout(wait, exchange).await.map_err(|_| broken("no answer to the request".to_owned()))?
}

fn granted(answer: &[u8]) -> Result<(String, String), JoinError> {
    let answer: Answer<'_> =
        wire::read_plain(answer).map_err(|error| JoinError::BadAnswer(error.to_string()))?;
    match answer.refused {
        "" => Ok((answer.cert_pem.to_owned(), answer.ca_pem.to_owned())),
        why => Err(JoinError::Refused(why.chars().filter(|c| !c.is_control()).take(500).collect())),
    }
}

fn check_granted(
    cert_pem: &str,
    ca_pem: &str,
    ca_der: &CertificateDer<'static>,
    cluster: &str,
    request: &JoinRequest,
) -> Result<(), JoinError> {
    let bad = |why: String| JoinError::BadAnswer(why);
    if CertificateDer::from_pem_slice(ca_pem.as_bytes()).ok().as_ref() != Some(ca_der) {
        return Err(bad("it holds another CA than the one confirmed".to_owned()));
    }
    let der =
        CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|e| bad(e.to_string()))?;
    let identity = Identity::from_der(&der).map_err(|e| bad(e.to_string()))?;
    if identity.uri() != identity::uri(cluster, request.kind(), &request.name) {
        return Err(bad(format!("the certificate is for {}", identity.uri())));
    }
    check_signed(&der, ca_der, UnixTime::now()).map_err(|e| bad(e.to_string()))
}

pub(crate) fn check_signed(
    leaf: &CertificateDer<'_>,
    ca_der: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let mut roots = RootCertStore::empty();
    roots.add(ca_der.clone().into_owned())?;
    let algorithms = tls::provider().signature_verification_algorithms;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(leaf)?,
        &roots,
        &[],
        now,
        algorithms.all,
    )
}

/// TLS for a machine that has no valid certificate to show. `alpn` is the protocol for joining or for renewal.
pub(crate) fn visitor_tls(
    ca: Option<CertificateDer<'static>>,
    alpn: &[u8],
) -> Result<rustls::ClientConfig, Error> {
    let provider = tls::provider();
    let algorithms = provider.signature_verification_algorithms;
    // A renewal sends no secret, and its node may have any time on its clock.
    let verifier = JoinVerifier { ca, algorithms, checks_dates: alpn != crate::renewal::ALPN };
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Accepts any node that presents its CA, because a person checks the CA; on the second connection only that CA.
#[derive(Debug)]
struct JoinVerifier {
    ca: Option<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_dates: bool,
}

impl ServerCertVerifier for JoinVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let unknown = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let ca = rest.first().ok_or_else(unknown)?;
        if self.ca.as_ref().is_some_and(|confirmed| confirmed != ca) {
            return Err(unknown());
        }
        let begin = || crate::renewal::begin_of(leaf);
        check_signed(leaf, ca, if self.checks_dates { now } else { begin() })?;
        match Identity::from_der(leaf) {
            Ok(identity) if identity.kind == IdentityKind::Node => {
                Ok(ServerCertVerified::assertion())
            }
            _ => Err(unknown()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is never spoken between nodes".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
