//! The audit log: two hash chains in `audit/` of the data folder.
//!
//! ```text
//!  record, note ──────────────────────────▶ acts-*.jsonl ───┐
//!  refused_login, security_event ─▶ tally ─▶ events-*.jsonl ─┴─ heads ─▶ registry ─▶ peers
//! ```
//! Strangers can cause events. A chain of their own keeps them from pushing administrative acts off the disk.

pub mod files;
pub(crate) mod heads;
mod upkeep;
mod writer;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

use outpost_model::{Meter, Observe};
pub use outpost_security::audit::Act;
use outpost_security::audit::{Entry, Tally};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tracing::warn;

use crate::system::blocking::spawn_blocking;
use crate::system::clock;
pub(crate) use upkeep::Upkeep;
use writer::Writer;

/// Audit lines of a chain that wait in memory while the disk fails. Further ones go to the ordinary log. Metric:
/// `outpost_audit_lines_lost_total`.
pub const AUDIT_PENDING_MAX: usize = 4_096;

/// A disk that hangs must not hold the answer to an act for ever.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Chain {
    /// Administrative acts.
    #[default]
    Acts,
    /// Sign-ins, refusals and other security events.
    Events,
}

impl Chain {
    pub const ALL: [Self; 2] = [Self::Acts, Self::Events];
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["acts", "events"][*self as usize])
    }
}

/// The line is not on disk.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The line waits in memory and is written later.
    #[error("cannot write the audit log: {0}")]
    Write(#[from] io::Error),
    #[error("{AUDIT_PENDING_MAX} lines wait for the audit log already (AUDIT_PENDING_MAX)")]
    Full,
}

/// A node's audit log. Clones share it.
#[derive(Debug, Clone)]
pub struct Audit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    pending: [Mutex<Vec<Entry>>; 2],
    writers: [Arc<tokio::sync::Mutex<Writer>>; 2],
    tally: Mutex<Tally>,
    /// Wakes the [`Upkeep`].
    changed: Notify,
    written: AtomicU64,
    lost: AtomicU64,
}

impl Audit {
    /// Opens no file yet. Each chain keeps `bytes_max`.
    pub fn new(data_dir: &Path, bytes_max: u64) -> Self {
        let folder = data_dir.join("audit");
        let writers =
            Chain::ALL.map(|chain| Arc::new(Writer::new(&folder, chain, bytes_max).into()));
        Self(Arc::new(Shared {
            folder,
            pending: Default::default(),
            writers,
            tally: Mutex::default(),
            changed: Notify::new(),
            written: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        }))
    }

    /// Records an administrative act. Returns when the line is durable.
    pub async fn record(&self, act: Act) -> Result<(), AuditError> {
        self.record_in(Chain::Acts, act).await
    }

    /// Records an administrative act that needs no acknowledgement. Never blocks.
    pub fn note(&self, act: Act) {
        let _ = self.enqueue(Chain::Acts, entry(act));
    }

    /// Records an event in a line of its own. The caller limits the rate. Never blocks.
    pub fn note_event(&self, act: Act) {
        let _ = self.enqueue(Chain::Events, entry(act));
    }

    /// Counts a refused login; each address gets one line a minute. `how` is `mqtt` or `http`. Never blocks.
    pub fn refused_login(&self, from: IpAddr, how: &str, who: &str, reason: &str) {
        self.0.tally.lock().count("login.refused", Some(from.to_canonical()), || {
            entry(Act {
                who: who.into(),
                how: how.into(),
                outcome: reason.into(),
                ..Act::default()
            })
        });
    }

    /// Counts another event, such as `client_id.shared`; each kind and address gets one line a minute. Never blocks.
    pub fn security_event(
        &self,
        kind: &'static str,
        from: Option<IpAddr>,
        who: &str,
        detail: &str,
    ) {
        self.0.tally.lock().count(kind, from.map(|from| from.to_canonical()), || {
            entry(Act { who: who.into(), outcome: detail.into(), ..Act::default() })
        });
    }

    pub(crate) async fn record_in(&self, chain: Chain, act: Act) -> Result<(), AuditError> {
        self.enqueue(chain, entry(act))?;
        Ok(self.flush(chain).await?)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.0.folder
    }

    fn enqueue(&self, chain: Chain, entry: Entry) -> Result<(), AuditError> {
        let mut pending = self.0.pending[chain as usize].lock();
        if pending.len() >= AUDIT_PENDING_MAX {
            self.0.lost.fetch_add(1, Relaxed);
            warn!("{}; not recorded: {entry:?}", AuditError::Full);
            return Err(AuditError::Full);
        }
        pending.push(entry);
        self.0.changed.notify_one();
        Ok(())
    }

    /// Writes all pending lines with one sync.
    async fn flush(&self, chain: Chain) -> io::Result<()> {
        let shared = Arc::clone(&self.0);
        let written = self.with_writer(chain, move |writer| {
            let pending = &shared.pending[chain as usize];
            let entries = pending.lock().clone();
            let count = entries.len();
            writer.append(entries)?;
            pending.lock().drain(..count);
            shared.written.fetch_add(count as u64, Relaxed);
            Ok(())
        });
        tokio::time::timeout(WRITE_TIMEOUT, written).await?
    }

    /// Runs file operations on another thread. The chain's files do not change meanwhile.
    async fn with_writer<T: Send + 'static>(
        &self,
        chain: Chain,
        work: impl FnOnce(&mut Writer) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut writer = Arc::clone(&self.0.writers[chain as usize]).lock_owned().await;
        spawn_blocking(move || work(&mut writer)).await?
    }
}

impl Observe for Audit {
    fn observe(&self, meter: &mut dyn Meter) {
        let pending: usize = self.0.pending.iter().map(|lines| lines.lock().len()).sum();
        meter.set("audit.lines_pending", pending);
        meter.set("audit.lines_total", self.0.written.load(Relaxed));
        meter.set("audit.lines_lost_total", self.0.lost.load(Relaxed));
    }
}

fn entry(act: Act) -> Entry {
    Entry {
        at: clock::utc(clock::now().wall_ms).replace(' ', "T"),
        act: act.printable(),
        count: None,
    }
}
