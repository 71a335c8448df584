//! TLS to the other broker.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use outpost_cluster::files::{self, Pair, SYSTEM_CAS};
use outpost_security::subject;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::config;
use crate::mqtt::listen::tls_session::Session;
use crate::system::clock::CertificateClock;

/// The files of a bridge or sink. They are read at each attempt to connect, so that renewed files need no restart.
#[derive(Debug, Clone)]
pub struct Files {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) pair: Option<(PathBuf, PathBuf)>,
    pub(crate) insecure: bool,
}

pub struct Connector {
    pub(crate) config: Arc<ClientConfig>,
}

impl Files {
    pub(super) fn of(bridge: &config::Bridge) -> Self {
        let pair = bridge.certfile.clone().zip(bridge.keyfile.clone());
        Self { ca: bridge.cafile.clone(), pair, insecure: bridge.insecure }
    }

    /// Reads the files.
    ///
    /// # Errors
    /// The key of the unusable file, and the cause.
    pub(crate) fn load(
        &self,
        clock: &CertificateClock,
    ) -> Result<Connector, (&'static str, String)> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let clock = Arc::new(clock.clone());
        let builder = ClientConfig::builder_with_details(Arc::clone(&provider), clock)
            .with_safe_default_protocol_versions()
            .map_err(|why| ("address", why.to_string()))?;
        let builder = if self.insecure {
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
        } else {
            let file = self.ca.as_deref().unwrap_or(Path::new(SYSTEM_CAS));
            builder.with_root_certificates(roots(file).map_err(|why| ("cafile", why))?)
        };
        let config = match &self.pair {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let pair = Pair::read(cert, key).map_err(|why| {
                    (if why.path() == cert { "certfile" } else { "keyfile" }, why.to_string())
                })?;
                builder.with_client_cert_resolver(pair.resolver())
            }
        };
        Ok(Connector { config: Arc::new(config) })
    }

    /// First and last second in which the client certificate is valid, since 1970.
    pub(crate) fn validity_s(&self) -> Option<(i64, i64)> {
        let (cert, key) = self.pair.as_ref()?;
        subject::validity_s(Pair::read(cert, key).ok()?.leaf())
    }
}

impl Connector {
    /// The handshake.
    ///
    /// # Errors
    /// The error of the handshake or of the broker's certificate.
    pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> std::io::Result<Session<tokio_rustls::client::TlsStream<S>>> {
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        tokio_rustls::TlsConnector::from(Arc::clone(&self.config))
            .connect(name, stream)
            .await
            .map(Session::new)
    }
}

fn roots(file: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let (added, _) =
        roots.add_parsable_certificates(files::certificates(file).map_err(|why| why.to_string())?);
    if added == 0 {
        return Err(format!("{} has no certificate that can be used", file.display()));
    }
    Ok(roots)
}

/// Accepts any certificate, for `insecure = true`.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        // With the bare key, a certificate of X.509 version 1 works too.
        let key = subject::public_key_info(cert).ok_or(rustls::CertificateError::BadEncoding)?;
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &key.into(),
            signed,
            algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
