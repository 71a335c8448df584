//! The file with the renewed certificate and its key.
//!
//! Both are in one file, which is replaced in one step, so a power cut leaves the old pair or the new pair. The file lies
//! in the data directory, because the configured files are often read-only. Its first line names the configured certificate
//! from which it descends. When a person installs another certificate, that one applies.

use std::io::ErrorKind;
use std::path::Path;

use outpost_system::files;

use crate::ca::{self, CaError, Issued};
use crate::config::ClusterConfig;
use crate::tls::{NodeTls, TlsError};

/// The certificate in force, and the fingerprint of the configured one.
pub(crate) fn load_in_force(config: &ClusterConfig) -> Result<(NodeTls, String), TlsError> {
    let configured = NodeTls::load(config)?;
    let origin = ca::fingerprint(&ca::read_certificate(&config.cert_pem)?);
    let Some(file) = &config.renewal.file else { return Ok((configured, origin)) };
    let renewed = match files::read_text(file) {
        Ok(text) if text.starts_with(&first_line(&origin)) => {
            let paths =
                ClusterConfig { cert_pem: file.clone(), key_pem: file.clone(), ..config.clone() };
            NodeTls::load(&paths).map_err(|why| why.to_string())
        }
        // A check of the configuration may run as a user who cannot read the data directory.
        Err(why) if ![ErrorKind::NotFound, ErrorKind::PermissionDenied].contains(&why.kind()) => {
            Err(why.to_string())
        }
        _ => return Ok((configured, origin)),
    };
    let tls = match renewed {
        // Peers recognize a restart by this key, so it has to outlast a renewal.
        Ok(renewed) => NodeTls { reset_key: configured.reset_key, ..renewed },
        Err(why) => {
            tracing::warn!(
                "ignoring {}, and using cluster.cert until the next renewal: {why}",
                file.display()
            );
            configured
        }
    };
    Ok((tls, origin))
}

/// Returns when the pair is on disk.
pub(super) fn save(file: &Path, origin: &str, new: &Issued) -> Result<(), CaError> {
    let text = format!("{}{}{}", first_line(origin), new.cert_pem, new.key_pem);
    ca::save(file, text.as_bytes(), 0o600)
}

fn first_line(origin: &str) -> String {
    format!("Renewed from {origin}\n")
}
