//! The seam to the program: the handler of a kind, and the effects of one step.

use bytes::Bytes;
use outpost_keyed::{Needs, Place};
use outpost_model::topic::{check_name, pattern_matches};

use crate::letter::{Letter, Outcome, REPLY_LEVEL};
use crate::pattern::Pattern;

/// Bytes of the state of one key, which each step reads and writes whole. A step that leaves more fails
/// (`outpost_entities_failed_total`).
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// Bytes of the messages of one step, with 64 for each message. A step that sends more fails (`outpost_entities_failed_total`).
pub const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// Reminders of one key. A step that leaves more fails (`outpost_entities_failed_total`).
pub const REMINDERS_MAX: usize = 256;

/// Bytes of the name of a reminder. A step with a longer one fails (`outpost_entities_failed_total`).
const REMINDER_NAME_BYTES_MAX: usize = 128;

/// A kind with its handler.
pub struct Program {
    pub name: String,
    pub pattern: Pattern,
    pub place: Place,
    pub needs: Needs,
    /// A filter of further topics on which the kind replies.
    pub replies: Option<String>,
    pub code: Box<dyn Code>,
}

pub trait Code: Send + Sync {
    /// One step. It does no IO, and never panics. `state` is `None` for a new key.
    fn run(&self, state: Option<&[u8]>, call: Call<'_>) -> Result<Done, Failure>;
}

#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    pub key: &'a str,
    /// With neither a message nor a reminder, the step only starts the key.
    pub letter: Option<&'a Letter>,
    pub reminder: Option<&'a str>,
    pub age_ms: u64,
    pub epoch: u64,
    pub is_repeat: bool,
}

#[derive(Debug, Default)]
pub struct Done {
    pub state: Vec<u8>,
    /// For a message with a response topic.
    pub reply: Option<Bytes>,
    pub effects: Effects,
}

/// Each has the reason. The step has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The message can never succeed.
    Rejected(String),
    WrongType(String),
    /// The stored state does not fit the program's type.
    Unreadable(String),
    Failed(String),
}

#[derive(Debug, Default)]
pub struct Effects {
    pub(crate) outputs: Vec<Output>,
    /// The name, and the time until the reminder and whether it repeats. `None` cancels it.
    pub(crate) reminders: Vec<(String, Option<(u64, bool)>)>,
    pub(crate) is_deleted: bool,
    /// The first mistake, which fails the step.
    pub(crate) mistake: Option<String>,
    bytes: usize,
}

/// A message of an entity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Output {
    pub topic: String,
    pub payload: Bytes,
    pub retain: bool,
    pub epoch: u64,
    /// The time since the acceptance of the message that has caused the output, and that message's age then.
    pub age_ms: u64,
    pub earlier_ms: u64,
    pub correlation_data: Option<Bytes>,
    pub outcome: Option<Outcome>,
}

impl Program {
    /// No access rule binds an entity, and the sender chooses the response topic.
    pub(crate) fn may_reply_on(&self, topic: &str) -> bool {
        check_name(topic).is_ok()
            && (topic.starts_with("reply/")
                || topic.split('/').any(|level| level == REPLY_LEVEL)
                || self.replies.as_ref().is_some_and(|filter| pattern_matches(filter, topic)))
    }
}

impl Failure {
    pub(crate) fn into_parts(self) -> (Outcome, String) {
        match self {
            Self::Rejected(why) => (Outcome::Rejected, why),
            Self::WrongType(why) => (Outcome::WrongType, why),
            Self::Unreadable(why) | Self::Failed(why) => (Outcome::Failed, why),
        }
    }
}

impl Effects {
    pub fn publish(&mut self, topic: &str, payload: Bytes, retain: bool) {
        self.bytes += 64 + topic.len() + payload.len();
        if let Err(why) = check_name(topic) {
            self.fail(format!("cannot publish on {topic:?}: it {why}"));
        } else if self.bytes > OUTPUT_BYTES_MAX {
            self.fail(format!("the step sends more than OUTPUT_BYTES_MAX = {OUTPUT_BYTES_MAX}"));
        } else {
            self.outputs.push(Output { topic: topic.into(), payload, retain, ..Output::default() });
        }
    }

    pub fn remind(&mut self, name: &str, after_ms: u64, repeats: bool) {
        if name.is_empty() || name.len() > REMINDER_NAME_BYTES_MAX {
            return self.fail(format!(
                "the name of a reminder has 1 to REMINDER_NAME_BYTES_MAX = {REMINDER_NAME_BYTES_MAX} bytes"
            ));
        }
        // A reminder never fires in the turn that has set it.
        self.reminders.push((name.to_owned(), Some((after_ms.max(1), repeats))));
    }

    pub fn cancel(&mut self, name: &str) {
        self.reminders.push((name.to_owned(), None));
    }

    pub fn delete(&mut self) {
        self.is_deleted = true;
    }

    pub fn fail(&mut self, why: String) {
        self.mistake.get_or_insert(why);
    }
}
