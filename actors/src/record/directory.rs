//! Entries of the session directory in the cluster state.

use minicbor::{Decode, Encode};

use super::{RightsRecord, SubscriptionRecord};

/// Entry of a client id in the directory; see [`outpost_membership::SessionClaim`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct SessionClaimRecord {
    #[n(0)]
    pub user: Option<String>,
    /// The client has discarded its session at other nodes.
    #[n(1)]
    pub discards: bool,
    /// The session was at another node before.
    #[n(2)]
    pub moved: bool,
    /// Nodes that may have parts of the session.
    #[n(3)]
    pub from: Option<Vec<u64>>,
    /// The session replaces those of other users.
    #[n(4)]
    pub replaces: Option<bool>,
    /// The sequence numbers of its deliveries were below this.
    #[n(5)]
    pub seq_below: Option<u64>,
    /// The heir of a leaving node has claimed the session, and the client has not connected since.
    #[n(6)]
    pub handed_over: Option<bool>,
    /// The time of the CONNECT, by the clock that the owner stamps messages with.
    #[n(7)]
    pub connected_ms: Option<u64>,
    /// The node that has handed the session over at a stop. That node takes the session back after its start.
    #[n(8)]
    pub home: Option<u64>,
    /// The client had its CONNACK before this claim was written.
    #[n(9)]
    pub is_after_connack: Option<bool>,
    /// The nodes that may still have a session from before the last clean start, and the time of that clean start.
    #[n(10)]
    pub discarded: Option<(Vec<u64>, u64)>,
    /// See [`Gate::tenure`](crate::ports::Gate::tenure).
    #[n(11)]
    pub tenure: Option<crate::ports::Tenure>,
}

/// Progress of a session's migration; see [`outpost_membership::Migration`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct MigrationRecord {
    /// Nodes that have sent all their parts of the session.
    #[n(0)]
    pub received_from: Vec<u64>,
    /// Nodes that know the subscriptions of the session.
    #[n(1)]
    pub known_by: Vec<u64>,
    /// Nodes that have no parts of the session.
    #[n(2)]
    pub gone: Option<Vec<u64>>,
    /// The sequence numbers of its deliveries were below this.
    #[n(3)]
    pub seq_below: Option<u64>,
    /// Nodes that have brought the move to its end.
    #[n(4)]
    pub finished: Option<Vec<u64>>,
    /// Further nodes with a session from before the last clean start.
    #[n(5)]
    pub discarded: Option<Vec<u64>>,
}

/// The last request of a client about one filter, with all that a node needs to build the session again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct SubscriptionEntry {
    /// `None`: the client has removed the filter.
    #[n(0)]
    pub subscription: Option<SubscriptionRecord>,
    /// See [`outpost_membership::subscriptions::Request`].
    #[n(1)]
    pub asked: u64,
    #[n(2)]
    pub asked_ms: u64,
    #[n(3)]
    pub expiry_s: u32,
    #[n(4)]
    pub user: Option<String>,
    #[n(5)]
    pub tenure: Option<crate::ports::Tenure>,
    #[n(6)]
    pub rights: Option<RightsRecord>,
    #[n(7)]
    pub is_unmeasured: Option<bool>,
    /// The stamp of the first SUBSCRIBE, if its node knew that the client did not have the filter.
    #[n(8)]
    pub began: Option<u64>,
    /// That SUBSCRIBE has replaced the entry of a removal.
    #[n(9)]
    pub was_removed: Option<bool>,
}
