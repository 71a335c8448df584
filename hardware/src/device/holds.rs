//! The outputs that rules and actors hold. [`outpost_peripherals::hold`] decides, and this file connects it to holders, readings and the driver.

use std::sync::atomic::Ordering::Relaxed;

use outpost_peripherals::hold::{Hold, Memory, Terms, Trouble};
use outpost_peripherals::plant::{Demand, holder_in_words};
use tracing::{info, warn};

use super::outcomes::{Command, Order, Sender};
use super::outputs::Held;
use super::{Device, Inner};
use crate::{OutputStatus, Readings, Value};

/// A held value is not sent after this time, because the holder may have changed it meanwhile.
const WRITE_EXPIRY_MS: u64 = 3_000;

const BY_CLIENT: &str = "a client has written it";

impl Device {
    /// The reason why no rule can hold a resource.
    pub fn check_hold(&self, resource: &str) -> Result<(), String> {
        self.inner.lock().topics.safe_value(resource).map(drop)
    }

    pub fn hold(
        &self,
        resource: &str,
        rule: &str,
        demand: Demand,
        lease_ms: u64,
    ) -> Result<(), String> {
        let inner = &mut *self.inner.lock();
        let now_ms = self.context.now_ms();
        inner.topics.safe_value(resource)?;
        self.follow_holders(inner);
        let level = |payload: &str| {
            let value = inner.topics.parse(resource, payload.as_bytes())?;
            inner.topics.level(resource, &value)
        };
        let demand = match demand {
            Demand::Value(payload) => level(&payload).map_or_else(
                |why| Demand::Safe(format!("it gives {payload:.64?}, and {why}")),
                Demand::Value,
            ),
            Demand::Keep => Demand::Keep,
            Demand::Safe(cause) => Demand::Safe(cause),
        };
        // The last device of this name may still be stopping.
        let Some(held) = inner.outputs.holds.get_mut(resource) else { return Ok(()) };
        if held.rule != rule {
            return Err(format!("{} holds it", holder_in_words(&held.rule)));
        }
        held.hold.handle_timeout(now_ms);
        held.hold.handle_demand(demand, now_ms.saturating_add(lease_ms));
        self.review_holds(inner);
        Ok(())
    }

    /// Gives an output back to its holder. `false`: it was not in hand.
    pub fn auto(&self, resource: &str) -> Result<bool, String> {
        let inner = &mut *self.inner.lock();
        let held = inner.outputs.holds.get_mut(resource);
        let held =
            held.ok_or_else(|| format!("no rule or actor holds {}/{resource}", self.config.name))?;
        let was_in_hand = held.hold.handle_auto();
        self.review_holds(inner);
        Ok(was_in_hand)
    }

    /// Asks for the safe value of each held output, because the device is about to stop.
    pub fn end_holds(&self) {
        let inner = &mut *self.inner.lock();
        inner.is_ending = true;
        inner.outputs.holds.values_mut().for_each(|held| held.hold.handle_release());
        self.review_holds(inner);
    }

    /// The held outputs that have not reached their safe value after [`Self::end_holds`].
    pub fn unsafe_outputs(&self) -> Vec<String> {
        let inner = self.inner.lock();
        let now_ms = self.context.now_ms();
        let open = inner.outputs.holds.iter().filter(|(_, held)| !held.hold.has_ended(now_ms));
        open.map(|(resource, _)| resource.clone()).collect()
    }

    pub(super) fn begin_hold(
        &self,
        inner: &mut Inner,
        resource: &str,
        (rule, insists): (&str, bool),
        memory: Memory<Value>,
    ) -> Result<(), String> {
        let safe = inner.topics.safe_value(resource)?;
        let terms = Terms { safe, insists: insists || inner.topics.is_pin(resource) };
        let mut hold = Hold::new(terms, memory, self.context.now_ms());
        hold.handle_reading(inner.topics.current(resource).cloned());
        let held = Held { rule: rule.to_owned(), insists, hold, logged: None };
        inner.outputs.holds.insert(resource.to_owned(), held);
        inner.outputs.forget_command(resource);
        Ok(())
    }

    /// Begins and releases holds as the rules and actors of the node have them. Before the rules are read, the stored holds stay.
    pub(super) fn follow_holders(&self, inner: &mut Inner) {
        if !inner.outputs.is_open() || inner.is_ending {
            return;
        }
        let (holders, is_complete) = {
            let all = self.context.holders.lock();
            (all.of_device(&self.config.name), all.is_complete())
        };
        let now_ms = self.context.now_ms();
        for (resource, holder) in &holders {
            if !inner.outputs.holds.contains_key(resource) {
                let memory = Memory { hand: None, running: None };
                // The rule gets the error with each evaluation.
                _ = self.begin_hold(inner, resource, (&holder.rule, holder.insists), memory);
            }
        }
        for (resource, held) in &mut inner.outputs.holds {
            let Some(holder) = holders.get(resource) else {
                if is_complete {
                    held.hold.handle_release();
                }
                continue;
            };
            held.rule.clone_from(&holder.rule);
            held.insists = holder.insists;
            held.hold.handle_holder(holder.insists || inner.topics.is_pin(resource), now_ms);
            if !holder.is_enabled {
                held.hold.handle_demand(Demand::Safe("the rule is disabled".to_owned()), now_ms);
            }
        }
        inner.outputs.holds.retain(|_, held| !held.hold.has_ended(now_ms));
    }

    /// Follows the time, and wakes the driver for a write.
    pub(super) fn review_holds(&self, inner: &mut Inner) {
        let now_ms = self.context.now_ms();
        let mut is_due = false;
        for (resource, held) in &mut inner.outputs.holds {
            held.hold.handle_timeout(now_ms);
            if inner.topics.current(resource).is_none() {
                held.hold.handle_reading(None);
            }
            held.hold.adopt_shown();
            is_due |= held.hold.due_write(now_ms).is_some();
            self.log_trouble(resource, held, now_ms);
        }
        if inner.outputs.holds.values().any(|held| held.hold.hand().is_none()) {
            self.hurry(inner);
        }
        if is_due {
            inner.wake();
        }
        self.store_outputs(inner);
    }

    pub(super) fn show_holds(&self, inner: &mut Inner, readings: &Readings) {
        let now_ms = self.context.now_ms();
        let mut is_due = false;
        for (resource, value) in &readings.0 {
            if let Some(held) = inner.outputs.holds.get_mut(resource) {
                held.hold.handle_reading(Some(value.clone()));
                is_due |= held.hold.due_write(now_ms).is_some();
            }
        }
        if is_due {
            inner.wake();
        }
    }

    /// The next write of a hold. Safe values go first.
    pub(super) fn take_hold_write(&self, inner: &mut Inner) -> Option<Command> {
        let now_ms = self.context.now_ms();
        let holds = &mut inner.outputs.holds;
        holds.values_mut().for_each(|held| held.hold.handle_timeout(now_ms));
        let urgency = |held: &Held| held.hold.due_write(now_ms).map(|it| held.hold.is_safe(it));
        let due = holds.iter_mut().filter(|(_, held)| urgency(held).is_some());
        let (resource, held) = due.max_by_key(|(_, held)| urgency(held))?;
        let value = held.hold.poll_write(now_ms)?;
        let order = Order::new(resource, value.to_string().as_bytes(), Sender::Hold);
        inner.outcomes.forget_failure(&order.resource);
        // After a crash, the row must show that the unit may run.
        self.store_outputs(inner);
        inner.wake();
        Some(Command { order, value, expires_ms: now_ms + WRITE_EXPIRY_MS, is_of_set: false })
    }

    /// The reason why a command may not go to a held output.
    pub(super) fn check_holder(inner: &Inner, order: &Order, value: &Value) -> Result<(), String> {
        let resource = &order.resource;
        let Some(Held { rule, .. }) = inner.outputs.holds.get(resource) else { return Ok(()) };
        let holder = holder_in_words(rule);
        match order.sender {
            Sender::Rule(_) | Sender::Start => Err(format!("{holder} holds {resource}")),
            _ => inner.topics.level(resource, value).map(drop).map_err(|why| {
                format!("{holder} holds {resource}, so it takes only lasting values: {why}")
            }),
        }
    }

    /// A client's command has been admitted, and the node leaves the output to that client.
    pub(super) fn note_hand(&self, inner: &mut Inner, resource: &str, value: &Value) {
        if let Some(held) = inner.outputs.holds.get_mut(resource) {
            let level = inner.topics.level(resource, value);
            held.hold.handle_hand(BY_CLIENT.to_owned(), level.as_ref().unwrap_or(value));
            self.review_holds(inner);
        }
    }

    pub(super) fn output_states(&self, inner: &Inner) -> Vec<OutputStatus> {
        let now_ms = self.context.now_ms();
        let of_hold = |(resource, held): (&String, &Held)| {
            let trouble = held.hold.trouble(now_ms);
            OutputStatus {
                resource: resource.clone(),
                holder: Some(held.rule.clone()),
                wanted: held.hold.target().cloned(),
                hand: held.hold.hand().map(|hand| hand.cause.clone()),
                is_failure: trouble.as_ref().is_some_and(is_failure),
                problem: trouble.map(|trouble| describe(&trouble, held)),
            }
        };
        let mut all: Vec<_> = inner.outputs.holds.iter().map(of_hold).collect();
        for (resource, text, is_failure) in inner.outcomes.failures(now_ms) {
            let place = all.iter().position(|one| one.resource == resource).unwrap_or_else(|| {
                all.push(OutputStatus { resource: resource.to_owned(), ..OutputStatus::default() });
                all.len() - 1
            });
            let earlier = all[place].problem.take().map_or_default(|problem| problem + "; ");
            all[place].problem = Some(earlier + text);
            all[place].is_failure |= is_failure;
        }
        all
    }

    fn log_trouble(&self, resource: &str, held: &mut Held, now_ms: u64) {
        let trouble = held.hold.trouble(now_ms);
        let kind = trouble.as_ref().map(|trouble| match trouble {
            Trouble::Hand(_) => "hand",
            Trouble::Unconfirmed(_) => "unconfirmed",
            Trouble::Fallen(_) => "fallen",
            Trouble::Overruled => "overruled",
            Trouble::Unread => "unread",
        });
        if kind == held.logged {
            return;
        }
        let output = format!("{}/{resource}", self.config.name);
        if let Some(trouble) = &trouble {
            self.context.counters.hold_troubles.fetch_add(1, Relaxed);
            warn!("output {output} {}", describe(trouble, held));
        } else {
            info!("output {output} follows {} again", holder_in_words(&held.rule));
        }
        held.logged = kind;
    }
}

/// A person who has taken an output needs no alarm about that.
fn is_failure(trouble: &Trouble<'_, Value>) -> bool {
    !matches!(trouble, Trouble::Hand(hand) if hand.is_chosen())
}

fn describe(trouble: &Trouble<'_, Value>, held: &Held) -> String {
    let holder = holder_in_words(&held.rule);
    let target = held.hold.target();
    match trouble {
        Trouble::Hand(hand) => {
            let wants = target.map_or_else(|| "holds it".to_owned(), |it| format!("wants {it}"));
            format!("is in hand, because {}; {holder} {wants}", hand.cause)
        }
        Trouble::Unconfirmed(value) => format!("has not confirmed {value} for {holder}"),
        Trouble::Fallen(cause) => match target {
            Some(safe) => format!("has its safe value {safe} in place of {holder}: {cause}"),
            None => format!("keeps its value without {holder}: {cause}"),
        },
        Trouble::Overruled => {
            format!("was started at the unit, and has got its safe value again for {holder}")
        }
        Trouble::Unread => format!("has no reading, so {holder} cannot set it"),
    }
}
