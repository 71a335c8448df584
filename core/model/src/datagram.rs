//! The address of a client on UDP, shared by all gateway protocols.

use std::net::SocketAddr;

/// The other end of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Peer {
    pub address: SocketAddr,
    /// The number of the DTLS association, new with each handshake. 0: plain UDP.
    pub association: u32,
}

impl Peer {
    pub fn plain(address: SocketAddr) -> Self {
        Self { address, association: 0 }
    }

    /// Whether a handshake has proved the address. The protocol sends other peers at most three times their bytes.
    pub fn is_secure(self) -> bool {
        self.association != 0
    }
}
