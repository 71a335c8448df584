//! Lists of retained messages for HTTP.

use std::sync::Arc;

use outpost_model::{Message, Now, TopicFilter};

use crate::shard::Retained;

/// Retained messages in one page.
pub const RETAINED_PAGE_MAX: usize = 1_000;

/// Topics scanned for one page. Lower: rare matches take more requests; higher: a request with few matches holds the data thread
/// for longer.
pub const RETAINED_SCANNED_MAX: usize = 20_000;

/// One retained message, without its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedInfo {
    pub topic: String,
    /// QoS as published.
    pub qos: u8,
    pub payload_bytes: usize,
    /// Time of acceptance, milliseconds since 1970 by the accepting node.
    pub accepted_wall_ms: u64,
    pub expires_in_s: Option<u32>,
    /// The accepting node.
    pub node: String,
}

/// A page of retained messages, in the order of topics.
#[derive(Debug, Clone)]
pub struct RetainedPage {
    pub retained: Vec<RetainedInfo>,
    /// The `after` of the next page, which may be empty.
    pub next: Option<String>,
}

impl Retained {
    /// At most `limit` retained messages whose topic matches and comes after `after`, and the next `after`.
    pub(crate) fn retained_matching(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
    ) -> (Vec<Arc<Message>>, Option<String>) {
        let found = self.search(filter, after, limit, usize::MAX);
        (found.messages, found.last)
    }

    pub(crate) fn retained_info(&self, topic: &str, now: Now) -> Option<RetainedInfo> {
        self.get(topic).map(|message| info(message, now))
    }

    /// The message retained on a topic, with its payload, unless expired.
    pub(crate) fn retained_message(&self, topic: &str, now: Now) -> Option<Message> {
        let message = self.get(topic)?;
        (message.expiry_left_s(now.wall_ms) != Some(0)).then(|| message.clone())
    }

    pub(crate) fn retained_page(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
        now: Now,
    ) -> RetainedPage {
        let mut page = RetainedPage { retained: Vec::new(), next: None };
        let mut last = None;
        let limit = limit.min(RETAINED_PAGE_MAX);
        for (looked, (topic, message)) in self.after(after).enumerate() {
            if page.retained.len() >= limit || looked >= RETAINED_SCANNED_MAX {
                page.next = last;
                return page;
            }
            last = Some(topic.to_string());
            if filter.matches(topic) {
                page.retained.extend(message.map(|message| info(message, now)));
            }
        }
        page
    }
}

fn info(message: &Message, now: Now) -> RetainedInfo {
    RetainedInfo {
        topic: message.topic.to_string(),
        qos: message.qos as u8,
        payload_bytes: message.payload.len(),
        accepted_wall_ms: message.accepted_wall_ms,
        expires_in_s: message.expiry_left_s(now.wall_ms),
        node: message.id.node.to_string(),
    }
}
