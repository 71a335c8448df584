//! Frames between nodes, as plain values: the link encodes them, the simulator passes them on.

use std::sync::Arc;

use bytes::Bytes;
use outpost_model::{Hlc, Message, NodeId, QoS};

use crate::retained::RetainedNote;
use crate::topic_cursors::TopicId;

/// A larger query or answer would delay acknowledgements. Both ends must agree on this number.
const URGENT_QUERY_BYTES: usize = 1_024;

/// A frame from a node to a peer. The link keeps the order of frames within one [`Lane`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerFrame {
    /// The sender's clocks; sent before the hello.
    Clock {
        /// Milliseconds since 1970, 0 when the sender has no time.
        ms: u64,
        /// The sender's [`AgeClock`](outpost_model::age_clock::AgeClock), which messages are stamped with.
        ages_ms: u64,
    },
    /// An earlier identity of the sender's store; sent before the hello.
    PreviousStore(PreviousStore),
    /// A store that the receiver had before the one that the hello names; sent before the hello.
    FormerStore {
        store_id: u64,
        /// The sender has stored the events of that store up to this number.
        events_seen: u64,
    },
    /// The receiver's topics that the sender has stored beyond [`Hello::events_seen`]; sent before the hello, even if empty.
    TopicCursors(Vec<(TopicId, u64)>),
    /// A [`PeerFrame::Event`] that overtakes the backlog. Earlier events of its topic are acknowledged, or precede it on its lane.
    EventAhead { seq: u64, message: Arc<Message>, target: Option<Arc<EventTarget>> },
    /// The sender of this frame has stored the first `count` overtaking events of this link.
    AheadAck { count: u64 },
    /// First frame in each direction.
    Hello(Hello),
    /// All filters the sender is interested in; replaces earlier ones.
    InterestAll(Vec<Interest>),
    /// Added or changed interest.
    InterestAdd(Vec<Interest>),
    /// Removed interest.
    InterestRemove(Vec<String>),
    /// Confirms interest, or passes on the interest of a third node.
    InterestSync(InterestSync),
    /// A message the receiver is interested in.
    Event {
        /// Strictly increasing, with gaps: the sender keeps the message until [`PeerFrame::EventAck`]. 0: no
        /// acknowledgement is expected.
        seq: u64,
        /// The message as accepted.
        message: Arc<Message>,
        /// Restricts the message to some share groups or to a session; see [`EventTarget`].
        target: Option<Arc<EventTarget>>,
    },
    /// The sender of this frame has stored, or did not want, every event up to `seq`.
    EventAck {
        /// The highest such number.
        seq: u64,
    },
    /// A retained message.
    Retained {
        /// Sequence number in the sender's change log of retained changes.
        change_seq: u64,
        /// The topic and its message.
        entry: RetainedEntry,
    },
    /// The sender of this frame has stored the receiver's retained changes up to `change_seq`.
    RetainedSeen {
        /// Sequence number in the receiver's change log of retained changes.
        change_seq: u64,
    },
    /// A frame that goes with retained messages.
    RetainedNote(RetainedNote),
    /// Like [`PeerFrame::StateSeen`], directly after the hello of each link: the receiver may start sending its
    /// cluster state.
    StateHello {
        /// Sequence number in the receiver's change log of cluster state.
        change_seq: u64,
    },
    /// An entry of the cluster state, which all nodes replicate.
    State {
        /// Sequence number in the sender's change log.
        change_seq: u64,
        /// The entry.
        entry: StateEntry,
    },
    /// The sender of this frame has stored the receiver's cluster state up to `change_seq`. Travels behind the changes
    /// it may depend on.
    StateSeen {
        /// Sequence number in the receiver's change log of cluster state.
        change_seq: u64,
    },
    /// The sender has sent all cluster state that it had when the link began.
    StateComplete,
    /// Release 0.3 sends this while a session that leaves it waits for a backlog. It is ignored.
    MoveDelayed,
    /// Precedes the hello, and follows a new filter during a backlog.
    Gaps(crate::receipts::Gaps),
    /// The sender keeps subscriptions in the cluster state. It precedes the hello.
    SharesSubscriptions,
    /// The sender answers a [`GroupNote`]. It precedes the hello, and is repeated at each change.
    SharesBacklogs {
        /// The sender's store takes no write, so a message of QoS 1 or 2 for a group would wait in the outbox.
        is_stalled: bool,
    },
    /// About the backlog of a share group.
    Group(GroupNote),
    /// Asks for [`PeerFrame::BarrierPassed`] once the receiver has stored all earlier interest and delivered
    /// everything that waits for the sender. Includes all lower numbers.
    Barrier {
        /// Increases with each barrier.
        number: u64,
    },
    /// The answer to a barrier.
    BarrierPassed {
        /// The number of the barrier.
        number: u64,
    },
    /// About the second copies of messages to and from leaves.
    CopyNote(crate::leaf::CopyNote),
    /// A frame of the shadow service, in the hub's own format.
    Shadow(Bytes),
    /// The roles of the sender in the rules that run once in the cluster, in the format of the rule engine.
    RuleRoles(Bytes),
    /// A frame of the registry, in the registry's own format.
    Registry(Bytes),
    /// A query of the HTTP API to a peer, or its answer, as JSON.
    Query(Bytes),
    /// A frame of the exchange of firmware files, in its own format.
    Firmware(Bytes),
    /// A frame about the health of devices, in its own format.
    Health(Bytes),
    /// A piece of a frame of a job with keyed state, in its own format.
    Keyed(Bytes),
}

/// The stream of a link on which a frame travels. Lanes do not wait for one another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Hello, interest, acknowledgements: small and urgent.
    Control,
    /// Messages of QoS 1 and 2, in the order of the outbox.
    Events,
    /// Shadow sync, retained messages, cluster state, the registry and firmware.
    Sync,
    /// Messages that do not wait for a backlog.
    Express,
}

impl Lane {
    /// All lanes, in the order of their numbers on the wire.
    pub const ALL: [Self; 4] = [Self::Control, Self::Events, Self::Sync, Self::Express];

    /// Priority of the lane's stream. Equal streams take turns by packet, so no lane of data starves another.
    pub fn priority(self) -> i32 {
        i32::from(self == Self::Control)
    }

    /// The position in [`Lane::ALL`].
    pub fn index(self) -> usize {
        self as usize
    }
}

impl PeerFrame {
    /// Approximate size of the entry in a state or retained frame; 0 for other frames.
    pub fn cost_bytes(&self) -> usize {
        match self {
            Self::Retained { entry, .. } => {
                entry.topic.len() + entry.message.as_ref().map_or(0, |message| message.cost_bytes())
            }
            Self::RetainedNote(note) => note.cost_bytes(),
            Self::State { entry, .. } => {
                entry.key.len() + entry.value.as_ref().map_or(0, Bytes::len)
            }
            _ => 0,
        }
    }

    /// Whether the frame is valid only from a peer that knows the receiver's store.
    pub fn confirms(&self) -> bool {
        matches!(
            self,
            Self::EventAck { .. }
                | Self::AheadAck { .. }
                | Self::RetainedSeen { .. }
                | Self::StateSeen { .. }
        )
    }

    /// The lane of this frame.
    pub fn lane(&self) -> Lane {
        match self {
            Self::CopyNote(crate::leaf::CopyNote::Copies { .. }) => Lane::Sync,
            Self::PreviousStore(_)
            | Self::FormerStore { .. }
            | Self::Clock { .. }
            | Self::TopicCursors(_)
            | Self::AheadAck { .. }
            | Self::Hello(_)
            | Self::RuleRoles(_)
            | Self::SharesSubscriptions
            | Self::SharesBacklogs { .. }
            | Self::Group(_)
            | Self::InterestAll(_)
            | Self::InterestAdd(_)
            | Self::InterestRemove(_)
            | Self::InterestSync(_)
            | Self::StateHello { .. }
            | Self::Gaps(_)
            | Self::Barrier { .. }
            | Self::BarrierPassed { .. }
            | Self::CopyNote(_)
            | Self::EventAck { .. } => Lane::Control,
            Self::Event { seq: 0, message, .. } if message.qos == QoS::AtMostOnce => Lane::Express,
            Self::Query(bytes) if bytes.len() <= URGENT_QUERY_BYTES => Lane::Control,
            Self::EventAhead { .. } | Self::Query(_) => Lane::Express,
            Self::Event { .. } => Lane::Events,
            Self::RetainedNote(note) => note.lane(),
            // A confirmation stays behind the changes sent before it (`outpost_model::lww`).
            Self::Retained { .. }
            | Self::RetainedSeen { .. }
            | Self::State { .. }
            | Self::StateSeen { .. }
            | Self::StateComplete
            | Self::MoveDelayed
            | Self::Registry(_)
            | Self::Firmware(_)
            | Self::Health(_)
            | Self::Keyed(_)
            | Self::Shadow(_) => Lane::Sync,
        }
    }
}

/// The first frame of each side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// Id of the sender's store, random at its creation: after the loss of its disk a node is a new sender of events.
    pub store_id: u64,
    /// The receiver's store id when the sender saved the two cursors; 0 when it saved none.
    pub your_store_id: u64,
    /// The sender has stored the receiver's events up to this number.
    pub events_seen: u64,
    /// The sender has stored the receiver's retained changes up to this number.
    pub retained_seen: u64,
}

/// An earlier identity of a store, from before its node was renamed or the store was restored or copied. Both have
/// the same history up to the two marks, so a receiver's progress up to there remains valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreviousStore {
    /// The node id then.
    pub node: NodeId,
    /// The store id then.
    pub store_id: u64,
    /// Last common event for the receiver.
    pub events: u64,
    /// Last common stamp.
    pub stamp: Hlc,
}

/// Share groups named in one event. Lower: a topic with many groups costs more events; higher: the names may not fit
/// a frame.
pub const EVENT_SHARES_MAX: usize = 256;

/// Restricts an event to certain receivers at the peer. Without it the event is for every interested subscriber
/// there.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventTarget {
    /// Share groups for which the sender chose this peer, as `$share/<group>/<filter>`; at most [`EVENT_SHARES_MAX`].
    pub groups: Vec<String>,
    /// Nodes that forwarded the message because their group members had left. Above 0 the message is for the groups
    /// only: ordinary subscribers got it from the publishing node.
    pub hops: u8,
    /// Part of a session that moves to the peer, in the shard's own format; the message is for no subscriber.
    pub session: Option<Bytes>,
}

/// Frames by which the backlog of a share group finds room at a peer. `group` is the whole filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupNote {
    /// The sender has messages that no member of its own can take now. The receiver answers once, when it has room.
    Waiting {
        group: String,
        /// A member of the group is connected to the sender.
        has_member: bool,
    },
    /// The sender takes so many messages. 0: it has no member of the group.
    Room { group: String, count: u32 },
    /// The sender has messages that were too large for its members, the smallest with this packet size. The receiver answers once,
    /// when a member that accepts this size has room.
    Oversized { group: String, bytes: u32 },
    /// The sender takes so many messages up to this packet size. A count of 0: it has no member of the group.
    RoomFor { group: String, bytes_max: u32, count: u32 },
}

/// A node's interest in a topic filter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interest {
    /// The filter. `$share/<group>/…` names a group with members there: of all such nodes one gets each message.
    pub pattern: String,
    /// A persistent session subscribes with QoS 1 or 2: messages are kept while the link is down.
    pub durable: bool,
    /// A member of the group is connected. Always `false` for filters that are not shared.
    pub live: bool,
}

/// Frames that accompany the interest of a node.
///
/// A *number* counts the changes that one process has announced. A *version* belongs to the durable filters of a node. It rises
/// with each change of them and with each start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InterestSync {
    /// Asks for [`InterestSync::Stored`]. Unlike a [`PeerFrame::Barrier`], it does not wait for messages.
    Check {
        /// The last change before this frame.
        number: u64,
        /// The sender's monotonic clock, to be sent back.
        sent_ms: u64,
        /// Version of the sender's durable filters.
        version: u64,
    },
    /// The sender routes by all interest before that check, and has the durable filters on disk.
    Stored { number: u64, sent_ms: u64 },
    /// The sender's versions of other nodes' durable filters. A node that answers checks sends this frame before
    /// [`PeerFrame::InterestAll`].
    Versions {
        /// The sender has no filters of nodes that are not listed.
        is_all: bool,
        versions: Vec<(NodeId, u64)>,
    },
    /// Durable filters of a third node, of which the receiver has an older version.
    Filters(NodeFilters),
    /// From a hub: all filters by which the cloud reads the requests and answers of the leaf's shadows. The leaf sends the
    /// frame back when the filters are in force.
    ShadowTopics(crate::leaf::ShadowTopics),
}

/// The durable filters of a node, or a part of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFilters {
    pub node: NodeId,
    /// The node's name, if the sender has it.
    pub name: Option<String>,
    /// The node's store on its last link to the sender. 0: there was no link. No node reads it, but the frame has the field.
    pub store_id: u64,
    pub version: u64,
    pub filters: Vec<String>,
    /// No further part follows.
    pub is_last: bool,
}

/// An entry of the cluster state; the last writer wins by (stamp, node).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateEntry {
    /// The key.
    pub key: String,
    /// Time of the write.
    pub stamp: Hlc,
    /// The writing node.
    pub node: NodeId,
    /// The value in the shard's own format; `None` when removed.
    pub value: Option<Bytes>,
}

/// A retained message; the last writer wins by (stamp, node).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedEntry {
    /// The topic.
    pub topic: String,
    /// Time of the write.
    pub stamp: Hlc,
    /// The writing node; breaks ties.
    pub node: NodeId,
    /// `None` when the topic was cleared (a tombstone).
    pub message: Option<Arc<Message>>,
}
