//! Mutual TLS 1.3 between the nodes of a cluster, verified by SPIFFE name in both directions.
//!
//! Without early data, tickets or resumption: each connection presents its certificate again, so that a change of
//! trust applies from the next connection on.

use std::sync::Arc;
use std::time::Duration;

use ::aws_lc_rs::hmac;
use outpost_model::NodeId;
use outpost_security::identity::{Identity, IdentityKind};
use outpost_system::files::{self, Pair};
use quinn::crypto::rustls::{
    HandshakeData, NoInitialCipherSuite, QuicClientConfig, QuicServerConfig,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::ca::{self, CaError};
use crate::config::ClusterConfig;

/// The ALPNs of links between members, the preferred one first. The handshake with an older peer must succeed, so that the refusal
/// can name that peer.
const ALPN_LINKS: [(&[u8], Protocol); 3] = [
    (b"outpost/3", Protocol::Current),
    (b"outpost/2", Protocol::Previous),
    (b"outpost/1", Protocol::Preview),
];
/// The ALPNs of links that a leaf begins with a greeting.
const ALPN_LEAF_LINKS: [(&[u8], Protocol); 2] =
    [(b"outpost-leaf/3", Protocol::Current), (b"outpost-leaf/2", Protocol::Previous)];
/// ALPN for a newcomer and the node that holds the CA.
pub(crate) const ALPN_JOIN: &[u8] = b"outpost-join/1";
/// ALPN for a new leaf and its hub, which need not hold the CA.
pub(crate) const ALPN_LEAF_JOIN: &[u8] = b"outpost-leaf/1";
/// Server name for dialling. Verification uses the SPIFFE name of the peer instead.
pub(crate) const SERVER_NAME: &str = "node.outpost";
/// The verifier's CA in the text of a refusal, which the refused peer receives too.
pub(crate) const OWN_CA: &str = "this cluster's CA";

/// The link protocol that a handshake has agreed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The frames of release 0.3 under a new name, which no older release has.
    Current,
    /// The peer runs 0.3, 0.2 or 0.1. Its greeting shows which, see [`crate::older_peers`].
    Previous,
    Preview,
}

/// The TLS files of this node are unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or unreadable.
    #[error(transparent)]
    File(#[from] CaError),
    /// The files do not match each other or the configuration.
    #[error("{0}")]
    Mismatch(String),
    /// Rejected by the library.
    #[error("certificate, key and CA cannot be used together: {0}")]
    Rustls(#[from] rustls::Error),
}

/// Identity of this node and verification of peers.
pub(crate) struct NodeTls {
    pub(crate) identity: Identity,
    pub(crate) ca_der: CertificateDer<'static>,
    pub(crate) server: Arc<QuicServerConfig>,
    pub(crate) client: Arc<QuicClientConfig>,
    /// The same settings, for tunnels.
    pub(crate) tcp_server: rustls::ServerConfig,
    pub(crate) tcp_client: rustls::ClientConfig,
    /// For stateless resets: after a restart, peers learn at once that their connections are gone.
    pub(crate) reset_key: hmac::Key,
}

impl NodeTls {
    pub(crate) fn load(config: &ClusterConfig) -> Result<Self, TlsError> {
        let ca_der = ca::read_certificate(&config.ca_pem)?;
        let cert =
            Pair::read(&config.cert_pem, &config.key_pem).map_err(CaError::from)?.leaf().clone();
        let key = files::private_key(&config.key_pem).map_err(CaError::from)?;
        let identity = own_identity(config, &cert)?;
        let verifier = Arc::new(NodeVerifier::new(&ca_der, &config.cluster)?);
        let chain = vec![cert, ca_der.clone()];
        // Validity is checked for each link: once a wrong clock is corrected, the links come up.
        let valid_s = u64::try_from(identity.not_before_s).unwrap_or_default();
        let when = UnixTime::since_unix_epoch(Duration::from_secs(valid_s));
        verifier.check_chain(&chain[0], &[], when).map_err(|error| {
            TlsError::Mismatch(format!(
                "{} is not valid under {}: {error}; {}",
                config.cert_pem.display(),
                config.ca_pem.display(),
                remedy(config)
            ))
        })?;
        let reset_key = reset_key(&key);
        let tcp_server =
            server_config(config, Arc::clone(&verifier), chain.clone(), key.clone_key())?;
        let tcp_client = client_config(config, verifier, chain, key)?;
        let mismatch = |error: NoInitialCipherSuite| TlsError::Mismatch(error.to_string());
        Ok(Self {
            identity,
            ca_der,
            server: Arc::new(tcp_server.clone().try_into().map_err(mismatch)?),
            client: Arc::new(tcp_client.clone().try_into().map_err(mismatch)?),
            tcp_server,
            tcp_client,
            reset_key,
        })
    }
}

/// Start and end of validity of a node's certificate, in seconds since 1970. For checks before a start.
///
/// # Errors
/// [`TlsError`] for unusable files.
pub fn validity_s(config: &ClusterConfig) -> Result<(i64, i64), TlsError> {
    let identity = crate::renewal::load_in_force(config)?.0.identity;
    Ok((identity.not_before_s, identity.not_after_s))
}

pub(crate) fn peer_identity(connection: &quinn::Connection) -> Option<Identity> {
    let identity = Identity::from_der(&peer_certificate(connection)?).ok();
    identity.filter(|identity| identity.kind != IdentityKind::Device)
}

pub(crate) fn peer_certificate(connection: &quinn::Connection) -> Option<CertificateDer<'static>> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.into_iter().next()
}

/// `None`: the connection is not meant to become a link.
pub(crate) fn link_protocol(connection: &quinn::Connection) -> Option<Protocol> {
    let agreed = alpn(connection)?;
    let mut all = ALPN_LINKS.into_iter().chain(ALPN_LEAF_LINKS);
    all.find(|(name, _)| *name == agreed.as_slice()).map(|(_, protocol)| protocol)
}

/// Whether the link begins with the greeting of a leaf.
pub(crate) fn has_greeting(connection: &quinn::Connection) -> bool {
    alpn(connection).is_some_and(|agreed| names(&ALPN_LEAF_LINKS).contains(&agreed))
}

pub(crate) fn alpn(connection: &quinn::Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    outpost_system::tls::provider()
}

fn names(protocols: &[(&[u8], Protocol)]) -> Vec<Vec<u8>> {
    protocols.iter().map(|(name, _)| name.to_vec()).collect()
}

fn own_identity(config: &ClusterConfig, cert: &CertificateDer<'_>) -> Result<Identity, TlsError> {
    let path = config.cert_pem.display();
    let identity = Identity::from_der(cert)
        .map_err(|e| TlsError::Mismatch(format!("{path}: {e}; {}", remedy(config))))?;
    let kind = if config.hub.is_some() { IdentityKind::Leaf } else { IdentityKind::Node };
    let wanted = outpost_security::identity::uri(&config.cluster, kind, &config.name);
    if identity.uri() != wanted {
        return Err(TlsError::Mismatch(format!(
            "{path} is for {}, the configuration says {wanted}; correct node.name and cluster.name, or {}",
            identity.uri(),
            remedy(config)
        )));
    }
    Ok(identity)
}

fn remedy(config: &ClusterConfig) -> String {
    if config.hub.is_some() {
        return format!(
            "run the join command that `outpost leaf line {}` prints at the hub",
            config.name
        );
    }
    format!("make this node's certificate with `outpost ca issue {}`", config.name)
}

fn reset_key(key: &PrivateKeyDer<'_>) -> hmac::Key {
    let private = hmac::Key::new(hmac::HMAC_SHA256, key.secret_der());
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&private, b"outpost stateless reset").as_ref())
}

fn server_config(
    of: &ClusterConfig,
    verifier: Arc<NodeVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<rustls::ServerConfig, TlsError> {
    let mut config = rustls::ServerConfig::builder_with_details(provider(), Arc::clone(&of.clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;
    if of.hub.is_none() {
        config.alpn_protocols.extend(names(&ALPN_LEAF_LINKS));
        config.alpn_protocols.push(ALPN_LEAF_JOIN.to_vec());
    }
    config.alpn_protocols.extend(names(&ALPN_LINKS));
    if of.ca_key.is_some() {
        config.alpn_protocols.push(ALPN_JOIN.to_vec());
    }
    config.alpn_protocols.push(crate::renewal::ALPN.to_vec());
    config.alpn_protocols.push(crate::side::ALPN.to_vec());
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}

fn client_config(
    of: &ClusterConfig,
    verifier: Arc<NodeVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<rustls::ClientConfig, TlsError> {
    let mut config = rustls::ClientConfig::builder_with_details(provider(), Arc::clone(&of.clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain, key)?;
    if of.hub.is_some() {
        config.alpn_protocols.extend(names(&ALPN_LEAF_LINKS));
    }
    config.alpn_protocols.extend(names(&ALPN_LINKS));
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Ok(config)
}

/// Accepts leaf certificates of this CA for nodes of this cluster, on both sides.
#[derive(Debug)]
struct NodeVerifier {
    roots: RootCertStore,
    clients: Arc<dyn ClientCertVerifier>,
    cluster: String,
    ca_fingerprint: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    fn new(ca_der: &CertificateDer<'static>, cluster: &str) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add(ca_der.clone())?;
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider())
                .build()
                .map_err(|e| TlsError::Mismatch(e.to_string()))?;
        let algorithms = provider().signature_verification_algorithms;
        Ok(Self {
            roots,
            clients,
            cluster: cluster.to_owned(),
            ca_fingerprint: ca::fingerprint(ca_der),
            algorithms,
        })
    }

    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            rest,
            now,
            self.algorithms.all,
        )
        .map_err(|error| self.explained(error))?;
        self.check_name(leaf)
    }

    /// Explains that another CA signed the certificate; two CAs may have the same name.
    fn explained(&self, error: Error) -> Error {
        match error {
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => refused(format!("it is not signed by {OWN_CA}, {}", self.ca_fingerprint)),
            other => other,
        }
    }

    fn check_name(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let identity = Identity::from_der(leaf).map_err(|error| refused(error.to_string()))?;
        if identity.kind == IdentityKind::Device || identity.cluster != self.cluster {
            return Err(refused(format!(
                "{} is not a node of the cluster {:?}",
                identity.uri(),
                self.cluster
            )));
        }
        Ok(())
    }
}

fn refused(why: String) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(NotANode(why)))))
}

/// An error whose Debug is its text, because rustls prints that.
#[derive(thiserror::Error)]
#[error("{0}")]
struct NotANode(String);

impl std::fmt::Debug for NotANode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

pub(crate) fn node_id(identity: &Identity) -> NodeId {
    NodeId::from_name(&identity.name)
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_chain(leaf, rest, now)?;
        Ok(ServerCertVerified::assertion())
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

impl ClientCertVerifier for NodeVerifier {
    /// Newcomers and expired nodes show no certificate. A link without one is refused after the handshake.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.clients.verify_client_cert(leaf, rest, now).map_err(|error| self.explained(error))?;
        self.check_name(leaf)?;
        Ok(ClientCertVerified::assertion())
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
