//! Questions that the gate passes to a login service outside the node, and their answers. The shard never waits for one.

use std::pin::Pin;
use std::sync::Arc;

use bytestring::ByteString;
use outpost_model::{QoS, Role};

use crate::ports::{Action, Admission, Credentials, Identity, Origin};

/// Whether a login service decides the rights of a client with these roles.
///
/// For such a client [`crate::ports::Gate::allows`] only says what is not ruled out. Each publish, subscription and delivery
/// also needs a [`Verdict`].
pub fn is_asked(roles: &[Role]) -> bool {
    roles.iter().any(|role| role.grant().is_some())
}

/// An answer that comes later.
pub type Later<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// One use of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Question {
    pub action: Action,
    /// The whole topic name, or the whole filter with its share group.
    pub topic: ByteString,
    pub qos: QoS,
    pub retain: bool,
}

impl Question {
    /// A question at QoS 0, without the retain flag.
    pub fn new(action: Action, topic: impl Into<ByteString>) -> Self {
        Self { action, topic: topic.into(), qos: QoS::AtMostOnce, retain: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub allows: bool,
    /// The verdict holds for this long.
    pub lasts_ms: u64,
    /// The decision in words, such as `refused by the login service: HTTP 403`.
    pub why: Arc<str>,
}

/// What waits for the answer. The gate chooses its patience by this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A packet of the client waits. Without a verdict the connection is closed.
    Packet,
    /// A message for the client waits. Without a verdict the shard asks again.
    Delivery,
    /// The verdict has expired. Without a new verdict the old one goes on.
    Renewal,
    /// The verdict expires soon, and nothing waits.
    Refresh,
}

#[derive(Debug, Clone)]
pub struct AccessQuestion {
    pub origin: Origin,
    pub identity: Identity,
    pub question: Question,
    pub purpose: Purpose,
}

/// A CONNECT for which the gate has answered [`Admission::Ask`].
#[derive(Debug, Clone)]
pub struct LoginQuestion {
    pub origin: Origin,
    pub client_id: ByteString,
    pub credentials: Credentials,
    /// The will, with its topic as the client has sent it.
    pub will: Option<Question>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginAnswer {
    /// `forbidden_will` has the reason when the client may not publish its will.
    Decided { admission: Admission, forbidden_will: Option<Arc<str>> },
    /// The service has refused the login, for this reason.
    Denied(String),
    /// The service has neither allowed nor refused the login, for this reason.
    Undecided(String),
}
