//! A rule on this node: the version in force, its state and its condition.

mod advance;
mod former;
pub(crate) mod share;
mod timers;
mod turn;
mod watch;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_actors::shard::{FeedEntry, FeedSpec};
use outpost_flow::outcomes::Outcomes;
use outpost_keyed::Seat;
use outpost_model::NodeId;
use outpost_model::node_time::DateOffset;
use outpost_rule_sql::{Absence, State, StoredRows};
use outpost_wasm::Catalog;
use tracing::warn;

pub(crate) use turn::{Round, event_of};

use self::share::Share;
use self::timers::Timers;
use crate::aside::Aside;
use crate::backlog::Progress;
use crate::cluster::Cluster;
use crate::gathering::GatheringWait;
use crate::placement::Spot;
use crate::request::Congestion;
use crate::rows::Home;
use crate::strikes::Strikes;
use crate::trace::Trace;
use crate::{Commit, History, Program, RULE_FEEDS, Settings};

/// Entries that a rule reads in one round, while it keeps up with them.
const BATCH_ENTRIES: usize = 1_024;

const LOG_EVERY_MS: u64 = 60_000;

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Rule {
    pub feed: Arc<str>,
    pub version: u64,
    pub enabled: bool,
    pub program: Result<Arc<Program>, String>,
    pub spot: Spot,
    /// The rule's job at this node. While there is one, the state is that of the job's run, or empty.
    pub share: Option<Share>,
    job_id: u64,
    /// Whether the feed of a rule with `--once` subscribes to the messages of other nodes. `None`: the feed must be opened.
    pub reads_cluster: Option<bool>,
    /// The place of the state's rows.
    home: Home,
    pub state_id: u64,
    pub state: State,
    /// The windows lack the values that were held before the rule began to take messages.
    pub needs_held: bool,
    /// This node leaves the cluster, and no message has come since the windows were closed for that.
    pub has_ended_windows: bool,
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
    gathering: GatheringWait,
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    Running,
    Disabled,
    /// The rule names other nodes, or another node runs it for this one.
    Elsewhere,
    /// The rule is shared, and is between two runners. That is no failure.
    Choosing(String),
    Invalid(String),
    Waiting(String),
    Quarantined(String),
}

impl Rule {
    pub fn new(name: &str, aside: Aside, home: Home, settings: &Settings) -> Self {
        Self {
            feed: format!("{RULE_FEEDS}{name}").into(),
            version: 0,
            enabled: false,
            program: Err(String::new()),
            spot: Spot::Unknown,
            share: None,
            job_id: 0,
            reads_cluster: None,
            home,
            state_id: 0,
            state: State::new(settings.state),
            needs_held: false,
            has_ended_windows: false,
            unread: None,
            formers: Vec::new(),
            timers: Timers::default(),
            date_offset: None,
            overtaken_upto: 0,
            batch: BATCH_ENTRIES,
            wake_ms: None,
            strikes: Strikes::default(),
            progress: Progress::default(),
            gathering: GatheringWait::default(),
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
        is_stored: bool,
        settings: &Settings,
        commit: &mut Commit,
    ) {
        if let Some(share) = &mut self.share {
            // The runner reads the state again, and finds the earlier version there.
            share.handle_edit();
            self.unload(settings);
            self.state_id = history.state_id;
        } else if self.state_id != history.state_id {
            if self.state_id != 0 {
                let former = self.split_off(settings);
                self.retire(former, commit);
            }
            self.open_state(history.state_id, is_stored, settings);
        }
        self.version = history.version();
        self.enabled = history.enabled;
        self.job_id = history.job_id;
        self.program = history.definition().and_then(Program::compile).map(Arc::new);
        (self.congestion, self.obstacle, self.outcomes, self.reads_cluster) = Default::default();
        self.clear_strikes();
        self.last_command = None;
        self.source_input = None;
        self.awaits_inputs = true;
        self.forget_spot(settings.seat);
        if self.share.is_none() {
            self.take_up_state(settings, commit);
        }
        let spec = match &self.program {
            // The feed depends on the place, and is opened with it.
            Ok(program) if self.enabled && program.definition().once => return,
            Ok(program) if self.reads(program, settings) => program.feed(self.name()),
            Ok(_) => FeedSpec::default(),
            // The feed keeps its filters, so no message is missed until the node is upgraded.
            Err(why) => return warn!("rule {}: {why}", self.name()),
        };
        commit.feeds.push((Arc::clone(&self.feed), Some(spec)));
    }

    /// The next round places the rule, unless its place depends on no other node.
    pub fn forget_spot(&mut self, seat: Seat) {
        let is_alone = |program: &Arc<Program>| Spot::is_always_alone(program.place(), seat);
        self.spot =
            if self.program.as_ref().is_ok_and(is_alone) { Spot::Alone } else { Spot::Unknown };
    }

    pub fn remove(self, cluster: &Cluster, commit: &mut Commit) {
        let versions = self.formers.iter().chain([&self]);
        commit.cleared.extend(versions.map(|version| version.row_key(&[])));
        self.share.into_iter().for_each(|share| share.remove(cluster, commit));
        commit.feeds.push((self.feed, None));
    }

    /// The program, or the reason why this node does not evaluate the rule now.
    pub fn runnable(
        &self,
        settings: &Settings,
        modules: &Catalog,
    ) -> Result<Arc<Program>, Condition> {
        let program = self.program.clone().map_err(Condition::Invalid)?;
        if !self.enabled {
            return Err(Condition::Disabled);
        }
        match (self.spot, &self.share) {
            (Spot::AtOutput, _) => return Err(Condition::Elsewhere),
            (Spot::Shared, Some(share)) => share.check()?,
            (Spot::Alone, None) => program.check_node(settings, modules)?,
            _ => return Err(Condition::choosing()),
        }
        Ok(program)
    }

    /// The program of a rule that needs the values which are held now, and the members that share the rule.
    pub fn starting(&self) -> Option<(Arc<Program>, BTreeSet<NodeId>)> {
        let program = self.program.as_ref().ok().filter(|_| self.needs_held)?;
        let members = self.share.as_ref().map_or_default(|share| share.circle.members.clone());
        Some((Arc::clone(program), members))
    }

    pub fn clear_strikes(&mut self) {
        self.strikes =
            if self.share.is_some() { Strikes::of_shared_rule() } else { Strikes::default() };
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

    /// The key of a row of the state in the store.
    fn row_key(&self, key: &[u8]) -> Vec<u8> {
        self.home.key(self.state_id, key)
    }

    fn reads(&self, program: &Program, settings: &Settings) -> bool {
        let definition = program.definition();
        self.enabled && (definition.once || definition.runs_on(&settings.node))
    }

    fn open_state(&mut self, state_id: u64, is_stored: bool, settings: &Settings) {
        let stored = self.home.state(state_id);
        self.state_id = state_id;
        self.unread = stored.clone().filter(|_| is_stored);
        self.state = State::with_store(settings.state, stored);
    }

    /// Lets the version in force begin with the open state.
    fn take_up_state(&mut self, settings: &Settings, commit: &mut Commit) {
        self.begin();
        self.describe_state(commit);
        let Ok(program) = self.program.clone() else { return };
        self.restore(&program, commit);
        if !self.reads(&program, settings) {
            program.plan.end_holds(&mut self.state, Absence::Stop);
        }
    }

    fn restore(&mut self, program: &Program, commit: &mut Commit) {
        let Some(unread) = self.unread.take() else { return };
        for (key, value) in unread.scan(&[]).filter(|(key, _)| key != former::ROW) {
            if !self.timers.restore(&key, &value)
                && !program.plan.restore(&mut self.state, &key, &value)
            {
                self.counts.add("state_damaged", 1);
                self.report("a row of its state is damaged, and is dropped", 0);
                commit.rows.push((self.row_key(&key), None));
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

    pub fn choosing() -> Self {
        Self::Choosing("the nodes are choosing one to run it".to_owned())
    }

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
