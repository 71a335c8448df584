//! The outcome of each command: done, refused or unconfirmed. It goes to the topic `result`, and a failure is a problem.
//!
//! ```text
//!  queue ─▶ in flight ─▶ answered ─▶ read back ─▶ done
//!    └──────────┴───────────┴─▶ refused, unconfirmed ─▶ a failure, until the value shows or a later command is done
//! ```
//! A command is alone with the driver, so each rejection in that time is its own. The answer to a write is enough only if the
//! resource is not read back.
//!
//! No command is repeated. The unit may have acted on the first write, or an operator may have stopped the unit since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use serde_json::json;
use tracing::warn;

use super::outbox::Parcel;
use super::{Device, Inner, Wish};
use crate::{Readings, Value};

/// Failures of commands to unknown resources that a device lists. Further ones are only on its topics `result` and `error`.
pub const STRAY_COMMANDS_MAX: usize = 16;

/// The time for which such a failure is listed, because no later command can succeed.
const STRAY_NOTICE_MS: u64 = 3_600_000;

/// A failure is listed after this time. A unit whose answer was lost shows the value sooner.
const LISTED_AFTER_MS: u64 = 3_000;

/// Bytes of a payload or a name in a sentence.
const SHOWN_BYTES: usize = 64;

pub(crate) struct Command {
    pub order: Order,
    pub value: Value,
    pub expires_ms: u64,
    /// The value belongs to a set, such as a recipe, and does not count against `COMMANDS_WAITING_MAX`.
    pub is_of_set: bool,
}

/// A command as it was sent, valid or not.
#[derive(Clone)]
pub(crate) struct Order {
    /// Empty if the short topic names none.
    pub resource: String,
    pub payload: String,
    pub sender: Sender,
    pub correlation: Option<Bytes>,
}

#[derive(Clone)]
pub(crate) enum Sender {
    Client,
    Rule(String),
    Desired(Arc<Wish>),
    /// The key `on_start`.
    Start,
    Hold,
}

#[derive(Clone, Copy)]
pub(super) enum Outcome<'a> {
    Done,
    /// The device has not acted on the command.
    Refused(&'a str),
    /// The device may have acted, or does not show the value.
    Unconfirmed(&'a str),
}

#[derive(Default)]
pub(super) struct Outcomes {
    /// The driver has a command without an outcome.
    pub is_busy: bool,
    in_flight: Option<(Order, Value)>,
    /// The writes that wait for their read, each with the readings that confirm it. One for each resource.
    answered: BTreeMap<String, (Order, Vec<Value>)>,
    /// The last failure of each resource.
    failures: BTreeMap<String, Failure>,
}

struct Failure {
    text: String,
    /// The readings that end the failure.
    confirming: Vec<Value>,
    listed_from_ms: u64,
    /// A client has sent something that the device never takes. An alarm for that would hide the next real one.
    is_mistake: bool,
    /// The end of a failure whose resource does not exist.
    until_ms: Option<u64>,
}

impl Order {
    pub fn new(resource: &str, payload: &[u8], sender: Sender) -> Self {
        let payload = String::from_utf8_lossy(&payload[..payload.len().min(SHOWN_BYTES)]).into();
        Self { resource: resource.to_owned(), payload, sender, correlation: None }
    }

    fn subject(&self) -> String {
        let payload = &self.payload;
        match &self.sender {
            Sender::Rule(rule) => format!("the command {payload:?} of rule {rule}"),
            Sender::Desired(_) => format!("the desired value {payload:?}"),
            Sender::Start => format!("the command {payload:?} of on_start"),
            Sender::Client | Sender::Hold => format!("the command {payload:?}"),
        }
    }
}

impl Outcomes {
    /// The resource and the text of each failure that is a problem, and whether it is worth an alarm.
    pub fn failures(&self, now_ms: u64) -> impl Iterator<Item = (&str, &str, bool)> {
        let listed = self.failures.iter().filter(move |(_, one)| now_ms >= one.listed_from_ms);
        listed.map(|(resource, one)| (&**resource, &*one.text, !one.is_mistake))
    }

    /// The holder of the resource writes it anew.
    pub fn forget_failure(&mut self, resource: &str) {
        self.failures.remove(resource);
    }

    /// The readings that answered writes wait for.
    pub fn awaited(&self, readings: &Readings) -> Readings {
        let awaited =
            readings.0.iter().filter(|(resource, _)| self.answered.contains_key(resource));
        Readings(awaited.cloned().collect())
    }

    /// A failure that no command of this process has had.
    pub fn add_failure(&mut self, order: &Order, value: Value, what: &str, listed_from_ms: u64) {
        let text = format!("{} {what}", order.subject());
        let failure = Failure {
            text,
            confirming: vec![value],
            listed_from_ms,
            is_mistake: false,
            until_ms: None,
        };
        self.failures.insert(order.resource.clone(), failure);
    }
}

impl Device {
    /// The driver gets this command.
    pub(super) fn handle_taken(&self, inner: &mut Inner, command: &Command) {
        // No reading can tell the two writes apart.
        if let Some((earlier, _)) = inner.outcomes.answered.remove(&command.order.resource) {
            self.conclude(inner, &earlier, &[], Outcome::Done);
        }
        inner.topics.handle_command(&command.order.resource);
        inner.outcomes.is_busy = true;
        inner.outcomes.in_flight = Some((command.order.clone(), command.value.clone()));
    }

    /// Whether [`Self::handle_idle`] is due when the driver has no command left.
    pub fn is_busy(&self) -> bool {
        self.inner.lock().outcomes.is_busy
    }

    /// The driver has no command left. `works`: the last one was no failure of the device.
    pub fn handle_idle(&self, works: bool) {
        let inner = &mut *self.inner.lock();
        let failed = Outcome::Unconfirmed("the device has failed");
        self.end_flight(inner, if works { Outcome::Done } else { failed });
        inner.outcomes.is_busy = false;
        if !inner.commands.is_empty() {
            inner.wake();
        }
    }

    /// The driver has not carried out its command.
    pub fn refuse(&self, why: &str) {
        self.end_rejected(why, Outcome::Refused(why));
    }

    /// The driver does not know whether the device has carried out its command.
    pub fn doubt(&self, why: &str) {
        self.end_rejected(why, Outcome::Unconfirmed(why));
    }

    /// The device has answered a write, and only a reading of `expected` or of the value itself confirms it.
    pub fn handle_written(&self, resource: &str, expected: Option<Value>) {
        let inner = &mut *self.inner.lock();
        let flight = inner.outcomes.in_flight.take_if(|(order, _)| order.resource == resource);
        let Some((order, value)) = flight else { return };
        if matches!(order.sender, Sender::Hold) {
            return inner.outputs.handle_answered(resource, expected);
        }
        // The two differ by rounding, or where writes have a scale of their own.
        let confirming = expected.into_iter().chain([value]).collect();
        inner.outcomes.answered.insert(resource.to_owned(), (order, confirming));
    }

    /// A read has given no value for the resource.
    pub fn handle_unread(&self, resource: &str, cause: &str) {
        self.end_unread(&mut self.inner.lock(), resource, cause);
    }

    pub(super) fn read_back(&self, inner: &mut Inner, readings: &Readings) {
        for (resource, value) in &readings.0 {
            let Some((order, confirming)) = inner.outcomes.answered.remove(resource) else {
                continue;
            };
            let cause = format!(
                "the unit answered the write of {}, but {value} was read back",
                order.payload
            );
            let is_shown = confirming.contains(value);
            let outcome = if is_shown { Outcome::Done } else { Outcome::Unconfirmed(&cause) };
            self.conclude(inner, &order, &confirming, outcome);
        }
    }

    /// Ends the failures whose value the device shows, and the writes that it can no longer read back.
    pub(super) fn review_outcomes(&self, inner: &mut Inner) {
        if !inner.health.is_online() {
            for resource in Vec::from_iter(inner.outcomes.answered.keys().cloned()) {
                self.end_unread(inner, &resource, "the device has failed");
            }
        }
        let now_ms = self.context.now_ms();
        let has_ended = |resource: &String, failure: &mut Failure| {
            failure.until_ms.is_some_and(|until_ms| until_ms <= now_ms)
                || inner.topics.current(resource).is_some_and(|it| failure.confirming.contains(it))
        };
        let ended: Vec<_> = inner.outcomes.failures.extract_if(.., has_ended).collect();
        for (resource, _) in ended {
            inner.wishes.handle_shown(&resource);
            inner.outputs.handle_done(&resource, inner.topics.is_pin(&resource));
        }
    }

    /// Forgets all failures, by an operator's request. Returns whether there were any.
    pub(super) fn clear_failures(inner: &mut Inner) -> bool {
        let failures = std::mem::take(&mut inner.outcomes.failures);
        failures.keys().for_each(|resource| inner.outputs.forget_command(resource));
        !failures.is_empty()
    }

    /// The driver has lost its command, if it has had one.
    pub(super) fn lose_flight(&self, inner: &mut Inner, why: &str) {
        inner.outcomes.is_busy = false;
        self.end_flight(inner, Outcome::Unconfirmed(why));
    }

    /// Gives all commands that the driver has had their outcome, for a device that ends.
    pub(super) fn end_outcomes(&self, inner: &mut Inner, why: &str) {
        self.lose_flight(inner, why);
        for resource in Vec::from_iter(inner.outcomes.answered.keys().cloned()) {
            self.end_unread(inner, &resource, why);
        }
    }

    /// Counts and publishes a command that has not reached the driver.
    pub(super) fn reject(
        &self,
        inner: &mut Inner,
        order: &Order,
        value: Option<&Value>,
        why: &str,
    ) {
        self.count_rejection(inner, why);
        self.conclude(inner, order, value.cloned().as_slice(), Outcome::Refused(why));
    }

    pub(super) fn count_rejection(&self, inner: &mut Inner, why: &str) {
        self.context.counters.commands_rejected.fetch_add(1, Relaxed);
        let topic = self.config.topic("error");
        if inner.notices.admit("command", self.context.now_ms()) {
            warn!(device = self.config.name, why, "rejected a command; {topic} has further ones");
        }
        let _ = self.context.bus.publish(&topic, why.to_owned().into(), false); // counted above
    }

    /// `confirming` has the readings that would show the command's value.
    pub(super) fn conclude(
        &self,
        inner: &mut Inner,
        order: &Order,
        confirming: &[Value],
        outcome: Outcome<'_>,
    ) {
        let resource = &order.resource;
        match (&order.sender, outcome) {
            (Sender::Hold, Outcome::Done) => return inner.outputs.handle_answered(resource, None),
            (Sender::Hold, _) => return inner.outputs.handle_missed(resource),
            (Sender::Desired(wish), Outcome::Done) => wish.settle(),
            (Sender::Desired(wish), Outcome::Refused(cause) | Outcome::Unconfirmed(cause)) => {
                wish.fail(cause);
            }
            _ => {}
        }
        self.publish_result(inner, order, outcome);
        match outcome {
            Outcome::Done => {
                inner.outcomes.failures.remove(resource);
                inner.outputs.handle_done(resource, inner.topics.is_pin(resource));
            }
            Outcome::Refused(cause) => {
                self.note_failure(inner, order, confirming, &format!("was refused: {cause}"));
            }
            Outcome::Unconfirmed(cause) => {
                self.note_failure(inner, order, confirming, &format!("is unconfirmed: {cause}"));
            }
        }
    }

    fn end_rejected(&self, why: &str, outcome: Outcome<'_>) {
        let inner = &mut *self.inner.lock();
        self.count_rejection(inner, why);
        self.end_flight(inner, outcome);
    }

    fn end_flight(&self, inner: &mut Inner, outcome: Outcome<'_>) {
        if let Some((order, value)) = inner.outcomes.in_flight.take() {
            let reading = inner.topics.level(&order.resource, &value).ok();
            let confirming: Vec<_> = reading.into_iter().chain([value]).collect();
            self.conclude(inner, &order, &confirming, outcome);
        }
    }

    fn end_unread(&self, inner: &mut Inner, resource: &str, cause: &str) {
        if let Some((order, confirming)) = inner.outcomes.answered.remove(resource) {
            let cause = format!("the unit answered the write, but no value was read back: {cause}");
            self.conclude(inner, &order, &confirming, Outcome::Unconfirmed(&cause));
        }
    }

    fn note_failure(&self, inner: &mut Inner, order: &Order, confirming: &[Value], what: &str) {
        let now_ms = self.context.now_ms();
        let failures = &mut inner.outcomes.failures;
        let resource = &order.resource;
        let is_stray = inner.topics.writable(Some(resource)).is_err();
        let name = if is_stray { cut(resource) } else { resource };
        let earlier_ms = failures.remove(name).map(|earlier| earlier.listed_from_ms);
        let strays = failures.values().filter(|one| one.until_ms.is_some());
        if is_stray && strays.count() >= STRAY_COMMANDS_MAX {
            return;
        }
        let failure = Failure {
            text: format!("{} {what}", order.subject()),
            confirming: confirming.to_vec(),
            listed_from_ms: earlier_ms.unwrap_or(now_ms + LISTED_AFTER_MS),
            is_mistake: matches!(order.sender, Sender::Client)
                && !confirming.iter().any(|value| inner.topics.level(resource, value).is_ok()),
            until_ms: is_stray.then_some(now_ms + STRAY_NOTICE_MS),
        };
        failures.insert(name.to_owned(), failure);
    }

    fn publish_result(&self, inner: &mut Inner, order: &Order, outcome: Outcome<'_>) {
        let (word, cause) = match outcome {
            Outcome::Done => ("done", None),
            Outcome::Refused(cause) => ("refused", Some(cause)),
            Outcome::Unconfirmed(cause) => ("unconfirmed", Some(cause)),
        };
        self.context.counters.count_outcome(word);
        if order.resource.is_empty() || matches!(order.sender, Sender::Start) {
            return;
        }
        let mut result = json!({ "outcome": word, "command": order.payload });
        cause.into_iter().for_each(|cause| result["cause"] = cause.into());
        if let Sender::Rule(rule) = &order.sender {
            result["rule"] = rule.as_str().into();
        }
        let topic = self.config.result_topic(&order.resource);
        let correlation = order.correlation.clone();
        let payload = result.to_string().into();
        self.send_in_order(inner, Parcel::Result { topic, payload, correlation });
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES)]
}
