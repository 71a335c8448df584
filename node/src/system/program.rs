//! The command `outpost` around a node. A node inside another program cannot restart its process, and has no `doctor`.

use std::sync::{Arc, OnceLock};

use tokio::sync::{Mutex, Notify};

use super::blocking::spawn_blocking;

/// Runs `outpost doctor` for this node, and returns its JSON or the reason for a failure. It may block.
pub type Doctor = Arc<dyn Fn() -> Result<serde_json::Value, String> + Send + Sync>;

/// Clones share it.
#[derive(Clone, Default)]
pub struct Program(Arc<Inner>);

#[derive(Default)]
struct Inner {
    doctor: OnceLock<Doctor>,
    /// One run of `doctor` at a time.
    examining: Arc<Mutex<()>>,
    restart: Notify,
}

impl Program {
    /// Declares that the caller waits for [`Program::restart_wanted`].
    pub fn attach(&self, doctor: Doctor) {
        _ = self.0.doctor.set(doctor);
    }

    pub async fn restart_wanted(&self) {
        self.0.restart.notified().await;
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.0.doctor.get().is_some()
    }

    pub(crate) fn want_restart(&self) {
        self.0.restart.notify_one();
    }

    /// `None` without the command.
    pub(crate) async fn doctor(&self) -> Option<Result<serde_json::Value, String>> {
        let doctor = Arc::clone(self.0.doctor.get()?);
        let turn = Arc::clone(&self.0.examining).lock_owned().await;
        let done = spawn_blocking(move || (doctor(), turn).0).await;
        Some(done.unwrap_or_else(|why| Err(why.to_string())))
    }
}
