//! The row of a group. Windows that overlap share its panes, so a message is added once.

use minicbor::{Decode, Encode};
use outpost_model::Date;

use super::aggregate::{Aggregate, Total};
use super::planning::Grouping;
use super::row::{Due, Kept, Row};
use super::span::Span;
use super::window::{Extent, LATEST_MS};
use crate::limits::WAITING_PANES_MAX;
use crate::{Value, Wired};

/// The nodes from which the messages of a group have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Sources {
    /// Only messages without an [`Event::source`](crate::Event::source).
    #[n(0)]
    Local,
    #[n(1)]
    Node(#[n(0)] u64),
    #[n(2)]
    Several,
}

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
    /// Of the first message that has such a type.
    #[n(5)]
    pub wired: Option<Wired>,
    /// For windows without a message, if newer messages have come while they were waiting.
    #[n(6)]
    pub before: Option<Last>,
    /// Oldest first.
    #[cbor(n(7), skip_if = "Vec::is_empty")]
    pub spans: Vec<Span>,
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
    /// `None` is [`Sources::Local`].
    #[n(4)]
    pub sources: Option<Sources>,
    /// Only if newer messages have come while a window of this pane was waiting.
    #[n(5)]
    pub last: Option<Last>,
    /// A message had an uncertain time. `None` is false.
    #[n(6)]
    pub is_uncertain: Option<bool>,
}

/// The values that a window takes from its last message.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Last {
    #[n(0)]
    pub topic: String,
    #[n(1)]
    pub client_id: String,
    #[n(2)]
    pub carried: Vec<Kept>,
}

/// A complete window.
pub(super) struct Summary {
    pub start_ms: u64,
    pub end_ms: u64,
    /// One for each aggregate of the rule.
    pub results: Vec<Value<'static>>,
    pub last: Last,
}

impl Sources {
    fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Several }
    }
}

impl Pane {
    fn sources(&self) -> Sources {
        self.sources.unwrap_or(Sources::Local)
    }
}

impl Group {
    pub fn sources(&self) -> Sources {
        let held = self.spans.iter().map(|span| span.sources);
        self.panes
            .iter()
            .map(Pane::sources)
            .chain(held)
            .reduce(Sources::and)
            .unwrap_or(Sources::Local)
    }

    fn last(&self) -> Last {
        Last {
            topic: self.topic.clone(),
            client_id: self.client_id.clone(),
            carried: self.carried.clone(),
        }
    }

    fn is_empty(&self) -> bool {
        self.panes.is_empty() && self.spans.is_empty()
    }

    pub fn has_uncertain_time(&self, extent: Extent) -> bool {
        self.panes[..extent.panes].iter().any(|pane| pane.is_uncertain == Some(true))
    }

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
                && pane.last.as_ref().is_none_or(|last| self.carries(&last.carried))
                && pane.first_ms.max(pane.last_ms) <= LATEST_MS
        };
        let span_fits = |span: &Span| {
            span.values.len() == self.aggregates.len() && span.from_ms.max(span.to_ms) <= LATEST_MS
        };
        let is_sound = self.carries(&group.carried)
            && group.closed_ms <= 2 * LATEST_MS
            && group.before.as_ref().is_none_or(|last| self.carries(&last.carried))
            && !group.is_empty()
            && group.spans.iter().all(span_fits)
            && group.panes.iter().all(fits);
        is_sound.then_some(group)
    }

    /// A group without messages and held values has no row.
    pub(super) fn encode(&self, group: &Group) -> Option<Row> {
        (!group.is_empty()).then(|| Row::new(group, self.due(group)))
    }

    pub(super) fn due(&self, group: &Group) -> Option<Due> {
        let extent = self.window.timed(group)?;
        let may_wait = group.panes.len() - extent.panes <= WAITING_PANES_MAX;
        Some((may_wait.then(|| group.sources()), extent.end_ms))
    }

    /// Adds the totals of one message at the place of its time.
    pub(super) fn add(
        &self,
        group: &mut Group,
        (totals, last): (Vec<Total>, Last),
        time: Date,
        from: Sources,
    ) {
        let time_ms = time.unix_ms();
        let is_overdue = self.window.due_ms(group).is_some_and(|due_ms| due_ms <= time_ms);
        let count = group.panes.len();
        let (place, is_continued) = self.window.place(&group.panes, time_ms);
        if is_continued {
            self.continue_pane(&mut group.panes[place], totals, time_ms, from);
        } else {
            if place == count && is_overdue {
                let earlier = Some(group.last());
                *group.panes.last_mut().map_or(&mut group.before, |pane| &mut pane.last) = earlier;
            }
            let first_ms = time_ms;
            let last_ms = time_ms;
            let sources = Some(from).filter(|from| *from != Sources::Local);
            group.panes.insert(
                place,
                Pane {
                    first_ms,
                    last_ms,
                    messages: 1,
                    totals,
                    sources,
                    last: None,
                    is_uncertain: None,
                },
            );
        }
        if time.is_uncertain() {
            group.panes[place].is_uncertain = Some(true);
        }
        if group.panes[place].last_ms > time_ms {
            return;
        }
        if place + 1 < group.panes.len() {
            group.panes[place].last = Some(last);
        } else {
            Last { topic: group.topic, client_id: group.client_id, carried: group.carried } = last;
        }
    }

    fn continue_pane(&self, pane: &mut Pane, totals: Vec<Total>, time_ms: u64, from: Sources) {
        let is_timed = self.window.is_timed();
        for ((call, total), mut new) in self.aggregates.iter().zip(&mut pane.totals).zip(totals) {
            let rival_ms =
                if call.function == Aggregate::First { pane.first_ms } else { pane.last_ms };
            if is_timed && time_ms < rival_ms {
                std::mem::swap(total, &mut new);
            }
            call.function.merge(total, &new);
        }
        (pane.first_ms, pane.last_ms) = if is_timed {
            (pane.first_ms.min(time_ms), pane.last_ms.max(time_ms))
        } else {
            (pane.first_ms, time_ms)
        };
        pane.messages = pane.messages.saturating_add(1);
        pane.sources = Some(pane.sources().and(from)).filter(|sources| *sources != Sources::Local);
    }

    /// Sums up a window, and drops the panes that no later window needs.
    pub(super) fn close(&self, group: &mut Group, extent: Extent) -> Summary {
        let mut totals = self.held_at_start(group, extent);
        group.panes[..extent.panes].iter().for_each(|pane| self.merge(&mut totals, &pane.totals));
        self.weigh_spans(&mut totals, group, extent);
        let newest = group.panes[..extent.panes].last();
        let kept = newest.map_or(&group.before, |pane| &pane.last).clone();
        let last = kept.clone().unwrap_or_else(|| group.last());
        self.window.advance(group, extent);
        self.drop_past_spans(group, extent.end_ms);
        group.before = kept.filter(|_| !group.spans.is_empty() && !group.panes.is_empty());
        let calls = self.aggregates.iter().zip(totals);
        let results = calls.map(|(call, total)| call.function.result(total)).collect();
        Summary { start_ms: extent.start_ms, end_ms: extent.end_ms, results, last }
    }

    fn merge(&self, totals: &mut [Total], later: &[Total]) {
        for ((call, total), later) in self.aggregates.iter().zip(totals).zip(later) {
            call.function.merge(total, later);
        }
    }
}
