//! The files of the console, and its live data as server-sent events.

use crate::{AnyFile, EventStream};

routes! {
    "Console";
    /// Returns the page of the console.
    GetConsole = GET "/" for Anyone {
        answer: AnyFile,
        other: [304 => crate::Nothing],
        tolerant: true,
    }
    /// Returns a file of the console.
    GetConsoleFile = GET "/console/{file:.*}" for Anyone {
        answer: AnyFile,
        other: [304 => crate::Nothing],
        errors: [404],
        tolerant: true,
    }
    /// Streams the state of all nodes. The answer does not end.
    /// The event `history` comes once. The event `state` comes every second, with the answer of `/api/v1/cluster/nodes`.
    StreamEvents = GET "/api/v1/events" for Viewer {
        answer: EventStream,
    }
    /// Streams samples of messages. The answer does not end.
    /// The event `messages` comes every second, with one batch for each filter.
    StreamMessages = GET "/api/v1/tail" for Operator {
        query: TailQuery,
        answer: EventStream,
    }
}

queries! {
    pub struct TailQuery {
        /// Topic filters, each as a parameter of its own.
        #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 8))]
        pub filter: Vec<String>,
    }
}

answers! {
    /// The event `messages` is a list of these.
    pub struct TailBatch {
        pub filter: String,
        pub messages: Vec<TailMessage>,
        pub skipped: u64,
    }

    pub struct TailMessage {
        pub wall_ms: u64,
        pub topic: String,
        pub qos: u8,
        pub retain: bool,
        pub payload_bytes: usize,
        pub truncated: bool,
        /// A payload in UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<String>,
        /// Any other payload.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_hex: Option<String>,
    }
}
