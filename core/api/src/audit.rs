//! The audit log: its lines, its check, and the heads that the cluster stores.

routes! {
    "Audit";
    /// Lists lines of the audit log, the newest first.
    ListAuditLines = GET "/api/v1/audit" for Admin {
        query: AuditQuery,
        answer: AuditLines,
    }
    /// Checks that no line was edited, moved or removed.
    VerifyAudit = GET "/api/v1/audit/verify" for Admin {
        answer: AuditCheck,
    }
    /// Lists the stored heads of any node of the cluster.
    ListAuditHeads = GET "/api/v1/audit/heads" for Admin {
        query: AuditHeadsQuery,
        answer: AuditHeads,
    }
    /// Removes the stored heads of lines that this node has lost.
    AcceptAuditLoss = DELETE "/api/v1/audit/heads" for Admin {
        answer: AuditHeadsRemoved,
    }
}

queries! {
    pub struct AuditQuery {
        #[serde(default)]
        pub chain: AuditChain,
        /// The `next` of the previous page.
        pub before: Option<u64>,
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct AuditHeadsQuery {
        /// Left out: this node.
        pub node: Option<String>,
    }
}

choices! {
    /// `acts` are administrative acts. `events` are sign-ins, refusals and other security events.
    pub enum AuditChain {
        #[default]
        Acts,
        Events,
    }
}

answers! {
    pub struct AuditLines {
        pub lines: Vec<AuditLine>,
        /// The `before` of the next page, which may be empty.
        pub next: Option<u64>,
    }

    pub struct AuditLine {
        pub seq: u64,
        /// RFC 3339, in UTC.
        pub at: String,
        /// The user, key or device.
        pub who: String,
        /// The kind of login, or the trigger: for example `session`, `api_key`, `mqtt` or `signal`.
        pub how: String,
        /// An IP address.
        pub from: Option<String>,
        pub did: String,
        /// The object of the act.
        pub on: String,
        /// `ok`, or the cause of the failure.
        pub outcome: String,
        /// Occurrences within a minute. The other fields are those of the first.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub count: Option<u64>,
        /// The digest of the previous line.
        pub prev: String,
    }

    pub struct AuditCheck {
        pub intact: bool,
        pub acts: ChainCheck,
        pub events: ChainCheck,
    }

    pub struct ChainCheck {
        pub lines: u64,
        pub first_seq: u64,
        pub head: AuditHead,
        /// Stored heads whose line is in the chain.
        pub heads_matched: usize,
        /// Stored heads whose line is missing or differs.
        pub heads_unmatched: Vec<AuditHead>,
        /// Empty for an intact chain.
        pub findings: Vec<String>,
    }

    pub struct AuditHead {
        pub seq: u64,
        pub sha256: String,
    }

    pub struct AuditHeads {
        pub acts: Vec<AuditHead>,
        pub events: Vec<AuditHead>,
    }

    pub struct AuditHeadsRemoved {
        /// For example `acts seq 17`.
        pub removed: Vec<String>,
    }
}
