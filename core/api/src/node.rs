//! The state of one node: health, metrics, the ledger and the actors.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::Text;
use crate::config::DiskStatus;

routes! {
    "Node";
    /// Shows the health of the node.
    /// The status is 200 while devices are served as promised, else 503. A caller without an API role gets `status` alone.
    GetHealth = GET "/healthz" for Anyone, loopback {
        answer: HealthAnswer,
        status: [200, 503],
        tolerant: true,
    }
    /// Checks the health of the node, by the status alone.
    CheckHealth = HEAD "/healthz" for Anyone {
        status: [200, 503],
        tolerant: true,
    }
    /// Shows whether a load balancer should send clients to this node.
    /// The status is 503 while `/healthz` fails, until a new member has met its cluster, and while the sessions of a restarted member
    /// return. A cut does not change the answer.
    GetReadiness = GET "/readyz" for Anyone {
        answer: ProbeAnswer,
        status: [200, 503],
        tolerant: true,
    }
    /// Checks the readiness of the node, by the status alone.
    CheckReadiness = HEAD "/readyz" for Anyone {
        status: [200, 503],
        tolerant: true,
    }
    /// Shows whether the node works at all.
    /// The status is 503 when the data thread does not answer within two seconds. A full disk or a drain does not change the answer.
    GetLiveness = GET "/livez" for Anyone {
        answer: ProbeAnswer,
        status: [200, 503],
        tolerant: true,
    }
    /// Checks the liveness of the node, by the status alone.
    CheckLiveness = HEAD "/livez" for Anyone {
        status: [200, 503],
        tolerant: true,
    }
    /// Shows all metrics in the text format of Prometheus.
    GetMetrics = GET "/metrics" for Viewer, loopback {
        answer: Text,
        tolerant: true,
    }
    /// Shows all metrics as JSON, nested by subject.
    GetStats = GET "/api/v1/stats" for Viewer, loopback {
        answer: Value,
    }
    /// Shows the outcome of all messages, and whether the sums agree.
    GetLedger = GET "/api/v1/ledger" for Viewer, loopback {
        answer: Ledger,
    }
    /// Lists the actors and cells, parents before their children.
    ListActors = GET "/api/v1/actors" for Viewer, loopback {
        query: ActorsQuery,
        answer: ActorList,
    }
    /// Lists the actors, with healthy cells summed by role.
    ListActorGroups = GET "/api/v1/actors/groups" for Viewer {
        answer: ActorGroups,
    }
    /// Shows the latest lines of the node's log, the oldest first.
    ReadLog = GET "/api/v1/log" for Operator {
        query: LogQuery,
        answer: LogLines,
    }
    /// Runs `outpost doctor` on the node's machine, and answers with its JSON.
    RunDoctor = GET "/api/v1/doctor" for Operator {
        answer: Value,
        errors: [409],
    }
    /// Stops the node in order, and starts it again.
    /// The answer comes before the stop. The node refuses while its configuration files have a mistake.
    Restart = POST "/api/v1/restart" for Admin {
        answer: Restarting,
        errors: [409],
    }
    /// Returns this document.
    GetOpenapiDocument = GET "/api/v1/openapi.json" for Anyone {
        answer: Value,
        other: [304 => crate::Nothing],
        tolerant: true,
    }
}

queries! {
    pub struct LogQuery {
        /// Left out: 100.
        pub limit: Option<usize>,
    }

    pub struct ActorsQuery {
        /// For example `shard` or `session`.
        pub role: Option<String>,
        /// `running`, `hibernated`, `restarting`, `quarantined`, or `hanging` for a program's actor.
        pub state: Option<String>,
    }
}

forms! {
    pub enum HealthAnswer {
        Full(Health),
        Brief(BriefHealth),
    }
}

answers! {
    pub struct LogLines {
        pub lines: Vec<String>,
    }

    pub struct Restarting {
        /// The name of the node.
        pub restarting: String,
    }

    pub struct Health {
        /// `ok`, or the most serious problem: `degraded`, `data_lost`, `part_down`, `disk_full`, `store_stalled`,
        /// `store_failed`, `draining` or `left`.
        pub status: String,
        pub node: String,
        pub version: String,
        /// The commit from which the program was built. Left out when the build did not know it.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub commit: Option<String>,
        /// Missing at a node of release 0.3.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub clock: Option<ClockStatus>,
        /// The digest of the configuration in force.
        pub config_sha256: String,
        #[serde(flatten)]
        pub config_disk: DiskStatus,
        pub uptime_s: u64,
        /// `ok`, the store's error, or the data lost since the start.
        pub store: String,
        /// Left out on a healthy node.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub problems: Vec<Problem>,
        /// The degraded modes in force. They do not change `status`. Left out when there are none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub modes: Vec<ActiveMode>,
    }

    /// The date that the node gives to readings and timers.
    #[derive(Eq)]
    pub struct ClockStatus {
        /// The reason to believe the date: `synchronized`, `hub`, `own`, `inferred`, or `uncertain` without one.
        pub basis: String,
        pub wall_ms: u64,
        /// The machine's own clock, which the node never sets.
        pub machine_wall_ms: u64,
    }

    /// A degraded mode of one part of the node. The mode ends by itself when its cause does.
    #[derive(Eq)]
    pub struct ActiveMode {
        /// `short_of_cpu`, `short_of_memory`, `disk_full`, `disk_stalled`, `cut_off` or `failing_path`.
        pub mode: String,
        /// For example `history`, `store` or `peer cloud`.
        pub part: String,
        pub cause: String,
        pub since_wall_ms: u64,
    }

    /// The health for a caller without an API role.
    pub struct BriefHealth {
        pub status: String,
    }

    pub struct ProbeAnswer {
        /// `ok`, a `status` of `/healthz`, `new`, `linking`, `sessions_return` or `stalled`.
        pub status: String,
        /// The meaning of a status other than `ok`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
    }

    /// A part of the node that does not work.
    #[derive(Eq)]
    pub struct Problem {
        /// For example `cluster`, `listener tls` or `bridge cloud`.
        pub part: String,
        pub cause: String,
        pub since_wall_ms: u64,
        /// Stays inside the node, which chooses the remedy by it.
        #[serde(skip)]
        pub kind: CauseKind,
    }

    /// The messages since the data thread started. It is read between two turns, so both sums agree at any load.
    pub struct Ledger {
        pub messages: LedgerMessages,
        pub deliveries: LedgerDeliveries,
        /// Whether `accepted` is the sum of its four parts, and `owed` the sum of all outcomes.
        pub adds_up: bool,
    }

    /// Messages by the decision at their arrival.
    pub struct LedgerMessages {
        /// From clients, peers and the node itself.
        pub accepted: u64,
        /// Accepted with at least one receiver.
        pub wanted: u64,
        /// Accepted without a receiver.
        pub unwanted: u64,
        /// Accepted without a receiver, and retained.
        pub kept: u64,
        /// Accepted requests to the shadow service.
        pub requests: u64,
        /// Refused. The publisher got the reason, or gave up waiting.
        pub refused: u64,
        /// Not yet accepted: the node makes MQTT 3.1.1 publishers wait.
        pub held_back: u64,
    }

    /// Deliveries by outcome. There is one delivery for each message and receiver.
    pub struct LedgerDeliveries {
        /// All deliveries, including those on disk at the start.
        pub owed: u64,
        /// At QoS 0 passed to the connection, at QoS 1 and 2 acknowledged.
        pub delivered: u64,
        /// Waiting for a client or its acknowledgement.
        pub queued: u64,
        /// Waiting for a peer or its acknowledgement, or held for the clients of a lost node.
        pub outbox: u64,
        pub expired: u64,
        /// By reason.
        pub dropped: BTreeMap<String, u64>,
        /// `owed` minus all outcomes. Always 0.
        pub missing: i64,
    }

    pub struct ActorList {
        pub actors: Vec<Actor>,
    }

    pub struct Actor {
        pub id: String,
        /// The id of the supervisor. The root has none.
        pub parent: Option<String>,
        /// `ractor`, `cell` or `task`.
        pub kind: String,
        pub role: String,
        pub name: String,
        /// `running`, `hibernated`, `restarting`, `quarantined`, or `hanging` for a program's actor.
        pub state: String,
        pub mailbox: usize,
        /// 0 when the actor has no mailbox, or one without a limit of its own.
        pub mailbox_max: usize,
        pub restarts: u64,
        /// The last failure.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub detail: Option<String>,
    }

    pub struct ActorGroups {
        /// All but the healthy cells.
        pub actors: Vec<Actor>,
        pub groups: Vec<ActorGroup>,
    }

    /// The cells of one role.
    pub struct ActorGroup {
        pub id: String,
        pub parent: String,
        pub role: String,
        pub count: u64,
        pub running: u64,
        pub hibernated: u64,
        pub restarting: u64,
        pub quarantined: u64,
        pub mailbox: u64,
        pub restarts: u64,
    }
}

impl ProbeAnswer {
    pub fn passed() -> Self {
        Self { status: "ok".to_owned(), cause: None }
    }

    pub fn failed((status, cause): (&str, &str)) -> Self {
        Self { status: status.to_owned(), cause: Some(cause.to_owned()) }
    }

    pub fn is_ok(&self) -> bool {
        self.status == "ok"
    }
}

impl Health {
    /// Whether devices are served as promised. After a loss of data they are too, as a restart would not bring the data
    /// back.
    pub fn is_ok(&self) -> bool {
        matches!(self.status.as_str(), "ok" | "degraded" | "data_lost")
    }
}

/// The causes of a [`Problem`] that have a remedy of their own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CauseKind {
    /// The proxy opens no tunnel to a seed.
    Proxy,
    /// This node or a seed does not accept the certificate of the other side.
    Certificate,
    /// A seed refuses this node because it is evicted.
    Evicted,
    /// A seed that has had a link does not answer.
    Outage,
    /// The part is no longer configured, and messages still wait for it.
    NotConfigured,
    #[default]
    Other,
}
