//! Sessions of signed-in users, by the digest of their cookie.

use std::collections::BTreeMap;

use crate::digest::sha256;

/// Lifetime of a sign-in to the API. Lower: people sign in again during a shift; higher: a stolen cookie works longer.
pub const SIGN_IN_MS_MAX: u64 = 12 * 3_600_000;
/// Sign-ins of one user at a time. A further one ends that user's oldest. Metric: `outpost_http_sessions`.
pub const SIGN_INS_EACH_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub user: String,
    /// The password's hash at the sign-in. Another password ends the session.
    pub password_hash: String,
    pub since_mono_ms: u64,
}

impl Session {
    fn is_live(&self, mono_ms: u64) -> bool {
        mono_ms.saturating_sub(self.since_mono_ms) < SIGN_IN_MS_MAX
    }
}

#[derive(Debug, Default)]
pub struct Sessions(BTreeMap<String, Session>);

impl Sessions {
    pub fn open(&mut self, cookie: &str, session: Session) {
        self.0.retain(|_, old| old.is_live(session.since_mono_ms));
        let own = || self.0.iter().filter(|(_, old)| old.user == session.user);
        let oldest = own().min_by_key(|(_, old)| old.since_mono_ms).map(|(key, _)| key.clone());
        if let Some(oldest) = oldest.filter(|_| own().count() >= SIGN_INS_EACH_MAX) {
            self.0.remove(&oldest);
        }
        self.0.insert(sha256(cookie), session);
    }

    pub fn get(&self, cookie: &str, mono_ms: u64) -> Option<&Session> {
        self.0.get(&sha256(cookie)).filter(|session| session.is_live(mono_ms))
    }

    pub fn close(&mut self, cookie: &str) -> Option<Session> {
        self.0.remove(&sha256(cookie))
    }

    pub fn count(&self, mono_ms: u64) -> usize {
        self.0.values().filter(|session| session.is_live(mono_ms)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_by_time_or_by_newer_ones_of_the_same_user() {
        let of = |user: &str, since_mono_ms| Session {
            user: user.into(),
            password_hash: String::new(),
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
