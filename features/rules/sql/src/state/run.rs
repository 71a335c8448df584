//! One message or one window of a rule with state. A run changes copies of rows, so an error leaves the state as it was.

use std::collections::BTreeMap;

use outpost_model::Date;

use super::aggregate::{Aggregate, Total};
use super::group::{Group, Last, Sources, Summary};
use super::hold::{Held, Hold, Repeat};
use super::planning::{Grouping, Program};
use super::row::{Kept, Key, Memories, Row};
use super::span::Span;
use super::table::State;
use super::window::{LATEST_MS, Window};
use crate::eval::Scope;
use crate::expr::{Expr, Op};
use crate::limits::{JSON_DEPTH_MAX, STATE_VALUE_BYTES_MAX};
use crate::{EvalError, Event, Host, Plan, Value, Verdict, Wired};

/// A window of one group that time has closed, or the end of a `debounce` on a held value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closed {
    /// Of the group's last message, like `client_id`.
    pub topic: String,
    pub client_id: String,
    pub wired: Option<Wired>,
    /// The payload of the held value. A window has none.
    pub payload: Option<Vec<u8>>,
    pub end_ms: u64,
    /// A message or the end had an uncertain time, or the date has stepped within the window.
    pub is_time_uncertain: bool,
    pub sources: Sources,
    /// The window has closed before its sources have reached its end, because too many panes were waiting.
    pub is_early: bool,
    /// The window has closed before its end, because the rule has got new SQL.
    pub is_partial: bool,
    /// `Filtered` if `HAVING` is not true. After an error, too, the window is gone.
    pub verdict: Result<Verdict, EvalError>,
}

pub(super) type Results = Vec<Vec<u8>>;
type Rows = Vec<(Key, Option<Row>)>;

impl Closed {
    /// A window that is not evaluated yet.
    pub(super) fn of(
        summary: &Summary,
        wired: Option<Wired>,
        sources: Sources,
        is_time_uncertain: bool,
    ) -> Self {
        Self {
            topic: summary.last.topic.clone(),
            client_id: summary.last.client_id.clone(),
            wired,
            payload: None,
            end_ms: summary.end_ms,
            is_time_uncertain,
            sources,
            is_early: false,
            is_partial: false,
            verdict: Ok(Verdict::Empty),
        }
    }
}

impl Program {
    pub(crate) fn step<'a>(
        &'a self,
        scope: Scope<'a>,
        state: &mut State,
        results: &mut Results,
    ) -> Result<Verdict, EvalError> {
        self.follow_removals(state, scope.host);
        if scope.event.is_withdrawal() && self.follows_holds() {
            // The empty payload is no JSON, so the run may change no row.
            self.end_hold(state, Key::of_hold(scope.event.topic), scope.event.wall_ms);
        }
        let mut run = Run::new(self, scope, state);
        let before = results.len();
        let verdict = run.message(results);
        let (verdict, rows) = run.finish(verdict).inspect_err(|_| results.truncate(before))?;
        state.write(self, rows);
        Ok(verdict)
    }

    pub(crate) fn begin_hold<'a>(&'a self, scope: Scope<'a>, state: &mut State) {
        let Some(grouping) = &self.grouping else { return };
        let mut run = Run::new(self, scope, state);
        if run.earlier.is_some() || !run.scope.passes() {
            return;
        }
        run.collect_span(grouping);
        if let Ok((_, rows)) = run.finish(Ok(Verdict::Collected)) {
            state.write(self, rows);
        }
    }

    pub(crate) fn close_window(
        &self,
        plan: &Plan,
        state: &mut State,
        (wall_ms, reached_ms): (u64, &dyn Fn(Sources) -> u64),
        host: &mut dyn Host,
        results: &mut Results,
    ) -> Option<Closed> {
        self.follow_removals(state, host);
        if state.ending.is_some() {
            let closed = self.close_partial(plan, state, host, results);
            state.ending.take_if(|_| closed.is_none());
            return closed;
        }
        let Some(grouping) = &self.grouping else {
            loop {
                let key = state.earliest_due(wall_ms, reached_ms)?;
                if !self.put_off_repeat(state, key) {
                    return self.repeat(plan, state, key, host, results);
                }
            }
        };
        let window = grouping.window;
        let cut_ms = state.cut_ms;
        let wall_ms = cut_ms.map_or(wall_ms, |cut_ms| window.last_end_ms(cut_ms));
        let reached_ms = &|sources| if cut_ms.is_some() { wall_ms } else { reached_ms(sources) };
        let latest = state.latest_due()?;
        let stranded = window.is_stranded(latest.0, wall_ms).then_some(latest.1);
        let key = state.earliest_due(wall_ms, reached_ms).or(stranded)?;
        let mut group = grouping.decode(&state.get(key)?)?;
        let extent = window.timed(&group)?;
        let sources = group.sources();
        let end_ms = extent.end_ms;
        let is_early = (reached_ms(sources).saturating_add(1)..=wall_ms).contains(&end_ms);
        let is_time_uncertain = group.has_uncertain_time(extent)
            || state.time(end_ms).date.is_uncertain()
            || end_ms > wall_ms
            || (extent.start_ms + 1..end_ms).contains(&state.stepped_ms());
        let summary = grouping.close(&mut group, extent);
        if end_ms > wall_ms {
            // The clock has stepped far back, so the held values lie in the future.
            group.spans.clear();
        }
        // An old window of a backlog is no sign of a clock that was set back.
        if matches!(window, Window::Hopping { .. })
            && (sources == Sources::Local || end_ms > state.closed_ms())
        {
            let passed_ms = end_ms.min(wall_ms).min(LATEST_MS);
            state.set_closed_ms(window.steady_ms(passed_ms, state.closed_ms()));
        }
        state.write(self, vec![(key, grouping.encode(&group))]);
        let window =
            Closed { is_early, ..Closed::of(&summary, group.wired, sources, is_time_uncertain) };
        self.conclude(plan, state, (key, summary, window), host, results)
    }

    /// Evaluates a window that has closed.
    pub(super) fn conclude(
        &self,
        plan: &Plan,
        state: &mut State,
        (key, summary, window): (Key, Summary, Closed),
        host: &mut dyn Host,
        results: &mut Results,
    ) -> Option<Closed> {
        let grouping = self.grouping.as_ref()?;
        let mut moment = state.moment_at(window.end_ms);
        // The backlog of another node has not paused with this one.
        moment.observed.take_if(|_| window.sources != Sources::Local);
        let event = Event {
            topic: &window.topic,
            client_id: &window.client_id,
            wall_ms: window.end_ms,
            is_time_uncertain: window.is_time_uncertain,
            moment: Some(moment),
            ..Event::window(window.wired)
        };
        let mut run = Run::new(self, Scope::new(plan, &event, host), state);
        let before = results.len();
        run.summarize(grouping, key, summary);
        let verdict = run.window_result(grouping, results);
        let outcome = run.finish(verdict).inspect_err(|_| results.truncate(before));
        let verdict = outcome.map(|(verdict, rows)| {
            state.write(self, rows);
            verdict
        });
        Some(Closed { verdict, ..window })
    }

    /// Evaluates the last message of a topic again. That does not prolong its hold.
    fn repeat(
        &self,
        plan: &Plan,
        state: &mut State,
        key: Key,
        host: &mut dyn Host,
        results: &mut Results,
    ) -> Option<Closed> {
        let mut hold = Hold::read(state, key)?;
        let Repeat { due_ms, topic, client_id, payload, wired, moment } = hold.repeat.take()?;
        let is_time_uncertain = state.time(due_ms).date.is_uncertain();
        state.write(self, vec![(key, Some(hold.row()))]);
        let event = Event {
            topic: &topic,
            payload: &payload,
            client_id: &client_id,
            wall_ms: due_ms,
            is_time_uncertain,
            moment,
            source: hold.source,
            wired,
            held: Some(hold.held),
            ..Event::default()
        };
        let sources = hold.sources();
        let before = results.len();
        let mut run = Run::new(self, Scope::new(plan, &event, host), state);
        run.hold = Some(hold);
        let verdict = run.message(results);
        let outcome = run.finish(verdict).inspect_err(|_| results.truncate(before));
        let verdict = outcome.map(|(verdict, rows)| {
            state.write(self, rows);
            verdict
        });
        Some(Closed {
            topic,
            client_id,
            wired,
            payload: Some(payload),
            end_ms: due_ms,
            is_time_uncertain,
            sources,
            is_early: false,
            is_partial: false,
            verdict,
        })
    }

    pub(crate) fn explain<'a>(&'a self, scope: Scope<'a>, state: &State) -> Vec<String> {
        let mut run = Run::new(self, scope, state);
        let reasons = run.reasons();
        run.finish(Ok(Verdict::Empty)).map_or_else(|error| vec![error.to_string()], |_| reasons)
    }
}

pub(super) struct Run<'a, 's> {
    pub program: &'a Program,
    pub scope: Scope<'a>,
    pub state: &'s State,
    pub memories: BTreeMap<Key, Memories>,
    /// The hold of the topic before this message, and after it.
    pub earlier: Option<Hold>,
    pub hold: Option<Hold>,
    hold_key: Option<Key>,
    rows: Rows,
}

/// The reason why a message of a rule with a window completes none.
enum Incomplete {
    Filtered,
    NotJson,
    Open(Box<Group>),
}

impl<'a, 's> Run<'a, 's> {
    fn new(program: &'a Program, mut scope: Scope<'a>, state: &'s State) -> Self {
        scope.slots.resize(program.calls, Value::Undefined);
        let is_held = scope.event.held.is_some() && program.follows_holds();
        let hold_key = is_held.then(|| Key::of_hold(scope.event.topic));
        let earlier = hold_key.and_then(|key| Hold::read(state, key));
        let hold = hold_key.and_then(|_| Hold::of(scope.event, earlier.as_ref(), scope.host));
        let memories = BTreeMap::new();
        Self { program, scope, state, memories, earlier, hold, hold_key, rows: Vec::new() }
    }

    fn message(&mut self, results: &mut Results) -> Result<Verdict, EvalError> {
        self.follow_message();
        let Some(grouping) = &self.program.grouping else { return self.scope.verdict(results) };
        match self.collect(grouping) {
            Ok(()) if self.window_result(grouping, results)? == Verdict::Fired => {
                Ok(Verdict::Fired)
            }
            Ok(()) | Err(Incomplete::Open(_)) => Ok(Verdict::Collected),
            Err(Incomplete::Filtered | Incomplete::NotJson) => {
                self.scope.without_result(Verdict::Filtered)
            }
        }
    }

    fn reasons(&mut self) -> Vec<String> {
        self.follow_message();
        let filter = self.scope.plan.query.filter.as_ref();
        let Some(grouping) = &self.program.grouping else { return self.scope.explain_rule(filter) };
        match self.collect(grouping) {
            Ok(()) => self.scope.explain_rule(grouping.having.as_ref()),
            Err(Incomplete::Filtered) => self.scope.explain_rule(filter),
            Err(Incomplete::NotJson) => vec![self.scope.not_json()],
            Err(Incomplete::Open(group)) => {
                vec![grouping.window.progress(&group, self.scope.event.wall_ms)]
            }
        }
    }

    /// The verdict with the rows to write. A payload that is not JSON changes none.
    fn finish(mut self, verdict: Result<Verdict, EvalError>) -> Result<(Verdict, Rows), EvalError> {
        self.scope.check()?;
        if self.scope.payload.is_invalid() {
            return Ok((verdict?, Vec::new()));
        }
        for (key, mut memories) in self.memories {
            memories.retain(|_, memory| !memory.is_empty());
            self.rows.push((key, (!memories.is_empty()).then(|| Row::new(&memories, None))));
        }
        self.rows.extend(self.hold_key.zip(self.hold).map(|(key, hold)| (key, Some(hold.row()))));
        self.state.admit(&self.rows)?;
        Ok((verdict?, self.rows))
    }

    /// Adds the message to its group. If that completes a window, the slots get its values.
    fn collect(&mut self, grouping: &'a Grouping) -> Result<(), Incomplete> {
        if !self.scope.passes() {
            self.end_filtered_span(grouping);
            return Err(Incomplete::Filtered);
        }
        let key = self.key(Key::GROUP, &grouping.keys);
        let event = self.scope.event;
        let (key, mut group) = self.group(grouping, key);
        group.wired = group.wired.or(event.wired);
        let carried = grouping.carried.iter().map(|expr| self.carry(expr)).collect();
        let last = Last { topic: event.topic.into(), client_id: event.client_id.into(), carried };
        let values = self.values(grouping);
        if self.scope.payload.is_invalid() {
            return Err(Incomplete::NotJson);
        }
        let time_ms = self.time_ms(grouping, &group);
        let span = self.next_span(grouping, (key, &mut group), &values, time_ms);
        // In a mean or a spread, a held value counts only by its span.
        let totals = grouping.aggregates.iter().zip(values).map(|(call, total)| {
            total
                .filter(|_| event.held.is_none() || !call.function.is_weighted())
                .unwrap_or_default()
        });
        let totals = totals.collect();
        grouping.add(
            &mut group,
            (totals, last),
            Date::new(time_ms, event.is_time_uncertain),
            event.source.map_or(Sources::Local, Sources::Node),
        );
        group.spans.extend(span);
        let extent = grouping.window.completed(&mut group);
        let summary = extent.map(|extent| grouping.close(&mut group, extent));
        self.rows.push((key, grouping.encode(&group)));
        let Some(summary) = summary else { return Err(Incomplete::Open(Box::new(group))) };
        self.summarize(grouping, key, summary);
        Ok(())
    }

    /// Adds a held value to its group, without a message.
    fn collect_span(&mut self, grouping: &'a Grouping) {
        let key = self.key(Key::GROUP, &grouping.keys);
        let event = self.scope.event;
        let (key, mut group) = self.group(grouping, key);
        if group.panes.is_empty() {
            group.topic = event.topic.into();
            group.carried = grouping.carried.iter().map(|expr| self.carry(expr)).collect();
        }
        group.wired = group.wired.or(event.wired);
        let values = self.values(grouping);
        let time_ms = self.time_ms(grouping, &group);
        let span = self.next_span(grouping, (key, &mut group), &values, time_ms);
        group.spans.extend(span.map(|span| Span { has_message: false, ..span }));
        self.rows.push((key, grouping.encode(&group)));
    }

    /// The time at which the event counts in a group.
    fn time_ms(&self, grouping: &Grouping, group: &Group) -> u64 {
        let Event { source, wall_ms, .. } = *self.scope.event;
        match source {
            Some(_) if grouping.window.is_timed() => wall_ms.max(group.closed_ms).min(LATEST_MS),
            _ => grouping.window.time_ms(group, wall_ms, self.state.closed_ms()),
        }
    }

    /// The total of the message for each aggregate. `None`: the message lacks the value.
    fn values(&mut self, grouping: &'a Grouping) -> Vec<Option<Total>> {
        let totals = grouping.aggregates.iter().map(|call| {
            let value = match call.function {
                Aggregate::First | Aggregate::Last => self.input(&call.value),
                _ => self.number(&call.value),
            };
            let total = (!value.is_undefined()).then(|| call.function.of(value))?;
            self.check_size(&total.value.0);
            Some(total)
        });
        totals.collect()
    }

    /// A value that `WHERE` rejects still replaces the one before it.
    fn end_filtered_span(&mut self, grouping: &'a Grouping) {
        let Some(hold) = self.hold.as_ref().filter(|hold| hold.group.is_some()) else { return };
        if hold.held != Held::Shadow || has_held_value(grouping, &self.values(grouping)) {
            self.leave_group(grouping, None);
        }
    }

    /// Ends the span of the topic's earlier value, and begins that of a held value.
    fn next_span(
        &mut self,
        grouping: &Grouping,
        (key, group): (Key, &mut Group),
        totals: &[Option<Total>],
        time_ms: u64,
    ) -> Option<Span> {
        let hold = self.hold.as_ref()?;
        let held = hold.held;
        let sources = hold.sources();
        let is_removed = hold.until_ms < held.until_ms(hold.at_ms);
        let to_ms = if is_removed { hold.until_ms.max(time_ms) } else { held.until_ms(time_ms) };
        let topic = self.hold_key?.topic_id();
        if held == Held::Shadow && !has_held_value(grouping, totals) {
            return None;
        }
        let elsewhere = self.leave_group(grouping, Some(key));
        let earlier = grouping.end_span(group, topic, time_ms).or(elsewhere);
        let mut values = earlier.filter(|_| held == Held::Shadow).unwrap_or_default();
        values.resize(totals.len(), Total::default());
        for ((call, total), value) in grouping.aggregates.iter().zip(totals).zip(&mut values) {
            if let Some(own) = total.as_ref().filter(|_| call.function.reads_held_values()) {
                value.clone_from(own);
            }
        }
        if values.iter().all(Total::is_empty) {
            return None;
        }
        self.hold.as_mut()?.group = Some(key.0);
        Some(Span {
            from_ms: time_ms,
            to_ms,
            opens_until_ms: held.opens_until_ms(time_ms),
            sources,
            values,
            topic: Some(topic),
            has_message: true,
        })
    }

    /// Ends the span of the topic if it is in another group than `next`, and returns its values.
    fn leave_group(&mut self, grouping: &Grouping, next: Option<Key>) -> Option<Vec<Total>> {
        let key = self.hold.as_mut()?.group.take().map(Key).filter(|key| Some(*key) != next)?;
        let mut group = grouping.decode(&self.state.get(key)?)?;
        let topic = self.hold_key?.topic_id();
        let values = grouping.end_span(&mut group, topic, self.scope.event.wall_ms);
        self.rows.push((key, grouping.encode(&group)));
        values
    }

    /// The row for the message. If the group has gone past the message's time, a second row takes the backlog of its node.
    fn group(&self, grouping: &Grouping, key: Key) -> (Key, Group) {
        let read =
            |key| self.state.get(key).and_then(|row| grouping.decode(&row)).unwrap_or_default();
        let group = read(key);
        let Event { source, wall_ms, .. } = *self.scope.event;
        let is_passed = grouping.window.has_passed(&group, wall_ms);
        let Some(node) = source.filter(|_| is_passed || wall_ms < self.state.closed_ms()) else {
            return (key, group);
        };
        let late = read(key.for_late(node));
        if is_passed || grouping.window.reaches(&late, wall_ms) {
            (key.for_late(node), late)
        } else {
            (key, group)
        }
    }

    fn summarize(&mut self, grouping: &'a Grouping, key: Key, summary: Summary) {
        let carried = grouping.slots_of(summary.last.carried, self.scope.event.is_time_uncertain);
        let slots = &mut self.scope.slots;
        slots.extend(carried.into_iter().map(|kept| kept.0));
        for (call, result) in grouping.aggregates.iter().zip(summary.results) {
            slots[call.slot] = result;
        }
        for (slot, bound) in &grouping.bounds {
            slots[*slot] = Value::Int([summary.start_ms, summary.end_ms][*bound].into());
        }
        grouping.series.iter().for_each(|call| self.follow(call, key.with_kind(Key::SERIES), None));
    }

    fn window_result(
        &mut self,
        grouping: &'a Grouping,
        results: &mut Results,
    ) -> Result<Verdict, EvalError> {
        if grouping.having.as_ref().is_none_or(|having| self.scope.holds(having)) {
            self.scope.select(results)
        } else {
            Ok(Verdict::Filtered)
        }
    }

    pub fn key(&mut self, kind: u8, terms: &'a [Expr]) -> Key {
        Key::of(kind, &self.key_values(terms))
    }

    pub fn key_values(&mut self, terms: &'a [Expr]) -> Vec<Value<'a>> {
        let values = terms.iter().map_while(|term| {
            let value = self.scope.eval(term);
            self.scope.spend_on_equality(&value, &value).map(|()| value)
        });
        values.collect()
    }

    /// The value of an argument. `*` is the payload, which need not be JSON.
    pub fn input(&mut self, expr: &'a Expr) -> Value<'a> {
        match self.scope.eval(expr) {
            Value::Text(_) if matches!(expr.op, Op::Star) => {
                Value::decode(self.scope.event.payload)
            }
            value => value,
        }
    }

    /// Like [`Self::input`], for a function that computes with the value.
    pub fn number(&mut self, expr: &'a Expr) -> Value<'a> {
        let value = self.input(expr);
        self.scope.wired_number(&value).unwrap_or(value)
    }

    fn carry(&mut self, expr: &'a Expr) -> Kept {
        let value = self.scope.eval(expr);
        self.check_size(&value);
        Kept(if self.scope.check().is_ok() { value.into_owned() } else { Value::Undefined })
    }

    /// Rejects a value that would take the room of many keys, or that a row could not be read with.
    pub fn check_size(&mut self, value: &Value<'_>) {
        let (name, limit, unit) = match value {
            _ if value.size_bytes() > STATE_VALUE_BYTES_MAX => {
                ("STATE_VALUE_BYTES_MAX", STATE_VALUE_BYTES_MAX, "bytes in one value of the state")
            }
            Value::Json(text) if Value::parse(text.as_bytes()).is_none() => {
                ("JSON_DEPTH_MAX", JSON_DEPTH_MAX, "levels in one value of the state")
            }
            _ => return,
        };
        self.scope.fail(EvalError::limit(name, limit, unit));
    }
}

fn has_held_value(grouping: &Grouping, totals: &[Option<Total>]) -> bool {
    let mut calls = grouping.aggregates.iter().zip(totals);
    calls.any(|(call, total)| call.function.reads_held_values() && total.is_some())
}
