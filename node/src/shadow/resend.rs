//! Sends the delta of a shadow again, for a device that has missed or dropped it.

use outpost_actors::broker::Broker as _;
use outpost_actors::shard::LocalPublish;
use outpost_shadow::{ShadowKey, resent_delta};

use super::{ShadowCommand, ShadowHandle};
use crate::mqtt::data_thread::DataThreadHandle;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resent {
    Sent,
    /// The device reports all that is desired.
    NoDelta,
    NoShadow,
    NotKnownYet,
    /// A full queue or a full disk.
    Refused,
}

impl ShadowHandle {
    /// Publishes to the subscribers on all nodes. The shadow does not change. `None`: the shadow service or the shard is down.
    pub async fn resend_delta(&self, key: ShadowKey, shard: &DataThreadHandle) -> Option<Resent> {
        let topic = key.topic("update/delta");
        let document = self.ask(|reply| ShadowCommand::Document(key, reply)).await?;
        let Ok(document) = document else { return Some(Resent::NotKnownYet) };
        let Some(document) = document else { return Some(Resent::NoShadow) };
        let Some(delta) = resent_delta(&document) else { return Some(Resent::NoDelta) };
        let reason = shard.publish(LocalPublish::new(topic, delta)).await.ok()?;
        Some(if reason.is_error() { Resent::Refused } else { Resent::Sent })
    }
}
