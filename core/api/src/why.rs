//! Explanations of a missing client or message.

use crate::clients::{Client, ClientDetail, Refusal};
use crate::cluster::MemberPath;
use crate::messages::Retained;

routes! {
    "Tracing";
    /// Shows everything known about a name: as a client id, a user, an address and a topic.
    Explain = GET "/api/v1/why" for Viewer, loopback {
        query: ExplainQuery,
        answer: Explanation,
    }
}

queries! {
    pub struct ExplainQuery {
        /// A client id, a user name, an IP address or a topic name.
        pub name: String,
        /// For a client: a topic or filter to judge.
        pub topic: Option<String>,
    }
}

answers! {
    pub struct Explanation {
        pub name: String,
        pub client: ClientExplanation,
        pub user: SourceExplanation,
        /// Present when the name is an IP address.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub address: Option<SourceExplanation>,
        /// Present when `topic`, or else the name, is a topic name.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub topic: Option<TopicExplanation>,
    }

    /// Its JSON form is also part of the wire between nodes.
    pub struct ClientExplanation {
        pub session: Option<ClientDetail>,
        /// The newest first.
        pub recent: Vec<Refusal>,
        /// The topic of the query.
        pub topic: Option<String>,
        /// That topic below the client's mount point.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub whole_topic: Option<String>,
        /// The login by which the client is judged.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub login: Option<ClientLogin>,
        /// The node of the client, if it is another node.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub node: Option<String>,
        /// The access rules about the client.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub rules: Option<Vec<String>>,
        /// Whether the client may publish on the topic, and by which rule.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub publish: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub subscribe: Option<String>,
        /// Present when the client may subscribe, and the rules withhold the messages.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub receive: Option<String>,
        /// Nodes without an answer.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unanswered: Option<Vec<String>>,
    }

    pub struct ClientLogin {
        pub node: String,
        pub user: Option<String>,
        pub roles: Vec<String>,
        /// Null while the session lasts.
        pub ended_wall_ms: Option<u64>,
    }

    /// The clients and refusals of a user or of an address.
    pub struct SourceExplanation {
        /// The first sessions. `clients_count` counts all.
        pub clients: Vec<Client>,
        pub clients_count: usize,
        pub recent: Vec<Refusal>,
    }

    pub struct TopicExplanation {
        pub name: String,
        /// The first receivers. `receivers_count` counts all.
        pub receivers: Vec<Receiver>,
        pub receivers_count: usize,
        pub retained: Option<Retained>,
        pub recent: Vec<Refusal>,
        /// In a cluster, the live nodes that no message reaches.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unreachable: Option<Vec<MemberPath>>,
    }

    pub struct Receiver {
        /// `client`, `group`, `peer`, `service` or `node`.
        pub kind: String,
        /// The client id, the shared filter, or the id of the peer.
        pub name: String,
        /// The highest QoS of a delivery.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub qos: Option<u8>,
        /// The outcome for a message that is published now.
        pub fate: String,
        /// The way to a peer.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub node: Option<MemberPath>,
    }
}
