//! A compiled rule.

use outpost_model::TopicFilter;

use crate::eval::Scope;
use crate::event::EVENTS;
use crate::expr::{Each, Query, Span};
use crate::functions::jq::Filter;
use crate::pattern::Pattern;
use crate::state::{Absence, Closed, Program, Sources, State, StateLimits, Step};
use crate::syntax::Reader;
use crate::{CompileError, Dialect, EvalError, Event, Host, WiredInput, dialect, planner};

/// The limits of a state that lasts for one event.
const UNLIMITED: StateLimits =
    StateLimits { bytes: usize::MAX, keys: usize::MAX, disk_bytes: usize::MAX };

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
    pub(crate) programs: Vec<Filter>,
    /// The names that a rule on events reads.
    pub(crate) event_columns: Vec<(Box<str>, Span)>,
    pub(crate) modules: Vec<Box<str>>,
    pub(crate) reads_shadows: bool,
    pub(crate) inputs: Vec<WiredInput>,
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
        let statement = reader.statement(dialect == Some(Dialect::Aws))?;
        let plan = |dialect, statement| planner::rule(Self::empty(&reader, dialect), statement);
        if let Some(dialect) = dialect.or_else(|| dialect::detect(&statement, reader.text)) {
            return plan(dialect, statement);
        }
        // A fault that no answer would mend comes before the question.
        let either =
            plan(Dialect::Emqx, statement.clone()).or_else(|_| plan(Dialect::Aws, statement))?;
        // Such a rule is from neither vendor, and has no payload that their names could mean.
        let is_timer = |filter: &TopicFilter| filter.as_str().starts_with("$timer/");
        if !either.inputs.is_empty() && either.filters.iter().all(is_timer) {
            return Ok(either);
        }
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

    /// Checks each name that the rule reads from an event of EMQX.
    pub fn check_event_columns(
        &self,
        check: impl Fn(&str) -> Result<(), String>,
    ) -> Result<(), CompileError> {
        let mut columns = self.event_columns.iter();
        columns.try_for_each(|(name, span)| check(name).map_err(|why| self.error(*span, why)))
    }

    pub(crate) fn reads_events(&self) -> bool {
        self.filters.iter().any(|filter| filter.as_str().starts_with(EVENTS))
    }

    /// Whether the rule reads events of single messages, such as their delivery.
    pub fn reads_message_events(&self) -> bool {
        let mut events =
            self.filters.iter().filter_map(|filter| filter.as_str().strip_prefix(EVENTS));
        events.any(|event| event.starts_with("message_") || event == "delivery_dropped")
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

    /// The arguments of `wired()` and `quality()`.
    pub fn inputs(&self) -> &[WiredInput] {
        &self.inputs
    }

    /// Lets each `changed` take its next value for a change.
    pub fn forget_changes(&self, state: &mut State) {
        if let Some(program) = &self.program {
            program.forget_changes(state);
        }
    }

    /// Whether the rule has a window or a function with state.
    pub fn is_stateful(&self) -> bool {
        self.program.is_some()
    }

    /// Whether a result depends on the time for which a value is [held](crate::Held).
    pub fn follows_holds(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.follows_holds())
    }

    /// Whether the rule has one result for each message, so that a result holds as long as its message does.
    pub fn maps_each_message(&self) -> bool {
        self.query.filter.is_none() && self.each.is_none() && !self.has_window()
    }

    /// Whether an aggregate needs the values that were held before the first message.
    pub fn aggregates_holds(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.aggregates_holds())
    }

    /// Lets the windows count a held value whose message the rule has not got. It gives way to any message on its topic.
    pub fn begin_hold(&self, state: &mut State, event: &Event<'_>, host: &mut dyn Host) {
        if let Some(program) = &self.program {
            program.begin_hold(Scope::new(self, event, host), state);
        }
    }

    /// Ends the held values on the topics one level below `root`, because their device has gone offline.
    pub fn end_device(&self, state: &mut State, root: &str, at_ms: u64) {
        if let Some(program) = &self.program {
            program.end_device(state, root, at_ms);
        }
    }

    /// Ends the held values and the waits of `debounce` whose changes the rule may have missed.
    pub fn end_holds(&self, state: &mut State, absence: Absence) {
        if let Some(program) = &self.program {
            program.end_holds(state, absence);
        }
    }

    /// The longest time from a message to the end of a window that has it. 0 if time closes no window.
    pub fn window_length_ms(&self) -> u64 {
        self.program.as_ref().map_or(0, |program| program.window_length_ms())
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
    /// The end of a `debounce` on a held value is due like a window.
    /// A window is also due when the clock has stepped far back from it. `u64::MAX` closes every window that has a deadline.
    pub fn close_window(
        &self,
        state: &mut State,
        wall_ms: u64,
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Option<Closed> {
        self.close_reached(state, (wall_ms, &|_| wall_ms), host, results)
    }

    /// Like [`Self::close_window`], where messages can be late. `reached_ms` gives the time before which all messages of
    /// these sources have come. A window waits for that time.
    pub fn close_reached(
        &self,
        state: &mut State,
        (wall_ms, reached_ms): (u64, &dyn Fn(Sources) -> u64),
        host: &mut dyn Host,
        results: &mut Vec<Vec<u8>>,
    ) -> Option<Closed> {
        self.program.as_ref()?.close_window(self, state, (wall_ms, reached_ms), host, results)
    }

    /// The date has stepped. `true`: the open windows are due now, and [`Self::end_step`] must wait until they are closed.
    pub fn begin_step(&self, state: &mut State, step: Step) -> bool {
        self.program.as_ref().is_some_and(|program| program.begin_step(state, step))
    }

    /// Moves the times of the state to the new date.
    pub fn end_step(&self, state: &mut State, step: Step) {
        if let Some(program) = &self.program {
            program.end_step(state, step);
        }
    }

    /// The state is about to be dropped. Until no window is open, [`Self::close_window`] closes each one as partial, at any time.
    pub fn begin_ending(&self, state: &mut State, at_ms: u64) {
        if let Some(program) = &self.program {
            program.begin_ending(state, at_ms);
        }
    }

    pub fn has_window(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.has_window())
    }

    /// No window with a message of this time ends later. `None`: the clock ends no window of the rule.
    pub fn last_window_end_ms(&self, time_ms: u64) -> Option<u64> {
        self.program.as_ref()?.last_window_end_ms(time_ms)
    }

    /// Whether all messages of the rule go into the same windows, because `GROUP BY` has no keys.
    pub fn has_one_group(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.has_one_group())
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

    pub(crate) fn empty(reader: &Reader<'_>, dialect: Dialect) -> Self {
        Self {
            text: reader.text.into(),
            dialect,
            hash: reader.hash(dialect),
            filters: Box::default(),
            filter_spans: Box::default(),
            fields: Vec::new(),
            patterns: Vec::new(),
            programs: Vec::new(),
            event_columns: Vec::new(),
            modules: Vec::new(),
            reads_shadows: false,
            inputs: Vec::new(),
            each: None,
            query: Query::default(),
            program: None,
        }
    }
}
