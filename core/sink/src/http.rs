//! Requests to webhooks and InfluxDB, and the meaning of their answers.

use base64ct::{Base64, Encoding};
use bytes::Bytes;

use crate::Failure;

/// The body of a POST and the headers that depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
}

#[derive(Debug, Clone, Default)]
pub struct Response {
    pub status: u16,
    pub retry_after_s: u64,
    /// The beginning of the body.
    pub text: String,
}

impl Response {
    /// A wrong login or URL is no fault of a message. As a rejection it would turn the whole queue into dead letters.
    pub fn verdict(&self) -> Result<(), Failure> {
        let advice = match self.status {
            200..300 => return Ok(()),
            401 | 403 | 407 => " (check the sink's login)",
            300..400 | 404 | 405 | 410 | 414 | 421 | 426 => " (check the sink's url)",
            402 | 408 | 423 | 425 | 429 => "",
            400..500 => return Err(Failure::rejected(self.cause(""))),
            _ => "",
        };
        let failure = Failure::unavailable(self.cause(advice));
        Err(Failure { retry_after_s: self.retry_after_s, ..failure })
    }

    pub(crate) fn cause(&self, advice: &str) -> String {
        let colon = if self.text.trim().is_empty() { "" } else { ": " };
        format!("HTTP {}{advice}{colon}{}", self.status, self.text)
    }
}

/// The value of `Authorization` for a user with a password (RFC 7617).
pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", Base64::encode_string(format!("{user}:{password}").as_bytes()))
}
