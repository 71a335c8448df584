//! The interface between the HTTP API and the node. Tests implement it with a small node in memory.

use std::future::Future;
use std::pin::Pin;

use actix_web::web::ServiceConfig;
use bytes::Bytes;
use outpost_actors::shard::{ActorInfo, ClientFilter, Redirect, TraceTarget};
use outpost_api::cluster::ClusterStatus;
use outpost_api::config::Reloaded;
use outpost_api::node::{ActorGroups, Health, Ledger, ProbeAnswer};
use outpost_api::shadows::{HistoryEntry, ValueOrigin};
use outpost_api::views::NodeList;
use outpost_model::{MessageProperties, NodeId, QoS, TopicFilter};
use outpost_shadow::{RequestKind, ShadowKey};

use crate::feature::ShadowForm;

pub use super::node::drain::DrainRequest;
pub use super::node::views::{ClientSearch, View};

/// A future that may move between threads. Handlers run on the HTTP thread, the work runs elsewhere.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The node as the HTTP API sees it.
///
/// Every future must end. The API waits [`super::REQUEST_TIMEOUT`] for each, then answers 504.
pub trait Backend: Send + Sync + 'static {
    /// Every actor and cell, parents before their children.
    fn actors(&self) -> BoxFuture<'_, Vec<ActorInfo>>;

    /// The status of the cluster. `None` on a node without one.
    fn cluster(&self) -> BoxFuture<'_, Option<ClusterStatus>>;

    /// Figures and links of all nodes. Each call may send queries to the peers.
    fn nodes(&self) -> BoxFuture<'_, NodeList> {
        Box::pin(async { NodeList::default() })
    }

    /// The actors, with cells summed by role.
    fn actor_groups(&self) -> BoxFuture<'_, ActorGroups> {
        Box::pin(async { ActorGroups::default() })
    }

    fn view(&self, _view: View) -> BoxFuture<'_, Result<serde_json::Value, AdminError>> {
        Box::pin(async { Err(AdminError::NotFound("this node has no such view".into())) })
    }

    /// Adds the paths of the node's features to the API.
    fn routes(&self, api: &mut ServiceConfig) {
        let _ = api;
    }

    /// Adds the routes that are tried after all others.
    fn last_routes(&self, api: &mut ServiceConfig) {
        let _ = api;
    }

    /// The view `form` of the shadows with this name, if a feature has it.
    fn shadow_form(&self, _name: &str, _form: &str) -> Option<ShadowForm> {
        None
    }

    /// Handles a shadow request like one that came by MQTT.
    fn shadow(&self, request: ShadowRequest) -> BoxFuture<'_, ShadowResponse>;

    /// Makes this node the home of a shadow. The old home has to agree, unless it is `gone` for good. Returns the
    /// present home (an agreement may still be on its way) and whether it is certain; `None` without a home.
    fn shadow_move(
        &self,
        shadow: ShadowKey,
        gone: bool,
    ) -> BoxFuture<'_, Result<Option<(NodeId, bool)>, ShadowsDown>>;

    /// Whether the first sync may still bring shadows of this key's thing.
    fn awaits_shadows_of(&self, key: ShadowKey) -> BoxFuture<'_, Result<bool, ShadowsDown>>;

    /// Up to `limit` shadows with their versions. Their things begin with `prefix`, and they come after `after` in the
    /// order of thing and name. A thing's classic, unnamed shadow comes first.
    fn shadow_list(
        &self,
        prefix: String,
        after: Option<ShadowKey>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<(ShadowKey, u64)>, ShadowsDown>>;

    /// The history of a shadow, the newest entry first.
    fn shadow_history(
        &self,
        shadow: ShadowKey,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<HistoryEntry>, ShadowsDown>>;

    /// The origin of the values at and below a path.
    fn shadow_why(
        &self,
        shadow: ShadowKey,
        path: Vec<String>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<ValueOrigin>, ShadowsDown>>;

    /// Publishes a message. The future ends when the message is as durable as a PUBACK promises.
    fn publish(&self, message: PublishRequest) -> BoxFuture<'_, Result<(), PublishError>>;

    /// Counters and gauges, nested by subject. [`super::metrics`] converts them to metrics.
    fn stats(&self) -> BoxFuture<'_, serde_json::Value>;

    /// The ledger of messages. `None` while the data thread restarts.
    fn ledger(&self) -> BoxFuture<'_, Option<Ledger>>;

    /// Requests of administrators about clients, queues, retained messages and traces.
    fn admin(&self, request: AdminRequest) -> BoxFuture<'_, Result<serde_json::Value, AdminError>>;

    /// Reloads the configuration and the certificates of the listeners. Returns the result for each.
    fn reload(&self) -> BoxFuture<'_, Reloaded>;

    /// Must not wait.
    fn health(&self) -> Health;

    /// Whether a load balancer should send clients here.
    fn ready(&self) -> BoxFuture<'_, ProbeAnswer> {
        Box::pin(async { ProbeAnswer::passed() })
    }

    /// Whether the node works at all.
    fn alive(&self) -> BoxFuture<'_, ProbeAnswer> {
        Box::pin(async { ProbeAnswer::passed() })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminRequest {
    Clients(ClientFilter),
    Client(String),
    /// Disconnect a client. With `true` end its session too.
    Kick(String, bool),
    /// The same, only for a client that has been away for so many seconds.
    KickIfAway(String, bool, u64),
    /// Show whether clients are redirected.
    Redirection,
    /// Redirect all clients from now on. `None` ends that.
    Redirect(Option<Redirect>),
    /// Drain this node.
    Drain(DrainRequest),
    /// Redirect one client.
    Move(String, Redirect),
    /// Show the figures of a client's queue.
    Queue(String),
    /// List deliveries of a client's queue after this sequence number.
    QueueMessages(String, u64),
    /// Drop deliveries of a client's queue below this sequence number. 0 drops all.
    QueueDrain(String, u64),
    /// The same for messages that an actor has set aside, which return to its mailbox.
    QueueRetry(String, u64),
    /// List retained messages: filter, last topic of the previous page, limit.
    Retained(TopicFilter, String, usize),
    /// Show the retained message of a topic with its payload.
    RetainedMessage(String),
    /// Clear the retained message of a topic.
    RetainedRemove(String),
    /// The node of this name is gone for good. Messages for it are dropped.
    ForgetPeer {
        node: String,
        discard: bool,
    },
    /// Revoke the certificates of a node.
    Evict {
        node: String,
        /// The revocation list as PEM. `None`: this node signs one.
        list: Option<String>,
        /// Accept a name that is unknown here.
        force: bool,
    },
    /// Show decisions about a client id or a topic. For a client, the second text names a topic.
    Why(String, Option<String>),
    /// List running and finished traces.
    Traces,
    TraceStart {
        target: TraceTarget,
        /// Longest duration, seconds.
        for_s: u64,
        /// Record payloads too.
        payload: bool,
    },
    TraceStop(u64),
    /// Read lines of a trace from this byte on.
    TraceRead(u64, u64),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    #[error("{0}")]
    NotFound(String),
    /// The request cannot be carried out.
    #[error("{0}")]
    Refused(String),
    /// The data thread or the store is down.
    #[error("{0}")]
    Unavailable(String),
}

/// The shadow service is down. This differs from an absent shadow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the shadow service is restarting; try again")]
pub struct ShadowsDown;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShadowRequest {
    pub key: ShadowKey,
    pub kind: RequestKind,
    /// The document of an update.
    pub payload: Bytes,
}

/// The document that an MQTT client would get on the `accepted` or `rejected` topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShadowResponse {
    /// 200, or the `code` of the error.
    pub status: u16,
    /// JSON.
    pub body: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishRequest {
    /// A valid topic name.
    pub topic: String,
    pub payload: Bytes,
    /// The highest quality of service for receivers.
    pub qos: QoS,
    pub retain: bool,
    /// `None`: no expiry.
    pub expiry_s: Option<u32>,
    /// Valid MQTT 5 properties.
    pub properties: Option<Box<MessageProperties>>,
}

/// Nothing was sent or stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// A queue or the disk is full. The client may try again.
    #[error("the node is busy: {0}; nothing was published, try again")]
    Busy(String),
    /// Another attempt would fail too.
    #[error("refused: {0}; nothing was published")]
    Refused(String),
    /// The store stopped.
    #[error("the node cannot make messages durable: {0}; nothing was acknowledged")]
    Failed(String),
}
