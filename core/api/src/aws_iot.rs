//! The AWS IoT data plane beside shadows and jobs. Paths, parameters and fields are those of its service model.

use crate::Binary;

routes! {
    "AWS IoT";
    /// Publishes the body, with the properties of MQTT 5.
    AwsPublish = POST "/topics/{topic:.*}" for Operator, devices, loopback {
        query: AwsPublishQuery,
        headers: [
            "x-amz-mqtt5-payload-format-indicator",
            "x-amz-mqtt5-correlation-data",
            "x-amz-mqtt5-user-properties",
        ],
        body: Binary,
        body_optional: true,
        answer: AwsPublished,
    }
    /// Lists the topics with a retained message.
    ListRetainedMessages = GET "/retainedMessage" for Viewer, loopback {
        query: RetainedMessagesQuery,
        answer: RetainedMessages,
        tolerant: true,
    }
    /// Returns the retained message of a topic.
    GetRetainedMessage = GET "/retainedMessage/{topic:.*}" for Viewer, devices, loopback {
        answer: RetainedMessage,
        errors: [404],
        tolerant: true,
    }
    /// Disconnects a client.
    DeleteConnection = DELETE "/connections/{clientId}" for Operator, loopback {
        query: DeleteConnectionQuery,
        answer: ConnectionDeleted,
        errors: [404],
    }
}

queries! {
    #[serde(rename_all = "camelCase")]
    pub struct AwsPublishQuery {
        #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 2))]
        #[serde(default)]
        pub qos: u8,
        #[serde(default)]
        pub retain: bool,
        pub content_type: Option<String>,
        pub response_topic: Option<String>,
        /// In seconds. 0 is no expiry.
        pub message_expiry: Option<u32>,
    }

    #[serde(deny_unknown_fields, rename_all = "camelCase")]
    pub struct RetainedMessagesQuery {
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub max_results: Option<usize>,
        pub next_token: Option<String>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct DeleteConnectionQuery {
        /// End the session too.
        #[serde(default)]
        pub clean_session: bool,
        /// True is refused, because the will is always published.
        #[serde(default)]
        pub prevent_will_message: bool,
    }
}

answers! {
    pub struct AwsPublished {
        /// `OK`.
        pub message: String,
    }

    #[serde(rename_all = "camelCase")]
    pub struct RetainedMessages {
        pub retained_topics: Vec<RetainedTopic>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next_token: Option<String>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct RetainedTopic {
        pub topic: String,
        pub payload_size: usize,
        pub qos: u8,
        /// Milliseconds since 1970.
        pub last_modified_time: u64,
    }

    #[serde(rename_all = "camelCase")]
    pub struct RetainedMessage {
        pub topic: String,
        /// In base64.
        pub payload: String,
        pub qos: u8,
        /// Milliseconds since 1970.
        pub last_modified_time: u64,
        /// `[{"name": "value"}]` in base64.
        pub user_properties: Option<String>,
    }

    pub struct ConnectionDeleted {}
}
