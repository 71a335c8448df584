//! The ledger counts messages that came in, deliveries, and drops by reason.

/// Reason for a dropped delivery. Each drop is counted under exactly one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(usize)]
pub enum DropReason {
    Expired,
    /// The receiver refused it with a reason code.
    Refused,
    /// QoS 0 and the client does not read fast enough.
    SlowClient,
    /// QoS 0 and the peer's link is full.
    SlowPeer,
    /// The message is larger than the receiver takes.
    TooLarge,
    /// The session ended with the message still queued.
    SessionEnded,
    /// The receiver's actor is in quarantine.
    Quarantined,
    /// The receiver's actor failed on the message.
    Crashed,
    /// The persistent session's QoS 0 subscriber or the peer is away.
    Offline,
    /// The publisher may not publish to the topic.
    Denied,
    /// The row of the delivery cannot be read from the store any more.
    Damaged,
    /// QoS 0, and a program in the node, such as a hardware device, is too slow.
    SlowDevice,
    /// A loop: the message came back over a bridge, or by a second one.
    Looped,
    /// QoS 0, the client is behind, and the node is short of memory.
    Memory,
    /// An administrator has drained the receiver's queue.
    Drained,
    /// A will that found a full queue, of a client whose session was over. Nothing could publish the will later.
    WillRefused,
    /// The access rules have changed and forbid the receiver the topic.
    Revoked,
    QueueFull,
    OutboxFull,
    /// QoS 0, and a CoAP or MQTT-SN client sleeps, is too slow or rejects the message.
    Gateway,
    /// The backlog of a share group whose last member has gone.
    GroupEnded,
}

/// What a drop means for the operator. A new reason does not compile until it has one of these kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropKind {
    /// A client or an operator has asked for the drop, for example with an expiry.
    Asked,
    /// The receiver had no claim to the message, for example at QoS 0.
    Permitted,
    /// The publisher may have got an acknowledgement, and a receiver with a claim has not got the message.
    Loss,
}

/// The way on which a delivery leaves the queue of a session. No delivery can leave without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Delivered,
    Dropped(DropReason),
    /// The delivery follows its session to a peer, and is counted for that peer from now on.
    Moved,
}

impl DropReason {
    /// All reasons, in the order of the counters.
    pub const ALL: [Self; 21] = [
        Self::Expired,
        Self::Refused,
        Self::SlowClient,
        Self::SlowPeer,
        Self::TooLarge,
        Self::SessionEnded,
        Self::Quarantined,
        Self::Crashed,
        Self::Offline,
        Self::Denied,
        Self::Damaged,
        Self::SlowDevice,
        Self::Looped,
        Self::Memory,
        Self::Drained,
        Self::WillRefused,
        Self::Revoked,
        Self::QueueFull,
        Self::OutboxFull,
        Self::Gateway,
        Self::GroupEnded,
    ];

    pub fn kind(self) -> DropKind {
        match self {
            Self::Expired
            | Self::SessionEnded
            | Self::Offline
            | Self::Denied
            | Self::Looped
            | Self::Drained => DropKind::Asked,
            Self::SlowClient
            | Self::SlowPeer
            | Self::SlowDevice
            | Self::Memory
            | Self::Revoked
            | Self::Gateway => DropKind::Permitted,
            Self::Refused
            | Self::TooLarge
            | Self::Quarantined
            | Self::Crashed
            | Self::Damaged
            | Self::WillRefused
            | Self::QueueFull
            | Self::GroupEnded
            | Self::OutboxFull => DropKind::Loss,
        }
    }

    /// The value of the metric's `reason` label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Refused => "refused",
            Self::SlowClient => "slow_client",
            Self::SlowPeer => "slow_peer",
            Self::TooLarge => "too_large",
            Self::SessionEnded => "session_ended",
            Self::Quarantined => "quarantined",
            Self::Crashed => "crashed",
            Self::Offline => "offline",
            Self::Denied => "denied",
            Self::Damaged => "damaged",
            Self::SlowDevice => "slow_device",
            Self::Looped => "looped",
            Self::Memory => "memory",
            Self::Drained => "drained",
            Self::GroupEnded => "group_ended",
            Self::WillRefused => "will_refused",
            Self::Revoked => "revoked",
            Self::QueueFull => "queue_full",
            Self::OutboxFull => "outbox_full",
            Self::Gateway => "gateway",
        }
    }
}

/// Counters of one shard since it started. Three sums hold between turns, to the message:
///
/// * `accepted` is `wanted`, `unwanted`, `kept` and `requests`, together;
/// * every PUBLISH that was read is `accepted`, `refused`, dropped as denied or looped, held back, or a copy of one of
///   QoS 2 that is under way;
/// * `owed` is `delivered`, all of `dropped`, and what sessions and peers are still owed ([`Ledger::missing`] is 0).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Messages accepted from clients, peers and the node itself.
    pub accepted: u64,
    /// Messages refused for lack of room or by the store, and messages whose publisher gave up waiting.
    pub refused: u64,
    /// Accepted messages with a receiver.
    pub wanted: u64,
    /// Accepted messages without a receiver.
    pub unwanted: u64,
    /// Accepted messages without a receiver that were retained.
    pub kept: u64,
    /// Accepted requests to the shadow service without another receiver.
    pub requests: u64,
    /// Deliveries owed: one for each message and receiver, found at the start, or refused before there was a receiver.
    pub owed: u64,
    /// Deliveries completed: QoS 0 handed to the connection, QoS 1 and 2 acknowledged.
    pub delivered: u64,
    /// Dropped deliveries, by [`DropReason`].
    pub dropped: [u64; DropReason::ALL.len()],
    pub protocol_errors: u64,
    /// Filters refused in SUBACK.
    pub refused_subscriptions: u64,
    /// Connections refused at CONNECT.
    pub refused_connects: u64,
    pub breakers_opened: u64,
    pub duplicate_id_bans: u64,
    pub connections: u64,
    pub panics: u64,
    /// How often a publisher was made to wait by its pace.
    pub paced: u64,
    /// Times that a connection has waited for the answers to its shadow requests.
    pub shadow_waits: u64,
    /// Shadow requests that had to wait for their turn.
    pub shadow_queued: u64,
    /// Publishes that no receiver could take: each was slow or full.
    pub in_vain: u64,
    /// QoS 0 deliveries whose publisher was made to wait for the receiver, by the topic's policy.
    pub blocked: u64,
    /// Publishers that were given low priority.
    pub demoted: u64,
    pub pressure_changes: u64,
}

impl Ledger {
    #[inline]
    pub(crate) fn count_exit(&mut self, exit: Exit) {
        match exit {
            Exit::Delivered => self.delivered += 1,
            Exit::Dropped(why) => self.drop(why, 1),
            Exit::Moved => self.owed -= 1,
        }
    }

    pub fn drop(&mut self, why: DropReason, count: u64) {
        self.dropped[why as usize] += count;
    }

    /// Counts deliveries that were dropped before they were counted as owed.
    pub fn drop_unqueued(&mut self, why: DropReason, count: u64) {
        self.owed += count;
        self.drop(why, count);
    }

    /// Uncounts a delivery that was dropped with its session, and goes to another receiver after all.
    pub fn take_back(&mut self, why: DropReason) {
        let counted = &mut self.dropped[why as usize];
        if *counted > 0 {
            *counted -= 1;
            self.owed -= 1;
        }
    }

    /// A QoS 0 delivery was dropped after it had been handed on.
    pub fn not_taken(&mut self, why: DropReason) {
        self.delivered = self.delivered.saturating_sub(1);
        self.drop(why, 1);
    }

    /// Counts an accepted message by its kind.
    pub fn accept(&mut self, has_receivers: bool, retained: bool, request: bool) {
        self.accepted += 1;
        let what = match (has_receivers, request, retained) {
            (true, ..) => &mut self.wanted,
            (false, true, _) => &mut self.requests,
            (false, false, true) => &mut self.kept,
            (false, false, false) => &mut self.unwanted,
        };
        *what += 1;
    }

    pub fn accept_wanted(&mut self, count: u64) {
        self.accepted += count;
        self.wanted += count;
    }

    /// Deliveries that are neither done, nor dropped, nor among the `open` ones. Between turns, any number but 0 is a
    /// bug.
    pub fn missing(&self, open: u64) -> i64 {
        let found = self.delivered + self.dropped_all() + open;
        self.owed.wrapping_sub(found).cast_signed()
    }

    pub fn dropped_all(&self) -> u64 {
        self.dropped.iter().sum()
    }
}
