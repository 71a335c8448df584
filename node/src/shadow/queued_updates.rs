//! Passes the shadow updates in a feed to the shadow service. A distant home then delays no rule and no entity.

use std::time::Duration;

use futures_util::future::BoxFuture;
use outpost_actors::shard::{FeedEntry, FeedError};
use outpost_shadow::parse_topic;
use serde_json::Value;
use tokio::sync::oneshot;

use super::{ShadowCommand, ShadowHandle};
use crate::mqtt::data_thread::DataThreadHandle;

/// Updates that wait for the service at once, and their bytes.
const BATCH_UPDATES: usize = 64;
const BATCH_BYTES: usize = 1 << 20;

const RETRY: Duration = Duration::from_millis(500);

pub(crate) struct QueuedUpdates<'a> {
    pub feed: &'static str,
    pub data_thread: &'a DataThreadHandle,
    pub shadows: &'a ShadowHandle,
    /// Takes the client id of a rejected update's entry, and the cause.
    pub rejected: &'a (dyn Fn(String, String) -> BoxFuture<'a, ()> + Sync),
}

impl QueuedUpdates<'_> {
    pub(crate) async fn write_always(&self) {
        let feed = self.feed;
        let signal = self.data_thread.feed_signal(feed);
        loop {
            let read = self
                .data_thread
                .with(move |shard, _| shard.read_feed(feed, 0, BATCH_UPDATES, BATCH_BYTES));
            match read.await {
                Ok(Err(FeedError::Unknown)) => signal.notified().await,
                Ok(Ok(updates)) if updates.is_empty() => signal.notified().await,
                Ok(Ok(updates)) if self.write_batch(&updates).await.is_some() => {}
                _ => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// `None`: the shadow service or the shard is down. The batch is then repeated, in its order.
    async fn write_batch(&self, updates: &[FeedEntry]) -> Option<()> {
        let mut replies = Vec::new();
        for update in updates {
            let (reply, answer) = oneshot::channel();
            let (key, _) = parse_topic(&update.message.topic).expect("the feed has only updates");
            let client = writer_of(update);
            let payload = update.message.payload.clone();
            let command = ShadowCommand::Update { client, key, payload, reply };
            self.shadows.send(command).await.then_some(())?;
            replies.push(answer);
        }
        for (update, answer) in updates.iter().zip(replies) {
            match answer.await.ok()? {
                (200, _) => {}
                (503, _) => return None,
                (status, body) => {
                    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
                    let why = body["message"].as_str().unwrap_or_default();
                    let cause =
                        format!("{} was rejected with {status}: {why}", update.message.topic);
                    (self.rejected)(writer_of(update), cause).await;
                }
            }
        }
        let (feed, last) = (self.feed, updates.last()?.seq);
        self.data_thread.with(move |shard, now| shard.ack_feed(feed, last, now)).await.ok()?.ok()
    }
}

fn writer_of(update: &FeedEntry) -> String {
    update.client_id.as_deref().unwrap_or_default().to_owned()
}
