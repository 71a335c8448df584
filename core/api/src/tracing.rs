//! Traces of a client or a topic, and the ways of single messages.

routes! {
    "Tracing";
    /// Lists the running and the finished traces, the oldest first.
    ListTraces = GET "/api/v1/traces" for Viewer, loopback {
        answer: TraceList,
    }
    /// Starts a trace of a client or of a topic filter.
    StartTrace = POST "/api/v1/traces" for Operator, loopback {
        query: StartTraceQuery,
        answer: TraceStarted,
    }
    /// Reads lines of a trace.
    ReadTrace = GET "/api/v1/trace" for Operator, loopback {
        query: ReadTraceQuery,
        answer: TraceLines,
        errors: [404],
    }
    /// Ends a trace. Its file stays.
    StopTrace = DELETE "/api/v1/trace" for Operator, loopback {
        query: TraceQuery,
        answer: TraceStopped,
        errors: [404],
    }
    /// Lists the ways of recent messages through all nodes, the newest first.
    ListWays = GET "/api/v1/ways" for Viewer {
        query: WaysQuery,
        answer: WayList,
    }
    /// Records the ways of all messages of a topic filter for a while, on all nodes.
    WatchWays = POST "/api/v1/ways/watch" for Operator {
        query: WatchQuery,
        answer: WatchStarted,
    }
}

queries! {
    pub struct StartTraceQuery {
        /// A client id. Give either `client` or `topic`.
        pub client: Option<String>,
        /// A topic filter.
        pub topic: Option<String>,
        /// Left out: 600.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86400))]
        pub for_s: Option<u64>,
        /// Record payloads too.
        #[serde(default)]
        pub payload: bool,
    }

    pub struct ReadTraceQuery {
        pub id: u64,
        /// The `next` of the previous answer.
        #[serde(default)]
        pub offset: u64,
    }

    pub struct TraceQuery {
        pub id: u64,
    }

    pub struct WaysQuery {
        /// A topic filter.
        #[serde(default)]
        pub topic: String,
        /// 32 hexadecimal digits, as in a `traceparent`.
        #[serde(default)]
        pub trace_id: String,
        /// Only ways with a drop or a refusal.
        #[serde(default)]
        pub failed: bool,
        /// Left out: 20.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
        pub limit: Option<usize>,
    }

    pub struct WatchQuery {
        /// A topic filter. Left out: `#`.
        pub topic: Option<String>,
        /// Left out: 60. 0 ends the running watch.
        #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 3600))]
        pub for_s: Option<u64>,
    }
}

answers! {
    pub struct TraceList {
        pub traces: Vec<Trace>,
    }

    pub struct Trace {
        /// Also the start, in milliseconds since 1970.
        pub id: u64,
        pub bytes: u64,
        pub file: String,
        /// Null after the end.
        pub running: Option<RunningTrace>,
    }

    pub struct RunningTrace {
        pub id: u64,
        /// The client id or topic filter, with `client` or `topic` before it.
        pub target: String,
        pub left_s: u64,
        pub records: u64,
        pub payload: bool,
    }

    pub struct TraceStarted {
        pub id: u64,
        pub file: String,
    }

    pub struct TraceLines {
        /// One JSON object a line.
        pub lines: String,
        pub next: u64,
        pub running: bool,
    }

    pub struct TraceStopped {
        pub stopped: bool,
    }

    pub struct WayList {
        pub ways: Vec<Way>,
        pub watch: Option<Watch>,
        /// Nodes without an answer.
        pub unanswered: Vec<String>,
    }

    pub struct Way {
        pub id: String,
        pub trace_id: String,
        pub topic: String,
        pub qos: Option<u8>,
        pub payload_bytes: Option<usize>,
        /// Microseconds since 1970.
        pub start_us: u64,
        pub duration_us: u64,
        /// The worst of the spans: `ok`, `pending`, `dropped` or `refused`.
        pub outcome: String,
        pub spans: Vec<WaySpan>,
    }

    pub struct WaySpan {
        pub name: String,
        pub node: String,
        pub start_us: u64,
        pub duration_us: u64,
        pub outcome: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub client_id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub peer: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        /// The access rule or the limit that decided.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub rule: Option<String>,
    }

    pub struct Watch {
        pub topic: String,
        pub left_s: u64,
    }

    pub struct WatchStarted {
        /// Nodes without an answer.
        pub unanswered: Vec<String>,
    }
}
