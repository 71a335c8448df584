//! Certificates in use and their renewal: existing links keep theirs, new links use the current files.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use outpost_system::follow::Follower;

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
    /// Fingerprint of the configured certificate, which a renewed one may have replaced.
    pub(crate) origin: String,
}

/// The latest [`Credentials`], and the state of its files.
pub(crate) struct CurrentCredentials {
    now: Mutex<Arc<Credentials>>,
    follower: Mutex<Follower>,
}

impl Credentials {
    fn load(config: &ClusterConfig) -> Result<Self, StartError> {
        let (tls, origin) = crate::renewal::load_in_force(config)?;
        let open = |key: &PathBuf| join::JoinServer::open(&config.ca_pem, key).map(Arc::new);
        let join_server = config.ca_key.as_ref().map(open).transpose()?;
        let mut client = quinn::ClientConfig::new(tls.client.clone());
        client.transport_config(Arc::new(transport(config.lossy_links)));
        let ca_fingerprint = ca::fingerprint(&tls.ca_der);
        Ok(Self { tls, client, join_server, ca_fingerprint, origin })
    }
}

impl CurrentCredentials {
    pub(crate) fn load(config: &ClusterConfig) -> Result<Self, StartError> {
        let mut follower = Follower::default();
        let loaded = follower.load(&paths(config), || Credentials::load(config))?;
        Ok(Self { now: Mutex::new(Arc::new(loaded)), follower: Mutex::new(follower) })
    }

    pub(crate) fn now(&self) -> Arc<Credentials> {
        Arc::clone(&self.now.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the files at once. After an error the old certificates stay in use.
    pub(crate) fn reload(&self, config: &ClusterConfig) -> Result<Arc<Credentials>, StartError> {
        let mut follower = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
        let current = Arc::new(follower.load(&paths(config), || Credentials::load(config))?);
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&current);
        Ok(current)
    }

    /// One poll of the files. `None`: none has changed, or one is still changing. After an error the old certificates stay in use.
    pub(crate) fn reload_changed(
        &self,
        config: &ClusterConfig,
    ) -> Option<Result<Arc<Credentials>, StartError>> {
        let mut follower = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = follower.poll(&paths(config), || Credentials::load(config))?;
        Some(loaded.map(Arc::new).inspect(|current| {
            *self.now.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(current);
        }))
    }
}

fn paths(config: &ClusterConfig) -> Vec<&PathBuf> {
    [&config.ca_pem, &config.cert_pem, &config.key_pem].into_iter().chain(&config.ca_key).collect()
}
