//! The choice of the one node that runs a job.
//!
//! Each node announces its [`Role`] to the nodes that it reaches, and takes its next role from their announcements. An announcement
//! is valid only while its link lasts.
//!
//! ```text
//!  Free ─ first in rank ─▶ Runs ─ drained, or a stronger runner appears ─▶ Free, Follows
//!  Free ─ a runner appears ─▶ Follows ─ the runner is away ─▶ Awaits ─ for too long ─▶ Free
//! ```
//! There is no quorum. Each side of a cut gets a runner, and after the cut the runner with more followers stays.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use outpost_model::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Time that a node leaves to each node before it in the rank. That node may notice a loss later, or see another runner.
const TURN_MS: u64 = 5_000;

/// Time that a node which has just become able to run leaves to a better one. A new link makes both able at the same moment.
const SETTLE_MS: u64 = 2_000;

/// The part of one node in one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Role {
    /// The node reaches no runner and expects none.
    #[n(0)]
    Free,
    /// The runner with this id is away and may return. A node that has restarted with the rule's state awaits itself.
    #[n(1)]
    Awaits(#[n(0)] u64),
    /// The node passes its messages to the runner with this id.
    #[n(2)]
    Follows(#[n(0)] u64),
    #[n(3)]
    Runs {
        #[n(0)]
        followers: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Part {
    #[n(0)]
    pub role: Role,
    /// The rule allows the node, and the node has the rule's sinks and modules.
    #[n(1)]
    pub may_run: bool,
    /// The epoch and the number of the node's copy of the state. The newest copy takes over.
    #[n(2)]
    pub copy: Option<(u64, u64)>,
}

/// The properties of a node that decide its rank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Traits {
    #[n(0)]
    pub is_draining: bool,
    /// The node has a state of its own, with which the job can begin.
    #[n(1)]
    pub is_preferred: bool,
    /// The node has the job's code, so it may be able to run soon.
    #[cbor(skip)]
    pub keeps: bool,
}

/// The roles of a node in its jobs. Release 0.3 sends this for its rules with `--once`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Announcement {
    #[n(0)]
    pub traits: Traits,
    /// By a number that stands for the rule's name on all nodes.
    #[n(1)]
    pub parts: BTreeMap<u64, Part>,
}

/// The cluster as one node sees it now.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    pub me: NodeId,
    pub traits: Traits,
    /// The other members. `None`: the member is away.
    pub peers: &'a BTreeMap<NodeId, Option<Announcement>>,
    /// The start of this node, by the monotonic clock.
    pub started_ms: u64,
    /// Time for which an absent runner is awaited.
    pub takeover_ms: u64,
    pub now_ms: u64,
}

/// The role of this node in one rule.
#[derive(Debug, Clone)]
pub struct Choice {
    rule: u64,
    part: Part,
    /// The start of the present wait, for an absent runner or for this node's turn.
    since_ms: u64,
    /// The last time at which this node has become able to run.
    able_since_ms: u64,
    has_candidate: bool,
}

/// A reachable node that has the rule.
#[derive(Debug, Clone, Copy)]
struct Member {
    id: NodeId,
    traits: Traits,
    part: Part,
}

impl Announcement {
    /// Unreadable bytes count as an announcement without rules.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        minicbor::decode(bytes).unwrap_or_default()
    }
}

impl Choice {
    /// `has_state`: this node has run the rule before its restart.
    pub fn new(rule: u64, has_state: bool, view: &View<'_>) -> Self {
        let role = if has_state { Role::Awaits(view.me.0) } else { Role::Free };
        let part = Part { role, may_run: false, copy: None };
        Self { rule, part, since_ms: view.now_ms, able_since_ms: view.now_ms, has_candidate: true }
    }

    pub fn part(&self) -> Part {
        self.part
    }

    /// Whether no reachable node may run the rule, and no runner is expected back.
    pub fn is_stuck(&self) -> bool {
        self.part.role == Role::Free && !self.has_candidate
    }

    pub fn set_copy(&mut self, copy: Option<(u64, u64)>) {
        self.part.copy = copy;
    }

    /// Takes the next role. Call it after each change of the view, and at least once a second.
    pub fn update(&mut self, may_run: bool, view: &View<'_>) {
        if !std::mem::replace(&mut self.part.may_run, may_run) {
            self.able_since_ms = view.now_ms;
        }
        let others = view.members(self.rule);
        let role = self.with_runner(&others, view).unwrap_or_else(|| self.without_runner(view));
        if role != self.part.role {
            self.part.role = role;
            self.since_ms = view.now_ms;
        }
        self.has_candidate = may_run
            || others.iter().any(|other| other.part.may_run)
            || view.is_starting()
            || view.now_ms < self.since_ms + TURN_MS;
        let is_vacant = role == Role::Free || role == Role::Awaits(view.me.0);
        if is_vacant && may_run && self.has_turn(&others, view) {
            self.part.role = running(&others, view.me);
        }
    }

    /// The next role, if this node or a reachable one runs the rule.
    fn with_runner(&self, others: &[Member], view: &View<'_>) -> Option<Role> {
        let runners = || others.iter().filter(|other| other.followers().is_some());
        let strongest = runners().max_by_key(|runner| runner.strength(self.rule));
        match self.part.role {
            Role::Runs { .. } if self.part.may_run => {
                let role = running(others, view.me);
                let me = Member { part: Part { role, ..self.part }, ..self.member(view) };
                let is_beaten = strongest
                    .is_some_and(|rival| rival.strength(self.rule) > me.strength(self.rule));
                let is_heir = |other: &Member| other.part.may_run && !other.traits.is_draining;
                let hands_over = view.traits.is_draining && others.iter().any(is_heir);
                if !is_beaten && !hands_over {
                    return Some(role);
                }
            }
            // A follower stays, so two runners that meet compare the sides of the cut.
            Role::Follows(id) if runners().any(|runner| runner.id.0 == id) => {
                return Some(self.part.role);
            }
            _ => {}
        }
        strongest.map(|runner| Role::Follows(runner.id.0))
    }

    fn without_runner(&self, view: &View<'_>) -> Role {
        let is_in_time = view.now_ms < self.since_ms + view.takeover_ms;
        match self.part.role {
            Role::Awaits(id) if id == view.me.0 && self.part.may_run => Role::Awaits(id),
            Role::Follows(id) if view.may_resume(id, self.rule) => Role::Awaits(id),
            Role::Awaits(id) if is_in_time && view.may_resume(id, self.rule) => Role::Awaits(id),
            _ => Role::Free,
        }
    }

    /// Whether this node has waited long enough for the nodes that should rather run the rule.
    fn has_turn(&mut self, others: &[Member], view: &View<'_>) -> bool {
        let expects_me = |other: &Member| {
            [Role::Awaits(view.me.0), Role::Follows(view.me.0)].contains(&other.part.role)
        };
        if view.is_starting() && !others.iter().any(expects_me) {
            self.since_ms = view.now_ms;
            return false;
        }
        let rank = self.member(view).rank(self.rule);
        let may_be_first = |other: &Member| other.traits.keeps && other.rank(self.rule) > rank;
        if view.now_ms < self.able_since_ms + SETTLE_MS && others.iter().any(may_be_first) {
            return false;
        }
        let before_me =
            others.iter().filter(|other| other.part.may_run && other.rank(self.rule) > rank);
        // The runner may be a node that has not announced the rule yet, or that this node has not reached yet.
        let follows_unknown = |other: &Member| {
            matches!(other.part.role, Role::Follows(id)
                if id != view.me.0 && others.iter().all(|known| known.id.0 != id))
        };
        let is_unsure = view.peers.values().flatten().count() > others.len()
            || others.iter().any(follows_unknown);
        let turns = before_me.count() as u64 + u64::from(is_unsure);
        view.now_ms >= self.since_ms + turns * TURN_MS
    }

    fn member(&self, view: &View<'_>) -> Member {
        Member { id: view.me, traits: view.traits, part: self.part }
    }
}

impl View<'_> {
    fn members(&self, rule: u64) -> Vec<Member> {
        let member = |(id, announced): (&NodeId, &Option<Announcement>)| {
            let Announcement { traits, parts } = announced.as_ref()?;
            Some(Member { id: *id, traits: *traits, part: *parts.get(&rule)? })
        };
        self.peers.iter().filter_map(member).collect()
    }

    /// After a start, the runner may be among the members that have no link yet.
    fn is_starting(&self) -> bool {
        self.now_ms < self.started_ms + self.takeover_ms && self.peers.values().any(Option::is_none)
    }

    /// Whether a former runner is away or starting. A forgotten node and a node that has given the rule up are not.
    fn may_resume(&self, id: u64, rule: u64) -> bool {
        self.peers.get(&NodeId(id)).is_some_and(|announced| {
            let part = announced.as_ref().and_then(|announced| announced.parts.get(&rule));
            part.is_none_or(|part| part.role == Role::Awaits(id))
        })
    }
}

impl Member {
    fn followers(&self) -> Option<usize> {
        if let Role::Runs { followers } = self.part.role { Some(followers) } else { None }
    }

    /// The greatest takes a rule without a runner. The hash spreads the rules over equal nodes.
    fn rank(&self, rule: u64) -> impl Ord + use<> {
        let Traits { is_draining, is_preferred, .. } = self.traits;
        let has_state = self.part.role == Role::Awaits(self.id.0);
        let lot = xxh3_64_with_seed(&self.id.0.to_be_bytes(), rule);
        (!is_draining, self.part.copy, has_state, is_preferred, lot, self.id)
    }

    /// Of two runners that meet, the greater stays.
    fn strength(&self, rule: u64) -> impl Ord + use<> {
        (!self.traits.is_draining, self.followers(), self.rank(rule))
    }
}

fn running(others: &[Member], me: NodeId) -> Role {
    let followers = others.iter().filter(|other| other.part.role == Role::Follows(me.0)).count();
    Role::Runs { followers }
}
