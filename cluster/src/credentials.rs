//! Certificates in use and their renewal: existing links keep theirs, new links use the current files.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use crate::ca;
use crate::cluster::{StartError, transport};
use crate::config::ClusterConfig;
use crate::join;
use crate::tls::NodeTls;

/// The certificates from one reading of the files.
pub(crate) struct Credentials {
    pub(crate) tls: NodeTls,
    pub(crate) client: quinn::ClientConfig,
    pub(crate) join_server: Option<Arc<join::JoinServer>>,
    pub(crate) ca_fingerprint: String,
}

/// The latest [`Credentials`], and the state of its files.
pub(crate) struct CurrentCredentials {
    now: Mutex<Arc<Credentials>>,
    seen: Mutex<Stamp>,
}

/// Time and length of each file; `None` for a missing one.
type Stamp = Vec<Option<(SystemTime, u64)>>;

impl Credentials {
    fn load(config: &ClusterConfig) -> Result<Self, StartError> {
        let tls = NodeTls::load(config)?;
        let open = |key: &PathBuf| join::JoinServer::open(&config.ca_pem, key).map(Arc::new);
        let join_server = config.ca_key.as_ref().map(open).transpose()?;
        let mut client = quinn::ClientConfig::new(tls.client.clone());
        client.transport_config(Arc::new(transport(config.lossy_links)));
        let ca_fingerprint = ca::fingerprint(&tls.ca_der);
        Ok(Self { tls, client, join_server, ca_fingerprint })
    }
}

impl CurrentCredentials {
    pub(crate) fn load(config: &ClusterConfig) -> Result<Self, StartError> {
        // Taken before the files are read, so that a change in between is noticed next time.
        let seen = Mutex::new(stamp(config));
        Ok(Self { now: Mutex::new(Arc::new(Credentials::load(config)?)), seen })
    }

    pub(crate) fn now(&self) -> Arc<Credentials> {
        Arc::clone(&self.now.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the files again if one has changed; `None` otherwise. After an error the old certificates stay in use.
    pub(crate) fn reload_changed(
        &self,
        config: &ClusterConfig,
    ) -> Option<Result<Arc<Credentials>, StartError>> {
        let stamp = stamp(config);
        let before = std::mem::replace(
            &mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner),
            stamp.clone(),
        );
        (before != stamp).then(|| {
            let current = Arc::new(Credentials::load(config)?);
            *self.now.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&current);
            Ok(current)
        })
    }
}

fn stamp(config: &ClusterConfig) -> Stamp {
    let files = [Some(&config.ca_pem), Some(&config.cert_pem), Some(&config.key_pem)];
    let files = files.into_iter().chain([config.ca_key.as_ref()]).flatten();
    let look = |path: &PathBuf| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.modified().ok()?, file.len()))
    };
    files.map(look).collect()
}
