//! The task of a sink. It sends one batch at a time and carries out the steps of [`Delivery`].

use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::FeedError;
use outpost_sink::{DeadLetter, Delivery, Failure, Record, Step};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::server::Server;
use crate::{Error, Settings, Sink};

/// Pause while the shard or the store does not work. Both report their own problems.
const NODE_PAUSE: Duration = Duration::from_millis(500);

struct Worker<'a> {
    sink: &'a Sink,
    settings: &'a Settings,
    delivery: Delivery,
    server: Option<Server>,
    /// Read and not yet delivered.
    waiting: Vec<Record>,
    new_entries: Arc<Notify>,
    changes: watch::Receiver<()>,
}

impl Sink {
    /// Delivers messages until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let Some(settings) = &self.settings else { return };
        let pause_ms = settings.longest_pause.as_millis() as u64;
        let mut worker = Worker {
            sink: &self,
            settings,
            delivery: Delivery::new(settings.batch_messages_max, pause_ms),
            server: None,
            waiting: Vec::new(),
            new_entries: self.host.feed_signal(&self.feed()),
            changes: self.changes.subscribe(),
        };
        loop {
            let Err(why) = worker.turn().await else { continue };
            debug!("sink {}: {why}", self.name);
            worker.waiting.clear();
            if matches!(why, Error::Feed(FeedError::Unknown)) {
                let _ = self.open().await;
            }
            sleep(NODE_PAUSE).await;
        }
    }
}

impl Worker<'_> {
    async fn turn(&mut self) -> Result<(), Error> {
        if self.waiting.is_empty() || self.changes.has_changed().unwrap_or(false) {
            self.changes.mark_unchanged();
            self.waiting = self.sink.read().await?;
        }
        self.sink.state.lock().oldest_wall_ms = self.waiting.first().map(|record| record.wall_ms);
        if !self.waiting.is_empty() {
            return self.deliver().await;
        }
        self.sink.state.lock().blocked = None;
        tokio::select! {
            () = self.new_entries.notified() => {}
            _ = self.changes.changed() => {}
        }
        Ok(())
    }

    async fn deliver(&mut self) -> Result<(), Error> {
        let batch = self.delivery.batch(&self.waiting);
        let (sent, limit) = (batch.len(), self.settings.timeout);
        let outcome = timeout(limit, send(&mut self.server, self.settings, batch)).await;
        let late =
            |_| Failure::unavailable(format!("no answer in {} s (timeout_s)", limit.as_secs()));
        let failure = outcome.map_err(late).flatten().err();
        let accepted = failure.as_ref().map_or(sent, |failure| failure.accepted);
        self.sink.finish(&self.waiting[..accepted]).await?;
        self.waiting.drain(..accepted);
        self.report(failure.as_ref().filter(|failure| !failure.is_rejection));
        if let Some(failure) = failure {
            return self.handle_failure(sent - accepted, failure).await;
        }
        self.delivery.handle_success();
        Ok(())
    }

    async fn handle_failure(&mut self, count: usize, failure: Failure) -> Result<(), Error> {
        let (now_ms, random) = (self.sink.host.now().mono_ms, self.sink.host.random());
        match self.delivery.handle_failure(&self.waiting[..count], &failure, now_ms, random) {
            Step::SetAside => {
                let record = self.waiting.remove(0);
                self.sink.set_aside(DeadLetter { record, cause: failure.cause }).await?;
            }
            Step::Pause(0) => {}
            Step::Pause(ms) => {
                if timeout(Duration::from_millis(ms), self.changes.changed()).await.is_ok() {
                    self.waiting.clear();
                }
            }
        }
        Ok(())
    }

    /// The log has a line for each new cause.
    fn report(&self, outage: Option<&Failure>) {
        let (mut state, name) = (self.sink.state.lock(), &self.sink.name);
        let before = state.blocked.take().map(|letter| letter.cause);
        let Some(Failure { cause, .. }) = outage else {
            if before.is_some() {
                info!("sink {name}: {} answers again", self.settings.address);
            }
            return;
        };
        if before.as_ref() != Some(cause) {
            warn!(
                "sink {name}: cannot deliver to {}, messages wait: {cause}",
                self.settings.address
            );
        }
        state.failures += 1;
        state.blocked = Some(DeadLetter { record: self.waiting[0].clone(), cause: cause.clone() });
    }
}

/// The connection is kept only when the server has answered about the messages. A new one reads renewed secrets.
async fn send(
    kept: &mut Option<Server>,
    settings: &Settings,
    batch: &[Record],
) -> Result<(), Failure> {
    let server = match kept.take() {
        Some(server) if server.is_open() => server,
        _ => Server::connect(settings).await?,
    };
    let outcome = server.send(&settings.node, batch).await;
    if outcome.as_ref().err().is_none_or(|failure| failure.is_rejection) {
        *kept = Some(server);
    }
    outcome
}
