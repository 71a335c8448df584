//! A live sample of the messages of a topic filter. A skipped message is no failed delivery.

use std::sync::Arc;

use outpost_model::{Message, TopicFilter};
use parking_lot::Mutex;

/// Messages of a filter in one event of a tail. Further ones are skipped. Metric: `outpost_http_tail_skipped_total`.
pub const TAIL_MESSAGES_MAX: usize = 250;
/// Bytes of topics and payloads after which an event of a tail skips a filter's messages.
pub const TAIL_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a payload in a tail. A longer one is truncated and marked.
pub const TAIL_PAYLOAD_BYTES_MAX: usize = 4 * 1024;

/// The reader owns it, and the data thread holds the only weak reference.
#[derive(Debug)]
pub struct Tail {
    pub filter: TopicFilter,
    batch: Mutex<Batch>,
}

#[derive(Debug, Default)]
pub struct Batch {
    pub messages: Vec<Excerpt>,
    pub skipped: u64,
    bytes: usize,
}

/// A copy, because a reference would keep the whole packet in memory.
#[derive(Debug)]
pub struct Excerpt {
    pub wall_ms: u64,
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    pub payload_bytes: usize,
    pub payload: Vec<u8>,
}

impl Tail {
    pub fn new(filter: TopicFilter) -> Self {
        Self { filter, batch: Mutex::default() }
    }

    /// `false` after a restart of the shard.
    pub fn is_subscribed(self: &Arc<Self>) -> bool {
        Arc::weak_count(self) > 0
    }

    pub fn take(&self) -> Batch {
        std::mem::take(&mut self.batch.lock())
    }

    pub(super) fn add(&self, message: &Message) {
        let mut batch = self.batch.lock();
        if batch.messages.len() >= TAIL_MESSAGES_MAX || batch.bytes >= TAIL_BYTES_MAX {
            batch.skipped += 1;
            return;
        }
        let payload = &message.payload[..message.payload.len().min(TAIL_PAYLOAD_BYTES_MAX)];
        batch.bytes += message.topic.len() + payload.len();
        batch.messages.push(Excerpt {
            wall_ms: message.accepted_wall_ms,
            topic: message.topic.to_string(),
            qos: message.qos as u8,
            retain: message.retain,
            payload_bytes: message.payload.len(),
            payload: payload.to_vec(),
        });
    }
}
