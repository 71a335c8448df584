//! The passing of time in the turn of a rule: steps of the date, then ticks, then windows.

use std::time::Duration;

use outpost_actors::shard::FeedEntry;
use outpost_model::{Date, Time};
use outpost_rule_sql::{Event, Step};

use super::timers::Tick;
use super::turn::{Cause, Turn};

impl Turn<'_, '_> {
    /// Advances to the arrival of an entry. `false`: the turn was over first.
    pub(super) fn advance_to_entry(&mut self, entry: &FeedEntry) -> bool {
        let now = self.round.time;
        let date_ms = entry.arrived_ms.unwrap_or(entry.wall_ms);
        let ago = Duration::from_millis(now.date.unix_ms().saturating_sub(date_ms));
        // The mark of a message from elsewhere says nothing about the date here.
        let is_uncertain = if entry.arrived_ms.is_some() {
            now.date.is_uncertain()
        } else {
            entry.is_time_uncertain
        };
        let time = Time {
            mono_ms: now.mono_ms,
            stamp: entry.stamp.unwrap_or(now.stamp - ago),
            observed: entry.observed.unwrap_or(now.observed - ago),
            date: Date::new(date_ms, is_uncertain),
        };
        // An entry of an earlier process comes before all steps and ticks of this one.
        if entry.stamp.is_some() && !self.follow_step(time) {
            return false;
        }
        self.note_progress(entry);
        self.rule.state.set_time(time);
        (entry.stamp.is_none() || self.fire_ticks(time.date)) && self.close_windows(date_ms)
    }

    /// Advances to the time of the round, after the last entry. `is_last`: the state is about to be lost, so all windows close.
    pub(super) fn advance_to_now(&mut self, is_last: bool) -> bool {
        let time = self.round.time;
        if !self.follow_step(time) {
            return false;
        }
        self.rule.state.set_time(time);
        let date_ms = time.date.unix_ms();
        self.fire_ticks(time.date)
            && self.close_windows(date_ms)
            && (!is_last || self.end_windows(date_ms))
    }

    fn end_windows(&mut self, date_ms: u64) -> bool {
        if !self.rule.has_ended_windows {
            self.program.plan.begin_ending(&mut self.rule.state, date_ms);
            self.rule.has_ended_windows = self.close_windows(date_ms);
        }
        self.rule.has_ended_windows
    }

    fn follow_step(&mut self, time: Time) -> bool {
        let before = *self.rule.date_offset.get_or_insert(time.offset());
        let Some(by_ms) = time.offset().step_since_ms(before) else { return true };
        let at_ms = before.unix_ms_of(time.stamp);
        let step = Step { at_ms, by_ms, started_ms: before.unix_ms_of(self.round.started) };
        self.rule.state.set_time(Time { date: Date::new(at_ms, true), ..time });
        if self.program.plan.begin_step(&mut self.rule.state, step) && !self.close_windows(at_ms) {
            return false;
        }
        self.program.plan.end_step(&mut self.rule.state, step);
        self.rule.timers.follow(step, time.date.is_uncertain());
        self.rule.progress.follow_step(by_ms);
        self.rule.date_offset = Some(time.offset());
        true
    }

    fn fire_ticks(&mut self, date: Date) -> bool {
        if self.is_catching_up() {
            return true;
        }
        for (index, (topic, _)) in self.program.timers.iter().enumerate() {
            let Some(Tick { at_ms, due_ms }) = self.rule.timers.poll(index, topic, date.unix_ms())
            else {
                continue;
            };
            if !self.close_windows(due_ms) || self.is_over() {
                return false;
            }
            let row = self.rule.timers.fire(index, topic, at_ms, self.round.time.observed);
            let is_time_uncertain = date.is_uncertain();
            let mark = if is_time_uncertain { r#","time_uncertain":true"# } else { "" };
            let payload = format!(r#"{{"timestamp":{at_ms}{mark}}}"#);
            let event = Event {
                topic,
                payload: payload.as_bytes(),
                wall_ms: due_ms,
                is_time_uncertain,
                ..Event::default()
            };
            let judgement = self.round.judge.event(self.program, &mut self.rule.state, &event);
            // A tick without any effect may come twice, and needs no sync.
            let has_effect = !judgement.outputs.is_empty()
                || self.program.plan.is_stateful()
                || !self.program.plan.modules().is_empty();
            if let Some((key, value)) = row.filter(|_| has_effect) {
                self.round.commit.rows.push((self.rule.row_key(&key), Some(value)));
            }
            self.settle(&event, judgement, Cause::Message(&[]));
        }
        true
    }
}
