//! Messages as requests to a webhook.

use crate::Record;
use crate::http::Request;
use crate::record::{percent_encoded, without_bom};

/// Bytes of a topic or client id in a header. A longer one is left out, because servers reject large headers.
const HEADER_BYTES_MAX: usize = 2_048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    /// The payload of one message.
    Payload,
    /// A line of JSON for each message of a batch.
    Lines,
}

impl Body {
    /// `records` is not empty, and has one message for [`Body::Payload`].
    pub fn request(self, node: &str, records: &[Record]) -> Request {
        let (first, last) = (&records[0], &records[records.len() - 1]);
        let (mut request, key) = match self {
            Self::Payload => (payload(first), first.id(node)),
            // A batch of dead letters has gaps, so its ends do not identify it.
            Self::Lines => {
                (lines(node, records), format!("{}-{}-{}", first.id(node), last.seq, records.len()))
            }
        };
        request.headers.push(("idempotency-key", key));
        request
    }
}

fn payload(record: &Record) -> Request {
    let (content_type, body) = match (record.json(), str::from_utf8(&record.payload)) {
        (Some(_), _) => ("application/json", without_bom(&record.payload)),
        (None, Ok(_)) => ("text/plain; charset=utf-8", &record.payload[..]),
        (None, Err(_)) => ("application/octet-stream", &record.payload[..]),
    };
    let mut headers = vec![
        ("content-type", content_type.to_owned()),
        ("outpost-time-ms", record.wall_ms.to_string()),
        ("outpost-topic", percent_encoded(&record.topic, b"")),
    ];
    headers
        .extend(record.client_id.iter().map(|id| ("outpost-client-id", percent_encoded(id, b""))));
    headers.retain(|(_, value)| value.len() <= HEADER_BYTES_MAX);
    Request { headers, body: record.payload.slice_ref(body) }
}

fn lines(node: &str, records: &[Record]) -> Request {
    let body: String = records.iter().map(|record| record.to_line(node) + "\n").collect();
    Request { headers: vec![("content-type", "application/x-ndjson".into())], body: body.into() }
}
