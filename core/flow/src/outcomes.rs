//! Finds a sender of whose messages most are refused, whatever the cause.
//!
//! An accepted message costs nothing here. The number of accepted messages follows from the sender's count of all messages.

/// Fewer refusals are a slip, and no pattern.
const REFUSALS_MIN: u32 = 3;

/// After its last refusal, a sender is shown for as long as its refusals had gone on, but at least for this time. So a single
/// burst is soon over, and a device that tries every five minutes stays in view.
const SHOWN_MS_MIN: u64 = 60_000;

/// A sender without a refusal in this time starts anew.
const KEPT_MS: u64 = 15 * 60_000;

/// A reading of the counter of a sender's messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Differs for each connection, because the counter begins again with a new one.
    pub connection: u64,
    pub messages: u64,
}

/// The outcomes of the last 16 messages of one sender.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// A set bit is a refusal. The lowest bit is the newest message.
    refused: u16,
    known: u32,
    counted: Sent,
    first_ms: u64,
    last_ms: u64,
}

impl Outcomes {
    /// The last message of `sent` was refused.
    pub fn refuse(&mut self, sent: Sent, now_ms: u64) {
        self.accept_until(Sent { messages: sent.messages.saturating_sub(1), ..sent });
        if self.is_over(now_ms) {
            (self.refused, self.first_ms) = (0, now_ms);
        }
        self.push(1);
        (self.refused, self.last_ms) = (self.refused | 1, now_ms);
        self.counted.messages = self.counted.messages.max(sent.messages);
    }

    /// A further attempt was refused, and none was accepted since the last call.
    pub fn refuse_again(&mut self, now_ms: u64) {
        self.refuse(Sent { messages: self.counted.messages + 1, ..self.counted }, now_ms);
    }

    /// The messages since the last call were accepted.
    pub fn accept_until(&mut self, sent: Sent) {
        if self.counted.connection != sent.connection {
            self.counted = Sent { messages: 0, ..sent };
        }
        self.push(sent.messages.saturating_sub(self.counted.messages));
        self.counted.messages = self.counted.messages.max(sent.messages);
    }

    /// The refused messages and all known messages, if most were refused.
    pub fn mostly_refused(&self, now_ms: u64) -> Option<(u32, u32)> {
        let refused = self.refused.count_ones();
        let shown_ms = (self.last_ms - self.first_ms).clamp(SHOWN_MS_MIN, KEPT_MS);
        let is_most = refused >= REFUSALS_MIN && 2 * refused > self.known;
        (is_most && now_ms < self.last_ms + shown_ms).then_some((refused, self.known))
    }

    /// Whether the sender can be forgotten.
    pub fn is_over(&self, now_ms: u64) -> bool {
        self.refused == 0 || now_ms >= self.last_ms + KEPT_MS
    }

    fn push(&mut self, messages: u64) {
        let messages = messages.min(u16::BITS.into()) as u32;
        self.refused = self.refused.checked_shl(messages).unwrap_or(0);
        self.known = (self.known + messages).min(u16::BITS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(connection: u64, messages: u64) -> Sent {
        Sent { connection, messages }
    }

    /// An `x` is a refused message. One message comes in each `step_s`.
    fn after(messages: &str, step_s: u64) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for (at, _) in messages.match_indices('x') {
            outcomes.refuse(sent(1, at as u64 + 1), at as u64 * step_s * 1_000);
        }
        outcomes.accept_until(sent(1, messages.len() as u64));
        outcomes
    }

    #[test]
    fn only_a_majority_of_the_last_messages_counts() {
        let shown = |messages| after(messages, 0).mostly_refused(0);
        assert_eq!(shown("xx"), None);
        assert_eq!(shown("x.xx"), Some((3, 4)));
        assert_eq!(shown("x.x.x."), None);
        assert_eq!(shown("....................xxxxxxxx"), None);
        assert_eq!(shown("....................xxxxxxxxx"), Some((9, 16)));
        assert_eq!(shown("xxxxxxxxxxxxxxxxxxxx........"), None);
    }

    #[test]
    fn a_sender_that_is_disconnected_at_each_refusal_is_found() {
        let mut outcomes = Outcomes::default();
        (1..=3).for_each(|connection| outcomes.refuse(sent(connection, 1), 0));
        assert_eq!(outcomes.mostly_refused(0), Some((3, 3)));
        outcomes.accept_until(sent(4, 3));
        assert_eq!(outcomes.mostly_refused(0), None);
    }

    #[test]
    fn a_burst_is_over_after_a_minute_and_a_slow_sender_stays_in_view() {
        let burst = after("xxx", 0);
        assert!(burst.mostly_refused(59_999).is_some() && burst.mostly_refused(60_000).is_none());
        let slow = after("xxx", 300);
        assert!(slow.mostly_refused(1_199_999).is_some());
        assert!(slow.mostly_refused(1_200_000).is_none());
        assert!(!slow.is_over(1_499_999) && slow.is_over(1_500_000));
    }
}
