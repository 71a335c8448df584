//! The frames about second copies. A message between a site and the cloud is on two disks until it has left the hub.
//!
//! ```text
//!  up:    the leaf keeps its copy ◀── Released ── hub, when members, sinks and rules have the message
//!  down:  a standby keeps its copy ── Ask ──▶ hub ── Cleared ──▶ standby, when the leaf has the message
//!  fill:  a new standby ── Fetch ──▶ hub ── Copies ──▶ standby, with the messages from before its time
//!  leave: a standby ── Confirm ──▶ hub ── Complete ──▶ standby, when the hub has nothing left to fetch
//!  move:  a new hub ── AskCursors ──▶ last hub ── Cursors ──▶ new hub, when the leaf's link there has ended
//!  death: a hub ── Passed ──▶ standby, with its releases, in case it cannot answer later
//! ```

use bytes::Bytes;
use outpost_model::NodeId;

use crate::TopicId;

/// Leaves in one frame. More leaves take more frames.
pub const NOTE_LEAVES: usize = 2_048;

/// A frame about the second copies of messages to and from leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyNote {
    /// From a leaf: the hub should confirm QoS 0 messages too.
    KeepsQos0,
    /// From a hub, and once right after its hello.
    Released {
        /// The leaf's events up to this number have left the hub.
        seq: u64,
        /// The number of the last QoS 0 message that came without an event number.
        qos0: u64,
    },
    /// From a standby to a hub: have these leaves got what the standby has kept for them?
    Ask {
        /// The standby's own last number. The answer repeats it.
        upto: u64,
        /// The last message for a leaf that the standby has got from each member. That message may still be on its way to the hub.
        senders: Vec<(NodeId, u64)>,
        leaves: Vec<NodeId>,
    },
    /// From a hub: these leaves need no copy up to the standby's number `upto`.
    Cleared {
        upto: u64,
        leaves: Vec<NodeId>,
    },
    /// From a member: send the next messages that wait for this leaf, behind your number `after`.
    Fetch {
        leaf: NodeId,
        after: u64,
    },
    /// The answer to `Fetch`: the messages up to the number `upto`, in the shard's own format.
    Copies {
        leaf: NodeId,
        upto: u64,
        is_last: bool,
        messages: Vec<Bytes>,
    },
    /// From a standby with messages for these leaves: does the hub have them too?
    Confirm(Vec<NodeId>),
    /// From a hub: it lacks no earlier message for these leaves. Each has the id of the gateway's store that those messages are
    /// for, or 0.
    Complete(Vec<(NodeId, u64)>),
    /// From the new hub of this leaf: which of its events have you routed?
    AskCursors(NodeId),
    Cursors(NodeId, LeafCursors),
    /// From a hub to its standbys.
    Passed(Vec<Passed>),
}

/// The events of a leaf's store up to `seq` have left its hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Passed {
    pub leaf: NodeId,
    pub store: u64,
    pub seq: u64,
}

/// The events of a leaf that a hub has routed and stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeafCursors {
    /// The leaf's store. 0: the hub has never had a link to the leaf.
    pub store: u64,
    /// The members have all events up to this number.
    pub released: u64,
    /// The hub has routed all events up to this number.
    pub events: u64,
    /// The topics that have overtaken the backlog, each with its last event.
    pub topics: Vec<(TopicId, u64)>,
    /// The members that lack some of these events.
    pub owed: Vec<NodeId>,
}
