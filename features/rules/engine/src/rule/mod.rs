//! A rule on this node: the version in force, its state and its condition.

mod advance;
mod former;
mod timers;
mod turn;
mod watch;
mod windows;

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_actors::shard::{FeedEntry, FeedSpec};
use outpost_flow::outcomes::Outcomes;
use outpost_model::NodeId;
use outpost_model::node_time::DateOffset;
use outpost_rule_sql::{Absence, State, StoredRows};
use outpost_store::Store;
use outpost_wasm::Catalog;
use tracing::warn;

pub(crate) use turn::{Round, event_of};

use self::timers::Timers;
use crate::aside::Aside;
use crate::backlog::Progress;
use crate::placement::Placement;
use crate::request::Congestion;
use crate::rows;
use crate::strikes::Strikes;
use crate::trace::Trace;
use crate::{Commit, History, Program, RULE_FEEDS, Settings};

/// Entries that a rule reads in one round, while it keeps up with them.
const BATCH_ENTRIES: usize = 1_024;

const LOG_EVERY_MS: u64 = 60_000;

pub(crate) struct Rule {
    pub feed: Arc<str>,
    pub version: u64,
    pub enabled: bool,
    pub program: Result<Arc<Program>, String>,
    /// Only of an enabled rule that runs once in the cluster.
    pub placement: Option<Placement>,
    pub state_id: u64,
    pub state: State,
    /// The windows lack the values that were held before the rule began to take messages.
    pub needs_held: bool,
    /// Rows of the state that wait for a program.
    unread: Option<StoredRows>,
    /// Earlier versions with open windows, oldest first.
    pub formers: Vec<Rule>,
    timers: Timers,
    /// Of the dates in the state, the timers and the progress. `None` before the first turn.
    date_offset: Option<DateOffset>,
    /// The last entry that was taken from memory during a stall. Earlier entries that come later are out of order.
    overtaken_upto: u64,
    pub batch: usize,
    /// The time of its next turn, by the monotonic clock.
    pub wake_ms: Option<u64>,
    pub strikes: Strikes,
    progress: Progress,
    pub congestion: Option<Congestion>,
    /// The reason why the last turn could not read or evaluate.
    pub obstacle: Option<String>,
    pub aside: Aside,
    pub counts: Counts,
    /// Of the messages that the rule has not filtered out.
    pub outcomes: Outcomes,
    pub trace: Trace,
    pub last_miss: Option<FeedEntry>,
    pub last_error: Option<String>,
    /// The wired resource whose value the holder has last got as a message.
    source_input: Option<String>,
    /// The holder has not had good inputs since its start, or since one has failed.
    awaits_inputs: bool,
    /// The topic of its last command.
    pub last_command: Option<String>,
    quiet_until_ms: u64,
}

/// Counts of verdicts and incidents, by their names in the status.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts(BTreeMap<&'static str, u64>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Running,
    Disabled,
    /// The rule names other nodes, or runs once and on another node.
    Elsewhere,
    /// The rule runs once, and is between two runners. That is no failure.
    Choosing(String),
    Invalid(String),
    Waiting(String),
    Quarantined(String),
}

impl Rule {
    pub fn new(name: &str, aside: Aside, settings: &Settings) -> Self {
        Self {
            feed: format!("{RULE_FEEDS}{name}").into(),
            version: 0,
            enabled: false,
            program: Err(String::new()),
            placement: None,
            state_id: 0,
            state: State::new(settings.state),
            needs_held: false,
            unread: None,
            formers: Vec::new(),
            timers: Timers::default(),
            date_offset: None,
            overtaken_upto: 0,
            batch: BATCH_ENTRIES,
            wake_ms: None,
            strikes: Strikes::default(),
            progress: Progress::default(),
            congestion: None,
            obstacle: None,
            aside,
            counts: Counts::default(),
            outcomes: Outcomes::default(),
            trace: Trace::default(),
            last_miss: None,
            last_error: None,
            source_input: None,
            awaits_inputs: true,
            last_command: None,
            quiet_until_ms: 0,
        }
    }

    pub fn name(&self) -> &str {
        &self.feed[RULE_FEEDS.len()..]
    }

    /// Puts a version in force. `is_stored`: the store has rows of its state from an earlier process.
    pub fn configure(
        &mut self,
        history: &History,
        (store, is_stored): (Option<&Arc<dyn Store>>, bool),
        settings: &Settings,
        commit: &mut Commit,
    ) {
        if self.state_id != history.state_id {
            if self.state_id != 0 {
                self.retire_state(settings, commit);
            }
            self.open_state(history.state_id, store, is_stored, settings);
        }
        self.version = history.version();
        self.enabled = history.enabled;
        self.program = history.definition().and_then(Program::compile).map(Arc::new);
        (self.strikes, self.congestion, self.obstacle, self.outcomes) = Default::default();
        self.last_command = None;
        self.source_input = None;
        self.awaits_inputs = true;
        self.begin();
        self.describe_state(commit);
        let is_once = self.enabled && self.program.as_ref().is_ok_and(|one| one.definition().once);
        match &mut self.placement {
            Some(placement) if is_once => placement.reads_cluster = None,
            placement => *placement = None,
        }
        match self.program.clone() {
            // The feed depends on the role, and is opened with it.
            Ok(program) if is_once => self.restore(&program, commit),
            Ok(program) => {
                self.restore(&program, commit);
                let reads = self.enabled && program.definition().runs_on(&settings.node);
                if !reads {
                    program.plan.end_holds(&mut self.state, Absence::Stop);
                }
                let spec = if reads { program.feed(self.name()) } else { FeedSpec::default() };
                commit.feeds.push((Arc::clone(&self.feed), Some(spec)));
            }
            // The feed keeps its filters, so no message is missed until the node is upgraded.
            Err(why) => warn!("rule {}: {why}", self.name()),
        }
    }

    pub fn remove(self, commit: &mut Commit) {
        let versions = self.formers.iter().chain([&self]);
        commit.cleared.extend(versions.map(|version| rows::state(version.state_id, &[])));
        commit.feeds.push((self.feed, None));
    }

    /// The program, or the reason why the rule gets no turns until the configuration changes.
    pub fn runnable(
        &self,
        settings: &Settings,
        modules: &Catalog,
    ) -> Result<Arc<Program>, Condition> {
        let program = self.program.clone().map_err(Condition::Invalid)?;
        if !self.enabled {
            return Err(Condition::Disabled);
        }
        if program.definition().once {
            Placement::check(self.placement.as_ref())?;
        }
        program.check_node(settings, modules)?;
        Ok(program)
    }

    /// The program of a rule that gets turns, to evaluate its entries or to forward them.
    pub fn active(&self, settings: &Settings, modules: &Catalog) -> Option<Arc<Program>> {
        match self.follows() {
            Some(_) => self.program.clone().ok(),
            None => self.runnable(settings, modules).ok(),
        }
    }

    /// The node that runs the rule for this one.
    pub fn follows(&self) -> Option<NodeId> {
        self.placement.as_ref()?.follows()
    }

    /// The next turn starts the timers again and takes the held values, if this node runs the rule.
    pub fn begin(&mut self) {
        self.timers.stop();
        self.needs_held = self.program.as_ref().is_ok_and(|one| one.plan.aggregates_holds());
    }

    pub fn condition(&self, settings: &Settings, modules: &Catalog) -> Condition {
        let obstacle = self.obstacle.clone().or(self.congestion.as_ref().map(ToString::to_string));
        match (self.runnable(settings, modules), obstacle, self.strikes.cause()) {
            (Err(condition), ..) => condition,
            (_, Some(cause), _) => Condition::Waiting(cause),
            (.., Some(cause)) => Condition::Quarantined(cause.to_owned()),
            _ => Condition::Running,
        }
    }

    /// The last command of the rule has no effect, so its next event decides anew.
    pub fn decide_anew(&mut self) {
        if let Some(program) = self.program.as_ref().ok().filter(|it| it.may_decide_anew()) {
            program.plan.forget_changes(&mut self.state);
        }
    }

    /// Keeps a cause for the rule's status. The log gets one a minute.
    pub fn report(&mut self, cause: &str, now_ms: u64) {
        if now_ms >= self.quiet_until_ms {
            self.quiet_until_ms = now_ms + LOG_EVERY_MS;
            warn!("rule {}: {}", self.name(), cause.escape_debug());
        }
        self.last_error = Some(cause.to_owned());
    }

    /// The states of the version in force and of earlier ones.
    pub fn states(&mut self) -> impl Iterator<Item = &mut State> {
        self.formers.iter_mut().map(|former| &mut former.state).chain([&mut self.state])
    }

    fn open_state(
        &mut self,
        state_id: u64,
        store: Option<&Arc<dyn Store>>,
        is_stored: bool,
        settings: &Settings,
    ) {
        let stored = store.map(|store| rows::of_state(store, state_id));
        self.state_id = state_id;
        self.unread = stored.clone().filter(|_| is_stored);
        self.state = State::with_store(settings.state, stored);
    }

    fn restore(&mut self, program: &Program, commit: &mut Commit) {
        let Some(unread) = self.unread.take() else { return };
        for (key, value) in unread.scan(&[]).filter(|(key, _)| key != former::ROW) {
            if !self.timers.restore(&key, &value)
                && !program.plan.restore(&mut self.state, &key, &value)
            {
                self.counts.add("state_damaged", 1);
                self.report("a row of its state is damaged, and is dropped", 0);
                commit.rows.push((rows::state(self.state_id, &key), None));
            }
        }
        program.plan.end_holds(&mut self.state, Absence::Restart);
    }
}

impl Counts {
    pub fn add(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    pub fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|(name, count)| self.add(name, *count));
    }

    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

impl Condition {
    pub const NAMES: [&str; 6] =
        ["running", "disabled", "elsewhere", "invalid", "waiting", "quarantined"];

    pub fn name(&self) -> &'static str {
        Self::NAMES[match self {
            Self::Running => 0,
            Self::Disabled => 1,
            Self::Elsewhere => 2,
            Self::Invalid(_) => 3,
            Self::Waiting(_) | Self::Choosing(_) => 4,
            Self::Quarantined(_) => 5,
        }]
    }

    pub fn cause(&self) -> Option<&str> {
        match self {
            Self::Invalid(cause)
            | Self::Waiting(cause)
            | Self::Choosing(cause)
            | Self::Quarantined(cause) => Some(cause),
            _ => None,
        }
    }
}
