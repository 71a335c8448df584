//! The quarantine of a rule that fails or is slow.
//!
//! A quarantine keeps messages from a broken rule, and must not keep a good device waiting for a bad one. So it holds for all
//! only after several devices have failed. Otherwise it ends as soon as a message of another device waits.

use outpost_flow::backoff::exponential_ms;
use outpost_rule_sql::Event;

use crate::lineage::{Mark, mark};

/// Messages in a row on which a rule fails or is slow. The rule is then quarantined (`outpost_rules_quarantines_total`),
/// and its messages wait. Unless they are from as many devices, the message of another device ends the wait.
pub const RULE_STRIKES_MAX: u32 = 5;

const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Publisher {
    client: Mark,
    user: Option<Mark>,
    topic: Mark,
}

#[derive(Debug, Default)]
pub(crate) struct Strikes {
    in_a_row: u32,
    /// Quarantines since the last success.
    quarantines: u32,
    until_ms: u64,
    cause: String,
    /// Devices that have failed since the last success, up to [`RULE_STRIKES_MAX`].
    failing: Vec<Publisher>,
    last_failed: Option<Publisher>,
    last_passed: Option<Publisher>,
    /// All entries up to this one are from `last_failed`.
    looked_seq: u64,
    /// The entry of another device, before which no quarantine begins.
    waiting_seq: Option<u64>,
}

impl Publisher {
    pub fn of(event: &Event<'_>) -> Self {
        let client = if event.client_id.is_empty() { event.topic } else { event.client_id };
        Self { client: mark(client), user: event.username.map(mark), topic: mark(event.topic) }
    }

    /// One device may use many topics, or a new client id for each message.
    fn may_be(self, other: Self) -> bool {
        self.client == other.client
            || self.topic == other.topic
            || self.user.is_some() && self.user == other.user
    }
}

impl Strikes {
    /// For a shared rule. It cannot see whose messages wait at the other members, so one device never quarantines it.
    pub fn of_shared_rule() -> Self {
        Self { waiting_seq: Some(u64::MAX), ..Self::default() }
    }

    /// Returns the length of the quarantine, if one begins.
    pub fn handle_failure(&mut self, from: Publisher, cause: &str, now_ms: u64) -> Option<u64> {
        if self.last_failed.replace(from) != Some(from) {
            self.looked_seq = 0;
        }
        if !self.is_general() && !self.failing.iter().any(|known| known.may_be(from)) {
            self.failing.push(from);
        }
        self.in_a_row = self.in_a_row.saturating_add(1);
        let serves_others =
            self.waiting_seq.is_some() || self.last_passed.is_some_and(|other| other != from);
        if self.in_a_row < RULE_STRIKES_MAX || serves_others && !self.is_general() {
            return None;
        }
        let pause_ms = exponential_ms(FIRST_PAUSE_MS, LONGEST_PAUSE_MS, self.quarantines);
        self.in_a_row = 0;
        self.until_ms = now_ms + pause_ms;
        self.quarantines = self.quarantines.saturating_add(1);
        cause.clone_into(&mut self.cause);
        Some(pause_ms)
    }

    pub fn handle_success(&mut self, from: Publisher) {
        self.in_a_row = 0;
        self.quarantines = 0;
        self.last_passed = Some(from);
        self.failing.clear();
    }

    /// The rule takes this entry next.
    pub fn handle_entry(&mut self, seq: u64) {
        self.waiting_seq.take_if(|waiting_seq| *waiting_seq <= seq);
    }

    /// During a quarantine for one device: the entry behind which the rule looks for the messages of other devices.
    pub fn looks_after(&self, now_ms: u64) -> Option<u64> {
        self.paused_until_ms(now_ms).filter(|_| !self.is_general()).map(|_| self.looked_seq)
    }

    /// An entry that waits behind the quarantine.
    pub fn handle_waiting(&mut self, seq: u64, from: Publisher) {
        if self.last_failed == Some(from) && self.waiting_seq.is_none() {
            self.looked_seq = seq;
        } else if self.last_failed != Some(from) {
            self.until_ms = 0;
            self.waiting_seq = Some(seq);
        }
    }

    pub fn paused_until_ms(&self, now_ms: u64) -> Option<u64> {
        (self.until_ms > now_ms).then_some(self.until_ms)
    }

    /// The earliest time at which the rule reads new entries, to evaluate them or to look at them.
    pub fn reads_at_ms(&self, now_ms: u64) -> u64 {
        self.paused_until_ms(now_ms).filter(|_| self.is_general()).unwrap_or(now_ms)
    }

    /// The cause of a quarantine. It stays after the pause, until the rule succeeds.
    pub fn cause(&self) -> Option<&str> {
        (self.quarantines > 0).then_some(&self.cause)
    }

    fn is_general(&self) -> bool {
        self.failing.len() >= RULE_STRIKES_MAX as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quarantine_for_one_device_ends_when_another_one_waits() {
        let mut strikes = Strikes::default();
        assert_eq!(fail(&mut strikes, [("bad", "in/bad"); 5]), 1);
        strikes.handle_waiting(7, publisher("bad", "in/bad"));
        assert_eq!(strikes.looks_after(0), Some(7));
        strikes.handle_waiting(90, publisher("good", "in/good"));
        assert_eq!(strikes.paused_until_ms(0), None);
        assert_eq!(fail(&mut strikes, [("bad", "in/bad"); 80]), 0);
        strikes.handle_entry(90);
        strikes.handle_success(publisher("good", "in/good"));
        assert_eq!(fail(&mut strikes, [("bad", "in/bad"); 80]), 0, "the rule works for others");
    }

    #[test]
    fn five_devices_stop_the_rule_for_all_and_one_with_many_names_does_not() {
        let names = ["a", "b", "c", "d", "e"];
        let holds_for_all = |messages: [(&str, &str); 5]| {
            let mut strikes = Strikes::default();
            assert_eq!(fail(&mut strikes, messages), 1);
            strikes.looks_after(0).is_none()
        };
        assert!(holds_for_all(names.map(|name| (name, name))));
        assert!(!holds_for_all(names.map(|name| (name, "one"))));
        assert!(!holds_for_all(names.map(|name| ("one", name))));
    }

    fn publisher(client_id: &str, topic: &str) -> Publisher {
        Publisher::of(&Event { client_id, topic, ..Event::default() })
    }

    /// Returns the number of quarantines.
    fn fail<const N: usize>(strikes: &mut Strikes, messages: [(&str, &str); N]) -> usize {
        let pause = |(client, topic)| strikes.handle_failure(publisher(client, topic), "trap", 0);
        messages.into_iter().filter_map(pause).count()
    }
}
