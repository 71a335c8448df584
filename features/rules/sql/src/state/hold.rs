//! Held values. Their source publishes only changes, so each value counts until the next message on its topic.
//!
//! ```text
//!  message ─▶ Hold, one row for each topic ─┬▶ the open span in a group
//!                                           └▶ a repeat, when `debounce` has waited long enough
//! ```
//! A hold also ends with a withdrawal, when its device is offline or removed, after a missed heartbeat, and when the rule stops.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use outpost_model::node_time::whole_ms;

use super::planning::Program;
use super::row::{Key, Row};
use super::table::State;
use super::window::{DAY_MS, LATEST_MS};
use super::{Moment, Sources};
use crate::{Event, Host};

/// The date and the observed time of one event may differ by this much without a freeze.
const JITTER_MS: u64 = 1_000;

/// The kind of a value that holds until the next message on its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Held {
    /// The source reads the value at an interval, and publishes its changes.
    #[n(0)]
    Reading {
        #[n(0)]
        interval_ms: u64,
        /// The time after which a heartbeat is overdue, and the value unknown. `None`: the source has no heartbeat.
        #[n(1)]
        limit_ms: Option<u64>,
    },
    /// An update of a shadow. The fields that it lacks keep their values.
    #[n(1)]
    Shadow,
}

/// The reason why a rule has missed changes of held values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// The node was off. Shadows stay as they were, and other nodes keep their messages.
    Restart,
    /// The rule takes no messages at this node.
    Stop,
}

/// The last message on the topic of a held value.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Hold {
    #[n(0)]
    pub held: Held,
    #[n(1)]
    pub at_ms: u64,
    /// The value is unknown after this time.
    #[n(2)]
    pub until_ms: u64,
    #[n(3)]
    pub source: Option<u64>,
    /// The key of the group that has the value as an open span.
    #[n(4)]
    pub group: Option<[u8; 16]>,
    #[n(5)]
    pub repeat: Option<Repeat>,
    /// The topic, and the login that has published a reading. The removal of a device that they name ends the value.
    #[n(6)]
    pub names: Vec<String>,
}

/// A message that the rule evaluates again, because no new one would come while its value is steady.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Repeat {
    #[n(0)]
    pub due_ms: u64,
    #[n(1)]
    pub topic: String,
    #[n(2)]
    pub client_id: String,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub payload: Vec<u8>,
    #[n(4)]
    pub wired: Option<crate::Wired>,
    /// The same time as `due_ms`, unless the node has been frozen since. Missing in the rows of earlier releases.
    #[n(5)]
    pub moment: Option<Moment>,
}

impl Held {
    /// The time for which a held value counts like one message of a client.
    pub(super) fn step_ms(self) -> f64 {
        match self {
            Self::Reading { interval_ms, .. } => interval_ms.max(1) as f64,
            Self::Shadow => 1_000.0,
        }
    }

    pub(super) fn until_ms(self, at_ms: u64) -> u64 {
        match self {
            Self::Reading { limit_ms: Some(limit_ms), .. } => {
                at_ms.saturating_add(limit_ms).min(LATEST_MS)
            }
            _ => LATEST_MS,
        }
    }

    /// The time until which the value gives results for windows without a message. Only a message shows that a source still exists.
    pub(super) fn opens_until_ms(self, at_ms: u64) -> u64 {
        match self {
            Self::Reading { .. } => self.until_ms(at_ms).min(at_ms.saturating_add(DAY_MS)),
            Self::Shadow => 0,
        }
    }
}

impl Hold {
    /// The hold that a message begins.
    pub fn of(event: &Event<'_>, earlier: Option<&Self>, host: &dyn Host) -> Option<Self> {
        let held = event.held.filter(|_| !event.is_withdrawal())?;
        // A shadow keeps the values that a removed person has written.
        let login = event.username.filter(|_| held != Held::Shadow);
        let hold = Self {
            held,
            at_ms: event.wall_ms,
            until_ms: held.until_ms(event.wall_ms),
            source: event.source,
            group: earlier.and_then(|earlier| earlier.group),
            repeat: None,
            names: std::iter::once(event.topic).chain(login).map(str::to_owned).collect(),
        };
        // A message of a backlog may be older than the removal of its device.
        Some(Self { until_ms: hold.removed_ms(host).unwrap_or(hold.until_ms), ..hold })
    }

    /// The time of a removal that cuts the value short.
    fn removed_ms(&self, host: &dyn Host) -> Option<u64> {
        let removals = self.names.iter().filter_map(|names| host.passed_on_ms(names));
        removals.filter(|at_ms| (self.at_ms..self.until_ms).contains(at_ms)).min()
    }

    pub fn read(state: &State, key: Key) -> Option<Self> {
        minicbor::decode(&state.get(key)?).ok()
    }

    pub fn row(&self) -> Row {
        let due = self.repeat.as_ref().map(|repeat| (Some(self.sources()), repeat.due_ms));
        Row::new(self, due)
    }

    pub fn sources(&self) -> Sources {
        self.source.map_or(Sources::Local, Sources::Node)
    }
}

impl Program {
    /// Puts off a repeat that is due by its date, if a freeze has paused its wait. `false`: the repeat is due.
    pub(super) fn put_off_repeat(&self, state: &mut State, key: Key) -> bool {
        let Some(mut hold) = Hold::read(state, key) else { return false };
        let Some(repeat) = &mut hold.repeat else { return false };
        let Some(due) = repeat.moment.and_then(|moment| moment.observed) else { return false };
        let time = state.time(repeat.due_ms);
        // A wait that has ended within a freeze gets the date of the return, or its commands would have expired.
        let ahead_ms = time.date.unix_ms().saturating_add(whole_ms(due - time.observed));
        let due_ms = ahead_ms.saturating_sub(whole_ms(time.observed - due));
        if due_ms <= repeat.due_ms.saturating_add(JITTER_MS) {
            return false;
        }
        repeat.due_ms = due_ms;
        hold.repeat.take_if(|repeat| repeat.due_ms >= hold.until_ms);
        state.write(self, vec![(key, Some(hold.row()))]);
        true
    }

    /// Ends the values on the topics one level below `root`.
    pub(crate) fn end_device(&self, state: &mut State, root: &str, at_ms: u64) {
        for key in state.keys(Key::holds_below(root)) {
            self.end_hold(state, key, at_ms);
        }
    }

    /// Limits the values of removed devices to the time of their removal. The spans stay open, because older messages may
    /// still wait in the feed.
    pub(super) fn follow_removals(&self, state: &mut State, host: &dyn Host) {
        let version = host.removals_version();
        if std::mem::replace(&mut state.removals_version, version) == version {
            return;
        }
        for key in state.keys(Key::holds()) {
            let Some(mut hold) = Hold::read(state, key) else { continue };
            let Some(removed_ms) = hold.removed_ms(host) else { continue };
            let mut rows = Vec::new();
            if let Some((grouping, place)) = self.grouping.as_ref().zip(hold.group.map(Key))
                && let Some(mut group) = state.get(place).and_then(|row| grouping.decode(&row))
            {
                group.limit_span(key.topic_id(), removed_ms);
                grouping.drop_past_spans(&mut group, hold.at_ms);
                rows.push((place, grouping.encode(&group)));
            }
            hold.until_ms = removed_ms;
            hold.repeat.take_if(|repeat| repeat.due_ms >= removed_ms);
            rows.push((key, Some(hold.row())));
            state.write(self, rows);
        }
    }

    /// Ends each value at the last message from its node.
    pub(crate) fn end_holds(&self, state: &mut State, absence: Absence) {
        let is_missed = |hold: &Hold| {
            absence == Absence::Stop || hold.source.is_none() && hold.held != Held::Shadow
        };
        let keys = state.keys(Key::holds()).into_iter();
        let holds: Vec<_> = keys.filter_map(|key| Some((key, Hold::read(state, key)?))).collect();
        let mut newest_ms = BTreeMap::new();
        for (_, hold) in &holds {
            let known_ms = newest_ms.entry(hold.source).or_insert(0);
            *known_ms = hold.at_ms.max(*known_ms);
        }
        for (key, hold) in holds.iter().filter(|(_, hold)| is_missed(hold)) {
            self.end_hold(state, *key, newest_ms[&hold.source]);
            state.write(self, vec![(*key, None)]);
        }
        if absence == Absence::Stop {
            self.end_waits(state);
        }
    }

    /// A value that is newer than the end stays.
    pub(super) fn end_hold(&self, state: &mut State, key: Key, at_ms: u64) {
        let is_open = |hold: &Hold| (hold.at_ms..hold.until_ms).contains(&at_ms);
        let Some(mut hold) = Hold::read(state, key).filter(is_open) else { return };
        let mut rows = Vec::new();
        if let Some((grouping, place)) = self.grouping.as_ref().zip(hold.group.take().map(Key))
            && let Some(mut group) = state.get(place).and_then(|row| grouping.decode(&row))
        {
            grouping.end_span(&mut group, key.topic_id(), at_ms);
            rows.push((place, grouping.encode(&group)));
        }
        hold.until_ms = at_ms;
        hold.repeat = None;
        rows.push((key, Some(hold.row())));
        state.write(self, rows);
    }
}
