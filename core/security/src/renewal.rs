//! When a node asks for a new certificate, and whether the issuer grants one. Times are seconds since 1970.

use crate::identity::{Identity, IdentityKind};

/// The life of a renewed certificate. Of a longer life only this last part counts, because a renewed certificate is
/// dated back to the beginning of its CA.
pub const LIFE_S: i64 = 365 * 24 * 3_600;

/// Nodes spread their requests over this part of a life: 18 days of a year.
const JITTER_DIVISOR: i64 = 20;
const FIRST_PAUSE_S: u64 = 1;
/// Longest pause between the attempts of a node whose certificate has ended.
const ENDED_PAUSE_S: u64 = 60;
/// Longest pause between other attempts.
const LONGEST_PAUSE_S: u64 = 3_600;

/// The reason why a node asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Due,
    Ended,
    /// The node's clock may be behind, so the issuer's clock has to decide.
    Unsure,
}

/// Why a node gets no certificate. The numbers are part of the wire between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("no node with the CA's key can be reached")]
    NoIssuer = 1,
    #[error("the issuer does not accept the request as one of a node of its cluster")]
    Invalid = 2,
    #[error("the node is evicted or removed")]
    Evicted = 3,
    #[error("the certificate ended longer ago than the issuer's cluster.renew_expired_days allows")]
    EndedTooLongAgo = 4,
    #[error("by the issuer's clock the certificate is too young; check the clocks of both nodes")]
    NotDue = 5,
    #[error(
        "the issuer is busy (RENEWALS_PER_MINUTE_MAX, RENEWALS_OF_NODE_MAX) or cannot use its files"
    )]
    Unavailable = 6,
}

impl Refusal {
    /// A number of a later release counts as [`Self::Unavailable`].
    pub fn from_code(code: u8) -> Self {
        let all =
            [Self::NoIssuer, Self::Invalid, Self::Evicted, Self::EndedTooLongAgo, Self::NotDue];
        all.into_iter().find(|one| *one as u8 == code).unwrap_or(Self::Unavailable)
    }

    /// Whether only a person can help, with a new certificate.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Evicted | Self::EndedTooLongAgo)
    }
}

/// The time from which a node asks. `jitter` is any number that differs between nodes.
pub fn due_s(own: &Identity, jitter: u32) -> i64 {
    half_life_s(own) + i64::from(jitter) % (life_s(own) / JITTER_DIVISOR).max(1)
}

/// Whether a node asks now. `is_rejected`: a peer may have refused the certificate for its dates.
pub fn need(own: &Identity, jitter: u32, now_s: i64, is_rejected: bool) -> Option<Need> {
    if now_s > own.not_after_s {
        Some(Need::Ended)
    } else if now_s >= due_s(own, jitter) {
        Some(Need::Due)
    } else {
        (is_rejected || now_s < own.not_before_s).then_some(Need::Unsure)
    }
}

/// Seconds until the next attempt, after `failures` earlier ones in a row.
pub fn pause_s(need: Need, failures: u32) -> u64 {
    let longest_s = if need == Need::Ended { ENDED_PAUSE_S } else { LONGEST_PAUSE_S };
    (FIRST_PAUSE_S << failures.min(16)).min(longest_s)
}

/// The facts by which an issuer decides.
#[derive(Debug, Clone, Copy)]
pub struct Issuer<'a> {
    pub cluster: &'a str,
    /// The lowest generation of the node's name that no eviction has revoked.
    pub generation: u32,
    pub now_s: i64,
    /// Time after its end in which a certificate is still renewed.
    pub grace_s: i64,
}

impl Issuer<'_> {
    /// The identity of the next certificate. Kind, name and generation never come from the request, only from `old`, which
    /// the CA has signed.
    pub fn successor(&self, old: &Identity, ca_begin_s: i64) -> Result<Identity, Refusal> {
        if old.kind == IdentityKind::Device || old.cluster != self.cluster {
            Err(Refusal::Invalid)
        } else if old.generation < self.generation {
            Err(Refusal::Evicted)
        } else if self.now_s > old.not_after_s.saturating_add(self.grace_s) {
            Err(Refusal::EndedTooLongAgo)
        } else if self.now_s < half_life_s(old) {
            Err(Refusal::NotDue)
        } else {
            // A peer whose clock stood still while it was switched off must accept the new certificate.
            let not_before_s = ca_begin_s.min(old.not_before_s);
            Ok(Identity { not_before_s, not_after_s: self.now_s + LIFE_S, ..old.clone() })
        }
    }
}

fn life_s(certificate: &Identity) -> i64 {
    (certificate.not_after_s - certificate.not_before_s).clamp(0, LIFE_S)
}

fn half_life_s(certificate: &Identity) -> i64 {
    certificate.not_after_s - life_s(certificate) / 2
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DAY_S: i64 = 24 * 3_600;
    const BEGIN_S: i64 = 20_000 * DAY_S;
    const END_S: i64 = BEGIN_S + LIFE_S;
    const HALF_S: i64 = BEGIN_S + LIFE_S / 2;

    #[test]
    fn a_node_asks_from_half_of_the_life_and_when_its_clock_may_be_behind() {
        let at = |now_s, is_rejected| need(&old(), 7, now_s, is_rejected);
        assert_eq!(at(HALF_S + 6, false), None);
        assert_eq!(at(HALF_S + 7, false), Some(Need::Due));
        assert_eq!(at(END_S, false), Some(Need::Due));
        assert_eq!(at(END_S + 1, false), Some(Need::Ended));
        assert_eq!(at(20, false), Some(Need::Unsure), "1970");
        assert_eq!(at(BEGIN_S, true), Some(Need::Unsure));
    }

    #[test]
    fn an_eviction_goes_before_all_dates() {
        for now_s in [0, BEGIN_S, HALF_S, END_S + DAY_S, END_S + 2 * LIFE_S] {
            let issuer = Issuer { generation: 3, ..issuer(now_s) };
            assert_eq!(issuer.successor(&old(), 0), Err(Refusal::Evicted));
        }
    }

    #[test]
    fn the_issuer_renews_from_half_of_the_life_to_the_end_of_the_grace() {
        let end = |now_s| issuer(now_s).successor(&old(), 0).map(|new| new.not_after_s);
        assert_eq!(end(20), Err(Refusal::NotDue), "an issuer in 1970");
        assert_eq!(end(HALF_S - 1), Err(Refusal::NotDue));
        assert_eq!(end(HALF_S), Ok(HALF_S + LIFE_S));
        assert_eq!(end(END_S + LIFE_S), Ok(END_S + 2 * LIFE_S));
        assert_eq!(end(END_S + LIFE_S + 1), Err(Refusal::EndedTooLongAgo));
    }

    #[test]
    fn a_leaf_stays_a_leaf() {
        let leaf = Identity { kind: IdentityKind::Leaf, ..old() };
        let new = issuer(END_S).successor(&leaf, 0).map(|new| new.uri());
        assert_eq!(new.as_deref(), Ok("spiffe://plant/leaf/edge"));
    }

    #[test]
    fn devices_and_other_clusters_get_nothing() {
        let device = Identity { kind: IdentityKind::Device, ..old() };
        for stranger in [device, Identity { cluster: "other".into(), ..old() }] {
            assert_eq!(issuer(END_S).successor(&stranger, 0), Err(Refusal::Invalid));
        }
    }

    #[test]
    fn pauses_double_and_stay_short_for_a_node_that_is_locked_out() {
        let pauses = |need| [0, 1, 5, 6, u32::MAX].map(|failures| pause_s(need, failures));
        assert_eq!(pauses(Need::Due), [1, 2, 32, 64, 3_600]);
        assert_eq!(pauses(Need::Ended), [1, 2, 32, 60, 60]);
    }

    proptest! {
        #[test]
        fn a_renewal_is_granted_when_due_keeps_the_identity_and_is_not_due_again(
            life_s in 1..10 * LIFE_S, jitter: u32, next_jitter: u32, late_s in 0..LIFE_S,
        ) {
            let old = Identity { not_after_s: BEGIN_S + life_s, ..old() };
            prop_assert!(due_s(&old, jitter) <= old.not_after_s - life_s.min(LIFE_S) * 2 / 5);
            let now_s = due_s(&old, jitter) + late_s;
            let new = Issuer { generation: 0, ..issuer(now_s) }.successor(&old, DAY_S).unwrap();
            prop_assert_eq!((new.uri(), new.generation, new.not_before_s), (old.uri(), 2, DAY_S));
            prop_assert!(new.not_after_s > old.not_after_s);
            prop_assert_eq!(need(&new, next_jitter, now_s + LIFE_S / 2 - 1, false), None);
        }
    }

    fn old() -> Identity {
        Identity {
            cluster: "plant".into(),
            kind: IdentityKind::Node,
            name: "edge".into(),
            not_before_s: BEGIN_S,
            not_after_s: END_S,
            generation: 2,
        }
    }

    fn issuer(now_s: i64) -> Issuer<'static> {
        Issuer { cluster: "plant", generation: 2, now_s, grace_s: LIFE_S }
    }
}
