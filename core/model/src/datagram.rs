//! The address of a client on UDP, shared by all gateway protocols.

use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};

/// The other end of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

/// One write for IPv4: each datagram's peer is hashed several times, and a keyed hasher is slow for small writes.
impl Hash for Peer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let rest = u64::from(self.address.port()) << 32 | u64::from(self.association);
        match self.address.ip() {
            IpAddr::V4(ip) => hasher.write_u128(u128::from(ip.to_bits()) << 64 | u128::from(rest)),
            IpAddr::V6(_) => (self.address, self.association).hash(hasher),
        }
    }
}
