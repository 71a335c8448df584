//! A message on its way to a server.

use std::fmt::Write as _;

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use serde_json::Value;

/// All fields are equal in each attempt, so that a server can recognize a repeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The node never uses this number again.
    pub seq: u64,
    /// Arrival, milliseconds since 1970.
    pub wall_ms: u64,
    pub topic: String,
    pub client_id: Option<String>,
    pub payload: Bytes,
}

impl Record {
    pub fn id(&self, node: &str) -> String {
        format!("{node}:{}", self.seq)
    }

    /// The payload's text, if it is JSON.
    pub fn json(&self) -> Option<&str> {
        let text = str::from_utf8(without_bom(&self.payload)).ok()?;
        // `IgnoredAny` would pass lone surrogates and any depth, which servers reject.
        serde_json::from_str::<Value>(text).is_ok().then_some(text)
    }

    /// A JSON object on one line. A JSON payload keeps its digits and the order of its keys.
    pub fn to_line(&self, node: &str) -> String {
        let (key, payload) = if let Some(json) = self.json() {
            ("payload", json.replace(['\n', '\r'], " "))
        } else {
            let (key, text) = self.payload_as_text();
            (key, Value::from(text).to_string())
        };
        format!(
            r#"{{"id":{},"time_ms":{},"topic":{},"client_id":{},"{key}":{payload}}}"#,
            Value::from(self.id(node)),
            self.wall_ms,
            Value::from(&*self.topic),
            Value::from(self.client_id.as_deref()),
        )
    }

    /// The payload as text or in Base64, with the JSON key for that form.
    pub fn payload_as_text(&self) -> (&'static str, String) {
        match str::from_utf8(&self.payload) {
            Ok(text) => ("payload_text", text.to_owned()),
            Err(_) => ("payload_base64", Base64::encode_string(&self.payload)),
        }
    }
}

pub(crate) fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// Writes `%`, all bytes outside visible ASCII, and the bytes in `reserved` as `%XX`.
pub(crate) fn percent_encoded(text: &str, reserved: &[u8]) -> String {
    text.bytes().fold(String::new(), |mut out, byte| {
        if byte.is_ascii_graphic() && byte != b'%' && !reserved.contains(&byte) {
            out.push(byte.into());
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
        out
    })
}
