//! Bridges to other brokers.

routes! {
    "Bridges";
    /// List the bridges of this node with their state, queue and traffic.
    ListBridges = GET "/api/v1/bridges" for Viewer, loopback {
        answer: BridgeList,
    }
}

answers! {
    pub struct BridgeList {
        pub bridges: Vec<BridgeInfo>,
    }

    /// A bridge on one node. Counts begin at the node's start.
    pub struct BridgeInfo {
        pub name: String,
        /// The other broker.
        pub address: String,
        /// The client id at the other broker.
        pub remote_clientid: String,
        /// `connected`, `connecting` or `waiting`.
        pub state: String,
        /// Seconds since the link came up.
        pub connected_s: Option<u64>,
        /// Milliseconds until the next attempt.
        pub next_attempt_ms: Option<u64>,
        /// The cause of the last failure.
        pub last_error: Option<String>,
        /// A lasting problem with some messages or with the link, and its remedy.
        pub problem: Option<String>,
        /// Attempts to connect.
        pub attempts: u64,
        /// Successful attempts.
        pub links: u64,
        /// Messages that wait for the other broker.
        pub queued: u32,
        pub queued_bytes: u64,
        /// The queue is full, and publishers are held back.
        pub full: bool,
        /// Age of the oldest message, milliseconds.
        pub oldest_ms: Option<u64>,
        /// Messages sent, including repetitions.
        pub sent: u64,
        /// Messages that the other broker has acknowledged.
        pub acked: u64,
        /// Messages that the other broker refused permanently.
        pub refused: u64,
        /// Messages that are too large for the other broker.
        pub too_large: u64,
        /// Messages received from the other broker.
        pub received: u64,
        /// Received messages that are on disk and acknowledged.
        pub taken: u64,
        /// Our own messages that came back and were dropped.
        pub echoes: u64,
        /// Messages that match no rule.
        pub unmatched: u64,
        /// Retained messages that crossed without the retain flag, because the other side won their topic.
        pub superseded: u64,
        /// Retained messages of the other broker that did not fit into this node's limit.
        pub not_retained: u64,
        /// Dropped messages of the other broker that this node does not accept, most often because of their size.
        pub unreadable: u64,
        /// Retained messages sent without proof that the other broker has them.
        pub unconfirmed: usize,
        /// Messages sent and not acknowledged.
        pub in_flight: usize,
        /// The limit of such messages.
        pub window: usize,
        /// Recent time of an acknowledgement.
        pub rtt_ms: u64,
    }
}

list_field!(BridgeList.bridges);
