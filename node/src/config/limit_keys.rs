//! The keys of `[limits]`. [`super::keys`] declares the others.

use super::schema::Rule::{Range, Required};
use super::schema::{choice, section};
use super::{Listener, Transport};
use crate::system::memory;

/// The part of the memory budget for each connection that is allowed by default.
const CONNECTION_BYTES: u64 = 16 << 10;

/// The memory of an idle connection with TLS and with QUIC, by `tests/bench/run --only idle_tls,idle_quic`.
const TLS_BYTES: u64 = 10_000;
const QUIC_BYTES: u64 = 40_000;

section! {
    /// Limits. Every queue, table and buffer that a device can fill has one.
    pub struct Limits {
        /// MQTT connections at a time. Left out: one for each 16 KiB of `memory_bytes_max`, and at least 16,000. The process's
        /// limit of open files applies as well. Lower: devices are refused. Metrics: `outpost_mqtt_connections`,
        /// `outpost_mqtt_connections_refused_total`.
        pub connections_max: Option<usize> = None, if Range(1, 10_000_000), applies NewConnections;
        /// Connections of one listener that have not sent CONNECT yet. Lower: devices of a fleet that reconnects are
        /// refused; higher: unauthenticated clients can hold more sockets. Metrics:
        /// `outpost_listener_connections_pending`, `outpost_listener_refused_total`.
        pub pending_connect_max: usize = 1_024, if Range(1, 1_000_000), applies Restart;
        /// Seconds from accept to CONNECT, including TLS and WebSocket handshakes. An HTTP client has as long, but at
        /// least 5 s, for its TLS handshake and again for the head of its request. Lower: clients on slow radio links
        /// are cut off; higher: slow-loris attacks are easier.
        pub connect_timeout_s: u16 = 5, if Range(1, 300), applies Restart;
        /// Bytes read from a connection until its CONNECT is complete, including TLS and WebSocket handshakes. After a
        /// TLS handshake at most half of them are left. Lower: large wills and long certificate chains are refused;
        /// higher: each unauthenticated client can use that much memory. Metric: `outpost_listener_refused_total`.
        pub connect_bytes_max: usize = 65_536, if Range(1_024, 1 << 20), applies Restart;
        /// Sessions, connected or kept. Above the limit a new client gets 0x97 (quota exceeded). Metrics:
        /// `outpost_mqtt_sessions`, `outpost_mqtt_connects_refused_total`.
        pub sessions_max: usize = 250_000, if Range(1, 10_000_000), applies NewConnections;
        /// Subscriptions of one session. Above the limit SUBACK has 0x97. Metric:
        /// `outpost_mqtt_subscriptions_refused_total`.
        pub subscriptions_max: usize = 25_000, if Range(1, 1_000_000);
        /// QoS 1 and 2 messages that wait for one session; `queue_full` applies above the limit. Left out: only
        /// `queue_bytes_max` applies. Lower: a client that is away for long misses messages. Metrics:
        /// `outpost_mqtt_queues_full`, `outpost_mqtt_queues_high`, `outpost_messages_dropped_total`.
        pub queue_messages_max: Option<usize> = None, if Range(1, 1_000_000_000);
        /// Bytes that wait for one session, in addition to the limit in messages. Left out: nearly all of the default of
        /// `node_queue_bytes_max`. Metrics: `outpost_mqtt_queues_full`, `outpost_mqtt_queues_high`,
        /// `outpost_messages_dropped_total`.
        pub queue_bytes_max: Option<u64> = None, if Range(1_024, 1 << 40);
        /// QoS 1 and 2 messages that wait for all sessions of this node together. Above the limit the longest queues
        /// drop their oldest messages. Left out: only `node_queue_bytes_max` applies. Lower: clients that are away miss
        /// messages. Metrics: `outpost_mqtt_queued`, `outpost_mqtt_node_queue_full`,
        /// `outpost_mqtt_node_queue_marks_total`.
        pub node_queue_messages_max: Option<usize> = None, if Range(1, 1_000_000_000);
        /// Bytes that wait for all sessions together, in addition to the limit in messages. Left out: what fits into four
        /// fifths of the disk space for the node, less the bytes in outboxes. Higher: queues can fill the disk. Metric:
        /// `outpost_mqtt_queued_bytes`.
        pub node_queue_bytes_max: Option<u64> = None, if Range(1_024, 1 << 50);
        /// Messages that wait for one peer of the cluster; `queue_full` applies above the limit. Left out: only
        /// `outbox_bytes_max` applies. Lower: a cut link loses messages; higher: a backlog takes more of the disk. Metrics:
        /// `outpost_peers_outbox`, `outpost_peers_outboxes_full`, `outpost_peers_outbox_marks_total`.
        pub outbox_messages_max: Option<usize> = None, if Range(1, 1_000_000_000);
        /// Bytes that wait for one peer, in addition to the limit in messages. Left out: what fits into four fifths of the
        /// disk space for the node, less the bytes in queues and shorter outboxes. Higher: a peer that never returns can fill
        /// the disk. Metric: `outpost_peers_outbox_bytes`.
        pub outbox_bytes_max: Option<u64> = None, if Range(1_024, 1 << 50);
        /// Messages that wait for all leaves of this hub together. Above the limit, the longest outbox drops its oldest
        /// messages. Left out: only `leaf_outboxes_bytes_max` applies. Lower: sites that are away miss messages. Metrics:
        /// `outpost_peers_leaf_outboxes`, `outpost_peers_leaf_outboxes_yielded_total`.
        pub leaf_outboxes_messages_max: Option<usize> = None, if Range(1, 1_000_000_000);
        /// Bytes that wait for all leaves together, in addition to the limit in messages. Left out: what fits into four
        /// fifths of the disk space for the node, less the bytes in queues and other outboxes. Metric:
        /// `outpost_peers_leaf_outboxes_bytes`.
        pub leaf_outboxes_bytes_max: Option<u64> = None, if Range(1_024, 1 << 50);
        /// Policies for QoS 1 and 2 messages when a client's or peer's queue is full.
        pub queue_full: Vec<QueueFullRule> = Vec::new();
        /// A new message on a quiet topic overtakes the backlog in the queue of its subscriber. Each topic keeps its order.
        /// `false`: a queue keeps the order across topics too. Metric: `outpost_mqtt_queued_ahead_total`.
        pub queue_overtaking: bool = true;
        /// Unacknowledged QoS 1 and 2 messages to one client, even if its receive maximum is higher. Lower: each
        /// message waits for a round trip; higher: more messages are sent again after a reconnect. Left out: 64 at first,
        /// and then as many as the client has acknowledged in the last fifth of a second, within `write_buffer_bytes_max`.
        pub inflight_max: Option<u16> = None, if Range(1, 65_535), applies Restart;
        /// Unacknowledged QoS 1 and 2 messages from one client: the receive maximum of CONNACK. Lower: each message
        /// waits for a round trip; higher: more memory for each client. Messages above the limit are accepted. An MQTT 5
        /// connection that exceeds it at QoS 2 is counted once. Metric: `outpost_mqtt_protocol_errors_total`.
        pub receive_max: u16 = 20, if Range(1, 65_535), applies Restart;
        /// Topic aliases of a client. Each takes memory for a topic on its connection. 0 turns them off. Metric:
        /// `outpost_mqtt_protocol_errors_total`.
        pub topic_alias_max: u16 = 10, if Range(0, 65_535), applies Restart;
        /// Topic aliases from the node to a client that accepts some. Each takes memory for a topic on its connection
        /// and time for each message. 0 sends every topic name in full.
        pub topic_alias_out_max: u16 = 16, if Range(0, 1_024), applies NewConnections;
        /// Longest keep-alive of a client in seconds; 0 is no limit. It replaces longer values and 0 (none). MQTT 3.1.1
        /// cannot announce it, so these clients are disconnected when idle. Lower: sleeping devices wake more often;
        /// higher: dead connections stay for longer.
        pub keep_alive_s_max: u16 = 0, if Range(0, 65_535), applies NewConnections;
        /// Longest session expiry in seconds. Lower: devices that are off for long lose their session; higher: queues
        /// of devices that never return stay for longer. Metric: `outpost_mqtt_sessions_expired_total`.
        pub session_expiry_s_max: u32 = 35 * 24 * 3_600, if Range(0, 0xffff_ffff), applies NewConnections;
        /// Retained messages. Above the limit a message on a new topic is refused with 0x97 (MQTT 3.1.1 at QoS 1
        /// or 2: delivered, but not retained). Known topics can still be
        /// updated. In a cluster only the messages of this node's own clients count for that. Messages of other nodes are
        /// left out once the node holds this many in all, so it holds at most twice as many. The node keeps as many
        /// removals for peers that have not confirmed them. Above that the oldest are dropped, and a peer that is away then
        /// keeps these messages. Metrics: `outpost_mqtt_retained`, `outpost_messages_refused_total`,
        /// `outpost_mqtt_retained_left_out_total`, `outpost_mqtt_retained_tombstones`,
        /// `outpost_mqtt_retained_tombstones_forgotten_total`.
        pub retained_max: usize = 250_000, if Range(0, 10_000_000);
        /// Client ids of all nodes in the directory of sessions. Above the limit, and with 0, a new client has its
        /// session where it connects and does not find it on other nodes. Each entry takes memory and a row on the disk
        /// of every node. The node keeps as many removals for peers that have not confirmed them, and lists as many
        /// connections. A connection that is not listed is not closed by a later one at another node. Persistent
        /// subscriptions have 1 KiB for each client id, which is enough for about three. A subscription that is not listed is
        /// lost with the disk of its node. Metrics: `outpost_mqtt_directory_subscription_bytes`,
        /// `outpost_mqtt_directory`, `outpost_mqtt_directory_connections`, `outpost_mqtt_directory_refused_total`, `outpost_mqtt_directory_tombstones`.
        pub directory_max: usize = 250_000, if Range(0, 10_000_000);
        /// Bytes that wait to be sent on one connection before the node stops reading from it. `[[limits.overload]]`
        /// applies to QoS 0 messages above a share of it: a third while the client keeps up, all of it after two
        /// seconds of lag. Lower: more system calls, and bursts are dropped; higher: more memory for slow readers.
        /// Payloads from 256 KiB on have ten times this room in addition, while memory is available. Metric:
        /// `outpost_messages_dropped_total`.
        pub write_buffer_bytes_max: usize = 3 << 20, if Range(16_384, 256 << 20);
        /// Longest pause in microseconds between turns of the data thread while clients send fast. The node serves all
        /// packets of a pause with one wake-up and one write a client. A pause lasts as long as four to eight packets
        /// need to arrive. There is no pause while clients wait for an answer. Lower, or 0:
        /// packets are served sooner and cost more CPU; higher: messages wait for longer. Metric:
        /// `outpost_turns_total`.
        pub gather_us_max: u32 = 200, if Range(0, 1_000), applies Restart;
        /// Plain TCP connections written to with one system call (`io_uring`, where the system allows it), at least
        /// four. Lower: more system calls; 0: a system call for each write; higher: a hundred bytes for each in the
        /// ring. Metric: `outpost_sends_together_total`.
        pub sends_at_once_max: usize = 256, if Range(0, 4_096), applies Restart;
        /// Threads for the sockets of MQTT over TCP, TLS and WebSocket, handshakes included. With 0 the data thread
        /// serves all sockets. Left out: 0 below four cores, else one for each core but one, and at most 16. Only the cores
        /// that the process may use count (affinity, quota of its control group). Lower: sockets and TLS use fewer cores;
        /// higher than the cores: more CPU for each message. Metrics: `outpost_io_threads`,
        /// `outpost_io_busy_seconds_total`.
        pub io_threads: Option<usize> = None, if Range(0, 64), applies Restart;
        /// Policies for QoS 0 messages that do not fit into a slow client's buffer.
        pub overload: Vec<OverloadRule> = Vec::new();
        /// Bytes accepted and not yet on disk before publishers are slowed down. Lower: every sync causes a pause;
        /// higher: a slow card takes more memory. Metric: `outpost_store_backlog_bytes`.
        pub store_backlog_bytes_max: usize = 32 << 20, if Range(1 << 20, 4 << 30), applies Restart;
        /// Bytes of memory for sessions, queues, buffers, retained messages, shadows and the store's backlog together.
        /// Left out: a quarter of the memory available to the process (the limit of its control group, else the
        /// machine's memory). Lower: publishers are slowed down and messages refused that would fit; higher: the system
        /// may kill the process. From 70 % on the node starts to shed load, see the guide on overload. Metrics:
        /// `outpost_memory_pressure`, `outpost_memory_used_bytes`.
        pub memory_bytes_max: Option<usize> = None, if Range(1 << 20, 1 << 44);
        /// Expected messages a second from each client; 0 is none. A client that sends more than 1.2 times as many for
        /// 3 s is read with low priority, until it has kept to the rate for 3 s. Lower: ordinary long bursts get low
        /// priority.
        pub publish_rate: usize = 0, if Range(0, 10_000_000);
        /// Messages a second read from each client; 0 is no limit. Faster clients are slowed down through TCP, and
        /// nothing is dropped. Lower: well-behaved devices are slowed down; higher: one client can use up the node.
        /// Metric: `outpost_pacing_waits_total`.
        pub publish_rate_max: usize = 0, if Range(0, 10_000_000);
        /// Bytes of packets a second read from each client; 0 is no limit. Metric: `outpost_pacing_waits_total`.
        pub publish_bytes_rate_max: usize = 0, if Range(0, 1 << 40);
        /// Free disk space in bytes below which QoS 1 and 2 messages that need the disk are refused (0x97) or wait
        /// (MQTT 3.1.1). Half of it is kept in a file. Lower: a full disk has no room to delete delivered messages; higher: more
        /// disk space stays unused. The limit is at most a quarter of the disk. 0: messages are refused only after a
        /// write has failed.
        pub disk_reserve_bytes: u64 = 16 << 20, if Range(0, 1 << 40), applies Restart;
        /// New connections a second on each listener, after a burst of as many; 0 is no limit. Further ones wait in the
        /// kernel's queue. Left out: listeners on TCP measure their connections and give them three quarters of the time, and
        /// listeners on UDP take 2000. Lower: a fleet that reconnects waits for longer; higher: its handshakes slow down
        /// connected clients. Metric: `outpost_listener_accept_pauses_total`.
        pub connect_rate_max: Option<usize> = None, if Range(0, 1_000_000), applies NewConnections;
        /// New connections a second from one address, after a burst of ten times as many; 0 is no limit. Further ones
        /// are closed at once. Lower: sites whose devices share an address are locked out. Metric:
        /// `outpost_listener_refused_total`.
        pub connect_rate_per_address_max: usize = 0, if Range(0, 1_000_000), applies NewConnections;
        /// Protocol errors of one device within `breaker_pause_s` that open its circuit breaker; 0 turns breakers off.
        /// Refused logins and topics do not count. Metric: `outpost_mqtt_breakers_opened_total`.
        pub breaker_failures: u32 = 5, if Range(0, 1_000_000);
        /// Seconds for which a device with an open circuit breaker is refused (0x89).
        pub breaker_pause_s: u32 = 60, if Range(1, 86_400);
        /// Seconds for which the first address keeps a client id that several addresses use at once; 0 bans none. The
        /// others are refused (0x8A). Metric: `outpost_mqtt_duplicate_id_bans_total`.
        pub duplicate_id_ban_s: u32 = 60, if Range(0, 86_400);
        /// Shadows on this node. Above the limit an update that would create one is rejected with 429. The last quarter,
        /// at most 2,500, is reserved for this node's own clients. Deleted shadows do not count: the node remembers the versions
        /// of as many again, and forgets the oldest. Metrics: `outpost_shadows_stored`,
        /// `outpost_shadows_rejected_total`, `outpost_shadows_not_stored_total`.
        pub shadows_max: usize = 250_000, if Range(1, 10_000_000);
        /// Shadows in the share of one leaf, above which its hub stores no new shadow from that leaf. The leaf keeps such
        /// shadows. Higher: a stolen leaf can take more of `shadows_max`. Metric: `outpost_shadows_not_stored_total`.
        pub leaf_shadows_max: usize = 20_000, if Range(1, 10_000_000);
        /// Shadows kept in memory, for five to ten minutes after their last use. The others are on disk. Lower: busy shadows are read again
        /// and again; higher: about two kilobytes each, and 40 for a large one. Together they take at most an eighth of
        /// `memory_bytes_max`. Metrics: `outpost_shadows_hot`,
        /// `outpost_shadows_reads_total`.
        pub shadows_hot_max: usize = 100_000, if Range(1, 10_000_000), applies Restart;
        /// Largest state of a shadow in bytes, `desired` and `reported` together (AWS: 8 KiB). Larger updates are
        /// rejected with 413. Use the same value on all nodes, because each keeps what another has accepted. Metric:
        /// `outpost_shadows_rejected_total`.
        pub shadow_bytes_max: usize = 8_192, if Range(256, 30 << 10);
        /// Levels of objects and arrays in `desired` or `reported`, the section itself included (AWS documents 5, 6 and
        /// 8). Deeper updates are rejected with 400. Metric: `outpost_shadows_rejected_total`.
        pub shadow_depth_max: usize = 6, if Range(1, 64);
        /// Unanswered shadow requests of one client (AWS: 10). Further requests wait their turn. Lower: the requests of a gateway
        /// need more syncs; higher: one client can occupy the shadow service. Metric: `outpost_shadows_queued_total`.
        pub shadow_in_flight_max: usize = 100, if Range(1, 10_000);
        /// Bytes of one client's shadow requests that wait their turn; all clients together have 64 times as many. At the
        /// limit the node does not read the client's next publish. Lower: a backlog of reports delays the client's other
        /// messages; higher: more memory. Metric: `outpost_shadows_waits_total`.
        pub shadow_queue_bytes_max: usize = 1 << 20, if Range(1 << 10, 1 << 30);
        /// Entries in the history of all shadows together; 0 keeps none. Lower: `outpost shadow why` can explain less;
        /// higher: about 300 bytes each, and at most an eighth of `memory_bytes_max` together.
        pub shadow_history_max: usize = 4_096, if Range(0, 1_000_000);
        /// Entries in the history of one shadow. Lower: older entries are lost sooner; higher: one busy shadow can
        /// displace the history of others.
        pub shadow_history_each_max: usize = 32, if Range(1, 10_000);
        /// Hours for which the version of a deleted shadow is kept (AWS: 48). A new shadow of that name continues the
        /// version within this time, and starts at 1 afterwards. A node with peers keeps the version until it needs the room.
        pub shadow_deleted_keep_h: u32 = 48, if Range(1, 720);
    }
}

impl Limits {
    /// The window with which each client starts.
    pub fn first_window(&self) -> u16 {
        self.inflight_max.unwrap_or(64)
    }

    /// The memory budget in bytes. 0 is no limit.
    pub fn memory_budget(&self) -> u64 {
        self.memory_bytes_max.map_or_else(memory::budget_bytes, |bytes| bytes as u64)
    }

    /// `connections_max`, or its default for this machine.
    pub fn connections(&self) -> usize {
        let fitting = || (self.memory_budget() / CONNECTION_BYTES).clamp(16_000, 10_000_000);
        self.connections_max.unwrap_or_else(|| fitting() as usize)
    }

    /// The connections that a listener takes. Unless a limit is written down, the state of TLS or QUIC may fill a third of the
    /// memory that is `available` to the process.
    pub fn connections_of(&self, listener: &Listener, available: Option<u64>) -> usize {
        let state_bytes = match listener.transport {
            Transport::Tls | Transport::Wss => Some(TLS_BYTES),
            Transport::Quic => Some(QUIC_BYTES),
            Transport::Tcp
            | Transport::Ws
            | Transport::Coap
            | Transport::Coaps
            | Transport::MqttSn => None,
        };
        let fitting = available.zip(state_bytes).map_or(u64::MAX, |(all, each)| all / 3 / each);
        let default = || fitting.min(self.connections() as u64) as usize;
        listener.connections_max.or(self.connections_max).unwrap_or_else(default)
    }

    /// `connect_rate_max` where the cost of a connection is not measured.
    pub fn fixed_connect_rate(&self) -> usize {
        self.connect_rate_max.unwrap_or(2_000)
    }
}

section! {
    /// A policy for QoS 0 messages that do not fit into a slow client's buffer, by topic. The first rule whose filter
    /// matches applies. Without a match `drop_new` applies.
    pub struct OverloadRule {
        /// Topic filter.
        pub filter: String = "#".into(), if Required;
        /// `drop_new` drops the message. `drop_old` keeps the newest 256 messages waiting. `block` keeps the message
        /// waiting and slows down its publisher. `disconnect` disconnects the client (0x97).
        pub policy: OverloadPolicy = OverloadPolicy::DropNew, if Required;
    }
}

choice! {
    /// The treatment of a message that does not fit.
    pub enum OverloadPolicy {
        /// The message is dropped.
        #[default]
        DropNew = "drop_new",
        /// The message waits, and the oldest waiting one is dropped.
        DropOld = "drop_old",
        /// The message and its publisher wait.
        Block = "block",
        /// The client is disconnected.
        Disconnect = "disconnect",
    }
}

section! {
    /// A policy for QoS 1 and 2 messages when a receiver's queue is full, by topic. The first rule whose filter matches
    /// applies. Without a match `drop_old` applies.
    pub struct QueueFullRule {
        /// Topic filter.
        pub filter: String = "#".into(), if Required;
        /// `drop_old` drops the receiver's oldest unsent messages. `drop_new` drops the new message. `refuse` drops
        /// nothing and refuses publishers (0x97; MQTT 3.1.1: they wait), so one absent client can stop them.
        /// `end_session` ends the receiver's session with its whole queue.
        pub policy: QueueFullPolicy = QueueFullPolicy::DropOld, if Required;
    }
}

choice! {
    /// The treatment of messages when a queue is full.
    pub enum QueueFullPolicy {
        /// The oldest messages are dropped.
        #[default]
        DropOld = "drop_old",
        /// The new message is dropped.
        DropNew = "drop_new",
        /// Publishers are refused, or wait.
        Refuse = "refuse",
        /// The receiver's session ends.
        EndSession = "end_session",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_machine_takes_only_the_encrypted_connections_that_fit_unless_a_limit_is_written_down()
     {
        let limit = |transport, megabytes: u64, of_node, of_listener| {
            let limits = Limits {
                connections_max: of_node,
                memory_bytes_max: Some(1 << 20),
                ..Limits::default()
            };
            let listener =
                Listener { transport, connections_max: of_listener, ..Listener::default() };
            limits.connections_of(&listener, Some(megabytes * 1_000_000))
        };
        assert_eq!(limit(Transport::Tcp, 240, None, None), 16_000);
        assert_eq!(limit(Transport::Tls, 240, None, None), 8_000);
        assert_eq!(limit(Transport::Tls, 512, None, None), 16_000);
        assert_eq!(limit(Transport::Quic, 240, None, None), 2_000);
        assert_eq!(limit(Transport::Quic, 240, Some(9_000), None), 9_000);
        assert_eq!(limit(Transport::Quic, 240, None, Some(7_000)), 7_000);
    }
}
