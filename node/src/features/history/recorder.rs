//! Drives the [`History`]: takes the shard's batches, and keeps its time.

use std::sync::Arc;
use std::time::Duration;

use outpost_actors::held::offline_device;
use outpost_actors::shard::{Missed, Recorded, Recording, Shard};
use outpost_devices::Removal;
use outpost_history::{Cause, Gap, History, Incoming, Notice, Settings};
use outpost_model::{Now, Time};
use outpost_store::disk::own_bytes;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Shared;
use super::folder::DiskFolder;
use crate::config::Config;
use crate::system::blocking::spawn_blocking;
use crate::system::clock;

/// The time in which a batch grows. Shorter: more wake-ups; longer: a burst fills the batch.
const GATHER: Duration = Duration::from_millis(100);

/// The further time in which a small batch grows. Each batch wakes three threads, which costs more than a few messages do.
const GATHER_SMALL: Duration = Duration::from_millis(900);

/// The longest wait of a stop for the disk.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// The longest wait of a removal for the history.
const REMOVAL_WAIT: Duration = Duration::from_secs(1);

impl Shared {
    pub(super) async fn run(self: Arc<Self>) {
        let mut live = self.live.clone();
        loop {
            let due_ms = self.with_history(|history, now| {
                history.handle_timeout(now);
                history.poll_timeout()
            });
            // After a panic the tree starts this task again.
            let Some(due_ms) = due_ms.await else { return };
            let wait_ms = due_ms.map(|due_ms| due_ms.saturating_sub(clock::now().mono_ms));
            tokio::select! {
                () = self.signal.notified() => self.gather().await,
                () = sleep(Duration::from_millis(wait_ms.unwrap_or(0))), if wait_ms.is_some() => {}
                Ok(()) = live.changed() => {}
            }
        }
    }

    /// Waits while a batch grows.
    async fn gather(&self) {
        sleep(GATHER).await;
        // The first batch stores the mark by which the next start recognizes a crash.
        if self.figures.lock().recorded > 0 {
            _ = timeout(GATHER_SMALL, self.has_grown.notified()).await;
        }
    }

    /// Writes the last messages, for a stop or a backup.
    pub(super) async fn flush(&self, occasion: &str, write: fn(&mut History, Now)) {
        if timeout(STOP_WAIT, self.with_history(write)).await.is_err() {
            warn!(
                "the disk is too slow: the history may lack the last minute before this {occasion}"
            );
        }
    }

    /// Ends the held values of removed devices. A slow disk does not hold the removal up for long, because queries end them too.
    pub(super) async fn end_removed(&self, removals: &[Removal]) {
        if self.live.borrow().history.topics.is_empty() {
            return;
        }
        let names =
            removals.iter().flat_map(|it| [it.name.as_str(), self.devices.short_name(&it.name)]);
        let names = names.map(str::to_owned).collect();
        let ended = self.with_history(move |history, now| history.end_removed(&names, now));
        _ = timeout(REMOVAL_WAIT, ended).await;
    }

    /// Runs `work` on a blocking thread, after all messages that the node has accepted so far are recorded. `None`: it has
    /// panicked, and the next use opens the history again from its files.
    pub(super) async fn with_history<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut History, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let slot = Arc::clone(&self.history).lock_owned().await;
        let shared = self.me.upgrade()?;
        // In a task of its own, because a caller that gives up must not take a batch with it.
        self.runtime.spawn(async move { shared.with_slot(slot, work).await }).await.ok()?
    }

    async fn with_slot<T: Send + 'static>(
        &self,
        mut slot: OwnedMutexGuard<Option<History>>,
        work: impl FnOnce(&mut History, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let batch = self.data_thread.with(|shard: &mut Shard, _| shard.take_recording()).await;
        let batch = batch.unwrap_or_default();
        let config = Arc::clone(&self.live.borrow());
        self.report_losses(&batch);
        let clock = self.data_thread.clock().clone();
        let done = spawn_blocking(move || {
            let mut history = brought_up_to_date(slot.take(), &config, &batch, clock.time());
            let result = work(&mut history, clock.time().dated_now());
            let news = (history.figures(), history.take_notices());
            *slot = Some(history);
            (result, news)
        });
        let (result, (figures, notices)) = match done.await {
            Ok(done) => done,
            Err(why) if why.is_panic() => return None,
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        };
        *self.figures.lock() = figures;
        for Notice { subject, text } in notices {
            self.warn(subject, &text);
        }
        Some(result)
    }

    /// At most one line an hour for each subject.
    pub(super) fn warn(&self, subject: &'static str, text: &str) {
        if self.notices.lock().admit(subject, clock::now().mono_ms) {
            warn!("{text}");
        }
    }

    fn report_losses(&self, batch: &Recording) {
        if batch.overload.is_some() {
            let text = "RECORDING_BYTES_MAX is reached, or memory or CPU is short (see cpu.shed): the history leaves out messages, which are still delivered; choose fewer history.topics";
            self.warn("overload", text);
        }
        if batch.too_large.is_some() {
            let text = "RECORDED_PAYLOAD_BYTES_MAX is reached: the history leaves out payloads above 64 KiB, which are still delivered";
            self.warn("too_large", text);
        }
    }
}

fn brought_up_to_date(
    history: Option<History>,
    config: &Config,
    batch: &Recording,
    time: Time,
) -> History {
    let keys = &config.history;
    let data_dir = &config.node.data_dir;
    let now = time.dated_now();
    let settings = Settings {
        bytes: keys.bytes_max,
        messages_days: keys.messages_days,
        summaries_days: keys.summaries_days,
        reserve_bytes: own_bytes(data_dir, config.limits.disk_reserve_bytes),
    };
    let open =
        || History::open(Arc::new(DiskFolder::below(data_dir.clone())), settings.clone(), now);
    let mut history = history.unwrap_or_else(open);
    history.set_settings(settings, now);
    for recorded in batch.messages() {
        let Recorded { wall_ms, topic, client_id, user, qos, retain, payload, .. } = recorded;
        let message = Incoming {
            wall_ms,
            topic,
            client_id,
            user,
            qos: qos as u8,
            retain,
            payload,
            is_time_uncertain: recorded.is_time_uncertain,
            held_s: recorded.held_s,
        };
        if recorded.is_of_leaf {
            history.record_late(&message, now);
        } else {
            history.record(&message, now);
        }
        if let Some(root) = offline_device(topic, payload) {
            history.end_device(root, wall_ms, now);
        }
    }
    history.end_batch();
    history.follow_date(time.date.is_uncertain(), now);
    for (missed, cause) in [(batch.overload, Cause::Overload), (batch.too_large, Cause::TooLarge)] {
        if let Some(Missed { since_ms, until_ms, messages }) = missed {
            history.handle_loss(Gap { since_ms, until_ms, cause, messages }, now);
        }
    }
    history
}
