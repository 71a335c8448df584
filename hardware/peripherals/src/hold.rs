//! An output that a rule holds: the next value to write, and the moment at which the node must leave the output to a person.
//!
//! ```text
//!  demands ─▶ lease ─▶ target ─▶ poll_write ─▶ the write's outcome ─▶ readings ─▶ confirmed
//!                                                                        └─▶ hand, until handle_auto
//! ```
//! The node insists only on the safe value. A unit that leaves another value may have been stopped by a person, so the node does
//! not start it again. In hand, the node still stops a unit that no person has set to run.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::plant::Demand;

/// Further writes of a held value other than the safe one, while the unit shows its old value. The output is then in hand.
pub const HOLD_RETRIES_MAX: u8 = 3;

/// The time in which a holder must give its first value, after a start of the node, the device or the hold. Lower: a running
/// machine stops for a moment at each start; higher: it runs without control for longer.
pub const FIRST_DEMAND_MS_MAX: u64 = 5_000;

/// Readings in which a unit may still show its old value, after it has answered a write.
const SETTLING_READINGS: u8 = 3;

/// The least time between two writes of a value on which the node insists.
const REPEAT_MS: u64 = 1_000;

/// A write without a confirmation is a problem after this time, which covers one lost frame.
const UNCONFIRMED_MS: u64 = 3_000;

/// The wait for the read after an answered write, which a busy line delays.
const READ_BACK_MS: u64 = 15_000;

/// The time for which a start at the unit that the node has undone is a problem.
const OVERRULED_MS: u64 = 300_000;

#[derive(Debug, Clone, PartialEq)]
pub struct Terms<V> {
    /// `None`: the output keeps its value when the holder fails.
    pub safe: Option<V>,
    /// Each value is written again when the output leaves it.
    pub insists: bool,
}

/// A value that was written, and the reading that stands for it at the resolution of the unit.
#[derive(Debug, Clone, PartialEq)]
pub struct Level<V> {
    pub value: V,
    pub reading: V,
}

/// The part of a hold that outlasts a restart.
#[derive(Debug, Clone, PartialEq)]
pub struct Memory<V> {
    pub hand: Option<Hand>,
    /// The value other than the safe one at which the unit may run.
    pub running: Option<Level<V>>,
}

/// The reason why the node leaves an output alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hand {
    pub cause: String,
    pub kind: HandKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandKind {
    /// A client has written a value other than the safe one.
    Set,
    /// A client has written the safe value, and the unit has not shown it yet.
    Stopping,
    Stopped,
    /// The unit has left its value by itself.
    Unit,
    /// The node's own write has had another effect than expected.
    OwnWrite,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble<'a, V> {
    Hand(&'a Hand),
    /// The unit has not shown this value.
    Unconfirmed(&'a V),
    /// The holder gives no value, for this reason.
    Fallen(&'a str),
    /// The unit has left its safe value lately, and the node has written that value again.
    Overruled,
    /// The output has no reading, so the node writes only its safe value.
    Unread,
}

#[derive(Debug)]
pub struct Hold<V> {
    terms: Terms<V>,
    lease: Lease,
    /// The holder's last value. `None`: the safe one.
    kept: Option<V>,
    hand: Option<Hand>,
    /// The newest reading, while it is good.
    shown: Option<V>,
    /// The value that the unit has last shown for a target.
    confirmed: Option<Level<V>>,
    write: Option<Write<V>>,
    began_ms: u64,
    /// The time of the last [`Self::handle_timeout`].
    now_ms: u64,
    overruled_until_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Lease {
    /// The holder has given no value yet, perhaps for this reason.
    Awaited(Option<String>),
    Running {
        until_ms: u64,
    },
    Ended(String),
    Released,
}

#[derive(Debug)]
struct Write<V> {
    level: Level<V>,
    /// The reading before the first try.
    before: Option<V>,
    retries: u8,
    first_ms: u64,
    sent_ms: u64,
    stage: Stage,
    /// Readings with another value since the outcome.
    readings: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sent,
    Answered,
    Missed,
}

impl<V: Clone + PartialEq + Display> Hold<V> {
    pub fn new(terms: Terms<V>, memory: Memory<V>, now_ms: u64) -> Self {
        Self {
            terms,
            lease: Lease::Awaited(None),
            kept: None,
            hand: memory.hand,
            shown: None,
            confirmed: memory.running,
            write: None,
            began_ms: now_ms,
            now_ms,
            overruled_until_ms: 0,
        }
    }

    /// A holder has taken the output, or has changed. `insists` is its term.
    pub fn handle_holder(&mut self, insists: bool, now_ms: u64) {
        self.terms.insists = insists;
        if self.lease == Lease::Released {
            self.lease = Lease::Awaited(None);
            self.began_ms = now_ms;
        }
    }

    pub fn handle_demand(&mut self, demand: Demand<V>, until_ms: u64) {
        match (demand, &mut self.lease) {
            (_, Lease::Released) => {}
            // The inputs may not have been read yet.
            (Demand::Safe(cause), Lease::Awaited(known)) => *known = Some(cause),
            (Demand::Safe(cause), _) => self.end_lease(cause),
            (Demand::Keep, lease) => *lease = Lease::Running { until_ms },
            (Demand::Value(value), lease) => {
                *lease = Lease::Running { until_ms };
                self.kept = Some(value);
            }
        }
    }

    /// Call this before each other call that follows a pause.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        const NO_VALUE: &str = "it has given no value in time";
        self.now_ms = now_ms;
        match &mut self.lease {
            Lease::Awaited(cause) if now_ms >= self.began_ms + FIRST_DEMAND_MS_MAX => {
                let cause = cause.take().unwrap_or_else(|| NO_VALUE.to_owned());
                self.end_lease(cause);
            }
            Lease::Running { until_ms } if now_ms >= *until_ms => {
                self.end_lease(NO_VALUE.to_owned())
            }
            _ => {}
        }
    }

    /// The holder is gone for good, or the node stops.
    pub fn handle_release(&mut self) {
        self.lease = Lease::Released;
        self.kept = None;
    }

    /// A client writes the output.
    pub fn handle_hand(&mut self, cause: String, value: &V) {
        let kind = if self.is_safe(value) { HandKind::Stopping } else { HandKind::Set };
        self.give_up(Hand { cause, kind });
    }

    /// A person gives the output back. `false`: it was not in hand.
    pub fn handle_auto(&mut self) -> bool {
        let was_in_hand = self.hand.take().is_some();
        self.adopt_shown();
        was_in_hand
    }

    /// `None`: the output has no good reading now.
    pub fn handle_reading(&mut self, reading: Option<V>) {
        self.shown.clone_from(&reading);
        let Some(reading) = reading else { return };
        let hand = match self.write.take() {
            Some(write) => self.read_back(write, &reading),
            None => self.check_confirmed(&reading),
        };
        let is_safe = self.is_safe(&reading);
        let is_target = self.target() == Some(&reading);
        match (&mut self.hand, hand) {
            (None, Some(hand)) => self.give_up(hand),
            (Some(Hand { kind: kind @ HandKind::Stopping, .. }), _) if is_safe => {
                *kind = HandKind::Stopped;
                self.write = None;
                self.confirmed = None;
            }
            // The unit was only slow.
            (Some(Hand { kind: HandKind::OwnWrite, .. }), _) if is_target && !is_safe => {
                self.handle_auto();
            }
            _ => {}
        }
    }

    /// The unit has answered the write. `expected` is the reading that would confirm it.
    pub fn handle_answered(&mut self, expected: Option<V>) {
        if let Some(write) = self.write.as_mut().filter(|write| write.stage == Stage::Sent) {
            write.stage = Stage::Answered;
            expected.into_iter().for_each(|reading| write.level.reading = reading);
        }
    }

    /// The write was refused, or has had no answer.
    pub fn handle_missed(&mut self) {
        if let Some(write) = self.write.as_mut().filter(|write| write.stage == Stage::Sent) {
            write.stage = Stage::Missed;
        }
    }

    /// The value that [`Self::poll_write`] would give.
    pub fn due_write(&self, now_ms: u64) -> Option<&V> {
        let target = self.target()?;
        let is_safe = self.is_safe(target);
        if self.hand.as_ref().is_some_and(|hand| !(is_safe && hand.permits_stop())) {
            return None;
        }
        let Some(write) = &self.write else {
            let is_confirmed = self.confirmed.as_ref().is_some_and(|it| it.value == *target);
            // A unit that has never answered is not known to run.
            let is_known = self.shown.is_some() || (is_safe && self.confirmed.is_some());
            return (!is_confirmed && is_known && self.shown.as_ref() != Some(target))
                .then_some(target);
        };
        let is_same = write.level.value == *target;
        let is_read = write.readings > 0 && self.shown.is_some();
        let is_due = match write.stage {
            Stage::Sent => false,
            _ if is_safe && !is_same => true,
            _ if is_safe => now_ms >= write.sent_ms + write.patience_ms(REPEAT_MS),
            _ if self.is_insisted(&write.level.value) => {
                is_read && (!is_same || now_ms >= write.sent_ms + REPEAT_MS)
            }
            Stage::Answered => false,
            Stage::Missed => is_read,
        };
        is_due.then_some(target)
    }

    /// The value to write now. [`Self::handle_answered`] or [`Self::handle_missed`] must follow.
    pub fn poll_write(&mut self, now_ms: u64) -> Option<V> {
        self.adopt_shown();
        let value = self.due_write(now_ms)?.clone();
        let earlier = self.write.take().filter(|write| write.level.value == value);
        self.write = Some(Write {
            level: Level { value: value.clone(), reading: value.clone() },
            before: self.shown.clone(),
            retries: earlier.as_ref().map_or(0, |write| write.retries.saturating_add(1)),
            first_ms: earlier.map_or(now_ms, |write| write.first_ms),
            sent_ms: now_ms,
            stage: Stage::Sent,
            readings: 0,
        });
        Some(value)
    }

    /// Takes an output that already shows the target for confirmed, so that a later stop by hand is seen.
    pub fn adopt_shown(&mut self) {
        let is_new = |target: &&V| self.confirmed.as_ref().is_none_or(|it| it.value != **target);
        let shown = self.target().filter(is_new).filter(|it| self.shown.as_ref() == Some(it));
        if let Some(value) = shown.filter(|_| self.write.is_none() && self.hand.is_none()) {
            self.confirmed = Some(Level { value: value.clone(), reading: value.clone() });
        }
    }

    /// The value that the output should have. `None`: the present one.
    pub fn target(&self) -> Option<&V> {
        match self.lease {
            Lease::Awaited(_) => None,
            _ => self.kept.as_ref().or(self.terms.safe.as_ref()),
        }
    }

    pub fn is_safe(&self, value: &V) -> bool {
        self.terms.safe.as_ref() == Some(value)
    }

    pub fn hand(&self) -> Option<&Hand> {
        self.hand.as_ref()
    }

    pub fn is_released(&self) -> bool {
        self.lease == Lease::Released
    }

    /// Whether a released output has reached its safe value, or the node has nothing more to write.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        let is_idle = self.write.is_none() && self.due_write(now_ms).is_none();
        self.is_released() && (is_idle || self.terms.safe.is_none())
    }

    pub fn trouble(&self, now_ms: u64) -> Option<Trouble<'_, V>> {
        let late = self.write.as_ref().filter(|write| {
            let wait_ms =
                if write.retries > 0 { UNCONFIRMED_MS } else { write.patience_ms(UNCONFIRMED_MS) };
            now_ms >= write.first_ms + wait_ms
        });
        let is_unread = self.shown.is_none() && now_ms >= self.began_ms + FIRST_DEMAND_MS_MAX;
        match (&self.hand, late, &self.lease) {
            (Some(hand), ..) => Some(Trouble::Hand(hand)),
            (_, Some(write), _) => Some(Trouble::Unconfirmed(&write.level.value)),
            (.., Lease::Ended(cause)) => Some(Trouble::Fallen(cause)),
            _ if now_ms < self.overruled_until_ms => Some(Trouble::Overruled),
            _ => is_unread.then_some(Trouble::Unread),
        }
    }

    pub fn memory(&self) -> Memory<V> {
        let levels = self.write.iter().map(|write| &write.level).chain(&self.confirmed);
        let running = levels.into_iter().find(|level| !self.is_insisted(&level.value));
        Memory { hand: self.hand.clone(), running: running.cloned() }
    }

    fn end_lease(&mut self, cause: String) {
        self.lease = Lease::Ended(cause);
        self.kept = None;
    }

    fn give_up(&mut self, hand: Hand) {
        self.hand = Some(hand);
        self.write = None;
        self.confirmed = None;
    }

    fn is_insisted(&self, value: &V) -> bool {
        self.terms.insists || self.is_safe(value)
    }

    /// Returns the reason for hand.
    fn read_back(&mut self, mut write: Write<V>, reading: &V) -> Option<Hand> {
        let value = write.level.value.clone();
        let is_shown = write.level.has(reading);
        if write.stage == Stage::Sent {
            self.write = Some(write);
            return if is_shown { None } else { self.check_confirmed(reading) };
        }
        if is_shown {
            self.confirmed = Some(Level { value, reading: reading.clone() });
            return None;
        }
        write.readings = write.readings.saturating_add(1);
        let cause = match write.stage {
            _ if self.is_insisted(&value) => None,
            _ if write.before.as_ref() != Some(reading) => {
                Some(format!("the unit shows {reading} after a write of {value}"))
            }
            Stage::Answered if write.readings >= SETTLING_READINGS => {
                Some(format!("the unit has answered a write of {value}, and still shows {reading}"))
            }
            Stage::Missed if write.retries >= HOLD_RETRIES_MAX => Some(format!(
                "the unit has taken none of {} writes of {value} (HOLD_RETRIES_MAX)",
                HOLD_RETRIES_MAX + 1
            )),
            _ => None,
        };
        self.write = Some(write);
        cause.map(|cause| Hand { cause, kind: HandKind::OwnWrite })
    }

    /// Returns the reason for hand.
    fn check_confirmed(&mut self, reading: &V) -> Option<Hand> {
        let left = self.confirmed.take_if(|level| !level.has(reading))?;
        let is_wanted = self.write.is_none() && self.target() == Some(&left.value);
        if is_wanted && self.is_safe(&left.value) && !self.terms.insists {
            self.overruled_until_ms = self.now_ms + OVERRULED_MS;
        }
        let cause = format!("the unit has changed from {} to {reading} by itself", left.reading);
        (!self.is_insisted(&left.value)).then_some(Hand { cause, kind: HandKind::Unit })
    }
}

impl Hand {
    /// A client has written the output, so a person knows of it.
    pub fn is_chosen(&self) -> bool {
        matches!(self.kind, HandKind::Set | HandKind::Stopping | HandKind::Stopped)
    }

    /// No person wants the unit to run, so the node may still write the safe value.
    fn permits_stop(&self) -> bool {
        matches!(self.kind, HandKind::Stopping | HandKind::OwnWrite)
    }
}

impl<V> Write<V> {
    /// `usual_ms`, unless the write has had no failure and its read is still to come.
    fn patience_ms(&self, usual_ms: u64) -> u64 {
        if self.stage != Stage::Missed && self.readings == 0 { READ_BACK_MS } else { usual_ms }
    }
}

impl<V: PartialEq> Level<V> {
    fn has(&self, reading: &V) -> bool {
        self.reading == *reading || self.value == *reading
    }
}

#[cfg(test)]
mod tests;
