//! A step of the date. The state keeps its times as dates, so a step moves them all, and each duration stays as it was.
//!
//! The windows of the calendar cannot move. They close at the step, and their results are marked as uncertain.

use super::group::Group;
use super::hold::Hold;
use super::planning::{Grouping, Program};
use super::row::{Key, Memories, Row};
use super::table::State;
use super::window::{LATEST_MS, Window};

/// A smaller step leaves the windows of the calendar open. Lower: each fine correction splits the sum of a day; higher: a window
/// has the messages of its neighbour for as long.
const CLOSING_STEP_MS: u64 = 20_000;

/// All times are by the date before the step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub at_ms: u64,
    pub by_ms: i64,
    /// The start of this process.
    pub started_ms: u64,
}

impl Step {
    /// A time by the new date. A step forward may show that the node was down for longer, so earlier processes keep their dates.
    pub fn moved_ms(self, ms: u64) -> u64 {
        let stays = ms >= LATEST_MS || (self.by_ms > 0 && ms <= self.started_ms);
        if stays { ms } else { ms.saturating_add_signed(self.by_ms).min(LATEST_MS) }
    }

    /// The new date at the step.
    pub fn after_ms(self) -> u64 {
        self.at_ms.saturating_add_signed(self.by_ms).min(LATEST_MS)
    }

    fn closes_calendar(self) -> bool {
        self.by_ms.unsigned_abs() > CLOSING_STEP_MS
    }
}

impl Program {
    pub(crate) fn begin_step(&self, state: &mut State, step: Step) -> bool {
        let has_calendar = self.grouping.as_ref().is_some_and(Grouping::is_of_calendar);
        let closes = has_calendar && step.closes_calendar() && state.next_deadline_ms().is_some();
        if closes {
            state.cut_ms = Some(step.at_ms);
            state.set_stepped_ms(step.after_ms());
        }
        closes
    }

    pub(crate) fn end_step(&self, state: &mut State, step: Step) {
        let has_calendar = self.grouping.as_ref().is_some_and(Grouping::is_of_calendar);
        state.cut_ms = None;
        if has_calendar && !step.closes_calendar() {
            return;
        }
        state.set_closed_ms(0);
        let keys = [Key::groups(), Key::holds(), Key::series()].map(|range| state.keys(range));
        for key in keys.into_iter().flatten() {
            let Some(bytes) = state.get(key) else { continue };
            let row = match key.kind() {
                Key::GROUP => self.grouping.as_ref().and_then(|it| it.moved_group(&bytes, step)),
                Key::HOLD => minicbor::decode(&bytes).ok().map(|hold| moved_hold(hold, step)),
                _ => self.moved_memories(&bytes, step),
            };
            // A row without times need not come into memory.
            if row.as_ref().is_none_or(|row| *row.bytes != *bytes) {
                state.write(self, vec![(key, row)]);
            }
        }
    }

    fn moved_memories(&self, bytes: &[u8], step: Step) -> Option<Row> {
        let mut memories: Memories = minicbor::decode(bytes).ok()?;
        for call in &self.series {
            if let Some(memory) = memories.get_mut(&call.slot) {
                call.function.move_pending(memory, step);
            }
        }
        Some(Row::new(&memories, None))
    }
}

impl Grouping {
    fn is_of_calendar(&self) -> bool {
        matches!(self.window, Window::Hopping { .. })
    }

    fn moved_group(&self, bytes: &[u8], step: Step) -> Option<Row> {
        let mut group: Group = self.decode(bytes)?;
        group.closed_ms = 0;
        for pane in &mut group.panes {
            pane.first_ms = step.moved_ms(pane.first_ms);
            pane.last_ms = step.moved_ms(pane.last_ms);
        }
        for span in &mut group.spans {
            span.from_ms = step.moved_ms(span.from_ms);
            span.to_ms = step.moved_ms(span.to_ms);
            if span.opens_until_ms > 0 {
                span.opens_until_ms = step.moved_ms(span.opens_until_ms);
            }
            // The closed windows have counted the value until the step.
            if self.is_of_calendar() {
                span.from_ms = span.from_ms.max(step.after_ms());
                span.has_message = false;
            }
        }
        group.spans.retain(|span| span.to_ms > span.from_ms);
        self.encode(&group)
    }
}

fn moved_hold(mut hold: Hold, step: Step) -> Row {
    hold.at_ms = step.moved_ms(hold.at_ms);
    hold.until_ms = step.moved_ms(hold.until_ms);
    if let Some(repeat) = &mut hold.repeat {
        repeat.due_ms = step.moved_ms(repeat.due_ms);
    }
    hold.row()
}
