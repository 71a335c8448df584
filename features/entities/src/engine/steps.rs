//! A message on its way to the handler, and the effects of a step.

use bytes::Bytes;
use outpost_keyed::{Unreadable, decode};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{KEY_BYTES_MAX, Loaded, Mail, TURN_BYTES, Turn};
use crate::code::{Call, Done, Failure, Output, REMINDERS_MAX, STATE_BYTES_MAX};
use crate::guard::Verdict;
use crate::letter::{Letter, Outcome};
use crate::rows::{Held, Reminder};

pub(super) const DEADLY: &str =
    "the process has ended during this step several times, or the step has hung";

/// Characters of a cause. A handler's error may quote a whole payload.
const CAUSE_CHARS: usize = 1_000;

impl Turn<'_> {
    /// Returns whether the message is handled, parked or set aside. Otherwise the turn is full, and the message comes first in the next.
    pub fn handle(&mut self, mail: Mail<'_>) -> Result<bool, Unreadable> {
        if !self.has_room(TURN_BYTES) {
            return Ok(false);
        }
        // A message that this release cannot read has no topic, and is set aside with its bytes.
        let unread = |_| Letter { payload: mail.body.to_vec(), ..Letter::default() };
        let letter = decode("a message", mail.body).unwrap_or_else(unread);
        let Mail { accepted_ms, is_repeat, .. } = mail;
        let held = Held { letter, accepted_ms, is_repeat, cause: None };
        let key = match self.key_of(&held.letter) {
            Ok(key) => key.to_owned(),
            Err(why) => return self.refuse(held, Outcome::Rejected, why).map(|()| true),
        };
        let mut loaded = self.load(&key)?;
        // In a backlog, a reminder keeps its place among the messages of its key.
        self.fire_reminders(&mut loaded, accepted_ms);
        let verdict = self.admit(digest(&held.letter));
        if verdict != Verdict::Wait && !self.is_double(&held.letter, mail.source)? {
            if let Some(parked) = &loaded.row.parked {
                let why = format!("the key is parked: {}", parked.retry.cause);
                self.hold_up(&mut loaded, held, why)?;
            } else if let Err(failure) = self.attempt(&mut loaded, &held, verdict) {
                self.handle_failure(&mut loaded, held, failure)?;
            }
        }
        self.store(loaded);
        Ok(verdict != Verdict::Wait)
    }

    pub(super) fn key_of<'l>(&self, letter: &'l Letter) -> Result<&'l str, String> {
        if let Some(topic) = letter.response_topic.as_ref()
            && !self.program.may_reply_on(topic)
        {
            return Err(format!(
                "its response topic {topic:?} is outside reply/# and Kind::replies"
            ));
        }
        match self.program.pattern.key_of(&letter.topic) {
            None => Err(format!("the kind has the topic {}", self.program.pattern.text())),
            Some(key) if key.len() > KEY_BYTES_MAX => {
                Err(format!("its key is longer than KEY_BYTES_MAX = {KEY_BYTES_MAX}"))
            }
            Some(key) => Ok(key),
        }
    }

    pub(super) fn admit(&mut self, digest: u64) -> Verdict {
        let verdict = if self.is_ended { Verdict::Wait } else { self.guard.admit(digest) };
        self.is_ended = verdict == Verdict::Wait;
        verdict
    }

    pub(super) fn attempt(
        &mut self,
        loaded: &mut Loaded<'_>,
        held: &Held,
        verdict: Verdict,
    ) -> Result<(), Failure> {
        let Held { letter, accepted_ms, is_repeat, .. } = held;
        let age_ms = self.moment.now_ms.saturating_sub(*accepted_ms);
        // A branch that was dropped may have answered a repeat in time, so its effect must not be lost.
        if !is_repeat && letter.expiry_s.is_some_and(|s| age_ms >= u64::from(s) * 1_000) {
            self.work.tally.expired += 1;
            return Ok(());
        }
        if verdict == Verdict::Deadly {
            return Err(Failure::Rejected(DEADLY.to_owned()));
        }
        let call = Call {
            key: loaded.key,
            letter: Some(letter),
            reminder: None,
            age_ms: age_ms.saturating_add(letter.earlier_ms),
            epoch: self.moment.epoch,
            is_repeat: *is_repeat,
        };
        let first = self.work.outputs.len();
        let reply = self.step(loaded, call)?;
        for output in &mut self.work.outputs[first..] {
            output.age_ms = age_ms;
            output.earlier_ms = letter.earlier_ms;
        }
        reply.into_iter().for_each(|reply| self.reply(letter, reply, None));
        Ok(())
    }

    /// Runs the handler, and takes all of its effects or none. Returns the reply.
    pub(super) fn step(
        &mut self,
        loaded: &mut Loaded<'_>,
        call: Call<'_>,
    ) -> Result<Option<Bytes>, Failure> {
        let state = loaded.row.state.as_ref().map(|state| &state[..]);
        let done = self.guard.watch(|| self.program.code.run(state, call));
        let done = done.and_then(|done| self.apply(loaded, done));
        self.work.tally.steps += 1;
        self.work.tally.failed += u64::from(done.is_err());
        done.map_err(shortened)
    }

    pub(super) fn reply(&mut self, request: &Letter, payload: Bytes, outcome: Option<Outcome>) {
        let Some(topic) = request.response_topic.clone() else { return };
        let correlation_data = request.correlation_data.as_ref().map(|it| it.to_vec().into());
        self.send(Output { topic, payload, correlation_data, outcome, ..Output::default() });
    }

    fn apply(&mut self, loaded: &mut Loaded<'_>, done: Done) -> Result<Option<Bytes>, Failure> {
        let Done { state, reply, effects } = done;
        if let Some(mistake) = effects.mistake {
            return Err(Failure::Failed(mistake));
        }
        if state.len() > STATE_BYTES_MAX && !effects.is_deleted {
            let bytes = state.len();
            return Err(Failure::Failed(format!(
                "the state has {bytes} bytes, above STATE_BYTES_MAX = {STATE_BYTES_MAX}"
            )));
        }
        if effects.is_deleted {
            loaded.change().state = None;
            loaded.row.reminders.clear();
        } else {
            self.set_reminders(loaded, effects.reminders)?;
            if loaded.row.state.as_ref().is_none_or(|stored| stored[..] != state[..]) {
                loaded.change().state = Some(state.into());
            }
        }
        effects.outputs.into_iter().for_each(|output| self.send(output));
        Ok(reply)
    }

    fn set_reminders(
        &self,
        loaded: &mut Loaded<'_>,
        changes: Vec<(String, Option<(u64, bool)>)>,
    ) -> Result<(), Failure> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut all = loaded.row.reminders.clone();
        for (name, change) in changes {
            let Some((after_ms, repeats)) = change else {
                all.remove(&name);
                continue;
            };
            let period_ms = repeats.then_some(after_ms);
            if !repeats || all.get(&name).is_none_or(|set| set.period_ms != period_ms) {
                let due_ms = self.moment.now_ms.saturating_add(after_ms);
                all.insert(name, Reminder { due_ms, period_ms, retry: None });
            }
        }
        if all.len() > REMINDERS_MAX {
            let why = format!("the key has more than REMINDERS_MAX = {REMINDERS_MAX} reminders");
            return Err(Failure::Failed(why));
        }
        loaded.change().reminders = all;
        Ok(())
    }

    fn send(&mut self, output: Output) {
        self.output_bytes += 64 + output.topic.len() + output.payload.len();
        self.work.outputs.push(Output { epoch: self.moment.epoch, ..output });
    }
}

pub(super) fn digest(letter: &Letter) -> u64 {
    xxh3_64_with_seed(&letter.payload, xxh3_64(letter.topic.as_bytes()))
}

fn shortened(mut failure: Failure) -> Failure {
    let (Failure::Rejected(why)
    | Failure::WrongType(why)
    | Failure::Unreadable(why)
    | Failure::Failed(why)) = &mut failure;
    if let Some((end, _)) = why.char_indices().nth(CAUSE_CHARS) {
        why.replace_range(end.., "…");
    }
    failure
}
