//! TLS to another server.

use std::path::PathBuf;
use std::sync::Arc;

use outpost_security::subject;
use outpost_system::files::Pair;
use outpost_system::tls::Trust;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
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
    /// Accepts a certificate from `ca` for any name.
    pub(crate) ignores_name: bool,
}

pub struct Connector {
    pub(crate) config: Arc<ClientConfig>,
}

impl Files {
    pub(crate) fn of(bridge: &config::Bridge) -> Self {
        let pair = bridge.certfile.clone().zip(bridge.keyfile.clone());
        Self { ca: bridge.cafile.clone(), pair, insecure: bridge.insecure, ignores_name: false }
    }

    /// Reads the files.
    ///
    /// # Errors
    /// The key of the unusable file, and the cause.
    pub(crate) fn load(
        &self,
        clock: &CertificateClock,
    ) -> Result<Connector, (&'static str, String)> {
        let trust =
            if self.insecure { Ok(Trust::anybody()) } else { Trust::of(self.ca.as_deref()) };
        let mut trust = trust.map_err(|why| ("cafile", why.to_string()))?;
        if self.ignores_name {
            trust.ignore_names();
        }
        let builder = trust.builder(Arc::new(clock.clone()), rustls::DEFAULT_VERSIONS);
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
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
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
