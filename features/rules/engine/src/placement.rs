//! Decides for each rule whether this node runs it alone, shares it with other members, or leaves it to one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use outpost_actors::shard::{DrainPhase, FeedSpec, NodeView, NodesView};
use outpost_keyed::choice::Role;
use outpost_keyed::{Place, Seat};
use outpost_model::{NodeId, Now};
use outpost_wasm::Catalog;

use crate::cluster::Cluster;
use crate::rule::Rule;
use crate::{Commit, Definition, Program, Settings, lineage};

/// Interval at which the start of a drain, the end of a wait and the move of an output are noticed.
const LOOK_EVERY_MS: u64 = 1_000;

/// The member with the wired device that takes a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    ThisNode,
    Other,
}

/// The part of this node in a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Spot {
    /// The rule has changed, and the round has not placed it yet.
    Unknown,
    /// This node runs the rule for its own messages, if the rule allows this node.
    Alone,
    /// The rule's timer commands a wired device of another member, which runs the rule.
    AtOutput,
    Shared,
}

/// The nodes that share a rule, as this one sees them. The sets do not have this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Circle {
    pub members: BTreeSet<NodeId>,
    /// Those that are reported as down.
    pub down: BTreeSet<NodeId>,
    /// Those that should keep the state: the named nodes, or else the pool.
    pub holders: BTreeSet<NodeId>,
    /// The nodes that cannot be keepers any more.
    pub gone: BTreeSet<NodeId>,
    pub is_holder: bool,
    /// This node has the rule's sinks and modules, and is still a member.
    pub is_able: bool,
    pub is_draining: bool,
    /// A linked member of release 0.3 may run the rule.
    pub has_earlier: bool,
    pub earlier_runner: Option<NodeId>,
}

impl Cluster {
    /// Places the rules, if that is due. Returns the feeds of the rules that need a turn for it.
    pub fn place<'r>(
        &mut self,
        rules: impl Iterator<Item = &'r mut Rule>,
        (settings, modules): (&Settings, &Catalog),
        now: Now,
        commit: &mut Commit,
    ) -> Vec<Arc<str>> {
        let is_due = self.due_ms.is_some_and(|due_ms| due_ms <= now.mono_ms);
        let Some(nodes) = self.view.as_ref().filter(|_| is_due) else { return Vec::new() };
        let mut changed = Vec::new();
        let (mut is_needed, mut is_changing, mut shares_windows) = (false, false, false);
        for rule in rules {
            let Ok(program) = rule.program.clone() else { continue };
            let is_placed = !Spot::is_always_alone(program.place(), settings.seat);
            let Definition { once, nodes: named, .. } = program.definition();
            is_needed |= is_placed || rule.enabled && (*once || !named.is_empty());
            if is_placed {
                let circle = self.circle(rule, &program, nodes, (settings, modules));
                let spot = self.spot(rule, &program, &circle, settings, now);
                is_changing |= !circle.members.is_empty() || spot == Spot::Shared;
                shares_windows |= spot == Spot::Shared && program.plan.has_window();
                if rule.set_spot(spot, circle, settings, commit) {
                    changed.push(Arc::clone(&rule.feed));
                }
            }
            if *once && rule.enabled {
                rule.open_feed(&program, nodes, commit);
            }
        }
        self.is_needed = is_needed;
        self.shares_windows = shares_windows;
        self.due_ms = is_changing.then_some(now.mono_ms + LOOK_EVERY_MS);
        if !is_needed {
            self.links.clear();
        }
        changed
    }

    fn circle(
        &self,
        rule: &Rule,
        program: &Program,
        nodes: &NodesView,
        (settings, modules): (&Settings, &Catalog),
    ) -> Circle {
        let definition = program.definition();
        let is_named = !definition.nodes.is_empty();
        let is_member = |id: &NodeId, peer: &NodeView| {
            !peer.lacks_rules && (program.place() == Place::Cluster || settings.pool.contains(id))
        };
        let is_holder = |id: &NodeId, peer: &NodeView| {
            if is_named { definition.runs_on(&peer.name) } else { settings.pool.contains(id) }
        };
        let those = |holds: &dyn Fn(&NodeId, &NodeView) -> bool| -> BTreeSet<NodeId> {
            nodes.peers.iter().filter(|(id, peer)| holds(id, peer)).map(|(id, _)| *id).collect()
        };
        let mut gone = those(&|id, peer| !is_member(id, peer) || is_named && !is_holder(id, peer));
        gone.extend(&nodes.forgotten);
        let number = u64::from_be_bytes(lineage::mark(rule.name()));
        let mut earlier =
            self.earlier.iter().filter_map(|(id, it)| Some((*id, it.parts.get(&number)?)));
        Circle {
            members: those(&is_member),
            down: those(&|id, peer| is_member(id, peer) && peer.is_down),
            holders: those(&|id, peer| is_member(id, peer) && is_holder(id, peer)),
            gone,
            is_holder: definition.runs_on(&settings.node)
                && (is_named || settings.seat == Seat::Pool),
            // A member that has left reaches no other, and would take every rule.
            is_able: nodes.phase < DrainPhase::Parting
                && program.check_parts(settings, modules).is_ok(),
            is_draining: self.is_stopping || nodes.phase != DrainPhase::Serving,
            has_earlier: earlier.clone().any(|(_, part)| part.may_run),
            earlier_runner: earlier
                .find(|(_, it)| matches!(it.role, Role::Runs { .. }))
                .map(|it| it.0),
        }
    }

    fn spot(
        &self,
        rule: &Rule,
        program: &Program,
        circle: &Circle,
        settings: &Settings,
        now: Now,
    ) -> Spot {
        let definition = program.definition();
        let is_lost = |id: &NodeId| {
            let link = self.links.get(&id.0);
            link.is_some_and(|it| !it.is_up && now.wall_ms >= it.since_ms + settings.takeover_ms)
        };
        // With `--once`, a site that has lost the pool goes on for its own messages.
        let is_cut_off = definition.once
            && definition.nodes.is_empty()
            && settings.seat == Seat::Site
            && !rule.share.as_ref().is_some_and(|share| share.keeps)
            && !circle.holders.is_empty()
            && circle.holders.iter().all(is_lost);
        let needs_others = !circle.members.is_empty() || !definition.runs_on(&settings.node);
        match program.timed_command().and_then(|topic| *self.owners.get(&topic)?) {
            Some(Owner::ThisNode) => Spot::Alone,
            Some(Owner::Other) => Spot::AtOutput,
            None if is_cut_off => Spot::Alone,
            None if rule.share.is_some() || rule.enabled && needs_others => Spot::Shared,
            None => Spot::Alone,
        }
    }
}

impl Spot {
    pub fn is_always_alone(place: Place, seat: Seat) -> bool {
        matches!(
            (place, seat),
            (Place::EachNode, _) | (_, Seat::Lone | Seat::Leaf) | (Place::Pool, Seat::Site)
        )
    }
}

impl Rule {
    /// Returns whether the rule needs a turn.
    fn set_spot(
        &mut self,
        spot: Spot,
        circle: Circle,
        settings: &Settings,
        commit: &mut Commit,
    ) -> bool {
        let before = std::mem::replace(&mut self.spot, spot);
        if spot == Spot::Shared && self.share.is_none() {
            self.begin_share(None, settings, commit);
        } else if spot == Spot::AtOutput {
            self.begin();
        }
        let is_news = self.share.as_mut().is_some_and(|share| share.set_circle(circle));
        is_news || before != spot
    }

    /// Nodes without rules send no entries, so the runner of a rule with `--once` subscribes to their messages, also while it restarts.
    fn open_feed(&mut self, program: &Program, nodes: &NodesView, commit: &mut Commit) {
        let is_runner = self.share.as_ref().is_none_or(|share| share.has_run_last);
        let cluster = is_runner && nodes.peers.values().any(|peer| peer.lacks_rules);
        if self.reads_cluster.replace(cluster) != Some(cluster) {
            let spec = FeedSpec { cluster, ..program.feed(self.name()) };
            commit.feeds.push((Arc::clone(&self.feed), Some(spec)));
        }
    }
}
