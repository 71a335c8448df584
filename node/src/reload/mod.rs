//! Changes of the configuration while the node runs.
//!
//! ```text
//!  SIGHUP, HTTP, changed files ─▶ candidate ─▶ confirmation ─▶ gate ─▶ LiveConfig ─▶ shard, hub, listeners, log
//!                                 (parse, check, keep the keys that need a restart)
//! ```
//! One task carries out all reloads, one after the other. A rejected reload changes nothing.

mod candidate;
mod confirmation;
mod parts;
mod state;
mod task;

use std::sync::Arc;

use outpost_model::{Meter, Observe};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::{Changes, Config};
pub(crate) use parts::Parts;
pub(crate) use state::State;
use state::Trigger;

/// The checked configuration in force. Keys that need a restart have their running values, and users have the contents
/// of their password files. A changed token file sends the snapshot again.
pub type LiveConfig = watch::Receiver<Arc<Config>>;

/// Sends requests to the task that reloads. Clones share it.
#[derive(Clone)]
pub struct Reloader {
    requests: mpsc::Sender<(Trigger, oneshot::Sender<Outcome>)>,
    live: LiveConfig,
    status: watch::Receiver<Status>,
}

/// The result of a reload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Digest of the values in force afterwards.
    pub sha256: String,
    #[serde(flatten)]
    pub changes: Changes,
    /// Password and token files with new contents.
    pub files: Vec<String>,
    /// Mistakes with file and line. When there is one, nothing has changed.
    pub errors: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Digest of the values in force.
    pub sha256: String,
    pub disk: DiskStatus,
    reloads: u64,
    rejections: u64,
    is_rejected: bool,
}

/// The files in comparison with the configuration in force, for `/healthz`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskStatus {
    /// Digest of the values that a restart would use. `None` while the files are not valid.
    #[serde(rename = "config_disk_sha256")]
    pub sha256: Option<String>,
    /// Digest of the bytes of the main file at its last accepted reload.
    #[serde(rename = "config_file_sha256")]
    pub file_sha256: Option<String>,
    /// Changed keys that wait for a restart.
    #[serde(rename = "config_restart", skip_serializing_if = "Vec::is_empty")]
    pub restart: Vec<String>,
}

impl Reloader {
    /// Reads the files again. Accepted changes are in force when this returns.
    pub async fn reload(&self) -> Outcome {
        self.request(Trigger::Explicit).await
    }

    /// Reloads as if the files held `config`, for a node that was started without files.
    pub async fn apply(&self, config: &Config) -> Outcome {
        self.request(Trigger::Text(config.to_toml())).await
    }

    pub fn live(&self) -> LiveConfig {
        self.live.clone()
    }

    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    async fn request(&self, trigger: Trigger) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        // A failed send drops `reply`.
        let _ = self.requests.send((trigger, reply)).await;
        outcome.await.unwrap_or_else(|_| Outcome {
            sha256: self.status().sha256,
            errors: vec!["the reload was interrupted; see the node's log".into()],
            ..Outcome::default()
        })
    }
}

impl Observe for Reloader {
    fn observe(&self, meter: &mut dyn Meter) {
        let status = self.status();
        meter.set("config.reloads_total", status.reloads);
        meter.set("config.reloads_rejected_total", status.rejections);
        meter.set("config.rejected", status.is_rejected);
        meter.set("config.restart_keys", status.disk.restart.len());
    }
}
