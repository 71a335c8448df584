//! The frames with which nodes exchange files.

use minicbor::{Decode, Encode};

use crate::Digest;

/// The bytes that answer one [`Frame::Get`]. It divides the size of a piece.
pub const CHUNK_BYTES: u64 = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Frame {
    /// The files that the sender lacks.
    #[n(0)]
    Ask(#[n(0)] Vec<Digest>),
    /// The sender's site, and those of the asked files that it holds or fetches.
    #[n(1)]
    Holdings(#[n(0)] Option<String>, #[n(1)] Vec<Holding>),
    /// Requests the chunk at an offset.
    #[n(2)]
    Get(#[n(0)] Digest, #[n(1)] u64),
    /// The chunk at an offset. Empty: the sender cannot read it.
    #[n(3)]
    Chunk(#[n(0)] Digest, #[n(1)] u64, #[cbor(n(2), with = "minicbor::bytes")] Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Holding {
    #[n(0)]
    pub file: Digest,
    /// Verified bytes from the start of the file.
    #[n(1)]
    pub held: u64,
    /// Bytes of the next piece, which show progress on a slow link.
    #[n(2)]
    pub arriving: u64,
    /// The way to the node's best source outside its site.
    #[n(3)]
    pub uplink: Option<Distance>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Distance {
    #[n(0)]
    Site,
    #[n(1)]
    Direct,
    #[n(2)]
    Relayed,
}

impl Frame {
    pub fn to_bytes(&self) -> Vec<u8> {
        minicbor::to_vec(self).expect("a vector takes any bytes")
    }

    /// `None` also for a frame of a later version.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() as u64 > 2 * CHUNK_BYTES { None } else { minicbor::decode(bytes).ok() }
    }
}
