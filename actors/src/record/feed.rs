//! The parts of session and delivery rows that only feeds have.

use std::net::SocketAddr;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// See [`crate::shard::FeedSpec`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct FeedRecord {
    #[n(0)]
    pub cluster: bool,
    #[n(1)]
    pub stores_qos0: bool,
    #[cbor(n(2), default)]
    pub overtakes: bool,
}

/// See [`crate::shard::FeedEntry`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EntryRecord {
    #[n(0)]
    pub wall_ms: u64,
    #[n(1)]
    pub client_id: Option<String>,
    #[n(2)]
    pub user: Option<String>,
    #[n(3)]
    pub lineage: ByteVec,
    #[n(4)]
    pub arrived_ms: Option<u64>,
    #[n(5)]
    pub source: Option<u64>,
    #[n(6)]
    pub remote: Option<SocketAddr>,
    #[n(7)]
    pub shift_ms: Option<u16>,
    #[n(8)]
    pub observed: Option<outpost_model::node_time::Observed>,
}
