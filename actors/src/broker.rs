//! The node as a client in its process sees it: a bridge, a driver of this machine's devices, the HTTP API.
//!
//! ```text
//!  publish ──▶ ┌────────┐
//!  subscribe ◀─│ Broker │  QoS 0, drops what is slow
//!  attach ◀──▶ └────────┘  a session like a device's, packet by packet
//! ```

use std::pin::Pin;
use std::sync::Arc;

use outpost_model::{Message, TopicFilter};
use outpost_mqtt::packet::ReasonCode;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::ports::Origin;
use crate::shard::LocalPublish;
use crate::wire::Wire;

/// The shard is restarting, or its queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data thread does not take commands now; try again")]
pub struct Unavailable;

pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Unavailable>> + Send + 'a>>;

/// An MQTT connection through memory. The client sends CONNECT first, and the limits and access rules for devices apply.
pub type Attached = Wire<DuplexStream>;

/// A node's shard. Clones of an implementation serve the same shard, and keep working after its restart.
pub trait Broker: Send + Sync + 'static {
    /// Waits until the message is durable or refused.
    ///
    /// # Errors
    /// The shard is down or ended before its answer. The message may have been published.
    fn publish(&self, message: LocalPublish) -> Answer<'_, ReasonCode>;

    /// Publishes without waiting or a receipt. After an error the message was not published.
    fn try_publish(&self, message: LocalPublish) -> Result<(), Unavailable>;

    /// Subscribes at QoS 0. When `messages_max` messages wait in the channel, the newest is dropped and counted in
    /// `outpost_hardware_dropped_total`. The channel closes when the shard ends.
    fn subscribe(
        &self,
        filter: TopicFilter,
        messages_max: usize,
    ) -> Answer<'_, mpsc::Receiver<Arc<Message>>>;

    /// Opens a connection for a client that speaks MQTT 5 packets. [`Origin::bridge`] is the origin of a bridge. The
    /// access rules see any other origin as they see a device's.
    fn attach(&self, origin: Origin) -> Answer<'_, Attached>;
}
