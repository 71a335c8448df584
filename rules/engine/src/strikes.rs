//! The quarantine of a rule that fails or is slow.

use outpost_flow::backoff::exponential_ms;

/// Messages in a row on which a rule fails or is slow. The rule is then quarantined (`outpost_rules_quarantines_total`),
/// and its messages wait.
pub const RULE_STRIKES_MAX: u32 = 5;

const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Strikes {
    in_a_row: u32,
    /// Quarantines since the last success.
    quarantines: u32,
    until_ms: u64,
    cause: String,
}

impl Strikes {
    /// Returns the length of the quarantine, if one begins.
    pub fn handle_failure(&mut self, cause: &str, now_ms: u64) -> Option<u64> {
        self.in_a_row += 1;
        if self.in_a_row < RULE_STRIKES_MAX {
            return None;
        }
        let pause_ms = exponential_ms(FIRST_PAUSE_MS, LONGEST_PAUSE_MS, self.quarantines);
        (self.in_a_row, self.until_ms) = (0, now_ms + pause_ms);
        self.quarantines = self.quarantines.saturating_add(1);
        cause.clone_into(&mut self.cause);
        Some(pause_ms)
    }

    pub fn handle_success(&mut self) {
        (self.in_a_row, self.quarantines) = (0, 0);
    }

    pub fn paused_until_ms(&self, now_ms: u64) -> Option<u64> {
        (self.until_ms > now_ms).then_some(self.until_ms)
    }

    /// The cause of a quarantine. It stays after the pause, until the rule succeeds.
    pub fn cause(&self) -> Option<&str> {
        (self.quarantines > 0).then_some(&self.cause)
    }
}
