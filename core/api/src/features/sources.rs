//! Sources, which turn the records of a server into messages.

routes! {
    "Sources";
    /// List the sources of this node's configuration with their state and lag.
    ListSources = GET "/api/v1/sources" for Viewer {
        answer: SourceList,
    }
}

answers! {
    pub struct SourceList {
        pub sources: Vec<SourceStatus>,
    }

    /// A source on one node. Counts begin at the node's start.
    pub struct SourceStatus {
        pub name: String,
        pub kind: String,
        pub server: String,
        /// The node that reads.
        pub node: String,
        /// `connecting`, `reading`, `paused`, `failing`, or `elsewhere` when another node reads.
        pub state: String,
        /// The reason why the source is failing or paused.
        pub cause: Option<String>,
        /// Records that wait at the server, as far as the source has seen them. Null while that is not known.
        pub lag: Option<u64>,
        pub published: u64,
        /// Records that were skipped because they would form a loop with a sink.
        pub looped: u64,
        /// Records that were skipped because they give no valid message.
        pub rejected: u64,
        pub last_rejection: Option<String>,
        /// Records that were published without their headers, because those did not fit into a message.
        #[serde(default)]
        pub without_headers: u64,
        /// Breaks in the sequence of records, such as a topic that was created again.
        pub gaps: u64,
        /// Records that the server deleted before the source read them.
        pub lost: u64,
        pub last_gap: Option<String>,
        pub failures: u64,
        /// Failed commits to the group. They affect only lag monitors.
        pub commit_failures: u64,
    }
}
