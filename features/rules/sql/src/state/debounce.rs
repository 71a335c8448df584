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
}

impl Moment {
    /// The moment of an event that lies so long before a time of this node.
    pub(super) fn before(time: Time, by: Duration) -> Self {
        Self { stamp: time.stamp - by, observed: Some(time.observed - by), origin: None }
    }

    pub(super) fn after(self, by: Duration) -> Self {
        Self { stamp: self.stamp + by, observed: self.observed.map(|it| it + by), ..self }
    }
}

impl Wait {
    /// Takes an event. `None`: the event lacks the values of the condition, which then stays as it is.
    pub fn advance(memory: &mut Vec<Kept>, condition: Option<bool>, at: Moment, date_ms: u64) {
        let held = Self::read(memory).map(|wait| wait.held_at(at));
        let held = held.or_else(|| held_by_earlier_release(memory, date_ms));
        let held = match condition {
            Some(true) => Some(held.unwrap_or_default()),
            Some(false) => None,
            None => held,
        };
        *memory = held.map_or_default(|held| Self { held, last: at }.numbers());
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
        let kept: &[Kept; 5] = memory.try_into().ok()?;
        let [held_ms, stamp_ms, observed_ms, node, seq] =
            kept.each_ref().map(|kept| match kept.0 {
                Value::Int(int) => i64::try_from(int).ok().map(i64::cast_unsigned),
                _ => None,
            });
        let last = Moment {
            stamp: Stamp::from_ms(stamp_ms?),
            observed: observed_ms.map(Observed::from_ms),
            origin: node.zip(seq).map(|(node, seq)| MessageId { node: NodeId(node), seq }),
        };
        Some(Self { held: Duration::from_millis(held_ms?), last })
    }

    fn numbers(self) -> Vec<Kept> {
        let Moment { stamp, observed, origin } = self.last;
        let numbers = [
            Some(whole_ms(self.held)),
            Some(stamp.ms()),
            observed.map(Observed::ms),
            origin.map(|id| id.node.0),
            origin.map(|id| id.seq),
        ];
        let kept = |number: u64| Value::Int(number.cast_signed().into());
        numbers.map(|number| Kept(number.map_or(Value::Undefined, kept))).into()
    }
}

impl Program {
    /// Each wait starts from zero, because the rule misses the messages that could end it.
    pub(super) fn end_waits(&self, state: &mut State) {
        let of_windows = self.grouping.iter().flat_map(|grouping| &grouping.series);
        let calls = self.series.iter().chain(of_windows);
        let waits = calls.filter(|call| matches!(call.function, Series::Debounce { .. }));
        let slots: Vec<_> = waits.map(|call| call.slot).collect();
        for key in state.keys(Key::series()) {
            let read = |row| minicbor::decode::<Memories>(row).ok();
            let Some(mut memories) = state.get(key).and_then(read) else { continue };
            let count = memories.len();
            memories.retain(|slot, _| !slots.contains(slot));
            if memories.len() < count {
                state.write(vec![(key, (!memories.is_empty()).then(|| Row::new(&memories, None)))]);
            }
        }
    }
}

/// Releases up to 0.3 have stored the date at which the condition began to hold.
fn held_by_earlier_release(memory: &[Kept], date_ms: u64) -> Option<Duration> {
    let [since] = memory else { return None };
    Some(Duration::from_millis(date_ms.saturating_sub(since.0.to_f64()? as u64)))
}
