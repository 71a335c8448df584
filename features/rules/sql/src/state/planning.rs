//! Sorts the calls with state into those that run for each message and those that run for each window.

use super::aggregate::Aggregate;
use super::row::Kept;
use super::series::{self, Series};
use super::window::{self, Window};
use crate::expr::{Call, Clause, Expr, Op, Span, Stateful};
use crate::limits::STATE_CALLS_MAX;
use crate::{CompileError, Plan};

pub(super) const BOUNDS: [&str; 2] = ["window_start", "window_end"];

#[derive(Debug)]
pub(crate) struct Program {
    /// The number of calls. The slots of the carried terms follow theirs.
    pub(super) calls: usize,
    /// They run for each message, before `WHERE`.
    pub(super) series: Vec<SeriesCall>,
    pub(super) grouping: Option<Grouping>,
}

#[derive(Debug)]
pub(super) struct Grouping {
    pub window: Window,
    pub keys: Vec<Expr>,
    pub aggregates: Vec<AggregateCall>,
    /// The slots of `window_start()` and `window_end()`, with the index of the name in [`BOUNDS`].
    pub bounds: Vec<(usize, usize)>,
    /// The terms of `SELECT` and `HAVING` that read the message. A group keeps their last values instead of its last message.
    pub carried: Vec<Expr>,
    /// The places of the carried terms that call `time_uncertain()`. The window's mark is known only at its end, so a second
    /// term for each, with the mark set, ends `carried`.
    pub marked: Vec<usize>,
    /// They run for each window, before `HAVING`.
    pub series: Vec<SeriesCall>,
    pub having: Option<Expr>,
}

#[derive(Debug)]
pub(super) struct AggregateCall {
    pub slot: usize,
    pub function: Aggregate,
    pub value: Expr,
}

#[derive(Debug)]
pub(super) struct SeriesCall {
    pub slot: usize,
    pub function: Series,
    pub args: Vec<Expr>,
    pub partition: Vec<Expr>,
    pub when: Option<Expr>,
}

/// Whether a name is a function with state. Without groups, `first` and `last` read arrays.
pub(crate) fn is_function(name: &str, grouped: bool) -> bool {
    (grouped || !matches!(name, "first" | "last")) && super::function_names().any(|own| own == name)
}

pub(crate) fn plan(plan: &mut Plan, stateful: Stateful) -> Result<(), CompileError> {
    let program = program(plan, stateful).map_err(|(span, message)| plan.error(span, message))?;
    plan.program = Some(Box::new(program));
    Ok(())
}

type Sorted<T> = Result<T, (Span, String)>;

fn program(plan: &mut Plan, stateful: Stateful) -> Sorted<Program> {
    let Stateful { calls, mut group_by, having } = stateful;
    if let Some(call) = calls.get(STATE_CALLS_MAX) {
        let limit = format!("more than {STATE_CALLS_MAX} calls with state (STATE_CALLS_MAX)");
        return Err((call.span, format!("the rule has {limit}; split it")));
    }
    let grouping = take_window(&calls, &mut group_by, having.as_ref())?.map(|window| Grouping {
        window,
        keys: group_by,
        aggregates: Vec::new(),
        bounds: Vec::new(),
        carried: Vec::new(),
        marked: Vec::new(),
        series: Vec::new(),
        having,
    });
    let mut program = Program { calls: calls.len(), series: Vec::new(), grouping };
    for (slot, call) in calls.into_iter().enumerate() {
        program.sort(slot, call)?;
    }
    if let Some(grouping) = &mut program.grouping {
        let mut early = plan.query.filter.iter().chain(&grouping.keys);
        if let Some(span) = early.find_map(|expr| grouping.window_term(expr)) {
            let message = "this value exists only at the end of a window; test it in HAVING";
            return Err((span, message.into()));
        }
        grouping.carry_all(plan, program.calls);
        grouping.shrink();
    }
    program.series.shrink_to_fit();
    Ok(program)
}

/// Removes the window from the terms of `GROUP BY`.
fn take_window(
    calls: &[Call],
    keys: &mut Vec<Expr>,
    having: Option<&Expr>,
) -> Sorted<Option<Window>> {
    let mut windows = calls.iter().enumerate().filter(|(_, call)| is_window(call));
    let Some((slot, call)) = windows.next() else {
        let Some(expr) = keys.first().or(having) else { return Ok(None) };
        return Err((expr.span, needs_window(if keys.is_empty() { "HAVING" } else { "a group" })));
    };
    if let Some((_, second)) = windows.next() {
        return Err((second.span, "a rule has one window; use a second rule".into()));
    }
    let place = keys.iter().position(|key| matches!(key.op, Op::Slot(own) if own == slot));
    match place.filter(|_| call.clause == Clause::GroupBy) {
        Some(place) => drop(keys.remove(place)),
        None => return Err((call.span, "a window must be a term of GROUP BY".into())),
    }
    Window::new(&call.name, &call.args).map(Some).map_err(|message| (call.span, message))
}

fn is_window(call: &Call) -> bool {
    window::NAMES.contains(&&*call.name)
}

fn needs_window(subject: &str) -> String {
    format!("{subject} needs a window, such as GROUP BY TUMBLINGWINDOW(ss, 10)")
}

impl Program {
    pub(crate) fn has_window(&self) -> bool {
        self.grouping.is_some()
    }

    pub(crate) fn last_window_end_ms(&self, time_ms: u64) -> Option<u64> {
        match self.grouping.as_ref()?.window {
            Window::Hopping { length_ms, hop_ms } => {
                Some(time_ms.saturating_add(length_ms) / hop_ms * hop_ms)
            }
            Window::Session { length_ms, .. } => Some(time_ms.saturating_add(length_ms)),
            Window::Sliding { .. } | Window::Count { .. } => None,
        }
    }

    pub(crate) fn has_one_group(&self) -> bool {
        self.grouping.as_ref().is_some_and(|grouping| grouping.keys.is_empty())
    }

    /// Whether the clock ends the windows, so that no message is at hand for the actions.
    pub(crate) fn has_timed_window(&self) -> bool {
        self.grouping.as_ref().is_some_and(|grouping| grouping.window.is_timed())
    }

    pub(crate) fn follows_holds(&self) -> bool {
        let is_timed =
            |call: &SeriesCall| !matches!(call.function, Series::Lag { .. } | Series::Changed);
        self.aggregates_holds() || self.series.iter().any(is_timed)
    }

    pub(crate) fn aggregates_holds(&self) -> bool {
        self.grouping.as_ref().is_some_and(Grouping::takes_spans)
    }

    pub(crate) fn window_length_ms(&self) -> u64 {
        match self.grouping.as_ref().map(|grouping| grouping.window) {
            Some(Window::Hopping { length_ms, .. } | Window::Session { length_ms, .. }) => {
                length_ms
            }
            _ => 0,
        }
    }

    /// The term whose last value a slot holds.
    pub(crate) fn carried(&self, slot: usize) -> Option<&Expr> {
        self.grouping.as_ref()?.carried.get(slot.checked_sub(self.calls)?)
    }

    fn sort(&mut self, slot: usize, call: Call) -> Sorted<()> {
        if series::NAMES.contains(&&*call.name) {
            return self.sort_series(slot, call);
        }
        if !call.partition.is_empty() || call.when.is_some() {
            return Err((
                call.span,
                format!("{}() takes no OVER; use GROUP BY and WHERE", call.name),
            ));
        }
        match &mut self.grouping {
            _ if is_window(&call) => Ok(()),
            Some(grouping) => grouping.sort(slot, call),
            None => Err((call.span, needs_window(&format!("{}()", call.name)))),
        }
    }

    fn sort_series(&mut self, slot: usize, call: Call) -> Sorted<()> {
        let Call { name, args, partition, when, clause, span } = call;
        let function =
            Series::new(&name, &args).map_err(|form| (span, format!("expected {form}")))?;
        let mut call = SeriesCall { slot, function, args, partition, when };
        let mut reads_window =
            |grouping: &Grouping| call.exprs().any(|expr| grouping.window_term(expr).is_some());
        match &mut self.grouping {
            Some(grouping) if clause == Clause::Having || reads_window(grouping) => {
                grouping.series.push(call)
            }
            _ => self.series.push(call),
        }
        Ok(())
    }
}

impl SeriesCall {
    fn exprs(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.args.iter_mut().chain(&mut self.partition).chain(&mut self.when)
    }
}

impl Grouping {
    fn sort(&mut self, slot: usize, call: Call) -> Sorted<()> {
        let Call { name, mut args, span, .. } = call;
        match (Aggregate::named(&name), args.pop()) {
            (Some(function), Some(mut value)) if args.is_empty() => {
                if let Some(span) = self.window_term(&value) {
                    return Err((
                        span,
                        format!("{name}() reads messages, not values of the window"),
                    ));
                }
                if function == Aggregate::Count && matches!(value.op, Op::Star) {
                    value.op = Op::constant(true);
                }
                self.aggregates.push(AggregateCall { slot, function, value });
            }
            (Some(_), _) => return Err((span, format!("{name}() takes 1 argument"))),
            (None, Some(_)) => return Err((span, format!("{name}() takes 0 arguments"))),
            (None, None) => self.bounds.push((slot, usize::from(name == BOUNDS[1]))),
        }
        Ok(())
    }

    /// The place of a term that has a value only at the end of a window.
    fn window_term(&self, expr: &Expr) -> Option<Span> {
        let Op::Slot(slot) = expr.op else {
            return expr.children().find_map(|child| self.window_term(child));
        };
        self.window_slots().any(|own| own == slot).then_some(expr.span)
    }

    fn window_slots(&self) -> impl Iterator<Item = usize> {
        let aggregates = self.aggregates.iter().map(|call| call.slot);
        let bounds = self.bounds.iter().map(|(slot, _)| *slot);
        aggregates.chain(bounds).chain(self.series.iter().map(|call| call.slot))
    }

    fn shrink(&mut self) {
        self.keys.shrink_to_fit();
        self.aggregates.shrink_to_fit();
        self.bounds.shrink_to_fit();
        self.carried.shrink_to_fit();
        self.series.shrink_to_fit();
    }

    fn carry_all(&mut self, plan: &mut Plan, first_slot: usize) {
        let window_slots: Vec<_> = self.window_slots().collect();
        // Shadows and modules are called once for each window. Elements exist only inside their query.
        let stays = |expr: &Expr| match expr.op {
            Op::Slot(slot) => window_slots.contains(&slot),
            Op::Call(function) => function.calls_host,
            _ => matches!(expr.op, Op::Element(_)),
        };
        let items = plan.query.items.iter_mut().map(|item| &mut item.expr);
        let series = self.series.iter_mut().flat_map(SeriesCall::exprs);
        for expr in items.chain(&mut self.having).chain(series) {
            carry(expr, &stays, &mut self.carried, first_slot);
        }
        self.marked =
            (0..self.carried.len()).filter(|at| self.carried[*at].any(&is_mark)).collect();
        for at in &self.marked {
            let mut term = self.carried[*at].clone();
            set_mark(&mut term);
            self.carried.push(term);
        }
    }

    /// Whether stored values are those of the carried terms. A group of an earlier release lacks the second terms.
    pub(super) fn carries(&self, values: &[Kept]) -> bool {
        [self.carried.len(), self.carried.len() - self.marked.len()].contains(&values.len())
    }

    /// The values for the slots of the carried terms, in a window with this mark.
    pub(super) fn slots_of(&self, mut values: Vec<Kept>, is_uncertain: bool) -> Vec<Kept> {
        let second = values.split_off(values.len().min(self.carried.len() - self.marked.len()));
        if is_uncertain {
            self.marked.iter().zip(second).for_each(|(at, value)| values[*at] = value);
        }
        values
    }
}

fn is_mark(expr: &Expr) -> bool {
    matches!(expr.op, Op::Call(function) if function.names == "time_uncertain")
}

fn set_mark(expr: &mut Expr) {
    if is_mark(expr) {
        expr.op = Op::constant(true);
    }
    expr.children_mut().for_each(set_mark);
}

/// Replaces the largest terms that only read the message by slots.
fn carry(
    expr: &mut Expr,
    stays: &dyn Fn(&Expr) -> bool,
    carried: &mut Vec<Expr>,
    first_slot: usize,
) {
    if expr.any(stays) {
        expr.children_mut().for_each(|child| carry(child, stays, carried, first_slot));
    } else if expr.constant().is_none() {
        let slot = Expr::leaf(Op::Slot(first_slot + carried.len()), expr.span);
        carried.push(std::mem::replace(expr, slot));
    }
}
