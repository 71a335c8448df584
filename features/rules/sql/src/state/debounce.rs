//! The wait of `debounce`. It adds up the observed time between events, so no setting of the clock ends it.

use std::time::Duration;

use minicbor::{Decode, Encode};
use outpost_model::node_time::{Observed, Stamp, whole_ms};
use outpost_model::{MessageId, NodeId, Time};

use super::planning::Program;
use super::row::{Kept, Key, Memories, Row};
use super::series::Series;
use super::table::State;
use crate::Value;

/// The place of an event on the clocks that measure durations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Moment {
    #[n(0)]
    pub stamp: Stamp,
    /// `None` for the message of another node, which has only an age here.
    #[n(1)]
    pub observed: Option<Observed>,
    /// The id of such a message at its own node.
    #[cbor(skip)]
    pub origin: Option<MessageId>,
}

/// A condition that holds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    held: Duration,
    last: Moment,
    /// `debounce` has been true since the condition began to hold.
    was_over: bool,
}

impl Moment {
    /// The moment of an event that lies so long before a time of this node.
    pub(super) fn before(time: Time, by: Duration) -> Self {
        Self { stamp: time.stamp - by, observed: Some(time.observed - by), origin: None }
    }

    fn unobserved_since(self, earlier: Self) -> Duration {
        let observed = self.observed.zip(earlier.observed).map(|(now, before)| now - before);
        observed.map_or_default(|observed| (self.stamp - earlier.stamp).saturating_sub(observed))
    }

    pub(super) fn after(self, by: Duration) -> Self {
        Self { stamp: self.stamp + by, observed: self.observed.map(|it| it + by), ..self }
    }
}

impl Wait {
    /// Takes an event. `None`: the event lacks the values of the condition, which then stays as it is.
    pub fn advance(memory: &mut Vec<Kept>, condition: Option<bool>, at: Moment, date_ms: u64) {
        let earlier = Self::read(memory);
        let was_over = earlier.is_some_and(|wait| wait.was_over);
        let held = earlier.map(|wait| wait.held_at(at));
        let held = held.or_else(|| held_by_earlier_release(memory, date_ms));
        let held = match condition {
            Some(true) => Some(held.unwrap_or_default()),
            Some(false) => None,
            None => held,
        };
        *memory = held.map_or_default(|held| Self { held, last: at, was_over }.numbers());
    }

    /// Starts from zero if a held value has ended. It was known until `known_ms`, which is 0 after a restart. A freeze pauses
    /// the wait for a heartbeat too.
    pub fn end_with_value(memory: &mut Vec<Kept>, at: Moment, (known_ms, now_ms): (u64, u64)) {
        let wait = Self::read(memory);
        let frozen = wait.map_or_default(|wait| at.unobserved_since(wait.last));
        match wait {
            Some(wait) if known_ms == 0 => {
                *memory = Self { held: Duration::ZERO, last: at, ..wait }.numbers();
            }
            _ if known_ms.saturating_add(whole_ms(frozen)) < now_ms => memory.clear(),
            _ => {}
        }
    }

    /// Drops the held time from before a gap that ended so long ago.
    pub fn shorten_to(memory: &mut Vec<Kept>, held: Duration) {
        if let Some(wait) = Self::read(memory).filter(|wait| wait.held > held) {
            *memory = Self { held, ..wait }.numbers();
        }
    }

    pub fn is_over(memory: &[Kept], hold: Duration) -> bool {
        Self::rest(memory, hold).is_some_and(|rest| rest.is_zero())
    }

    /// The value of `debounce`. It is unknown while a wait that was over runs again after a restart. `false` would make
    /// `changed` act twice in one episode.
    pub fn conclude(memory: &mut Vec<Kept>, is_over: bool) -> Option<bool> {
        let Some(wait) = Self::read(memory) else { return Some(false) };
        if is_over && !wait.was_over {
            *memory = Self { was_over: true, ..wait }.numbers();
        }
        (is_over || !wait.was_over).then_some(is_over)
    }

    /// The time that is missing after the last event. `None`: the condition does not hold.
    pub fn rest(memory: &[Kept], hold: Duration) -> Option<Duration> {
        Self::read(memory).map(|wait| hold.saturating_sub(wait.held))
    }

    /// An event that comes out of order takes its time back, so that no time counts twice.
    fn held_at(self, at: Moment) -> Duration {
        let last = self.last;
        let (passed, back) = match (last.observed.zip(at.observed), last.origin.zip(at.origin)) {
            (Some((before, now)), _) => (now - before, before - now),
            // The other node has observed an unknown part of this time.
            (_, Some((before, now))) if now.is_after_restart(before) => return self.held,
            _ => (at.stamp - last.stamp, last.stamp - at.stamp),
        };
        self.held.saturating_add(passed).saturating_sub(back)
    }

    fn read(memory: &[Kept]) -> Option<Self> {
        let kept: &[Kept; 6] = memory.try_into().ok()?;
        let [held_ms, stamp_ms, observed_ms, node, seq, was_over] =
            kept.each_ref().map(|kept| match kept.0 {
                Value::Int(int) => i64::try_from(int).ok().map(i64::cast_unsigned),
                _ => None,
            });
        let last = Moment {
            stamp: Stamp::from_ms(stamp_ms?),
            observed: observed_ms.map(Observed::from_ms),
            origin: node.zip(seq).map(|(node, seq)| MessageId { node: NodeId(node), seq }),
        };
        Some(Self { held: Duration::from_millis(held_ms?), last, was_over: was_over.is_some() })
    }

    fn numbers(self) -> Vec<Kept> {
        let Moment { stamp, observed, origin } = self.last;
        let numbers = [
            Some(whole_ms(self.held)),
            Some(stamp.ms()),
            observed.map(Observed::ms),
            origin.map(|id| id.node.0),
            origin.map(|id| id.seq),
            self.was_over.then_some(1),
        ];
        let kept = |number: u64| Value::Int(number.cast_signed().into());
        numbers.map(|number| Kept(number.map_or(Value::Undefined, kept))).into()
    }
}

impl Program {
    /// Each wait starts from zero, because the rule misses the messages that could end it.
    pub(super) fn end_waits(&self, state: &mut State) {
        self.forget(state, |function| matches!(function, Series::Debounce { .. }));
    }

    pub(crate) fn forget_changes(&self, state: &mut State) {
        self.forget(state, |function| function == Series::Changed);
    }

    fn forget(&self, state: &mut State, is_meant: fn(Series) -> bool) {
        let of_windows = self.grouping.iter().flat_map(|grouping| &grouping.series);
        let calls = self.series.iter().chain(of_windows);
        let slots: Vec<_> = calls.filter(|it| is_meant(it.function)).map(|it| it.slot).collect();
        if slots.is_empty() {
            return;
        }
        for key in state.keys(Key::series()) {
            let read = state.get(key).and_then(|row| minicbor::decode::<Memories>(&row).ok());
            let Some(mut memories) = read else { continue };
            let count = memories.len();
            memories.retain(|slot, _| !slots.contains(slot));
            if memories.len() < count {
                state.write(
                    self,
                    vec![(key, (!memories.is_empty()).then(|| Row::new(&memories, None)))],
                );
            }
        }
    }
}

/// Releases up to 0.3 have stored the date at which the condition began to hold.
fn held_by_earlier_release(memory: &[Kept], date_ms: u64) -> Option<Duration> {
    let [since] = memory else { return None };
    Some(Duration::from_millis(date_ms.saturating_sub(since.0.to_f64()? as u64)))
}
