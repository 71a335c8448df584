//! Rows about lost stores, and about the sessions that were in them.

use minicbor::{Decode, Encode};

use super::{PeerRecord, SubscriptionRecord};

/// The lost store of a peer (`Space::Peers`, key: peer id, 8).
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct FormerRecord {
    #[n(0)]
    pub name: String,
    /// The cursors of each lost store of the peer, the first one first.
    #[n(1)]
    pub stores: Vec<PeerRecord>,
    /// When the last of them was lost, milliseconds since 1970.
    #[n(2)]
    pub since_ms: u64,
    /// The peer is forgotten. Otherwise it runs on another store.
    #[n(3)]
    pub is_forgotten: bool,
    /// Held messages up to this number were for earlier stores than the last one. The last store's clients have had them.
    #[n(4)]
    pub after: Option<u64>,
    /// No held message has a key of version 0.1.
    #[cbor(n(5), default)]
    pub is_migrated: bool,
    /// The peer runs on a backup. It gets the events up to this number from the outbox, and copies of them are held.
    #[n(6)]
    pub restored_upto: Option<u64>,
}

/// The durable filters of a lost store (cluster state, key: `lost-filters/` and the id of the node).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LostFilters {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub store_id: u64,
    #[n(2)]
    pub filters: Vec<String>,
}

/// A client that has requested held messages (`Space::Peers`, key: id of the lost peer, 11, client id).
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct HeirRecord {
    #[n(0)]
    pub user: Option<String>,
    /// The directory had the client's session in the lost store.
    #[n(1)]
    pub is_known: bool,
    #[n(2)]
    pub wanted: Vec<WantedRecord>,
    /// Node and number of the request that is not served yet.
    #[n(3)]
    pub request: Option<(u64, u64)>,
    /// The client's messages begin after this number, see [`FormerRecord::after`].
    #[n(4)]
    pub after: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WantedRecord {
    #[n(0)]
    pub filter: String,
    #[n(1)]
    pub subscription: SubscriptionRecord,
    /// Held messages up to this number were served.
    #[n(2)]
    pub after: u64,
}

/// The nodes for whose sake a session keeps receipts (`Space::Meta`, key: `receipts/` and the session number).
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct AbsenceRecord {
    /// Earlier nodes of the session that may still get messages for it.
    #[n(0)]
    pub nodes: Vec<u64>,
    /// Those whose store is lost.
    #[n(1)]
    pub lost: Vec<u64>,
    /// As in [`PartKind::End`](super::PartKind::End).
    #[n(2)]
    pub given: Option<Vec<(u64, u64, u64)>>,
    /// The hashes of the filters that the session had in a backup. Their messages have come from the outboxes.
    #[n(3)]
    pub in_backup: Option<Vec<u64>>,
    /// Those of `lost` in which a holder has known the session to be.
    #[n(4)]
    pub known: Option<Vec<u64>>,
}
