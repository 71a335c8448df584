//! The times at which a node fetches a JWKS.

/// Tokens with unknown keys cause one fetch in this time, however many they are.
const UNKNOWN_KEY_MS: u64 = 300_000;
/// A key that the issuer has withdrawn works this long.
const REGULAR_MS: u64 = 3_600_000;
const RETRY_MS: u64 = 300_000;
/// A node without any keys admits no token, so it retries sooner.
const RETRY_WITHOUT_KEYS_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub struct Refresh {
    due_ms: u64,
    unknown_key_due_ms: u64,
}

impl Refresh {
    pub fn is_due(&self, mono_ms: u64) -> bool {
        mono_ms >= self.due_ms
    }

    /// Whether an unknown key may cause a fetch now.
    pub fn handle_unknown_key(&mut self, mono_ms: u64) -> bool {
        let is_due = mono_ms >= self.unknown_key_due_ms;
        if is_due {
            self.unknown_key_due_ms = mono_ms + UNKNOWN_KEY_MS;
        }
        is_due
    }

    pub fn handle_success(&mut self, mono_ms: u64) {
        self.due_ms = mono_ms + REGULAR_MS;
    }

    pub fn handle_failure(&mut self, mono_ms: u64, has_keys: bool) {
        self.due_ms = mono_ms + if has_keys { RETRY_MS } else { RETRY_WITHOUT_KEYS_MS };
    }
}
