//! Evaluates expressions on one event.
//!
//! Each term is charged for the size of its value, which pays for one pass over that value. A function that does more charges the
//! rest before it starts. After the first error all terms are Undefined, and [`Scope::check`] returns the error.

use crate::event::{COLUMNS, EVENTS};
use crate::expr::{Expr, Op, Span};
use crate::functions::{Args, Function};
use crate::json::{self, Object};
use crate::limits::{RESULT_BYTES_MAX, WORK_MAX};
use crate::operators::{Arithmetic, Comparison};
use crate::payload::{Payload, RECORDED};
use crate::wired::is_test_of_failure;
use crate::{Dialect, EvalError, Event, Host, Plan, Value, Wired};

/// The work of a term beside the bytes of its value.
pub(crate) const TERM_WORK: usize = 16;

pub(crate) struct Scope<'a> {
    pub plan: &'a Plan,
    pub event: &'a Event<'a>,
    pub host: &'a mut dyn Host,
    pub payload: Payload<'a>,
    /// The values of the calls with state.
    pub slots: Vec<Value<'a>>,
    /// The current element of each enclosing loop.
    pub elements: Vec<Value<'a>>,
    /// The values of calls to the host, so that each use of an alias gets the same value.
    pub answers: Vec<(Span, Option<Value<'a>>)>,
    /// The first term whose failure leaves the selection without a result.
    pub fault: Option<&'a Expr>,
    /// The failed wired values that the terms so far depend on.
    pub failures: u32,
    /// The value of the last `wired()` with its label, if it has one.
    pub labelled: Option<(Value<'static>, String)>,
    /// A term may give a failed value.
    may_fail: bool,
    work_left: usize,
    error: Option<EvalError>,
}

impl<'a> Scope<'a> {
    #[inline]
    pub fn new(plan: &'a Plan, event: &'a Event<'a>, host: &'a mut dyn Host) -> Self {
        Self {
            plan,
            event,
            host,
            payload: Payload::new(event, &plan.fields),
            slots: Vec::new(),
            elements: Vec::new(),
            answers: Vec::new(),
            fault: None,
            failures: 0,
            labelled: None,
            may_fail: event.wired.is_some() || plan.reads_shadows,
            work_left: WORK_MAX,
            error: None,
        }
    }

    #[inline]
    pub fn check(&self) -> Result<(), EvalError> {
        self.error.as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }

    #[cold]
    pub fn fail(&mut self, error: EvalError) {
        self.error.get_or_insert(error);
        self.work_left = 0;
    }

    #[cold]
    pub fn fail_for_size(&mut self) {
        self.fail(EvalError::limit("RESULT_BYTES_MAX", RESULT_BYTES_MAX, "bytes of results"));
    }

    /// Charges work, or fails the evaluation.
    #[inline]
    pub fn spend(&mut self, work: usize) -> Option<()> {
        if work >= self.work_left {
            self.fail(EvalError::limit("WORK_MAX", WORK_MAX, "units of work"));
            return None;
        }
        self.work_left -= work;
        Some(())
    }

    pub fn is_emqx(&self) -> bool {
        self.plan.dialect == Dialect::Emqx
    }

    /// Whether `WHERE` is true.
    pub fn passes(&mut self) -> bool {
        self.plan.query.filter.as_ref().is_none_or(|filter| self.holds(filter))
    }

    pub fn holds(&mut self, expr: &'a Expr) -> bool {
        self.decide(expr) == Some(true)
    }

    /// Like [`Self::truth`], for a condition that is no operand of another one.
    fn decide(&mut self, expr: &'a Expr) -> Option<bool> {
        let before = self.failures;
        let truth = self.truth(expr);
        self.note_decision(before);
        truth
    }

    /// Three-valued logic, in which `None` is Undefined.
    pub fn truth(&mut self, expr: &'a Expr) -> Option<bool> {
        self.spend(TERM_WORK)?;
        match expr.op {
            Op::And => self.junction(&expr.args, false),
            Op::Or => self.junction(&expr.args, true),
            Op::Not => self.truth(&expr.args[0]).map(|truth| !truth),
            Op::Compare(comparison) => {
                self.testing(expr, |scope| scope.compare(comparison, &expr.args))
            }
            Op::In => self.is_in(&expr.args),
            _ => self.eval(expr).to_bool(),
        }
    }

    pub fn eval(&mut self, expr: &'a Expr) -> Value<'a> {
        let value = match &expr.op {
            _ if self.work_left == 0 => Value::Undefined,
            Op::Const(value) => value.borrowed(),
            Op::Field(index) => self.field(*index),
            Op::Member(name) => self.container(&expr.args[0]).member(name),
            Op::Arithmetic(op) => self.arithmetic(*op, expr),
            _ => self.other_term(expr),
        };
        if matches!(value, Value::TooLarge) {
            self.fail_for_size();
            return Value::Undefined;
        }
        self.spend(TERM_WORK + value.size_bytes());
        if self.may_fail {
            self.note_value(expr, &value);
        }
        value
    }

    /// Evaluates a term that may be a test for a failed value, which then does not count.
    #[inline]
    fn testing<T>(&mut self, expr: &Expr, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.failures;
        let result = evaluate(self);
        if self.failures > before && is_test_of_failure(&expr.op, &expr.args) {
            self.failures = before;
        }
        result
    }

    /// Evaluates a term from which members or elements are read.
    #[inline]
    pub fn container(&mut self, expr: &'a Expr) -> Value<'a> {
        match self.eval(expr) {
            text @ Value::Text(_) if self.is_emqx() => text.decoded(),
            value => value,
        }
    }

    /// Kept apart so that the frequent terms have a small stack frame.
    #[inline(never)]
    fn other_term(&mut self, expr: &'a Expr) -> Value<'a> {
        let args = &*expr.args;
        match &expr.op {
            Op::Star => Value::bytes(self.event.payload),
            Op::Document => self.document(),
            Op::Column(name) => self.column(name),
            Op::Columns => self.columns(),
            Op::Element(level) => self.elements[*level].clone(),
            Op::Slot(index) => self.slots.get(*index).cloned().into(),
            Op::Index => self.index(args).into(),
            Op::Array => json::array(args.iter().map(|arg| self.eval(arg))),
            Op::Object => self.object(args),
            Op::Spread(name) => match self.container(&args[0]) {
                whole if whole.is_undefined() || whole.members().is_some() => whole,
                whole => json::object([(&**name, whole)]),
            },
            Op::And | Op::Or | Op::Not | Op::Compare(_) | Op::In => self.decide(expr).into(),
            Op::Case { subject } => self.case(*subject, args).into(),
            Op::Call(function) => self.testing(expr, |scope| scope.call(function, expr)),
            Op::Query(query) => self.nested(query, &args[0]).into(),
            Op::Const(_) | Op::Field(_) | Op::Member(_) | Op::Arithmetic(_) => self.eval(expr),
            Op::Name(_) | Op::Quoted(_) | Op::Named(_) | Op::Over { .. } => {
                unreachable!("the planner resolves names")
            }
        }
    }

    fn junction(&mut self, args: &'a [Expr], decisive: bool) -> Option<bool> {
        let mut result = Some(!decisive);
        let before = self.failures;
        for arg in args {
            let before_arg = self.failures;
            match self.truth(arg) {
                Some(truth) if truth == decisive => {
                    self.failures = before + (self.failures - before_arg);
                    return Some(decisive);
                }
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }

    fn compare(&mut self, comparison: Comparison, terms: &'a [Expr]) -> Option<bool> {
        let left = self.eval(&terms[0]);
        if let Some(right) = terms[1].constant() {
            self.spend(right.size_bytes())?;
            return self.order(comparison, terms, &left, right);
        }
        let right = self.eval(&terms[1]);
        self.spend_on_equality(&left, &right)?;
        self.order(comparison, terms, &left, &right)
    }

    #[inline]
    fn order(
        &self,
        comparison: Comparison,
        terms: &[Expr],
        left: &Value<'_>,
        right: &Value<'_>,
    ) -> Option<bool> {
        if self.is_unknown(comparison, terms, [left, right]) {
            return None;
        }
        match self.wired_operands(comparison, left, right) {
            Some((left, right)) => comparison.apply(&left, &right, self.plan.dialect),
            None => comparison.apply(left, right, self.plan.dialect),
        }
    }

    pub fn equal(&mut self, left: &Value<'_>, right: &Value<'_>) -> bool {
        self.spend_on_equality(left, right).is_some()
            && self
                .wired_operands(Comparison::Equal, left, right)
                .map_or_else(|| left.equals(right), |(a, b)| a.equals(&b))
    }

    /// Comparing objects sorts their keys, and passes over each level again.
    pub fn spend_on_equality(&mut self, left: &Value<'_>, right: &Value<'_>) -> Option<()> {
        match (left, right) {
            (Value::Json(a), Value::Json(b)) => {
                self.spend((a.len() + b.len()).saturating_mul(TERM_WORK))
            }
            _ => self.spend(TERM_WORK),
        }
    }

    fn is_in(&mut self, args: &'a [Expr]) -> Option<bool> {
        let value = self.eval(&args[0]);
        if value.is_undefined() && (!self.is_emqx() || !self.plan.inputs.is_empty()) {
            return None;
        }
        let mut result = Some(false);
        for arg in &args[1..] {
            let found = self.eval(arg);
            if self.is_failed(&value) && self.is_unknown(Comparison::Equal, args, [&value, &found])
            {
                result = None;
            } else if self.equal(&found, &value) {
                return Some(true);
            }
        }
        result
    }

    fn gives(&mut self, expr: &'a Expr, value: &Value<'_>) -> bool {
        let found = self.eval(expr);
        self.equal(&found, value)
    }

    #[inline]
    fn field(&mut self, index: usize) -> Value<'a> {
        let raw = self.payload.field(index).unwrap_or_default();
        self.spend(if index < RECORDED { raw.len() } else { self.event.payload.len() });
        json::value(raw)
    }

    fn document(&mut self) -> Value<'a> {
        self.spend(self.event.payload.len());
        let json =
            self.payload.json().filter(|_| outpost_json::code_in(self.event.payload).is_none());
        json.map_or_else(|| Value::bytes(self.event.payload), json::value)
    }

    fn column(&mut self, name: &str) -> Value<'a> {
        if self.event.topic.starts_with(EVENTS) {
            match self.document().member(name) {
                Value::Undefined => {}
                // An event writes null for a column without a value, as for the user of an anonymous client.
                Value::Null => return Value::Undefined,
                value => return value,
            }
        }
        self.event.column(name, self.host)
    }

    fn columns(&mut self) -> Value<'a> {
        if self.event.topic.starts_with(EVENTS) {
            let mut event = Object::of(&self.document());
            event.insert("node", &self.host.node().into());
            return event.finish();
        }
        json::object(COLUMNS.map(|name| (name, self.event.column(name, self.host))))
    }

    fn index(&mut self, args: &'a [Expr]) -> Option<Value<'a>> {
        let base = self.container(&args[0]);
        let index = self.eval(&args[1]);
        if base.members().is_some() {
            return Some(base.member(index.as_str()?));
        }
        Some(base.element(match index.to_int()? {
            index if !self.is_emqx() => index,
            index @ ..0 => base.elements()?.count() as i128 + index,
            index => index - 1,
        }))
    }

    fn object(&mut self, args: &'a [Expr]) -> Value<'a> {
        let mut object = Object::default();
        for [key, value] in args.as_chunks().0 {
            if let Value::Text(key) = self.eval(key) {
                object.insert(&key, &self.eval(value));
            }
        }
        object.finish()
    }

    fn case(&mut self, has_subject: bool, args: &'a [Expr]) -> Option<Value<'a>> {
        let before = self.failures;
        let subject = has_subject.then(|| self.eval(&args[0]));
        self.note_decision(before);
        if subject == Some(Value::Undefined) && !self.is_emqx() {
            return None;
        }
        let (branches, otherwise) = args[has_subject.into()..].as_chunks();
        let taken = branches.iter().find(|[test, _]| match &subject {
            Some(subject) => self.gives(test, subject),
            None => self.holds(test),
        });
        Some(self.eval(taken.map(|[_, result]| result).or(otherwise.first())?))
    }

    #[inline(never)]
    fn arithmetic(&mut self, op: Arithmetic, expr: &'a Expr) -> Value<'a> {
        let left = self.eval(&expr.args[0]);
        let right = self.eval(&expr.args[1]);
        if op == Arithmetic::Add && left.size_bytes() + right.size_bytes() > RESULT_BYTES_MAX {
            return Value::TooLarge;
        }
        if self.event.wired.is_some() && self.lacks_number(expr, &left, &right) {
            return self.failed(expr);
        }
        let (left, right) = match self.wired_terms(expr, &left, &right) {
            // AWS divides a text with a fraction, and an integer without.
            Some(_) if op == Arithmetic::Divide && left.as_str().or(right.as_str()).is_some() => {
                (left, right)
            }
            Some(numbers) => numbers,
            None => (left, right),
        };
        op.apply(&left, &right, self.plan.dialect).unwrap_or_else(|| self.failed(expr))
    }

    fn call(&mut self, function: &Function, expr: &'a Expr) -> Value<'a> {
        // The host keeps each reading for the whole event, and each use of a failed one must count.
        let value = if function.calls_host && function.names != "wired" {
            self.answer(function, expr)
        } else {
            self.run(function, &expr.args)
        };
        value.unwrap_or_else(|| self.failed(expr))
    }

    fn answer(&mut self, function: &Function, expr: &'a Expr) -> Option<Value<'a>> {
        self.spend(self.answers.len())?;
        if let Some((_, answer)) = self.answers.iter().find(|(span, _)| *span == expr.span) {
            return answer.clone();
        }
        let answer = self.run(function, &expr.args);
        self.answers.push((expr.span, answer.clone()));
        answer
    }

    fn run(&mut self, function: &Function, args: &'a [Expr]) -> Option<Value<'a>> {
        let values: &[Value<'a>] = match args {
            [a] => &[self.eval(a)],
            [a, b] => &[self.eval(a), self.eval(b)],
            _ => &args.iter().map(|arg| self.eval(arg)).collect::<Vec<_>>(),
        };
        self.spend(TERM_WORK)?;
        (function.run)(&mut Args { scope: self, values })
    }

    /// A failed operation is Undefined. In EMQX it also ends the selection, as a module's drop does in both dialects.
    ///
    /// A failed reading must not take the other readings of its message with it, so there the selection goes on.
    fn failed(&mut self, expr: &'a Expr) -> Value<'a> {
        let goes_on = self.payload.is_mended || self.event.wired == Some(Wired::Record);
        let is_fatal = self.is_emqx() && !goes_on;
        if is_fatal || matches!(expr.op, Op::Call(function) if function.is_module()) {
            self.fault.get_or_insert(expr);
        }
        Value::Undefined
    }
}
