//! The way of a message: its spans on all nodes. A search first finds the messages, then collects their spans.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use outpost_model::topic::pattern_matches;
use outpost_model::{MessageId, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::context::TraceId;
use crate::{Outcome, Recorder, Span, Step};

/// Ways in one answer. Higher: more bytes on the links.
pub const WAYS_MAX: usize = 100;
/// Deliveries shown of one message on one node, failed ones first. Higher: more bytes on the links.
pub const WAY_DELIVERIES_MAX: usize = 32;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Search {
    pub topic: Option<String>,
    pub trace_id: Option<TraceId>,
    pub failed: bool,
    pub limit: usize,
}

/// A message, and the start of its first span.
pub type Found = (MessageId, u64);

impl Recorder {
    pub fn search(&self, search: &Search) -> Vec<Found> {
        let fits = |span: &&Span| {
            search.topic.as_ref().is_none_or(|filter| pattern_matches(filter, &span.topic))
                && search.trace_id.is_none_or(|id| id == span.trace_id)
                && (!search.failed || span.ending.outcome.is_failure())
        };
        newest(self.spans().filter(fits).map(|span| (span.message, span.start_us)), search.limit)
    }

    pub fn spans_of(&self, messages: &[MessageId], now_us: u64) -> Vec<Span> {
        let mut deliveries: BTreeMap<_, _> =
            messages.iter().take(WAYS_MAX).map(|id| (*id, 0)).collect();
        let shown =
            self.spans().filter(|span| match (deliveries.get_mut(&span.message), span.step) {
                (Some(count), Step::Deliver(_)) => {
                    *count += 1;
                    *count <= WAY_DELIVERIES_MAX
                }
                (count, _) => count.is_some(),
            });
        let so_far = |span: Span| match span.ending.outcome {
            Outcome::Pending => span.until(now_us),
            _ => span,
        };
        shown.cloned().map(so_far).collect()
    }
}

/// Each message once, the newest first.
pub fn newest(found: impl Iterator<Item = Found>, limit: usize) -> Vec<Found> {
    let mut found: Vec<_> = found.collect();
    found.sort_unstable();
    found.dedup_by_key(|(message, _)| *message);
    found.sort_unstable_by_key(|(message, start_us)| Reverse((*start_us, *message)));
    found.truncate(limit.min(WAYS_MAX));
    found
}

/// The ways for the API, the newest first, from spans with the names of their nodes.
pub fn join(mut spans: Vec<(&str, Span)>) -> Vec<Value> {
    // Clocks differ between nodes, so the order follows the steps.
    spans.sort_by_cached_key(|(node, span)| {
        (span.message, NodeId::from_name(node) != span.message.node, *node, span.step)
    });
    let mut ways: Vec<_> = spans.chunk_by(|a, b| a.1.message == b.1.message).collect();
    ways.sort_unstable_by_key(|spans| Reverse((spans[0].1.start_us, spans[0].1.message)));
    ways.into_iter().map(way).collect()
}

fn way(spans: &[(&str, Span)]) -> Value {
    let first = &spans[0].1;
    let end_us = spans.iter().map(|(_, span)| span.end_us()).max().unwrap_or_default();
    json!({
        "id": first.message_id(),
        "trace_id": first.trace_id.to_string(),
        "topic": first.topic,
        "qos": first.qos,
        "payload_bytes": first.payload_bytes,
        "start_us": first.start_us,
        "duration_us": end_us - first.start_us,
        "outcome": spans.iter().map(|(_, span)| span.ending.outcome).max(),
        "spans": spans.iter().map(|(node, span)| step(node, span)).collect::<Value>(),
    })
}

fn step(node: &str, span: &Span) -> Value {
    let mut shown = json!({
        "name": span.step.name(),
        "node": node,
        "start_us": span.start_us,
        "duration_us": span.duration_us,
        "outcome": span.ending.outcome,
    });
    let Span { client_id, peer, ending, .. } = span;
    let texts = [
        ("client_id", &**client_id),
        ("peer", peer),
        ("reason", &ending.reason),
        ("rule", &ending.rule),
    ];
    for (field, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        shown[field] = text.into();
    }
    shown
}
