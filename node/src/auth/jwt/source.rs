//! Reads the keys of an issuer from a file or over HTTPS.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outpost_cluster::files;
use outpost_security::jwt::{KeyError, KeySet};
use outpost_security::text::{self, TextError};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::config::Jwt;

/// Bytes of a file or an answer with the keys of a token issuer.
pub const JWKS_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Fetch(#[from] ureq::Error),
    #[error("{0}; set security.jwt.cafile")]
    Ca(String),
    #[error("it has more than {JWKS_BYTES_MAX} bytes (JWKS_BYTES_MAX)")]
    TooLarge,
    #[error("{0}")]
    Cut(&'static str),
    #[error(transparent)]
    Text(#[from] TextError),
    #[error(transparent)]
    Keys(#[from] KeyError),
}

/// The file with the issuer's keys, and its configuration key.
pub fn file(jwt: &Jwt) -> Option<(&'static str, &Path)> {
    let files = [
        ("secret_file", &jwt.secret_file),
        ("key_file", &jwt.key_file),
        ("jwks_file", &jwt.jwks_file),
    ];
    files.into_iter().find_map(|(name, file)| Some((name, file.as_deref()?)))
}

pub fn read(file: &Path) -> Result<Vec<u8>, SourceError> {
    bounded(File::open(file)?)
}

pub fn parse(jwt: &Jwt, bytes: &[u8]) -> Result<KeySet, SourceError> {
    let parse = match (&jwt.secret_file, &jwt.key_file) {
        (Some(_), _) => KeySet::from_secret,
        (None, Some(_)) => KeySet::from_pem,
        (None, None) => KeySet::from_jwks,
    };
    Ok(parse(&text::decode(bytes)?, jwt.algorithm.as_deref())?)
}

pub(super) fn fetch(
    url: &str,
    cafile: Option<&Path>,
    timeout: Duration,
) -> Result<Vec<u8>, SourceError> {
    let config = ureq::Agent::config_builder().timeout_global(Some(timeout)).proxy(None);
    let config = if url.starts_with("https://") {
        config.https_only(true).tls_config(tls(cafile)?)
    } else {
        config.max_redirects(0)
    };
    bounded(config.build().new_agent().get(url).call()?.into_body().into_reader())
}

/// Replaces a file atomically.
pub(super) fn store(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = file.with_extension("new");
    let mut out = File::create(&new)?;
    out.write_all(bytes).and_then(|()| out.sync_all())?;
    fs::rename(new, file)?;
    File::open(file.with_file_name("."))?.sync_all()
}

pub(crate) fn tls(cafile: Option<&Path>) -> Result<TlsConfig, SourceError> {
    let roots = files::certificates(cafile.unwrap_or(Path::new(files::SYSTEM_CAS)));
    let roots = roots.map_err(|why| SourceError::Ca(why.to_string()))?;
    let roots: Vec<_> = roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    Ok(TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(provider)
        .build())
}

fn bounded(source: impl Read) -> Result<Vec<u8>, SourceError> {
    let mut bytes = Vec::new();
    source.take(JWKS_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > JWKS_BYTES_MAX { Err(SourceError::TooLarge) } else { Ok(bytes) }
}
