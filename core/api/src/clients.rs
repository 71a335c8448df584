//! The MQTT clients of a node, and their queues.

use std::collections::BTreeMap;

routes! {
    "Clients";
    /// Lists the clients of this node, connected or away, in no order.
    ListClients = GET "/api/v1/clients" for Viewer, loopback {
        query: ClientsQuery,
        answer: ClientList,
    }
    /// Shows one client with its subscriptions and recent refusals.
    GetClient = GET "/api/v1/client" for Viewer, loopback {
        query: ClientQuery,
        answer: ClientDetail,
        errors: [404],
    }
    /// Disconnects a client. Its will is published.
    KickClient = POST "/api/v1/client/kick" for Operator, loopback {
        query: KickQuery,
        answer: Kicked,
        errors: [404],
    }
    /// Shows the length and the limits of a client's queue.
    GetQueue = GET "/api/v1/client/queue" for Viewer, loopback {
        query: ClientQuery,
        answer: ClientQueue,
        errors: [404],
    }
    /// Lists the messages in a client's queue, with payloads.
    ListQueuedMessages = GET "/api/v1/client/queue/messages" for Operator, loopback {
        query: QueuedMessagesQuery,
        answer: QueuedMessages,
        errors: [404],
    }
    /// Drops messages from a client's queue.
    DrainQueue = POST "/api/v1/client/queue/drain" for Operator, loopback {
        query: DrainQueueQuery,
        answer: QueueDrained,
        errors: [404],
    }
    /// Moves the messages that an actor has set aside to the end of its mailbox. `drained` counts them.
    RetryQueue = POST "/api/v1/client/queue/retry" for Operator {
        query: DrainQueueQuery,
        answer: QueueDrained,
        errors: [404],
    }
}

queries! {
    pub struct ClientsQuery {
        /// Only client ids with this prefix.
        pub prefix: Option<String>,
        pub connected: Option<bool>,
        pub user: Option<String>,
        pub listener: Option<String>,
        /// Only clients with queued messages.
        #[serde(default)]
        pub queued: bool,
        /// The `next` of the previous page.
        #[serde(default)]
        pub after: usize,
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct ClientQuery {
        /// The client id.
        pub id: String,
    }

    pub struct KickQuery {
        /// The client id.
        pub id: String,
        /// End the session too, with its subscriptions and queue.
        #[serde(default)]
        pub end_session: bool,
        /// Do nothing unless the client has been away for so many seconds.
        pub if_away_s: Option<u64>,
    }

    pub struct QueuedMessagesQuery {
        /// The client id.
        pub id: String,
        /// The `next` of the previous page.
        #[serde(default)]
        pub after: u64,
    }

    pub struct DrainQueueQuery {
        /// The client id.
        pub id: String,
        /// Take the messages whose `place` is lower. 0 takes all.
        #[serde(default)]
        pub upto: u64,
    }
}

answers! {
    pub struct ClientList {
        pub clients: Vec<Client>,
        /// The `after` of the next page, which may be empty.
        pub next: Option<usize>,
    }

    pub struct Client {
        pub client_id: String,
        /// The authenticated user.
        pub user: Option<String>,
        /// Null while the client is away.
        pub connection: Option<Connection>,
        pub session_expiry_s: u32,
        /// Seconds until the session ends, while the client is away.
        pub session_ends_in_s: Option<u64>,
        pub will: bool,
        pub subscriptions: usize,
        /// Queued deliveries of QoS 1 and 2.
        pub queued: u32,
        pub queued_bytes: u64,
        pub in_flight: usize,
        /// Whether the queue is full. `limits.queue_full` sets the consequence.
        pub full: bool,
        /// Dropped deliveries by reason, since the start of the session or of the node.
        pub dropped: BTreeMap<String, u64>,
    }

    pub struct Connection {
        pub address: String,
        pub listener: String,
        /// The protocol of a client of CoAP, LwM2M or MQTT-SN.
        pub gateway: Option<String>,
        /// The MQTT version: `3.1`, `3.1.1` or `5`.
        pub version: String,
        /// 0 is none.
        pub keep_alive_s: u64,
        pub connected_s: u64,
        /// Seconds since the client's last packet.
        pub idle_s: u64,
        pub unwritten_bytes: usize,
        /// Publishes that wait because the queue of a receiver is full.
        pub held_back: usize,
        pub bytes_received: u64,
        pub bytes_sent: u64,
        /// PUBLISH packets from the client, by QoS.
        pub publishes_received: [u64; 3],
        /// PUBLISH packets to the client, by QoS.
        pub publishes_sent: [u64; 3],
    }

    pub struct ClientDetail {
        #[serde(flatten)]
        pub client: Client,
        /// The first subscriptions. `subscriptions` counts all.
        pub filters: Vec<Subscription>,
        pub will_topic: Option<String>,
        pub queue_messages_limit: u32,
        pub queue_bytes_limit: u64,
        pub subscriptions_limit: usize,
        /// The newest first.
        pub recent: Vec<Refusal>,
    }

    pub struct Subscription {
        /// The topic filter as the client wrote it.
        pub filter: String,
        /// The granted QoS.
        pub qos: u8,
        pub no_local: bool,
        pub retain_as_published: bool,
        pub id: Option<u32>,
    }

    /// A refused packet, a closed connection or a dropped message.
    pub struct Refusal {
        pub wall_ms: u64,
        /// `connect_refused`, `disconnected`, `publish_refused`, `subscribe_refused`, `subscription_revoked`, `limit_exceeded` or `dropped`.
        pub kind: String,
        /// Empty before a CONNECT.
        pub client_id: String,
        /// For a refused CONNECT, the user that the client claimed to be.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub user: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub address: Option<String>,
        /// A topic or a filter. Empty if the refusal is about neither.
        pub topic: String,
        /// The name of a reason code, or the reason for a drop.
        pub reason: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub detail: String,
        /// The number of equal refusals within the second.
        pub count: u64,
    }

    pub struct Kicked {
        /// False for a client that was away.
        pub disconnected: bool,
        pub session_ended: bool,
    }

    pub struct ClientQueue {
        /// Queued deliveries of QoS 1 and 2.
        pub queued: u32,
        pub queued_bytes: u64,
        pub messages_limit: u32,
        pub bytes_limit: u64,
        pub full: bool,
        pub in_flight: usize,
        /// The other deliveries are on disk only.
        pub in_memory: usize,
        /// The `place` of the next delivery. Places count up for the life of the session.
        pub next_place: u64,
    }

    pub struct QueuedMessages {
        pub messages: Vec<QueuedMessage>,
        /// The `after` of the next page.
        pub next: Option<u64>,
    }

    pub struct QueuedMessage {
        /// The sequence number in the session.
        pub place: u64,
        /// `waiting`, `in_flight` or `on_disk`.
        pub state: String,
        pub topic: String,
        pub qos: u8,
        pub retain: bool,
        pub accepted_wall_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub expires_in_s: Option<u32>,
        /// A payload in UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<String>,
        /// Any other payload.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_hex: Option<String>,
        /// The user properties of MQTT 5, each as its name and its value.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub user_properties: Vec<(String, String)>,
    }

    pub struct QueueDrained {
        pub drained: usize,
        /// The `upto` of a further request. Null when no more can be dropped.
        pub again_upto: Option<u64>,
    }
}
