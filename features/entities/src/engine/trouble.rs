//! Messages that have failed. One that may succeed later is *parked*, and the later messages of its key wait behind it. One that cannot
//! is *set aside* for an operator. The sender of an `ask` gets the failure instead, and nothing is kept.

use outpost_keyed::{Unreadable, encode};

use super::steps::digest;
use super::{Loaded, TURN_BYTES, Turn};
use crate::code::Failure;
use crate::guard::Verdict;
use crate::letter::Outcome;
use crate::rows::{self, Held, Retry};

/// Attempts at a message of an entity, within 13 s. The message is then set aside (`outpost_entities_set_aside_total`).
pub const MESSAGE_ATTEMPTS_MAX: u32 = 8;

/// Messages that wait behind a failure of one key. Further ones are set aside (`outpost_entities_set_aside_total`).
pub const PARKED_MESSAGES_MAX: u64 = 10_000;

/// Bytes of the parked messages of a kind. Further ones are set aside (`outpost_entities_set_aside_total`).
pub const PARKED_BYTES_MAX: u64 = 256 << 20;

/// Messages of a kind that are set aside. Beyond this, the oldest is deleted (`outpost_entities_dropped_total`).
pub const ASIDE_MESSAGES_MAX: u64 = 10_000;

/// Bytes of the messages of a kind that are set aside. Beyond this, the oldest is deleted (`outpost_entities_dropped_total`).
pub const ASIDE_BYTES_MAX: u64 = 64 << 20;

impl Turn<'_> {
    /// The first attempt at a message has failed.
    pub(super) fn handle_failure(
        &mut self,
        loaded: &mut Loaded<'_>,
        held: Held,
        failure: Failure,
    ) -> Result<(), Unreadable> {
        let (outcome, why) = failure.into_parts();
        if outcome != Outcome::Failed {
            return self.refuse(held, outcome, why);
        }
        self.hold_up(loaded, held, why.clone())?;
        loaded.row.parked.iter_mut().for_each(|it| it.retry.fail(why.clone(), self.moment.now_ms));
        Ok(())
    }

    /// Parks a message behind those of its key.
    pub(super) fn hold_up(
        &mut self,
        loaded: &mut Loaded<'_>,
        held: Held,
        why: String,
    ) -> Result<(), Unreadable> {
        if held.letter.is_ask() {
            return self.refuse(held, Outcome::Failed, why);
        }
        let row = encode(&held);
        let summary = &mut self.engine.summary;
        let count = loaded.row.parked.as_ref().map_or(0, |parked| parked.next - parked.first);
        if count >= PARKED_MESSAGES_MAX || summary.parked_bytes >= PARKED_BYTES_MAX {
            let why = format!("PARKED_MESSAGES_MAX or PARKED_BYTES_MAX is reached; {why}");
            return self.refuse(held, Outcome::Failed, why);
        }
        summary.parked += 1;
        summary.parked_bytes += row.len() as u64;
        let key = loaded.key;
        let retry = Retry { due_ms: self.moment.now_ms, failures: 0, cause: why };
        let parked =
            loaded.change().parked.get_or_insert(rows::Parked { first: 0, next: 0, retry });
        self.table.set(rows::parked(key, parked.next), Some(row));
        parked.next += 1;
        Ok(())
    }

    pub(super) fn refuse(
        &mut self,
        held: Held,
        outcome: Outcome,
        why: String,
    ) -> Result<(), Unreadable> {
        let topic = held.letter.response_topic.as_deref();
        if held.letter.is_ask() && topic.is_some_and(|topic| self.program.may_reply_on(topic)) {
            self.reply(&held.letter, why.into(), Some(outcome));
            return Ok(());
        }
        let row = encode(&Held { cause: Some(why), ..held });
        let summary = &mut self.engine.summary;
        summary.aside += 1;
        summary.aside_bytes += row.len() as u64;
        self.table.set(rows::aside(summary.aside_next), Some(row));
        summary.aside_next += 1;
        self.work.tally.set_aside += 1;
        self.trim_aside()
    }

    /// Handles the parked messages of a key in their order, until one fails again.
    pub(super) fn retry_parked(&mut self, loaded: &mut Loaded<'_>) -> Result<(), Unreadable> {
        let now_ms = self.moment.now_ms;
        while let Some(parked) = loaded.row.parked.as_ref().filter(|it| it.retry.due_ms <= now_ms) {
            let (row_key, failures) =
                (rows::parked(loaded.key, parked.first), parked.retry.failures);
            let held: Option<Held> = self.table.get(&row_key)?;
            let held = held.ok_or_else(|| Unreadable("a parked message is missing".to_owned()))?;
            if !self.has_room(TURN_BYTES / 2) {
                break;
            }
            let verdict = self.admit(digest(&held.letter));
            if verdict == Verdict::Wait {
                break;
            }
            let result = self.attempt(loaded, &held, verdict);
            let parked = loaded.change().parked.as_mut().expect("no step removes them");
            let failure = match result {
                // Only another program or an operator mends the state, so this uses up no attempt.
                Err(Failure::Unreadable(why)) => {
                    parked.retry.fail(why, now_ms);
                    continue;
                }
                Err(Failure::Failed(why)) if failures + 1 < MESSAGE_ATTEMPTS_MAX => {
                    parked.retry.fail(why, now_ms);
                    continue;
                }
                result => result.err(),
            };
            parked.first += 1;
            parked.retry.failures = 0;
            loaded.row.parked.take_if(|parked| parked.first == parked.next);
            let summary = &mut self.engine.summary;
            summary.parked = summary.parked.saturating_sub(1);
            summary.parked_bytes = summary.parked_bytes.saturating_sub(encode(&held).len() as u64);
            self.table.set(row_key, None);
            if let Some((outcome, why)) = failure.map(Failure::into_parts) {
                self.refuse(held, outcome, why)?;
            }
        }
        Ok(())
    }

    pub(super) fn take_aside(&mut self, number: u64, held: &Held) {
        let summary = &mut self.engine.summary;
        summary.aside = summary.aside.saturating_sub(1);
        summary.aside_bytes = summary.aside_bytes.saturating_sub(encode(held).len() as u64);
        if summary.aside == 0 {
            summary.aside_first = summary.aside_next;
        }
        self.table.set(rows::aside(number), None);
    }

    fn trim_aside(&mut self) -> Result<(), Unreadable> {
        loop {
            let summary = &mut self.engine.summary;
            let is_over =
                summary.aside > ASIDE_MESSAGES_MAX || summary.aside_bytes > ASIDE_BYTES_MAX;
            if !is_over || summary.aside_first == summary.aside_next {
                return Ok(());
            }
            let number = summary.aside_first;
            summary.aside_first += 1;
            if let Some(held) = self.table.get(&rows::aside(number))? {
                self.take_aside(number, &held);
                self.engine.summary.aside_dropped += 1;
                self.work.tally.dropped += 1;
            }
        }
    }
}
