//! The limits that the docs state. The judge knows no other reason to let a wrong result pass.

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Excuse {
    LostDisk,
    UnknownFilter,
    MemoryDurability,
    FullQueue,
    RefusingQueue,
    FullDisk,
    CleanSession,
    KilledInExchange,
    BothSidesOfCut,
    StopsTooClose,
    BackBeforeLink,
    SessionMoved,
    PublisherMoved,
    HeldMessages,
    WillSkipped,
    ReplacedWill,
    LateRetained,
    WrongClock,
    ShadowTakeover,
    UnseenWrite,
    WindowClock,
    SiteBacklog,
    OwnDowntime,
    UndoneChange,
    SlowHandshake,
    OpenWindow,
    OwnBacklog,
}

impl Excuse {
    pub const ALL: [Self; 27] = [
        Self::LostDisk,
        Self::UnknownFilter,
        Self::MemoryDurability,
        Self::FullQueue,
        Self::RefusingQueue,
        Self::FullDisk,
        Self::CleanSession,
        Self::KilledInExchange,
        Self::BothSidesOfCut,
        Self::StopsTooClose,
        Self::BackBeforeLink,
        Self::SessionMoved,
        Self::PublisherMoved,
        Self::HeldMessages,
        Self::WillSkipped,
        Self::ReplacedWill,
        Self::LateRetained,
        Self::WrongClock,
        Self::ShadowTakeover,
        Self::UnseenWrite,
        Self::WindowClock,
        Self::SiteBacklog,
        Self::OwnDowntime,
        Self::UndoneChange,
        Self::SlowHandshake,
        Self::OpenWindow,
        Self::OwnBacklog,
    ];

    /// The limit, in the words of its page. A test finds these words there.
    pub fn limit(self) -> &'static str {
        self.source().1
    }

    /// The path of the page below the folder of the docs.
    pub fn page(self) -> &'static str {
        self.source().0
    }

    fn source(self) -> (&'static str, &'static str) {
        const MESSAGES: &str = "guides/one_broker.md#messages";
        const SUBSCRIPTIONS: &str = "guides/one_broker.md#subscriptions";
        match self {
            Self::LostDisk => (MESSAGES, "Messages that only a destroyed disk held are lost"),
            Self::UnknownFilter => {
                (SUBSCRIPTIONS, "does not keep messages for a filter that it lacks")
            }
            Self::MemoryDurability => (
                "guides/durability.md#acknowledgements",
                "With `\"memory\"`, a power cut can lose acknowledged messages",
            ),
            Self::FullQueue => (
                "guides/overload.md#full-queues",
                "The node drops the oldest unsent messages of that queue",
            ),
            Self::RefusingQueue => (
                "guides/overload.md#other-policies",
                "MQTT 5 publishers get 0x97 in PUBACK or PUBREC",
            ),
            Self::FullDisk => (
                "guides/durability.md#full-disks",
                "refuses or delays only the requests that need the disk",
            ),
            Self::CleanSession => {
                (SUBSCRIPTIONS, "A clean session misses the messages of the other side of a cut")
            }
            Self::KilledInExchange => {
                (MESSAGES, "QoS 2 may arrive twice when a node is killed during the exchange")
            }
            Self::BothSidesOfCut => (MESSAGES, "when a client was on both sides of a cut"),
            Self::StopsTooClose => (
                MESSAGES,
                "QoS 2 may arrive twice when a second node stops before the first one has caught up",
            ),
            Self::BackBeforeLink => (
                "decisions/0011-sessions-follow-clients.md",
                "a client returns to its restarted node before that node has a link",
            ),
            Self::SessionMoved => (
                SUBSCRIPTIONS,
                "When a fault disturbs the move of a session, new messages may overtake older ones",
            ),
            Self::PublisherMoved => {
                (SUBSCRIPTIONS, "Messages of different nodes have no common order")
            }
            Self::HeldMessages => {
                ("decisions/0045-messages-belong-to-receivers.md", "may follow newer messages")
            }
            Self::WillSkipped => (
                "guides/cluster.md#presence",
                "The old will is published before the new CONNACK, or not at all",
            ),
            Self::ReplacedWill => (
                "guides/one_broker.md#wills-and-presence",
                "A will never replaces what a later connection of the same client id has retained",
            ),
            Self::LateRetained => (
                SUBSCRIPTIONS,
                "After a cut, an older retained message may arrive behind a newer one",
            ),
            Self::WrongClock => {
                ("guides/shadows.md#wrong-clocks", "Stamps decide which of two writes is later")
            }
            Self::ShadowTakeover => (
                "guides/shadows.md#the-home-of-a-shadow",
                "Reports of the device there win over those at the old home",
            ),
            Self::UnseenWrite => (
                "guarantees.md#shadows",
                "A request replaces only the values that its node has seen",
            ),
            Self::WindowClock => {
                ("reference/rule_sql.md#windows", "at each multiple of the length since 1970 UTC")
            }
            Self::SiteBacklog => (
                "guides/leaves.md#rules",
                "a backlog gives second results for windows that had closed",
            ),
            Self::OwnDowntime => (
                "guides/health.md#states-and-causes",
                "After a restart each device has a full limit, and at least 150 s",
            ),
            Self::SlowHandshake => (
                "guides/one_broker.md#clocks-and-releases",
                "The times of that link's messages are then late by the delay",
            ),
            Self::OpenWindow => (
                "guides/operations.md#removing-a-node-permanently",
                "open windows of rules, the audit log | The command names them",
            ),
            Self::OwnBacklog => (
                "guides/overload.md#slow-receivers",
                "A new message waits behind the older messages in the queue of its receiver",
            ),
            Self::UndoneChange => (
                "guides/health.md#three-remedies",
                "A failure that ends before a full or slow disk has stored it leaves no event",
            ),
        }
    }
}
