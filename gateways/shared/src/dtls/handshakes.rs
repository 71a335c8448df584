//! Handshakes in progress. The library needs state before its cookie has proved the address, so that state is bounded.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};

use super::engine::{Claim, Engine};

/// DTLS handshakes in progress on a listener, some 5 KB each. Lower: in a flood, more clients need a further round
/// trip; higher: strangers can hold more memory.
pub(super) const DTLS_HANDSHAKES_MAX: usize = 512;

/// Cookies of displaced DTLS handshakes that a listener still accepts, some 30 bytes each. Lower: a flood locks out
/// clients on slow links; higher: more memory in a flood.
const DTLS_COOKIES_MAX: usize = 16_384;

/// A network with this many handshakes displaces only its own.
const NETWORK_SHARE: usize = DTLS_HANDSHAKES_MAX / 4;

/// A handshake is safe from its own network for this time, so that a fleet that starts at once makes progress.
const GRACE_MS: u64 = 300;

/// Time for a DTLS client to return the cookie. Lower: slow radio links fail; higher: forged hellos keep memory longer.
const COOKIE_MS_MAX: u64 = 10_000;

/// Time for a whole DTLS handshake. Lower: lossy links fail; higher: abandoned handshakes keep memory longer.
const HANDSHAKE_MS_MAX: u64 = 30_000;

/// Bytes from a DTLS client before its cookie, and eight times as many in all. Lower: repeated hellos and certificate
/// chains fail; higher: strangers can hold more memory.
const HELLO_BYTES_MAX: usize = 3 << 10;

pub(super) struct Handshake {
    pub address: SocketAddr,
    pub engine: Box<dyn Engine>,
    /// Distinguishes a repeated ClientHello from a new attempt.
    pub random: [u8; 32],
    pub claim: Option<Claim>,
    /// The fingerprint of the cookie that the client has to return.
    pub cookie: Option<u64>,
    /// The client has returned the cookie.
    pub is_proved: bool,
    pub received: usize,
    pub sent: usize,
    pub began_ms: u64,
}

impl Handshake {
    pub fn is_late(&self, now_ms: u64) -> bool {
        now_ms >= self.began_ms + if self.is_proved { HANDSHAKE_MS_MAX } else { COOKIE_MS_MAX }
    }

    pub fn is_too_long(&self) -> bool {
        self.received > HELLO_BYTES_MAX * if self.is_proved { 8 } else { 1 }
    }
}

/// The cookies of displaced handshakes. A client that returns one has proved its address, and begins again.
#[derive(Default)]
pub(super) struct Cookies {
    hasher: RandomState,
    open: HashSet<u64>,
    oldest_first: VecDeque<u64>,
}

impl Cookies {
    pub fn fingerprint(&self, address: SocketAddr, cookie: &[u8]) -> u64 {
        self.hasher.hash_one((address, cookie))
    }

    pub fn keep(&mut self, fingerprint: u64) {
        if self.oldest_first.len() == DTLS_COOKIES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.open.remove(&oldest);
        }
        self.oldest_first.push_back(fingerprint);
        self.open.insert(fingerprint);
    }

    /// Each cookie is valid once.
    pub fn redeem(&mut self, fingerprint: u64) -> bool {
        self.open.remove(&fingerprint)
    }
}

/// The handshake that a newcomer displaces in a full table. `None`: the newcomer has to try again.
pub(super) fn victim(
    all: &VecDeque<Handshake>,
    newcomer: SocketAddr,
    now_ms: u64,
) -> Option<usize> {
    let own = network(newcomer);
    let is_neighbour = |one: &Handshake| network(one.address) == own;
    let is_crowded = all.iter().filter(|one| is_neighbour(one)).count() >= NETWORK_SHARE;
    let candidates = all.iter().enumerate().filter(|(_, one)| !is_crowded || is_neighbour(one));
    // Proved handshakes go last, until they have taken unusually long.
    let rank = |one: &Handshake| one.began_ms + if one.is_proved { COOKIE_MS_MAX } else { 0 };
    let (index, oldest) = candidates.min_by_key(|(_, one)| rank(one))?;
    (!is_crowded || now_ms >= oldest.began_ms + GRACE_MS).then_some(index)
}

/// The /24 or /56 of an address.
fn network(address: SocketAddr) -> u64 {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => 1 << 63 | u64::from(ip.to_bits() >> 8),
        IpAddr::V6(ip) => (ip.to_bits() >> 72) as u64,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::super::engine::Library;
    use super::*;

    #[test]
    fn a_flood_from_one_network_displaces_only_its_own_unproved_handshakes() {
        let library = Library::new(Arc::default(), false, Instant::now()).unwrap();
        let address =
            |network: u8, host: usize| SocketAddr::from(([10, 0, network, host as u8], 5684));
        let handshake = |at: usize| Handshake {
            address: address(u8::from(at > 0), at),
            engine: library.accept(None, 0),
            random: [0; 32],
            claim: None,
            cookie: None,
            is_proved: at == 1,
            received: 0,
            sent: 0,
            began_ms: 0,
        };
        let all = (0..DTLS_HANDSHAKES_MAX).map(handshake).collect();
        assert_eq!(victim(&all, address(1, 9), GRACE_MS - 1), None);
        assert_eq!(victim(&all, address(1, 9), GRACE_MS), Some(2));
        assert_eq!(victim(&all, address(2, 9), 0), Some(0), "another network always gets a place");
    }

    #[test]
    fn a_cookie_is_valid_once_from_its_own_address_until_newer_ones_replace_it() {
        let mut cookies = Cookies::default();
        let [own, other] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 5684)));
        let [first, second] = [b"a", b"b"].map(|cookie| cookies.fingerprint(own, cookie));
        [first, second].into_iter().for_each(|one| cookies.keep(one));
        (1..DTLS_COOKIES_MAX as u64).for_each(|number| cookies.keep(number));
        let forged = cookies.fingerprint(other, b"b");
        let redeemed = [first, forged, second, second].map(|one| cookies.redeem(one));
        assert_eq!(redeemed, [false, false, true, false]);
    }
}
