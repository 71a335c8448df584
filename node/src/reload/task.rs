//! The task that polls the files and carries out reloads.
//!
//! It compares contents. File events miss the symbolic links that Kubernetes swaps, and network file systems have none.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tracing::error;

use super::candidate::Files;
use super::{LiveConfig, Outcome, Parts, Reloader, State, Status, Trigger};

/// Interval between reads of the files. Shorter: an idle node wakes more often; longer: changes take more than a second.
const POLL_EVERY: Duration = Duration::from_millis(450);

/// Time for which changed files must stay the same. Shorter: a reload reads files that are being written.
const SETTLE: Duration = Duration::from_millis(200);

/// Requests for a reload that wait in its queue. Further senders wait for room.
pub const RELOADS_QUEUED_MAX: usize = 8;

struct Task {
    state: Arc<Mutex<State>>,
    parts: Arc<Parts>,
    /// Marked as changed while the shard or the hub lacks the snapshot.
    live: LiveConfig,
    /// Follows the status of `state` once the parts have the snapshot.
    status: watch::Sender<Status>,
    /// Changed files at the previous poll.
    settling: Option<Files>,
}

impl Reloader {
    /// Starts the task. It holds the store open until it is aborted.
    pub(crate) fn start(state: State, parts: Parts) -> (Self, JoinHandle<()>) {
        let (requests, queue) = mpsc::channel(RELOADS_QUEUED_MAX);
        let (live, status) = (state.live(), watch::Sender::new(state.status.clone()));
        let reloader = Self { requests, live: live.clone(), status: status.subscribe() };
        let (state, parts) = (Arc::new(Mutex::new(state)), Arc::new(parts));
        let task = Task { state, parts, live, status, settling: None };
        (reloader, tokio::spawn(task.run(queue)))
    }
}

impl Task {
    async fn run(mut self, mut queue: mpsc::Receiver<(Trigger, oneshot::Sender<Outcome>)>) {
        loop {
            let pause = if self.settling.is_some() { SETTLE } else { POLL_EVERY };
            let polls = self.state.lock().has_files() || self.is_behind();
            tokio::select! {
                request = queue.recv() => {
                    let Some((trigger, reply)) = request else { return };
                    if let Some(outcome) = self.reload(trigger).await {
                        let _ = reply.send(outcome);
                    }
                }
                () = tokio::time::sleep(pause), if polls => self.poll().await,
            }
        }
    }

    async fn poll(&mut self) {
        let changed = self.blocking(|state, _| state.changed_files()).await.flatten();
        match changed {
            Some(files) if self.settling.as_ref() == Some(&files) => {
                self.reload(Trigger::Changed(files)).await;
            }
            changed => {
                self.settling = changed;
                self.update_parts().await;
            }
        }
    }

    async fn reload(&mut self, trigger: Trigger) -> Option<Outcome> {
        self.settling = None;
        let outcome = self.blocking(|state, parts| state.reload(trigger, parts)).await;
        self.update_parts().await;
        outcome
    }

    fn is_behind(&self) -> bool {
        self.live.has_changed().unwrap_or(false)
    }

    /// A part that is restarting gets the snapshot at the next poll.
    async fn update_parts(&mut self) {
        if self.is_behind() {
            let config = Arc::clone(&self.live.borrow_and_update());
            if self.parts.update(config).await.is_none() {
                self.live.mark_changed();
            }
        }
        self.status.send_replace(self.state.lock().status.clone());
    }

    /// Files may be on a slow disk. A panic ends this step only.
    async fn blocking<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut State, &Parts) -> T + Send + 'static,
    ) -> Option<T> {
        let (state, parts) = (Arc::clone(&self.state), Arc::clone(&self.parts));
        let done = tokio::task::spawn_blocking(move || step(&mut state.lock(), &parts)).await;
        done.inspect_err(|cause| error!("a reload of the configuration failed: {cause}")).ok()
    }
}
