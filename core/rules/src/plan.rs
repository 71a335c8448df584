//! A compiled rule, and a compiled expression of a template.

use outpost_model::TopicFilter;

use crate::eval::Scope;
use crate::expr::{Each, Expr, Op, Query, Span};
use crate::pattern::Pattern;
use crate::syntax::Reader;
use crate::{CompileError, Dialect, EvalError, Event, Host, Value, dialect, planner};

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

    /// Appends the results for an event, or none on an error. The caller has matched the topic.
    pub fn evaluate(
        &self,
        event: &Event<'_>,
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Result<Verdict, EvalError> {
        let mut scope = Scope::new(self, event, host);
        if scope.passes() { scope.select(results) } else { scope.without_result(Verdict::Filtered) }
    }

    /// The reasons why an event has no result, or none if it has one.
    pub fn explain(&self, event: &Event<'_>, host: &mut dyn Host) -> Vec<String> {
        Scope::new(self, event, host).explain_rule()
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
