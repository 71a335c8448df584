//! Sizes batches and pauses, and finds the message that makes a server reject its batch.
//!
//! A failed batch is halved until one message is left, and an accepted batch doubles the next one.

use outpost_flow::Backoff;

use crate::Record;

/// Rejections of a single message before it becomes a dead letter (`outpost_sink_rejected_total`). Lower: a passing
/// fault makes dead letters; higher: each bad message takes more requests.
pub const TRIES_MAX: u32 = 3;

/// Characters of a server's error that a sink keeps. Lower: the cause is cut off; higher: long log lines.
pub const CAUSE_CHARS_MAX: usize = 400;

/// Seconds of a server's `Retry-After` that a sink obeys. Lower: a rate limit is hit again; higher: one wrong header
/// stops the sink for longer.
const RETRY_AFTER_S_MAX: u64 = 600;

const FIRST_PAUSE_MS: u64 = 250;
const TRY_PAUSE_MS: u64 = 100;
/// Tries have no pause for this time after a dead letter, so that a device with bad messages does not delay the others.
const HURRY_MS: u64 = 10_000;

/// The reason why a batch was not accepted as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The content of a message is the cause. Otherwise the server is unreachable, busy or wrongly configured.
    pub is_rejection: bool,
    /// One line without control characters.
    pub cause: String,
    /// Messages at the front of the batch that the server has stored.
    pub accepted: usize,
    pub retry_after_s: u64,
}

impl Failure {
    pub fn unavailable(cause: impl std::fmt::Display) -> Self {
        let text = cause.to_string();
        let words = text.split(|c: char| c.is_whitespace() || c.is_control());
        let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
        let cause = line.chars().take(CAUSE_CHARS_MAX).collect();
        Self { is_rejection: false, cause, accepted: 0, retry_after_s: 0 }
    }

    pub fn rejected(cause: impl std::fmt::Display) -> Self {
        Self { is_rejection: true, ..Self::unavailable(cause) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Send the next batch after so many milliseconds.
    Pause(u64),
    /// Make the first message a dead letter.
    SetAside,
}

#[derive(Debug)]
pub struct Delivery {
    batch_messages_max: usize,
    batch: usize,
    backoff: Backoff,
    /// The number of a rejected message, and its tries.
    suspect: (u64, u32),
    hurry_until_ms: u64,
}

impl Delivery {
    pub fn new(batch_messages_max: usize, pause_ms_max: u64) -> Self {
        let backoff = Backoff::new(FIRST_PAUSE_MS, pause_ms_max);
        Self {
            batch_messages_max,
            batch: batch_messages_max,
            backoff,
            suspect: (0, 0),
            hurry_until_ms: 0,
        }
    }

    /// The messages to send next.
    pub fn batch<'a>(&self, waiting: &'a [Record]) -> &'a [Record] {
        &waiting[..waiting.len().min(self.batch)]
    }

    pub fn handle_success(&mut self) {
        self.backoff.handle_success();
        self.batch = (self.batch * 2).min(self.batch_messages_max);
    }

    /// `failed` is the batch without its accepted messages, and is not empty.
    pub fn handle_failure(
        &mut self,
        failed: &[Record],
        failure: &Failure,
        now_ms: u64,
        random: u32,
    ) -> Step {
        // A batch can also be too large for the link, or crash the server. Only its first repeat is unchanged.
        if failure.is_rejection || self.backoff.failures() > 0 {
            self.batch = failed.len().div_ceil(2).max(1);
        }
        if !failure.is_rejection {
            let wanted_ms = failure.retry_after_s.min(RETRY_AFTER_S_MAX) * 1_000;
            return Step::Pause(self.backoff.handle_failure(random).max(wanted_ms));
        }
        self.backoff.handle_success();
        match failed {
            [single] => self.count_try(single.seq, now_ms),
            _ => Step::Pause(0),
        }
    }

    fn count_try(&mut self, seq: u64, now_ms: u64) -> Step {
        let tries = if self.suspect.0 == seq { self.suspect.1 + 1 } else { 1 };
        self.suspect = (seq, tries % TRIES_MAX);
        if tries < TRIES_MAX {
            return Step::Pause(if now_ms < self.hurry_until_ms { 0 } else { TRY_PAUSE_MS });
        }
        self.hurry_until_ms = now_ms + HURRY_MS;
        Step::SetAside
    }
}
