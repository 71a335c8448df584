//! Passwords that have passed their slow check, so that a returning client costs a microsecond.

use std::collections::HashSet;

use aws_lc_rs::hmac;
use parking_lot::Mutex;

use crate::system::random;

/// Checked passwords that are remembered. A full cache is emptied. Lower: more logins take the slow check; higher: 20
/// bytes of memory each.
pub const PASSWORDS_CACHED_MAX: usize = 250_000;

/// Keyed digests of stored hash and password together. A changed hash finds no entry.
pub(crate) struct PasswordCache {
    key: hmac::Key,
    digests: Mutex<HashSet<[u8; 16]>>,
}

impl PasswordCache {
    pub fn new() -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, random::nonce().as_bytes()),
            digests: Mutex::default(),
        }
    }

    pub fn has(&self, hash: &str, password: &[u8]) -> bool {
        let digest = self.digest(hash, password);
        self.digests.lock().contains(&digest)
    }

    pub fn insert(&self, hash: &str, password: &[u8]) {
        let digest = self.digest(hash, password);
        let mut digests = self.digests.lock();
        if digests.len() >= PASSWORDS_CACHED_MAX {
            digests.clear();
        }
        digests.insert(digest);
    }

    fn digest(&self, hash: &str, password: &[u8]) -> [u8; 16] {
        let tag = hmac::sign(&self.key, &[hash.as_bytes(), b"\0", password].concat());
        *tag.as_ref().first_chunk().expect("it has 32 bytes")
    }
}
