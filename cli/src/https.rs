//! TLS for requests to a node's API: the trusted CAs, and remedies for failed handshakes.

use std::path::Path;
use std::sync::Arc;

use outpost_cluster::files;
use rustls::{CertificateError, Error};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::failure::Failure;

/// Trusts the CAs of `cafile`, or those of the system. Reads no file for plain HTTP.
pub fn config(url: &str, cafile: Option<&Path>) -> Result<TlsConfig, Failure> {
    let trusted = match (url.split_once("://"), cafile) {
        (Some(("http", _)), _) => Vec::new(),
        (Some(("https", _)), Some(file)) => {
            files::certificates(file).map_err(|why| Failure::usage(format!("--cafile: {why}")))?
        }
        // Without the system's file the handshake fails, and its remedy names --cafile.
        (Some(("https", _)), None) => {
            files::certificates(Path::new(files::SYSTEM_CAS)).unwrap_or_default()
        }
        _ => {
            return Err(Failure::usage(format!(
                "--url {url}: it must begin with http:// or https://"
            )));
        }
    };
    let trusted: Vec<_> = trusted.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    Ok(TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&trusted))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build())
}

/// `None`: the request failed for another reason than TLS.
pub fn failure(url: &str, error: &ureq::Error) -> Option<Failure> {
    let error: &Error = match error {
        ureq::Error::Rustls(error) => error,
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref()?,
        _ => return None,
    };
    let why = match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "no trusted CA has signed its certificate; name the node's ca.pem with --cafile or OUTPOST_CAFILE".to_owned()
        }
        Error::InvalidCertificate(why @ CertificateError::NotValidForNameContext { .. }) => {
            format!("{why}; use one of its names in --url, or add the name with `outpost cert server`")
        }
        Error::InvalidCertificate(why @ (CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. })) => {
            format!("{why}; check this machine's clock, or renew the certificate with `outpost cert server`")
        }
        Error::InvalidMessage(_) => "the port does not serve HTTPS; use http://, or set listen.http.cert on the node".to_owned(),
        other => files::explain_version_1(other),
    };
    Some(Failure::new(format!("the TLS handshake with {url} failed: {why}")))
}
