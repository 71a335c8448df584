//! Reads the keys of an issuer from a file or over HTTPS.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use outpost_security::jwt::{KeyError, KeySet};
use outpost_security::text::{self, TextError};
use outpost_system::dial::Dialer;
use outpost_system::http;
use outpost_system::tls::{Trust, TrustError};

use crate::config::Jwt;

/// Bytes of a file or an answer with the keys of a token issuer.
pub const JWKS_BYTES_MAX: u64 = 1 << 20;

const REDIRECTS: u32 = 10;

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Fetch(#[from] ureq::Error),
    #[error("{0}; set security.jwt.cafile")]
    Ca(#[from] TrustError),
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
    dialer: &Dialer,
) -> Result<Vec<u8>, SourceError> {
    let tls = http::is_https(url).then(|| Trust::of(cafile)).transpose()?.map(Trust::client);
    // The request has no secret, and a redirect cannot leave HTTPS.
    let redirects = if tls.is_some() { REDIRECTS } else { 0 };
    let request = http::agent_through(dialer, timeout, tls).get(url).config();
    let request = request.max_redirects(redirects).http_status_as_error(true).build();
    bounded(request.call()?.into_body().into_reader())
}

fn bounded(source: impl Read) -> Result<Vec<u8>, SourceError> {
    let mut bytes = Vec::new();
    source.take(JWKS_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > JWKS_BYTES_MAX { Err(SourceError::TooLarge) } else { Ok(bytes) }
}
