//! The row of a group. Windows that overlap share its panes, so a message is added once.

use minicbor::{Decode, Encode};

use super::aggregate::Total;
use super::planning::Grouping;
use super::row::{Kept, Row};
use super::window::{Extent, LATEST_MS};
use crate::Value;

#[derive(Debug, Default, Encode, Decode)]
pub(super) struct Group {
    /// Of the last message, like `client_id` and `carried`.
    #[n(0)]
    pub topic: String,
    #[n(1)]
    pub client_id: String,
    #[n(2)]
    pub carried: Vec<Kept>,
    /// Oldest first.
    #[n(3)]
    pub panes: Vec<Pane>,
    /// The end of the group's last hopping window.
    #[n(4)]
    pub closed_ms: u64,
}

/// Consecutive messages that belong to the same windows.
#[derive(Debug, Encode, Decode)]
pub(super) struct Pane {
    #[n(0)]
    pub first_ms: u64,
    #[n(1)]
    pub last_ms: u64,
    #[n(2)]
    pub messages: u64,
    /// One for each aggregate of the rule.
    #[n(3)]
    pub totals: Vec<Total>,
}

/// A complete window.
pub(super) struct Summary {
    pub start_ms: u64,
    pub end_ms: u64,
    /// One for each aggregate of the rule.
    pub results: Vec<Value<'static>>,
}

impl Group {
    pub fn messages(&self) -> u64 {
        self.panes.iter().fold(0, |sum, pane| sum.saturating_add(pane.messages))
    }
}

impl Grouping {
    /// Reads a group, if it has the shape that this rule gives it.
    pub(super) fn decode(&self, bytes: &[u8]) -> Option<Group> {
        let group: Group = minicbor::decode(bytes).ok()?;
        let fits = |pane: &Pane| {
            pane.totals.len() == self.aggregates.len()
                && pane.first_ms.max(pane.last_ms) <= LATEST_MS
        };
        let is_sound = group.carried.len() == self.carried.len()
            && group.closed_ms <= 2 * LATEST_MS
            && !group.panes.is_empty()
            && group.panes.iter().all(fits);
        is_sound.then_some(group)
    }

    /// A group without messages has no row.
    pub(super) fn encode(&self, group: &Group) -> Option<Row> {
        (!group.panes.is_empty()).then(|| Row::new(group, self.window.due_ms(group)))
    }

    /// Adds the totals of one message.
    pub(super) fn add(&self, group: &mut Group, totals: Vec<Total>, time_ms: u64) {
        match group.panes.last_mut() {
            Some(pane) if self.window.continues(pane, time_ms) => {
                pane.last_ms = time_ms;
                pane.messages = pane.messages.saturating_add(1);
                self.merge(&mut pane.totals, &totals);
            }
            _ => {
                group.panes.push(Pane { first_ms: time_ms, last_ms: time_ms, messages: 1, totals })
            }
        }
    }

    /// Sums up a window, and drops the panes that no later window needs.
    pub(super) fn close(&self, group: &mut Group, extent: Extent) -> Summary {
        let mut totals = vec![Total::default(); self.aggregates.len()];
        group.panes[..extent.panes].iter().for_each(|pane| self.merge(&mut totals, &pane.totals));
        self.window.advance(group, extent);
        let calls = self.aggregates.iter().zip(totals);
        let results = calls.map(|(call, total)| call.function.result(total)).collect();
        Summary { start_ms: extent.start_ms, end_ms: extent.end_ms, results }
    }

    fn merge(&self, totals: &mut [Total], later: &[Total]) {
        for ((call, total), later) in self.aggregates.iter().zip(totals).zip(later) {
            call.function.merge(total, later);
        }
    }
}
