//! Settings of a shard.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytestring::ByteString;
use outpost_flow::breaker::BreakerPolicy;
use outpost_flow::{AdmissionLimits, Overload, PaceLimits, QueueFull, RestartPolicy};
use outpost_membership::interest::PEER_FILTERS_MAX;
use outpost_model::{NodeId, TopicFilter};
use outpost_mqtt::packet::ReasonCode;
use outpost_mqtt::session::SessionLimits;

use super::clocks::times::MachineClock;
use super::disk_share::DiskShare;
use super::limits::{PEER_WINDOW_BYTES_MAX, PEER_WINDOW_BYTES_MIN};
use crate::reserved::DeviceTopics;

/// Each limit has a line in `docs/reference/limits.md`.
#[derive(Debug, Clone)]
pub struct ShardConfig {
    pub node: NodeId,
    /// Names this node's store; peers keep their cursors by it.
    pub store_id: u64,
    /// Random for each start, so that two starts from one disk or its copies never issue the same
    /// numbers.
    pub life: u64,
    /// Read once, at the start.
    pub machine_clock: MachineClock,
    /// Acknowledge only what is on disk. `false` trades that for latency, for all clients of the shard.
    pub durable: bool,
    pub session: SessionLimits,
    /// Further connections are refused with a reason.
    pub connections_max: usize,
    /// Sessions, connected or not; more are refused with 0x97.
    pub sessions_max: usize,
    /// Subscriptions of one session.
    pub subscriptions_max: usize,
    /// QoS 1 and 2 deliveries one session may be owed. Full: see [`ShardConfig::queue_full`].
    pub queue_messages_max: u32,
    pub queue_bytes_max: u64,
    /// For all sessions together. Full: the longest queues drop their oldest messages.
    pub node_queue_messages_max: u64,
    pub node_queue_bytes_max: u64,
    /// Unwritten bytes for one client at which reading stops and, after two seconds of lag, QoS 0
    /// is dropped. Without lag a third applies, see [`outpost_flow::overload`].
    pub out_bytes_max: usize,
    /// Milliseconds from accepting a connection to its CONNECT.
    pub connect_timeout_ms: u64,
    pub retained_max: usize,
    /// Client ids in the cluster's session directory.
    pub directory_max: usize,
    /// Client ids whose sessions and connections stay on this node. A final `*` stands for any rest.
    pub local_clients: Vec<String>,
    /// The node has no address that other nodes could dial. See [`outpost_membership::presence`].
    pub is_site: bool,
    /// The node is set up for a cluster, so its first link may bring earlier retained messages.
    pub expects_peers: bool,
    /// The node has no seeds, so it does not expect a link at its first start.
    pub is_founder: bool,
    /// A store that has left the cluster joins it again at its next start.
    pub rejoins: bool,
    /// The filters of the share groups that exist without a member.
    pub declared_groups: BTreeSet<Arc<str>>,
    /// At an orderly stop, another node gets the persistent sessions.
    pub hands_sessions_over: bool,
    /// Topics with a channel at once; the longest unused goes first.
    pub channels_max: usize,
    /// Messages one peer may be owed while its link is down.
    pub outbox_messages_max: u64,
    pub outbox_bytes_max: u64,
    /// For all leaves of this hub together. Full: the longest outbox drops its oldest messages.
    pub leaf_outboxes_messages_max: u64,
    /// Bytes of these messages. A message for several leaves counts for each.
    pub leaf_outboxes_bytes_max: u64,
    /// At a leaf: QoS 0 messages for the hub wait through a cut.
    pub keeps_qos0: bool,
    /// Emit [`Event::Protocol`](crate::shard::Event::Protocol), for the debug log.
    pub logs_protocol: bool,
    /// Replaces some of the limits in bytes above.
    pub disk_share: Option<DiskShare>,
    /// Fixed at the start.
    pub paging: Paging,
    /// Bounds of the window of unacknowledged events. Peers reject more than the defaults.
    pub peer_window_bytes: RangeInclusive<usize>,
    /// An outbox is a backlog, which topics may overtake, once its oldest message has waited this long.
    pub backlog_after_ms: u64,
    /// Longest wait of a SUBACK for peers; 0: none.
    pub subscribe_wait_ms: u64,
    /// Unanswered shadow requests of one client, at which its next request waits.
    pub shadow_in_flight_max: usize,
    /// Bytes of one client's waiting shadow requests, at which its next PUBLISH stays unread.
    pub shadow_queue_bytes_max: usize,
    /// Filters that peers are sent. Peers reject more than the default.
    pub peer_filters_max: usize,
    pub fixed_interest: Vec<FixedInterest>,
    /// Whether neighbours reach each other through this node. Only then are they sent each other's filters.
    pub relays: bool,
    /// Milliseconds between two updates of the `$SYS` tree; 0: there is none.
    pub sys_interval_ms: u64,
    pub spans: SpanConfig,
    /// 0 is no limit. See [`outpost_flow::budget`].
    pub memory_bytes_max: u64,
    /// Per listener; enforced by the driver.
    pub admission: AdmissionLimits,
    /// QoS 0 policy for slow clients; the first matching filter decides.
    pub overload: Vec<(TopicFilter, Overload)>,
    /// QoS 1 and 2 policy for full queues; the first matching filter decides.
    pub queue_full: Vec<(TopicFilter, QueueFull)>,
    /// Quiet topics overtake the backlog in the queue of a client.
    pub queue_overtaking: bool,
    /// Refuse payloads wrongly declared as UTF-8 with 0x99 (MQTT 5, §3.3.2.3.2).
    pub payload_format_check: bool,
    /// The topics whose messages are copied for the history. [`outpost_model::topic::DEVICE_MESSAGES`] may be among them.
    pub recorded: Vec<TopicFilter>,
    pub device_topics: DeviceTopics,
    /// Whether the node owns the topics of AWS IoT Jobs.
    pub serves_jobs: bool,
    /// Whether the node has rules. Without them it announces no roles, and the runner
    /// of a rule subscribes to its messages.
    pub has_rules: bool,
    /// Response topic prefix for clients that request it and may read there (MQTT 5, §3.2.2.3.15).
    /// `%c` is the client id, `%u` the user name.
    pub response_information: Option<String>,
    /// Clients are sent there from the start.
    pub redirect: Option<Redirect>,
    /// How fast each client may publish.
    pub pace: PaceLimits,
    pub restart: RestartPolicy,
    pub breaker: BreakerPolicy,
    /// 0: duplicate client ids are not banned.
    pub duplicate_id_ban_ms: u64,
}

/// How much of a backlog is in memory. Tests use tiny numbers, so that few messages reach the code for millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Paging {
    /// Entries in memory of the outbox for a peer without a link. A linked leaf has four times as many.
    pub outbox_absent: usize,
    /// The same for a linked member or hub. Lower: a fast, distant link stays partly idle.
    pub outbox_linked: usize,
    /// Waiting deliveries of the node from which it writes summary rows. A start counts fewer deliveries one by one.
    pub backlog_deliveries: u64,
    /// A queue gets a new head row after so many deliveries. A start reads the rows behind the head.
    pub head_rows: u32,
    /// Absent clients keep deliveries in memory while all queues use less than one part in so many of the memory budget. Lower:
    /// absent clients take memory from connected ones; higher: a client that was away for a moment waits for a read.
    pub absent_share: u64,
}

impl Default for Paging {
    fn default() -> Self {
        Self {
            outbox_absent: 1_024,
            outbox_linked: 32_768,
            backlog_deliveries: 16_384,
            head_rows: 256,
            absent_share: 16,
        }
    }
}

impl Paging {
    /// For a memory budget, where 0 is no limit. One acknowledgement can end a whole window, and deleting a message takes about 700
    /// bytes until the next flush. So a small machine gets a shorter window.
    pub fn fitting(budget_bytes: u64) -> Self {
        let large = Self::default();
        let rows = if budget_bytes == 0 { u64::MAX } else { budget_bytes / (8 << 10) };
        Self { outbox_linked: rows.clamp(4_096, large.outbox_linked as u64) as usize, ..large }
    }

    pub const TINY: Self = Self {
        outbox_absent: 2,
        outbox_linked: 4,
        backlog_deliveries: 4,
        head_rows: 2,
        absent_share: u64::MAX,
    };
}

impl ShardConfig {
    pub fn new(node: NodeId, store_id: u64) -> Self {
        Self {
            node,
            store_id,
            life: 0,
            machine_clock: MachineClock::default(),
            durable: true,
            session: SessionLimits::default(),
            connections_max: 16_000,
            sessions_max: 250_000,
            subscriptions_max: 1_000,
            queue_messages_max: 100_000,
            queue_bytes_max: 64 * 1024 * 1024,
            node_queue_messages_max: 10_000_000,
            node_queue_bytes_max: 1 << 30,
            out_bytes_max: 4 * 1024 * 1024,
            connect_timeout_ms: 5_000,
            retained_max: 250_000,
            directory_max: 250_000,
            local_clients: Vec::new(),
            is_site: false,
            expects_peers: false,
            is_founder: false,
            rejoins: false,
            declared_groups: BTreeSet::new(),
            hands_sessions_over: true,
            channels_max: 65_536,
            outbox_messages_max: 1_000_000,
            outbox_bytes_max: 256 << 20,
            leaf_outboxes_messages_max: 4_000_000,
            leaf_outboxes_bytes_max: 1 << 30,
            keeps_qos0: false,
            logs_protocol: false,
            disk_share: None,
            paging: Paging::default(),
            peer_window_bytes: PEER_WINDOW_BYTES_MIN..=PEER_WINDOW_BYTES_MAX,
            backlog_after_ms: 1_000,
            subscribe_wait_ms: 1_000,
            shadow_in_flight_max: 100,
            shadow_queue_bytes_max: 1 << 20,
            peer_filters_max: PEER_FILTERS_MAX,
            fixed_interest: Vec::new(),
            relays: true,
            sys_interval_ms: 0,
            spans: SpanConfig::default(),
            memory_bytes_max: 0,
            admission: AdmissionLimits::default(),
            overload: Vec::new(),
            queue_full: Vec::new(),
            queue_overtaking: true,
            payload_format_check: false,
            recorded: Vec::new(),
            device_topics: DeviceTopics::default(),
            serves_jobs: false,
            has_rules: true,
            response_information: None,
            redirect: None,
            pace: PaceLimits::default(),
            restart: RestartPolicy::default(),
            breaker: BreakerPolicy::default(),
            duplicate_id_ban_ms: 60_000,
        }
    }
}

/// Filters whose messages are kept for a node, whatever that node has announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedInterest {
    pub node: NodeId,
    pub name: String,
    pub filters: Vec<TopicFilter>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct SpanConfig {
    /// 0 samples no message by ratio.
    pub sample_one_in: u32,
    /// Finished spans wait for a collector.
    pub is_exporting: bool,
    /// The driver's clock, microseconds since 1970. No decision depends on it. `None`: the time of the turn.
    pub clock_us: Option<fn() -> u64>,
}

/// Bytes of a server reference. Fewer: a list of servers does not fit; more: each refusal is that long.
pub const REFERENCE_BYTES_MAX: usize = 1_024;

/// Another server for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// The server reference: `host` or `host:port`, several separated by spaces.
    pub to: String,
    /// Server moved (0x9D): clients use it from now on. Otherwise use another server (0x9C): only this time.
    pub moved: bool,
}

impl Redirect {
    /// A redirection to this server reference.
    ///
    /// # Errors
    /// Why the reference is not valid.
    pub fn new(to: &str, moved: bool) -> Result<Self, &'static str> {
        let is_server = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_graphic());
        if to.len() > REFERENCE_BYTES_MAX {
            return Err("is longer than 1,024 bytes");
        }
        if !to.split(' ').all(is_server) {
            return Err("is no host:port, nor several separated by one space each");
        }
        Ok(Self { to: to.to_owned(), moved })
    }

    pub(crate) fn reason(&self) -> ReasonCode {
        if self.moved { ReasonCode::ServerMoved } else { ReasonCode::UseAnotherServer }
    }

    pub(crate) fn reference(&self) -> ByteString {
        self.to.as_str().into()
    }
}
