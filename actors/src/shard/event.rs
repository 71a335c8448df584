//! Events: work that a shard has for its driver.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_flow::log_limit::LimitNotices;
use outpost_membership::PeerFrame;
use outpost_model::{Message, NodeId, Now};
use outpost_mqtt::packet::ReasonCode;

use super::diagnostics::incident::quoted;
use super::diagnostics::protocol_log::ProtocolLimits;
use super::diagnostics::refusals::cut;
use super::{ConnId, ControlRequest, ControlTicket, Incident, ProtocolLine, Service, TraceRecord};
use crate::ports::{Credentials, Method, Origin};
use crate::questions::{AccessQuestion, LoginQuestion};

/// Work for the driver, from `Shard::poll_event`.
#[derive(Debug)]
pub enum Event {
    /// Write the out buffer of this connection.
    Flush(ConnId),
    /// Close this connection once its out buffer is written.
    Close(ConnId),
    /// Read from this connection again.
    Resume(ConnId),
    /// Check credentials on another thread, then [`super::Shard::admitted`].
    Authenticate {
        conn: ConnId,
        origin: Origin,
        client_id: ByteString,
        credentials: Credentials,
    },
    /// Run a step of an authentication method on another thread, then [`super::Shard::stepped`].
    Step {
        conn: ConnId,
        method: Box<dyn Method>,
        data: Option<Bytes>,
    },
    /// Call [`crate::ports::Gate::ask_login`], then [`super::Shard::login_answered`].
    AskLogin(ConnId, Box<LoginQuestion>),
    /// Call [`crate::ports::Gate::ask_access`], then [`super::Shard::access_answered`].
    AskAccess(ConnId, Box<AccessQuestion>),
    Peer(NodeId, PeerFrame),
    /// Close the link to this peer, for this reason.
    PeerFailed(NodeId, String),
    /// The store has turned out to be an older copy of itself, and has this new id. Pass the id to the shadow service, then close
    /// the links to all peers: new links begin with the new id.
    Renewed(u64),
    /// A client published a request to a service. Answer with [`super::Shard::ack_request`] unless `request_id` is 0.
    Request {
        /// The service that owns the topic.
        service: Service,
        topic: ByteString,
        payload: Bytes,
        /// Id of the client that published it; empty for the node itself.
        client: ByteString,
        /// Id of the acknowledgement that waits for the answer.
        request_id: u64,
    },
    /// A request to the dynamic security. Answer with [`super::Shard::control_answered`].
    Control(Box<ControlRequest>, ControlTicket),
    /// A message [`super::Shard::publish`]ed with this job number is durable, or was refused.
    Published(u64, ReasonCode),
    /// A message for a subscription of the node itself, by its number.
    Local(u32, Arc<Message>),
    /// The feed of this name may have new entries for [`super::Shard::read_feed`].
    Feed(Arc<str>),
    /// A record for the trace of this number.
    Traced(u64, Box<TraceRecord>),
    TraceEnded(u64),
    /// The clock is right again, and the links have begun with a wrong time: close the links to all peers.
    ClockCorrected,
    /// A node is forgotten, by a command at this node or at another. The shadow service and the membership forget it too.
    Forgotten(NodeId),
    /// [`super::Shard::drain_phase`] may have changed.
    DrainChanged,
    Log(LogLevel, String),
    /// A line for the debug log. See [`super::ShardConfig::logs_protocol`].
    Protocol(Box<ProtocolLine>),
    /// An incident for the audit log.
    Audit(Box<Incident>),
}

/// The events that the driver has not taken yet, oldest first.
#[derive(Default)]
pub(crate) struct Events {
    waiting: VecDeque<Event>,
    pub(super) limit_notices: LimitNotices,
    pub(super) protocol_limits: ProtocolLimits,
}

impl Events {
    pub(crate) fn push_back(&mut self, event: Event) {
        self.waiting.push_back(event);
    }

    pub(crate) fn pop_front(&mut self) -> Option<Event> {
        self.waiting.pop_front()
    }

    pub(crate) fn retain(&mut self, keeps: impl FnMut(&Event) -> bool) {
        self.waiting.retain(keeps);
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.waiting.shrink_to_fit();
    }

    pub(crate) fn log(&mut self, level: LogLevel, text: String) {
        self.waiting.push_back(Event::Log(level, text));
    }

    /// Counts that a limit was reached. Logs it too, unless the log has a recent line with the same key.
    #[cold]
    pub(crate) fn log_limit(
        &mut self,
        key: &'static str,
        by: Option<&str>,
        effect: &str,
        now: Now,
    ) {
        if self.limit_notices.admit(key, now.mono_ms) {
            let by = by.map(|client_id| format!(" by client {}", quoted(&cut(client_id))));
            self.log(
                LogLevel::Warn,
                format!("{key} is reached{}: {effect}", by.unwrap_or_default()),
            );
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    Info,
    /// Worth waking an operator for.
    Warn,
}
