//! A compiled rule, and a compiled expression of a template.

use outpost_model::TopicFilter;

use crate::eval::Scope;
use crate::expr::{Each, Expr, Op, Query, Span};
use crate::pattern::Pattern;
use crate::state::{Closed, Program, State, StateLimits};
use crate::syntax::Reader;
use crate::{CompileError, Dialect, EvalError, Event, Host, Value, dialect, planner};

/// The limits of a state that lasts for one event.
const UNLIMITED: StateLimits = StateLimits { bytes: usize::MAX, keys: usize::MAX };

/// A rule that is ready to run. It shares nothing with other rules, so dropping it frees all its memory.
#[derive(Debug)]
pub struct Plan {
    pub(crate) text: Box<str>,
    pub(crate) dialect: Dialect,
    pub(crate) hash: u64,
    pub(crate) filters: Box<[TopicFilter]>,
    pub(crate) filter_spans: Box<[Span]>,
    /// The outermost fields of the payload that the rule reads.
    pub(crate) fields: Vec<Box<str>>,
    pub(crate) patterns: Vec<Pattern>,
    pub(crate) modules: Vec<Box<str>>,
    pub(crate) reads_shadows: bool,
    pub(crate) each: Option<Box<Each>>,
    pub(crate) query: Query,
    pub(crate) program: Option<Box<Program>>,
}

/// The outcome of a rule for one event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The rule has at least one result.
    Fired,
    /// `WHERE` is not true.
    Filtered,
    /// The rule has no result, and has read fields from a payload that is not JSON.
    NotJson,
    /// `WHERE` is true, but the selection has no result.
    Empty,
    /// The event went into a window, and the rule has no result yet.
    Collected,
}

impl Plan {
    /// Compiles a rule. Without a dialect, the text must show which one it is in.
    pub fn compile(text: &str, dialect: Option<Dialect>) -> Result<Self, CompileError> {
        let mut reader = Reader::new(text)?;
        let statement = reader.statement()?;
        let plan = |dialect, statement| planner::rule(Self::empty(&reader, dialect), statement);
        if let Some(dialect) = dialect.or_else(|| dialect::detect(&statement, reader.text)) {
            return plan(dialect, statement);
        }
        // A fault that no answer would mend comes before the question.
        plan(Dialect::Emqx, statement.clone()).or_else(|_| plan(Dialect::Aws, statement))?;
        Err(CompileError {
            ambiguous: true,
            ..CompileError::at(text, Span::default(), dialect::QUESTION)
        })
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// The topic filters after `FROM`.
    pub fn filters(&self) -> &[TopicFilter] {
        &self.filters
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.filters.iter().any(|filter| filter.matches(topic))
    }

    /// An error at the place of one of the filters.
    pub fn filter_error(&self, index: usize, message: impl Into<String>) -> CompileError {
        self.error(self.filter_spans[index], message)
    }

    /// A hash that may be stored. Space, comments and the case of keywords do not change it.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The names of the modules that the rule calls.
    pub fn modules(&self) -> Vec<&str> {
        self.modules.iter().map(|name| &**name).collect()
    }

    pub fn reads_shadows(&self) -> bool {
        self.reads_shadows
    }

    /// Whether the rule has a window or a function with state.
    pub fn is_stateful(&self) -> bool {
        self.program.is_some()
    }

    /// Like [`Self::step`], for the first event of a rule.
    pub fn evaluate(
        &self,
        event: &Event<'_>,
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Result<Verdict, EvalError> {
        if self.is_stateful() {
            return self.step(&mut State::new(UNLIMITED), event, host, results);
        }
        Scope::new(self, event, host).verdict(results)
    }

    /// Appends the results for an event. An error leaves the results and the state unchanged.
    ///
    /// The caller has matched the topic, and has closed the windows that are due at the event's time.
    pub fn step(
        &self,
        state: &mut State,
        event: &Event<'_>,
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Result<Verdict, EvalError> {
        match &self.program {
            Some(program) => program.step(Scope::new(self, event, host), state, results),
            None => self.evaluate(event, host, results),
        }
    }

    /// Closes one window of one group and appends its result, or returns `None` if no window is due.
    ///
    /// A window is also due when the clock has stepped far back from it. `u64::MAX` closes every window that has a deadline.
    pub fn close_window(
        &self,
        state: &mut State,
        wall_ms: u64,
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Option<Closed> {
        self.program.as_ref()?.close_window(self, state, wall_ms, host, results)
    }

    /// Loads a row of [`State::take_changes`], in any order. Returns false for a damaged row.
    pub fn restore(&self, state: &mut State, key: &[u8], value: &[u8]) -> bool {
        self.program.as_ref().and_then(|program| state.restore(program, key, value)).is_some()
    }

    /// Like [`Self::explain_with`], for the first event of a rule.
    pub fn explain(&self, event: &Event<'_>, host: &mut dyn Host) -> Vec<String> {
        self.explain_with(&State::new(UNLIMITED), event, host)
    }

    /// The reasons why an event has no result, or none if it has one.
    pub fn explain_with(
        &self,
        state: &State,
        event: &Event<'_>,
        host: &mut dyn Host,
    ) -> Vec<String> {
        let mut scope = Scope::new(self, event, host);
        match &self.program {
            Some(program) => program.explain(scope, state),
            None => scope.explain_rule(self.query.filter.as_ref()),
        }
    }

    pub(crate) fn source(&self, span: Span) -> &str {
        span.of(&self.text)
    }

    pub(crate) fn error(&self, span: Span, message: impl Into<String>) -> CompileError {
        CompileError::at(&self.text, span, message)
    }

    fn empty(reader: &Reader<'_>, dialect: Dialect) -> Self {
        Self {
            text: reader.text.into(),
            dialect,
            hash: reader.hash(dialect),
            filters: Box::default(),
            filter_spans: Box::default(),
            fields: Vec::new(),
            patterns: Vec::new(),
            modules: Vec::new(),
            reads_shadows: false,
            each: None,
            query: Query::default(),
            program: None,
        }
    }
}

/// The expression between `${` and `}` in a template.
///
/// In AWS's dialect a name reads the payload, then the result. In EMQX's it reads the result, then the event. `.` is the result.
#[derive(Debug)]
pub struct Expression {
    plan: Box<Plan>,
    expr: Expr,
}

impl Expression {
    pub fn compile(text: &str, dialect: Dialect) -> Result<Self, CompileError> {
        let mut reader = Reader::new(text.trim_start().strip_prefix('.').unwrap_or(text))?;
        let expr = match text.trim() {
            "." => Expr::leaf(Op::Element(0), Span::default()),
            _ => reader.expression()?,
        };
        reader.finish()?;
        let mut plan = Box::new(Plan::empty(&reader, dialect));
        let expr = planner::template(&mut plan, expr)?;
        Ok(Self { plan, expr })
    }

    pub fn reads_shadows(&self) -> bool {
        self.plan.reads_shadows
    }

    pub fn evaluate(
        &self,
        event: &Event<'_>,
        result: &[u8],
        host: &mut dyn Host,
    ) -> Result<Value<'static>, EvalError> {
        let mut scope = Scope::new(&self.plan, event, host);
        let reads_result = self.expr.any(&|expr| matches!(expr.op, Op::Element(0)));
        scope.elements.push(reads_result.then(|| Value::decode(result)).into());
        let value = scope.eval(&self.expr).into_owned();
        scope.check().map(|()| value)
    }
}
