//! The cluster's certificate authority: signs the certificates of nodes and devices.
//!
//! Keys are P-256 (FIPS 186-5), which every TLS stack supports. The CA can sign SPIFFE names only: its name
//! constraints (RFC 5280, §4.2.1.10) exclude every DNS name, IP address and e-mail address.

pub(crate) mod revocation;
mod successor;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest;
use outpost_security::eviction::EvictionError;
use outpost_security::identity::{self, GENERATION_OID, IdentityKind};
use outpost_security::pem;
use outpost_system::files::{self, FileError, Pair};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, CidrSubnet,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};

/// File name of the CA's certificate in a folder.
pub const CA_FILE: &str = "ca.pem";
pub const CA_KEY_FILE: &str = "ca.key";
pub const NODE_FILE: &str = "node.pem";
pub const NODE_KEY_FILE: &str = "node.key";

/// Validity of a CA. Lower: every node needs a new CA more often.
pub const CA_VALID: Duration = Duration::from_hours(24 * 365 * 10);
/// Validity of a node's or device's certificate. Higher: a stolen one can be used for longer.
pub const LEAF_VALID: Duration = Duration::from_hours(24 * 365);
const BACKDATED: Duration = Duration::from_millis(outpost_security::subject::BACKDATED_MS);

/// A failed operation on certificates.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("cannot {what} {}: {cause}", path.display())]
    File {
        /// The operation: read, create, …
        what: &'static str,
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    /// A CA exists already and is kept.
    #[error("{} exists already; it was left as it is", .0.display())]
    Exists(PathBuf),
    #[error("{0:?} cannot be the name of a {1}")]
    BadName(String, &'static str),
    /// The file has other contents than expected.
    #[error("{} contains no {what}: {why}", path.display())]
    NotPem { path: PathBuf, what: &'static str, why: String },
    #[error(transparent)]
    Unusable(#[from] FileError),
    /// Building or signing failed.
    #[error("the certificate could not be created: {0}")]
    Make(#[from] rcgen::Error),
    #[error(transparent)]
    List(#[from] EvictionError),
}

/// A CA with its private key in memory.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    der: CertificateDer<'static>,
    cluster: String,
    /// The folder of the key.
    folder: PathBuf,
}

/// A certificate and its private key, both PEM.
#[derive(Clone)]
pub struct Issued {
    pub cert_pem: String,
    /// Its private key (PKCS #8).
    pub key_pem: String,
}

impl Ca {
    /// Creates a CA for `cluster` and writes `ca.pem` and `ca.key` (mode 0600) into `folder`.
    ///
    /// # Errors
    /// [`CaError::Exists`] when either file exists.
    pub fn create(folder: &Path, cluster: &str) -> Result<Self, CaError> {
        if !identity::is_cluster_name(cluster) {
            return Err(CaError::BadName(cluster.to_owned(), "cluster"));
        }
        fs::create_dir_all(folder).map_err(|cause| file_error("create", folder, cause))?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let pem = ca_params(cluster).self_signed(&key)?.pem();
        write_new(&folder.join(CA_KEY_FILE), key.serialize_pem().as_bytes(), 0o600)?;
        write_new(&folder.join(CA_FILE), pem.as_bytes(), 0o644)?;
        Self::load(&folder.join(CA_FILE), &folder.join(CA_KEY_FILE))
    }

    /// Reads a CA and its key.
    ///
    /// # Errors
    /// [`CaError`] when a file is missing or invalid.
    pub fn load(ca_pem: &Path, ca_key: &Path) -> Result<Self, CaError> {
        let (der, key) = read_authority(ca_pem, ca_key)?;
        let pem = pem::encode_certificate(&der);
        let why = "it names no cluster; `outpost ca init` makes a CA for nodes, `outpost cert ca` one for listeners";
        let cluster =
            cluster_of(&der).ok_or_else(|| FileError::content(ca_pem, "cluster CA", why))?;
        let issuer = Issuer::from_ca_cert_der(&der, key)?;
        let folder = ca_key.parent().unwrap_or(Path::new(".")).to_owned();
        Ok(Self { issuer, pem, der, cluster, folder })
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// SHA-256 of the certificate, for comparison by people.
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.der)
    }

    /// Whether a file holds the certificate of this CA.
    ///
    /// # Errors
    /// [`CaError`] when the file is missing or invalid.
    pub fn matches(&self, ca_pem: &Path) -> Result<bool, CaError> {
        Ok(read_certificate(ca_pem)? == self.der)
    }

    /// Creates a key and a certificate for a node.
    ///
    /// # Errors
    /// [`CaError::BadName`], or a library error.
    pub fn issue_node(&self, name: &str) -> Result<Issued, CaError> {
        self.issue(IdentityKind::Node, name)
    }

    /// Creates a key and a certificate for a leaf.
    ///
    /// # Errors
    /// [`CaError::BadName`], or a library error.
    pub fn issue_leaf(&self, name: &str) -> Result<Issued, CaError> {
        self.issue(IdentityKind::Leaf, name)
    }

    /// Creates a key and a certificate for a device.
    ///
    /// # Errors
    /// [`CaError::BadName`], or a library error.
    pub fn issue_device(&self, id: &str) -> Result<Issued, CaError> {
        self.issue(IdentityKind::Device, id)
    }

    /// Signs a node's certificate for the key of a signing request. The rest of the request is ignored: the name is
    /// the one given here.
    ///
    /// # Errors
    /// [`CaError::BadName`], or an invalid request.
    pub fn sign_node_request(&self, name: &str, csr_der: &[u8]) -> Result<String, CaError> {
        self.sign_request(IdentityKind::Node, name, csr_der)
    }

    /// Like [`Ca::sign_node_request`], for a node or a leaf.
    pub(crate) fn sign_request(
        &self,
        kind: IdentityKind,
        name: &str,
        csr_der: &[u8],
    ) -> Result<String, CaError> {
        let mut request = CertificateSigningRequestParams::from_der(
            &CertificateSigningRequestDer::from(csr_der),
        )?;
        request.params = self.params(kind, name)?;
        Ok(request.signed_by(&self.issuer)?.pem())
    }

    fn issue(&self, kind: IdentityKind, name: &str) -> Result<Issued, CaError> {
        let params = self.params(kind, name)?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued { cert_pem, key_pem: key.serialize_pem() })
    }

    fn params(&self, kind: IdentityKind, name: &str) -> Result<CertificateParams, CaError> {
        let mut params = leaf_params(&self.cluster, kind, name)?;
        if kind != IdentityKind::Device
            && let generation @ 1.. = self.generation(name)?
        {
            params
                .distinguished_name
                .push(DnType::from_oid(&GENERATION_OID), generation.to_string());
        }
        Ok(params)
    }
}

impl Issued {
    /// Writes `node.pem` and `node.key` (mode 0600) into a folder, replacing existing ones.
    ///
    /// # Errors
    /// [`CaError::File`]; the key is written first, each file completely or not at all.
    pub fn write_as_node(&self, folder: &Path) -> Result<(), CaError> {
        fs::create_dir_all(folder).map_err(|cause| file_error("create", folder, cause))?;
        save(&folder.join(NODE_KEY_FILE), self.key_pem.as_bytes(), 0o600)?;
        save(&folder.join(NODE_FILE), self.cert_pem.as_bytes(), 0o644)
    }
}

/// SHA-256 of a certificate's DER, as `SHA256:AA:BB:…`.
pub fn fingerprint(der: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA256, der);
    let pairs: Vec<String> = digest.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
    format!("SHA256:{}", pairs.join(":"))
}

/// Whether a file holds a certificate that is no CA of a cluster.
pub fn is_for_listeners(ca_pem: &Path) -> bool {
    read_certificate(ca_pem).is_ok_and(|der| cluster_of(&der).is_none())
}

pub(crate) fn read_certificate(path: &Path) -> Result<CertificateDer<'static>, CaError> {
    Ok(files::certificates(path)?.swap_remove(0))
}

/// The certificate of a CA and its key.
pub(crate) fn read_authority(
    cert: &Path,
    key: &Path,
) -> Result<(CertificateDer<'static>, KeyPair), CaError> {
    let der = Pair::read(cert, key)?.leaf().clone();
    Ok((der, KeyPair::try_from(&files::private_key(key)?)?))
}

/// Reads a PEM file; certificates and keys are a few kilobytes.
pub(crate) fn read_text(path: &Path) -> Result<String, CaError> {
    files::read_text(path).map_err(|cause| file_error("read", path, cause))
}

/// [`outpost_system::replace_file`], with the path in its error.
pub(crate) fn save(path: &Path, content: &[u8], mode: u32) -> Result<(), CaError> {
    outpost_system::replace_file(path, content, mode)
        .map_err(|cause| file_error("write", path, cause))
}

pub(crate) fn write_new(path: &Path, content: &[u8], mode: u32) -> Result<(), CaError> {
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(mode).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(CaError::Exists(path.to_owned()));
        }
        opened => opened.map_err(|cause| file_error("create", path, cause))?,
    };
    file.write_all(content)
        .and_then(|()| file.sync_all())
        .map_err(|cause| file_error("write", path, cause))
}

pub(crate) fn file_error(what: &'static str, path: &Path, cause: io::Error) -> CaError {
    CaError::File { what, path: path.to_owned(), cause }
}

fn ca_params(cluster: &str) -> CertificateParams {
    let mut params = dated(CA_VALID);
    params.distinguished_name = common_name(&format!("{CA_NAME_PREFIX}{cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: Vec::new(),
        excluded_subtrees: vec![
            GeneralSubtree::DnsName(String::new()),
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([0; 4], 0)),
            GeneralSubtree::IpAddress(CidrSubnet::from_v6_prefix([0; 16], 0)),
        ],
    });
    params
}

/// Prefix of the CA's common name; the cluster's name follows.
const CA_NAME_PREFIX: &str = "outpost cluster ";

fn leaf_params(
    cluster: &str,
    kind: IdentityKind,
    name: &str,
) -> Result<CertificateParams, CaError> {
    let (good, what) = match kind {
        IdentityKind::Node => (identity::is_node_name(name), "node"),
        IdentityKind::Leaf => (identity::is_node_name(name), "leaf"),
        IdentityKind::Device => (identity::is_device_id(name), "device"),
    };
    if !good {
        return Err(CaError::BadName(name.chars().take(200).collect(), what));
    }
    let mut params = dated(LEAF_VALID);
    // X.520 allows 64 characters; only the URI is verified.
    params.distinguished_name = common_name(&name.chars().take(64).collect::<String>());
    params.subject_alt_names = vec![SanType::URI(identity::uri(cluster, kind, name).try_into()?)];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if kind != IdentityKind::Device {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

pub(crate) fn dated(valid: Duration) -> CertificateParams {
    let now = Duration::from_micros(outpost_system::clock::wall_us());
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::default();
    params.not_before = epoch + now.saturating_sub(BACKDATED);
    params.not_after = epoch + now + valid;
    params
}

pub(crate) fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

pub(crate) fn cluster_of(ca_der: &[u8]) -> Option<String> {
    let (_, certificate) = x509(ca_der)?;
    let name = certificate
        .subject()
        .iter_common_name()
        .next()?
        .as_str()
        .ok()?
        .strip_prefix(CA_NAME_PREFIX)?;
    (certificate.is_ca() && identity::is_cluster_name(name)).then(|| name.to_owned())
}

fn x509(der: &[u8]) -> Option<(&[u8], x509_parser::certificate::X509Certificate<'_>)> {
    use x509_parser::prelude::FromDer;
    x509_parser::certificate::X509Certificate::from_der(der).ok()
}
