//! Publishing, and retained messages.

use crate::Binary;
use crate::aws_iot::RetainedMessage;

routes! {
    "Messages";
    /// Publishes the body, byte for byte.
    /// After a 200 the message is as durable as after a PUBACK.
    Publish = POST "/api/v1/publish" for Operator, devices, loopback {
        query: PublishQuery,
        body: Binary,
        body_optional: true,
        answer: Published,
    }
    /// Lists the topics with a retained message.
    ListRetained = GET "/api/v1/retained" for Viewer, loopback {
        query: RetainedQuery,
        answer: RetainedList,
    }
    /// Returns the retained message of a topic, with its payload.
    GetRetained = GET "/api/v1/retained/message" for Viewer {
        query: TopicQuery,
        answer: RetainedMessage,
        errors: [404],
    }
    /// Clears the retained message of a topic on all nodes.
    ClearRetained = DELETE "/api/v1/retained" for Operator, loopback {
        query: TopicQuery,
        answer: RetainedCleared,
        errors: [404],
    }
}

queries! {
    pub struct PublishQuery {
        #[cfg_attr(feature = "openapi", schema(min_length = 1))]
        pub topic: String,
        #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 2))]
        #[serde(default)]
        pub qos: u8,
        #[serde(default)]
        pub retain: bool,
        /// The message is the replay of an old one. It gets the user property `outpost-age: unknown`, so that no
        /// hardware device takes it for a new command.
        #[serde(default)]
        pub replay: bool,
    }

    pub struct RetainedQuery {
        /// A topic filter. Left out: `#`.
        pub filter: Option<String>,
        /// The `next` of the previous page.
        pub after: Option<String>,
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct TopicQuery {
        #[cfg_attr(feature = "openapi", schema(min_length = 1))]
        pub topic: String,
    }
}

answers! {
    pub struct Published {
        pub published: bool,
    }

    pub struct RetainedList {
        pub retained: Vec<Retained>,
        /// The `after` of the next page, which may be empty.
        pub next: Option<String>,
    }

    pub struct Retained {
        pub topic: String,
        pub qos: u8,
        pub payload_bytes: usize,
        pub accepted_wall_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub expires_in_s: Option<u32>,
        /// The node that accepted the message.
        pub node: String,
    }

    pub struct RetainedCleared {
        pub removed: bool,
    }
}
