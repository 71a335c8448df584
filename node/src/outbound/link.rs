//! The reasons for the end of a link to another broker.

use std::io;

use outpost_actors::broker::Unavailable;
use outpost_actors::wire::WireError;
use outpost_mqtt::packet::ReasonCode;

use super::broker::SIDE;

/// The reason for the end of a link. Unacknowledged messages are sent again on the next one.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("cannot connect to {address}: {why}")]
    Connect { address: String, why: String },
    #[error(
        "the TLS handshake with {address} failed: {}",
        outpost_system::files::explain_version_1(source)
    )]
    Tls { address: String, source: io::Error },
    /// CONNACK refused the connection.
    #[error("{side} refused the connection: {reason:?}{text}")]
    Refused {
        /// The broker, or this node.
        side: String,
        reason: ReasonCode,
        text: String,
    },
    /// The stream to the broker or to this node ended.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The other side did not answer in time.
    #[error("no packet came from {side} for {ms} ms")]
    Silent {
        /// The broker, or this node.
        side: &'static str,
        ms: u64,
    },
    /// The data thread is restarting.
    #[error("this node's data thread does not take connections now")]
    DataThread,
    #[error("{0}")]
    Other(String),
}

impl From<Unavailable> for LinkError {
    fn from(_: Unavailable) -> Self {
        Self::DataThread
    }
}

impl LinkError {
    /// Whether the broker has closed the connection. TCP reports a reset when the broker had not read all bytes.
    pub(crate) fn is_closed_there(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match self {
            Self::Wire(WireError::Closed(SIDE)) => true,
            Self::Wire(WireError::Broke { side: SIDE, source }) => matches!(
                source.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
            ),
            _ => false,
        }
    }
}
