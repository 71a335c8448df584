//! The task behind heartbeats: it finds silent devices, publishes changes and follows the other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use outpost_actors::broker::Broker;
use outpost_actors::shard::LocalPublish;
use outpost_devices::presence::Entry;
use outpost_model::{Message, MessageProperties, TopicFilter};
use outpost_mqtt::packet::ReasonCode;
use outpost_store::Store;
use tokio::time::sleep;

use super::{Refusal, Tracker, rows};
use crate::system::clock;

const TICK: Duration = Duration::from_millis(500);
/// After one lost heartbeat the next one arrives right at the timeout, give or take the network's jitter.
const JITTER_MS: u64 = 400;
const RETRY: Duration = Duration::from_secs(1);

/// Status messages that share one sync. Higher: they fill the queue of the data thread.
const STATUS_BATCH_MAX: usize = 256;
/// Waiting status messages of other nodes. After a dropped one, a device that has moved is briefly shown as offline.
const PEER_STATUS_MAX: usize = 4_096;

impl Tracker {
    pub(super) async fn run(self: Arc<Self>) {
        let mut changed = self.changed.subscribe();
        while self.presence.lock().devices().is_empty() {
            let _ = changed.changed().await;
        }
        // The subscription comes before the first status, because another node may answer that status at once.
        tokio::join!(biased; self.follow_peers(), self.expire(), self.publish_changes());
    }

    async fn expire(&self) {
        loop {
            sleep(TICK).await;
            let timeout_ms = u64::from(self.config().heartbeat.timeout_s) * 1_000 + JITTER_MS;
            let mut presence = self.presence.lock();
            let before = presence.seq();
            presence.handle_timeout(timeout_ms, clock::now());
            if presence.seq() != before {
                self.changed.send_replace(());
            }
        }
    }

    async fn publish_changes(&self) {
        let mut changed = self.changed.subscribe();
        loop {
            let changes = self.presence.lock().take_unpublished();
            let mut outcomes = Vec::new();
            for batch in changes.chunks(STATUS_BATCH_MAX) {
                outcomes.extend(
                    join_all(batch.iter().map(|(id, entry)| self.publish(id, entry.as_ref())))
                        .await,
                );
            }
            self.is_failing.store(outcomes.iter().any(Result::is_err), Relaxed);
            let mut is_done = true;
            for ((id, _), outcome) in changes.into_iter().zip(outcomes) {
                let why = match outcome {
                    Ok(ReasonCode::Success) => continue,
                    Ok(reason) => format!("{reason:?}"),
                    Err(why) => why,
                };
                self.note(
                    Refusal::Publish,
                    &format!("cannot publish the status of {id:?}: {why}; trying again"),
                );
                self.presence.lock().mark_unpublished(id);
                is_done = false;
            }
            if is_done {
                let _ = changed.changed().await;
            } else {
                sleep(RETRY).await;
            }
        }
    }

    /// A row precedes the message, so that no crash leaves a retained `online` without a timer.
    async fn publish(&self, id: &str, entry: Option<&Entry>) -> Result<ReasonCode, String> {
        let write = |is_published| {
            self.store
                .submit(vec![rows::change(id, entry, is_published)])
                .map_err(|why| why.to_string())
        };
        write(false)?;
        let Some(entry) = entry else { return Ok(ReasonCode::Success) };
        let user = vec![
            ("device".into(), id.into()),
            ("node".into(), self.config().node.name.as_str().into()),
            ("seen_ms".into(), entry.seen.wall_ms.to_string().into()),
        ];
        let message = LocalPublish {
            retain: true,
            properties: Some(Box::new(MessageProperties { user, ..Default::default() })),
            ..LocalPublish::new(&*entry.topic, entry.status.word())
        };
        let reason = self.broker.publish(message).await.map_err(|why| why.to_string())?;
        if reason == ReasonCode::Success {
            write(true)?;
        }
        Ok(reason)
    }

    async fn follow_peers(&self) {
        let config = self.config();
        let (Some(_), Ok(filter)) =
            (&config.cluster, TopicFilter::new(config.heartbeat.topic_of("+")))
        else {
            return;
        };
        loop {
            if let Ok(mut messages) = self.broker.subscribe(filter.clone(), PEER_STATUS_MAX).await {
                while let Some(message) = messages.recv().await {
                    if let Some((id, seen_ms)) = peer_status(&message, &config.node.name) {
                        self.presence.lock().handle_peer(id, &message.topic, seen_ms, clock::now());
                        self.changed.send_replace(());
                    }
                }
            }
            sleep(RETRY).await;
        }
    }
}

/// The device and its last heartbeat, if the message is from another node.
fn peer_status<'a>(message: &'a Message, own_name: &str) -> Option<(&'a str, u64)> {
    let user = &message.properties.as_ref()?.user;
    let property =
        |name: &str| user.iter().find(|(key, _)| **key == *name).map(|(_, value)| &**value);
    property("node").filter(|node| *node != own_name)?;
    Some((property("device")?, property("seen_ms")?.parse().ok()?))
}
