//! The values of wired devices in a rule: a bit is 1 or 0 in each computation, and a failed value is an unknown number.
//!
//! A number on a topic stays text in a result, and is a number in each operator. Its withdrawal is the empty text.
//!
//! A scope counts the failed values that it reads. A decision during which that count rises is *blind*, and the host then lets
//! only safe commands pass. A test for the failure itself is not blind, nor is an `AND` or `OR` that another operand decides.

use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::eval::Scope;
use crate::expr::{Expr, Op};
use crate::operators::{Arithmetic, Comparison};
use crate::{Event, Plan, Value};

/// The type that a wired device has given to a payload. The payload of a text resource has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Wired {
    /// A number or a bit as plain text, or in an object: beside its time, or from a rule. An empty payload withdraws the value.
    #[n(0)]
    Number,
    /// The record of a poll, or an object that a rule has made of one. Its values have the types of JSON.
    #[n(1)]
    Record,
}

/// A wired resource that a rule reads live.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WiredInput {
    /// Such as `tank/level`.
    pub name: Box<str>,
    /// The rule asks for its quality, and so handles its failure itself.
    pub is_checked: bool,
}

/// The payload of the end of a window over wired values.
const WINDOW: &[u8] = b"{}";

type Operands = (Value<'static>, Value<'static>);

impl Event<'_> {
    /// The end of a window has no payload, and must not count as a withdrawal.
    pub fn window(wired: Option<Wired>) -> Self {
        Self { wired, payload: if wired.is_some() { WINDOW } else { b"" }, ..Self::default() }
    }

    /// Whether the message only says that a wired value has failed.
    #[inline]
    pub fn is_withdrawal(&self) -> bool {
        self.wired == Some(Wired::Number) && self.payload.is_empty()
    }

    /// Whether this is the last record of a device that its node stops. The device itself has not failed.
    pub(crate) fn is_stop(&self) -> bool {
        let record = (self.wired == Some(Wired::Record)).then(|| Value::parse(self.payload));
        record.flatten().is_some_and(|record| record.member("stopped") == Value::Bool(true))
    }

    /// For a record: the time since the last gap in the polls of its device. A killed node cannot announce its gap.
    pub(crate) fn online_for(&self) -> Option<Duration> {
        let record = (self.wired == Some(Wired::Record)).then(|| Value::parse(self.payload));
        let online_ms = record.flatten()?.member("online_ms").to_f64()?;
        Some(Duration::from_millis(online_ms as u64))
    }
}

impl Plan {
    pub(crate) fn add_input(&mut self, name: &str, is_checked: bool) -> Result<(), String> {
        if name.split('/').count() != 2 || name.split('/').any(str::is_empty) {
            return Err(format!("{name:.80?} is no wired value; write 'DEVICE/RESOURCE'"));
        }
        match self.inputs.iter_mut().find(|input| *input.name == *name) {
            Some(input) => input.is_checked |= is_checked,
            None => self.inputs.push(WiredInput { name: name.into(), is_checked }),
        }
        Ok(())
    }
}

impl Scope<'_> {
    /// Whether the event is from a wired device, or the rule reads one live.
    #[inline]
    pub fn has_wired(&self) -> bool {
        self.event.wired.is_some() || !self.plan.inputs.is_empty()
    }

    /// Counts the value of a term if it is a failed reading, an aggregate of such, or one in the shadow of a wired device.
    #[inline(never)]
    pub fn note_value(&mut self, term: &Expr, value: &Value<'_>) {
        let is_window = self.event.wired.is_some() && self.event.payload == WINDOW;
        let is_failed = match term.op {
            Op::Member(_) | Op::Index if *value == Value::Null && is_looked_up(term) => true,
            Op::Slot(_) if is_window => value.is_undefined() || self.is_failed(value),
            Op::Field(_) | Op::Member(_) | Op::Index | Op::Column(_) | Op::Element(_) => {
                self.is_failed(value)
            }
            Op::Star | Op::Document => self.event.is_withdrawal(),
            _ => false,
        };
        self.failures += u32::from(is_failed);
    }

    /// Tells the host if a failed value was read since the count was `before`.
    #[inline]
    pub fn note_decision(&mut self, before: u32) {
        if self.failures > before {
            self.host.handle_blind_decision();
        }
    }

    /// Whether a value stands for a reading that has failed.
    #[inline]
    pub fn is_failed(&self, value: &Value<'_>) -> bool {
        match self.event.wired {
            None => false,
            Some(Wired::Record) => *value == Value::Null,
            Some(Wired::Number) => {
                value.as_str() == Some("") || value.is_undefined() && self.event.is_withdrawal()
            }
        }
    }

    /// Whether a comparison has no answer, because an operand is a failed value.
    ///
    /// The null of a poll compares only with a written `null`. A withdrawal compares with all but numbers and earlier values.
    #[inline]
    pub fn is_unknown(
        &self,
        comparison: Comparison,
        terms: &[Expr],
        operands: [&Value<'_>; 2],
    ) -> bool {
        if !self.plan.inputs.is_empty() && operands.iter().any(|value| value.is_undefined()) {
            return true;
        }
        if !operands.iter().any(|value| self.is_failed(value)) {
            return false;
        }
        let mut written = terms.iter().filter_map(Expr::constant);
        if self.event.wired == Some(Wired::Record) {
            return !written.any(|value| *value == Value::Null);
        }
        let is_number = |value: &Value<'_>| {
            value.is_number() || !comparison.is_equality() && value.to_number().is_some()
        };
        operands.into_iter().any(is_number)
            || written.next().is_none() && terms.iter().any(|term| matches!(term.op, Op::Slot(_)))
    }

    /// Whether an operation has a number and a withdrawal, which `+` would join to that number.
    #[inline]
    pub fn lacks_number(&self, expr: &Expr, left: &Value<'_>, right: &Value<'_>) -> bool {
        [(&expr.args[0], left, right), (&expr.args[1], right, left)].into_iter().any(
            |(term, value, other)| {
                self.is_failed(value)
                    && (self.event.is_withdrawal() || !is_own_text(term))
                    && self.wired_number(other).is_some()
            },
        )
    }

    /// Both operands as numbers, if the event is from a wired device and both are numbers or bits.
    #[inline]
    fn wired_numbers(&self, left: &Value<'_>, right: &Value<'_>) -> Option<Operands> {
        self.has_wired().then_some(())?;
        Some((self.wired_number(left)?, self.wired_number(right)?))
    }

    /// Like [`Self::wired_numbers`], but two texts are equal only letter by letter, as the labels `1.1` and `1.10` need.
    /// A text is compared with the label of a `wired()`.
    #[inline]
    pub fn wired_operands(
        &self,
        comparison: Comparison,
        left: &Value<'_>,
        right: &Value<'_>,
    ) -> Option<Operands> {
        if let Some((number, label)) = self.labelled.as_ref().filter(|_| comparison.is_equality()) {
            let mut orders = [(left, right), (right, left)].into_iter();
            let text = orders.find_map(|(one, other)| other.as_str().filter(|_| one == number));
            if let Some(text) = text {
                return Some((label.clone().into(), text.to_owned().into()));
            }
        }
        self.wired_numbers(left, right)
            .filter(|_| !comparison.is_equality() || left.as_str().and(right.as_str()).is_none())
    }

    /// Like [`Self::wired_numbers`], but a text of the rule's own is still joined.
    pub fn wired_terms(
        &self,
        expr: &Expr,
        left: &Value<'_>,
        right: &Value<'_>,
    ) -> Option<Operands> {
        let is_text =
            |(term, value): (&Expr, &Value<'_>)| value.as_str().is_some() && is_own_text(term);
        self.wired_numbers(left, right)
            .filter(|_| !expr.args.iter().zip([left, right]).any(is_text))
    }

    /// A number or a bit of a wired device, as a number.
    #[inline(never)]
    pub fn wired_number(&self, value: &Value<'_>) -> Option<Value<'static>> {
        let parsed = match (self.event.wired, value) {
            _ if !self.has_wired() => return None,
            (Some(Wired::Number), Value::Text(text)) => Value::parse(text.as_bytes())?,
            (_, other) => other.borrowed(),
        };
        match parsed {
            Value::Bool(bit) => Some(Value::Int(bit.into())),
            number => number.is_number().then(|| number.into_owned()),
        }
    }
}

/// Whether a term only asks if a value has failed: `t = null`, `payload <> ''` or `isNull(t)`.
pub(crate) fn is_test_of_failure(op: &Op, terms: &[Expr]) -> bool {
    let is_gap = |value: &Value<'_>| *value == Value::Null || value.as_str() == Some("");
    match op {
        Op::Compare(comparison) => {
            comparison.is_equality() && terms.iter().filter_map(Expr::constant).any(is_gap)
        }
        Op::Call(function) => function.names.starts_with("is"),
        _ => false,
    }
}

/// Whether a term is a part of a shadow. A stored shadow has no nulls.
fn is_looked_up(term: &Expr) -> bool {
    match &term.op {
        Op::Member(_) | Op::Index => is_looked_up(&term.args[0]),
        Op::Call(function) => function.names.ends_with("shadow"),
        _ => false,
    }
}

/// Whether a text from this term is meant as a text: the rule writes it, makes it, or looks it up.
fn is_own_text(term: &Expr) -> bool {
    match &term.op {
        Op::Const(value) => value.as_str().is_some(),
        Op::Call(function) => {
            let name = function.names.split(' ').next();
            function.calls_host || matches!(name, Some("str" | "string" | "concat" | "sprintf"))
        }
        Op::Member(_) | Op::Index => is_own_text(&term.args[0]),
        Op::Arithmetic(Arithmetic::Add) => term.args.iter().any(is_own_text),
        _ => false,
    }
}
