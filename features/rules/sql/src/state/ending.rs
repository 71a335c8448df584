//! The end of a state whose rule has got new SQL. Each open window closes as partial, so that its messages are in a result.

use super::group::{Group, Sources};
use super::planning::{Grouping, Program};
use super::row::Key;
use super::run::{Closed, Results};
use super::table::State;
use super::window::{Extent, LATEST_MS, Window};
use crate::{Host, Plan, Value};

const MARK: &str = "partial";

#[derive(Debug)]
pub(super) struct Ending {
    at_ms: u64,
    /// The groups that may still have an open window.
    groups: Vec<Key>,
}

impl Program {
    pub(crate) fn begin_ending(&self, state: &mut State, at_ms: u64) {
        if state.ending.is_none() {
            let groups = if self.has_window() { state.keys(Key::groups()) } else { Vec::new() };
            state.ending = Some(Ending { at_ms: at_ms.min(LATEST_MS), groups });
        }
    }

    pub(super) fn close_partial(
        &self,
        plan: &Plan,
        state: &mut State,
        host: &mut dyn Host,
        results: &mut Results,
    ) -> Option<Closed> {
        let grouping = self.grouping.as_ref()?;
        let at_ms = state.ending.as_ref()?.at_ms;
        let (key, mut group, extent) = loop {
            let key = *state.ending.as_ref()?.groups.last()?;
            let group = state.get(key).and_then(|row| grouping.decode(&row));
            match group.and_then(|group| grouping.open_window(group, at_ms)) {
                Some((group, extent)) => break (key, group, extent),
                None => state.ending.as_mut()?.groups.pop(),
            };
        };
        let end_ms = extent.end_ms.min(at_ms).max(extent.start_ms);
        let is_time_uncertain =
            group.has_uncertain_time(extent) || state.time(end_ms).date.is_uncertain();
        let mut summary = grouping.close(&mut group, extent);
        summary.end_ms = end_ms;
        state.write(
            self,
            vec![(key, grouping.encode(&group).filter(|_| grouping.window.is_timed()))],
        );
        let window = Closed {
            is_partial: true,
            ..Closed::of(&summary, group.wired, Sources::Local, is_time_uncertain)
        };
        let before = results.len();
        let closed = self.conclude(plan, state, (key, summary, window), host, results);
        results[before..].iter_mut().for_each(mark);
        closed
    }
}

impl Grouping {
    /// The oldest window with a message or a held value that is in no result yet.
    fn open_window(&self, mut group: Group, at_ms: u64) -> Option<(Group, Extent)> {
        group.spans.iter_mut().for_each(|span| span.to_ms = span.to_ms.min(at_ms));
        group.spans.retain(|span| span.to_ms > span.from_ms);
        let extent = match self.window {
            // After a result, the group keeps the messages that the next window shares.
            Window::Count { length, hop } if group.messages() != length - hop => Extent {
                start_ms: group.panes.first()?.first_ms,
                end_ms: group.panes.last()?.last_ms,
                panes: group.panes.len(),
            },
            window => window.timed(&group)?,
        };
        Some((group, extent))
    }
}

/// Adds the mark to an object, unless the rule selects a member of that name.
fn mark(result: &mut Vec<u8>) {
    let lacks_mark = |object: Value<'_>| object.member(MARK).is_undefined();
    if result.starts_with(b"{") && Value::parse(result).is_some_and(lacks_mark) {
        result.truncate(result.trim_ascii_end().len() - 1);
        let comma = if result.trim_ascii_end() == b"{" { "" } else { "," };
        result.extend(format!(r#"{comma}"{MARK}":true}}"#).bytes());
    }
}
