//! A rule that the members share. It is a [job](outpost_keyed): each member gives its entries to the runner, and each keeper has a
//! copy of the state.
//!
//! ```text
//!  alone ─▶ Closed ─▶ Open ─ an edit, or a site loses the pool ─▶ Returning ─▶ alone
//! ```
//! The first runner begins with the state that it had for itself. The other members close their own windows as partial. At the end,
//! the last runner keeps the state.

mod letter;
mod role;
mod status;
mod turn;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_keyed::{Job, Unreadable, rows_of_job};
use outpost_model::NodeId;
use outpost_model::node_time::Stamp;
use outpost_rule_sql::State;

use super::timers::Timers;
use super::{Condition, Rule};
use crate::backlog::Progress;
use crate::cluster::Cluster;
use crate::placement::Circle;
use crate::request::SharedWish;
use crate::rows::Home;
use crate::{Commit, FRAME_NAMES, Frame, Settings};

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Share {
    /// Of the job.
    pub name: Arc<str>,
    phase: Phase,
    pub circle: Circle,
    /// The rule with the state that this node had for itself, until the job has a runner.
    own: Option<Box<Rule>>,
    run: Option<Run>,
    /// This node may run the job.
    pub keeps: bool,
    /// This node runs the job, or has done so last.
    pub has_run_last: bool,
    /// The node stops, and the rule does not need it any longer.
    pub is_at_rest: bool,
    /// The monotonic time before which this node evaluates nothing.
    pub rests_until_ms: u64,
    is_edited: bool,
    /// The monotonic time of the last edit.
    edited_ms: Option<u64>,
    /// The monotonic time at which a member of release 0.3 could last have run the rule.
    earlier_ms: Option<u64>,
    /// The member of release 0.3 that gets this node's entries.
    forwards_to: Option<NodeId>,
    status: Status,
}

enum Phase {
    Closed,
    Open(Box<Job>),
    /// The job is deleted, and this node has these states for itself.
    Returning(BTreeSet<u64>),
}

/// This node is the runner.
#[derive(Debug, Clone, Copy)]
struct Run {
    term: u64,
    /// By the job's time.
    started: Stamp,
    /// The rule has the state in memory.
    is_loaded: bool,
    /// It had that earlier in this run.
    was_loaded: bool,
}

/// What the last turn has found.
#[derive(Debug, Default)]
struct Status {
    runner: Option<String>,
    /// The reason why this node does not run the rule.
    halt: Option<Condition>,
    /// The absent keeper for which the windows wait.
    awaited: Option<String>,
    /// In the last absence of a keeper, this node's run has only waited. So its loss has repeated no result.
    has_only_waited: bool,
    counts: outpost_keyed::Counts,
    /// The linked members that do not take part, each with the monotonic time since then.
    silent: BTreeMap<NodeId, u64>,
    /// The messages that the state lacks, and the milliseconds since it went on without them, at a monotonic time.
    loss: Option<(u64, u64, u64)>,
    /// The monotonic time at which this node's run has lost against another one.
    forked_ms: Option<u64>,
    /// The entries that this node could not read as the runner, and the monotonic time of the last one.
    damage: Option<(u64, u64)>,
}

/// The name of a job is its prefix, the name of its rule, a colon and a number.
pub(crate) fn rule_of_job(job: &str) -> &str {
    let rest = job.strip_prefix(FRAME_NAMES).unwrap_or_default();
    rest.rsplit_once(':').map_or(rest, |(rule, _)| rule)
}

impl Share {
    pub fn job(&mut self) -> Option<&mut Job> {
        if let Phase::Open(job) = &mut self.phase { Some(job) } else { None }
    }

    pub fn wish(&self) -> SharedWish {
        match (&self.phase, self.forwards_to) {
            (Phase::Closed, _) => SharedWish::Start,
            (Phase::Open(_), Some(runner)) => SharedWish::Forward(runner),
            (Phase::Open(job), None) => {
                job.poll_read().map_or(SharedWish::Nothing, SharedWish::Page)
            }
            (Phase::Returning(_), _) => SharedWish::Nothing,
        }
    }

    /// Returns whether the circle has changed.
    pub fn set_circle(&mut self, circle: Circle) -> bool {
        std::mem::replace(&mut self.circle, circle) != self.circle
    }

    pub fn handle_edit(&mut self) {
        self.is_edited = true;
        self.run.iter_mut().for_each(|run| run.is_loaded = false);
    }

    pub fn farewells(&self, cluster: &Cluster) -> impl Iterator<Item = Frame> {
        let frame = |peer: &NodeId| Frame {
            peer: *peer,
            name: Arc::clone(&self.name),
            bytes: Bytes::new(),
        };
        cluster.linked.iter().map(frame)
    }

    /// Deletes all rows, because the rule is removed.
    pub fn remove(self, cluster: &Cluster, commit: &mut Commit) {
        commit.cleared.extend(self.own.iter().map(|own| own.row_key(&[])));
        commit.cleared.push(rows_of_job(&self.name));
        commit.frames.extend(self.farewells(cluster));
    }
}

impl Rule {
    /// `stored` is the name of a job that has rows already.
    pub fn begin_share(
        &mut self,
        stored: Option<Arc<str>>,
        settings: &Settings,
        commit: &mut Commit,
    ) {
        let mut own = self.split_off(settings);
        own.save(commit);
        self.unload(settings);
        self.share = Some(Share {
            has_run_last: stored.is_some(),
            name: stored.unwrap_or_else(|| self.job_name().into()),
            phase: Phase::Closed,
            circle: Circle::default(),
            own: Some(Box::new(own)),
            run: None,
            keeps: false,
            is_at_rest: false,
            rests_until_ms: 0,
            is_edited: false,
            edited_ms: None,
            earlier_ms: None,
            forwards_to: None,
            status: Status { halt: Some(Condition::choosing()), ..Status::default() },
        });
        self.clear_strikes();
    }

    /// Takes the job's state out of memory. Each turn has stored its changes.
    pub(super) fn unload(&mut self, settings: &Settings) {
        self.formers.retain(|former| former.home.is_own());
        self.home = self.home.own();
        self.state = State::new(settings.state);
        self.unread = None;
        self.needs_held = false;
        self.timers = Timers::default();
        self.date_offset = None;
        self.progress = Progress::default();
    }

    fn job_name(&self) -> String {
        format!("{FRAME_NAMES}{}:{:x}", self.name(), self.job_id)
    }

    /// Reads the state of the version in force, and gives up those of earlier versions.
    fn load(
        &mut self,
        home: Home,
        state_ids: &BTreeSet<u64>,
        settings: &Settings,
        commit: &mut Commit,
    ) -> Result<(), Unreadable> {
        self.home = home;
        for id in state_ids.iter().copied().filter(|id| *id != self.state_id) {
            match Self::of_stored_state(id, &self.home, settings, commit)? {
                Some(former) => self.formers.push(former),
                None => commit.cleared.push(self.home.key(id, &[])),
            }
        }
        self.open_state(self.state_id, state_ids.contains(&self.state_id), settings);
        self.take_up_state(settings, commit);
        Ok(())
    }
}
