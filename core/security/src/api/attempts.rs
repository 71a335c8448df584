//! Limits on wrong passwords. They count by address, so a stranger elsewhere cannot lock a user out.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use crate::digest::sha256;

/// Wrong passwords over HTTP for one name from one address. Afterwards one attempt a minute is checked. Metric:
/// `outpost_http_refused_total`.
pub const NAME_ATTEMPTS_MAX: u64 = 5;
/// Wrong passwords over HTTP from one address, for any names. Afterwards ten attempts a minute are checked.
pub const ADDRESS_ATTEMPTS_MAX: u64 = 50;
/// Counters of wrong passwords. A further one replaces the counter that is closest to zero.
pub const ATTEMPT_COUNTERS_MAX: usize = 4_096;

/// A full counter drains in this time.
const DRAIN_MS: u64 = 300_000;

/// An address, with the digest of a name or without.
type Key = (IpAddr, Option<String>);

/// Leaky buckets, each stored as the time at which it is empty.
#[derive(Debug, Default)]
pub struct Attempts(BTreeMap<Key, u64>);

impl Attempts {
    /// Counts an attempt before its check, so that parallel requests gain nothing.
    ///
    /// # Errors
    /// Milliseconds until the next attempt; nothing is counted.
    pub fn begin(&mut self, from: IpAddr, name: &str, mono_ms: u64) -> Result<(), u64> {
        let filled = costs(from, name).map(|(key, cost_ms)| {
            let empty_ms = self.0.get(&key).map_or(mono_ms, |empty_ms| mono_ms.max(*empty_ms));
            (key, empty_ms + cost_ms)
        });
        let wait_ms = filled[0].1.max(filled[1].1).saturating_sub(mono_ms + DRAIN_MS);
        if wait_ms > 0 {
            return Err(wait_ms);
        }
        self.make_room(filled.len());
        self.0.extend(filled);
        Ok(())
    }

    /// Takes back an attempt with the right password.
    pub fn succeeded(&mut self, from: IpAddr, name: &str) {
        for (key, cost_ms) in costs(from, name) {
            self.0.entry(key).and_modify(|empty_ms| *empty_ms = empty_ms.saturating_sub(cost_ms));
        }
    }

    fn make_room(&mut self, counters: usize) {
        while self.0.len() + counters > ATTEMPT_COUNTERS_MAX {
            let emptiest = self.0.iter().min_by_key(|(_, empty_ms)| **empty_ms);
            let Some(key) = emptiest.map(|(key, _)| key.clone()) else { return };
            self.0.remove(&key);
        }
    }
}

fn costs(from: IpAddr, name: &str) -> [(Key, u64); 2] {
    let from = match from.to_canonical() {
        // One host has a whole /64.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    };
    [
        ((from, Some(sha256(name))), DRAIN_MS / NAME_ATTEMPTS_MAX),
        ((from, None), DRAIN_MS / ADDRESS_ATTEMPTS_MAX),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    #[test]
    fn wrong_passwords_delay_only_their_name_at_their_address() {
        let mut attempts = Attempts::default();
        (0..5).for_each(|_| assert_eq!(attempts.begin(address(1), "ann", 0), Ok(())));
        assert_eq!(attempts.begin(address(1), "ann", 1_000), Err(59_000));
        assert_eq!(attempts.begin(address(2), "ann", 1_000), Ok(()));
        for _ in 0..100 {
            assert_eq!(attempts.begin(address(1), "bob", 1_000), Ok(()));
            attempts.succeeded(address(1), "bob");
        }
        assert_eq!(attempts.begin(address(1), "ann", 60_000), Ok(()));
        assert_eq!(attempts.begin(address(1), "ann", 60_000), Err(60_000));
    }

    #[test]
    fn other_names_and_a_full_table_do_not_free_an_address() {
        let mut attempts = Attempts::default();
        let host = |n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, n]);
        let checked = (0..99).filter(|n| attempts.begin(host(*n), &n.to_string(), 0).is_ok());
        assert_eq!(checked.count(), 50);
        (0..2_200).for_each(|n| assert_eq!(attempts.begin(address(n), "ann", 0), Ok(())));
        assert!(attempts.0.len() <= ATTEMPT_COUNTERS_MAX);
        assert_eq!(attempts.begin(host(100), "new", 0), Err(6_000));
    }
}
