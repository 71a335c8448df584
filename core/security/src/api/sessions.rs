//! Sessions of signed-in users, by the digest of their cookie.

use std::collections::BTreeMap;

use crate::digest::sha256;

/// Lifetime of a sign-in to the API. Lower: people sign in again during a shift; higher: a stolen cookie works longer.
pub const SIGN_IN_MS_MAX: u64 = 12 * 3_600_000;
/// Sign-ins of one user at a time. A further one ends that user's oldest. Metric: `outpost_http_sessions`.
pub const SIGN_INS_EACH_MAX: usize = 32;
/// Lifetime of a one-time link to the console. Lower: no time to paste it; higher: a leaked link works longer.
pub const LINK_MS_MAX: u64 = 120_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub user: String,
    pub basis: Basis,
    pub since_mono_ms: u64,
}

/// The credentials behind a session, which ends with them.
#[derive(Clone, PartialEq, Eq)]
pub enum Basis {
    PasswordHash(String),
    /// The token that has requested the one-time link.
    Token(String),
    /// A sign-in by OpenID Connect: a fingerprint of the provider's settings, and the values of the role claim that gave a role.
    Provider {
        terms: u32,
        values: Vec<String>,
    },
}

impl std::fmt::Debug for Basis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

impl Session {
    fn age_ms(&self, mono_ms: u64) -> u64 {
        mono_ms.saturating_sub(self.since_mono_ms)
    }

    fn is_live(&self, mono_ms: u64) -> bool {
        self.age_ms(mono_ms) < SIGN_IN_MS_MAX
    }
}

#[derive(Debug, Default)]
pub struct Sessions {
    by_cookie: BTreeMap<String, Session>,
    by_link: BTreeMap<String, Session>,
}

impl Sessions {
    pub fn open(&mut self, cookie: &str, session: Session) {
        insert(&mut self.by_cookie, cookie, session);
    }

    pub fn get(&self, cookie: &str, mono_ms: u64) -> Option<&Session> {
        self.by_cookie.get(&sha256(cookie)).filter(|session| session.is_live(mono_ms))
    }

    pub fn close(&mut self, cookie: &str) -> Option<Session> {
        self.by_cookie.remove(&sha256(cookie))
    }

    pub fn count(&self, mono_ms: u64) -> usize {
        self.by_cookie.values().filter(|session| session.is_live(mono_ms)).count()
    }

    /// Keeps a session for the first visitor with the code of a one-time link.
    pub fn offer(&mut self, code: &str, session: Session) {
        insert(&mut self.by_link, code, session);
    }

    pub fn redeem(&mut self, code: &str, mono_ms: u64) -> Option<Session> {
        self.by_link.remove(&sha256(code)).filter(|session| session.age_ms(mono_ms) < LINK_MS_MAX)
    }
}

fn insert(table: &mut BTreeMap<String, Session>, secret: &str, session: Session) {
    table.retain(|_, old| old.is_live(session.since_mono_ms));
    let own = || table.iter().filter(|(_, old)| old.user == session.user);
    let oldest = own().min_by_key(|(_, old)| old.since_mono_ms).map(|(key, _)| key.clone());
    if let Some(oldest) = oldest.filter(|_| own().count() >= SIGN_INS_EACH_MAX) {
        table.remove(&oldest);
    }
    table.insert(sha256(secret), session);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_works_once_and_in_time_and_is_no_cookie() {
        let session =
            Session { user: "ci".into(), basis: Basis::Token("t".into()), since_mono_ms: 0 };
        let mut sessions = Sessions::default();
        sessions.offer("early", session.clone());
        sessions.offer("late", session.clone());
        assert_eq!(sessions.get("early", 0), None);
        assert_eq!(sessions.redeem("early", LINK_MS_MAX - 1), Some(session));
        assert_eq!(sessions.redeem("early", LINK_MS_MAX - 1), None);
        assert_eq!(sessions.redeem("late", LINK_MS_MAX), None);
    }

    #[test]
    fn a_session_ends_by_time_or_by_newer_ones_of_the_same_user() {
        let of = |user: &str, since_mono_ms| Session {
            user: user.into(),
            basis: Basis::PasswordHash(String::new()),
            since_mono_ms,
        };
        let mut sessions = Sessions::default();
        sessions.open("bob's", of("bob", 0));
        (0..=SIGN_INS_EACH_MAX as u64).for_each(|n| sessions.open(&n.to_string(), of("ann", n)));
        assert_eq!((sessions.get("0", 99), sessions.get("1", 99)), (None, Some(&of("ann", 1))));
        assert_eq!(sessions.get("bob's", SIGN_IN_MS_MAX - 1), Some(&of("bob", 0)));
        assert_eq!(sessions.get("bob's", SIGN_IN_MS_MAX), None);
    }
}
