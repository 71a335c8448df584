//! The place of each rule in the cluster: the roles in the rules that run once, and the named nodes that are missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::{DrainPhase, FeedEntry, FeedSpec, NodeView, NodesView};
use outpost_keyed::choice::{Announcement, Choice, Role, Traits, View};
use outpost_model::node_time::DateOffset;
use outpost_model::{NodeId, Now, Time};
use outpost_wasm::Catalog;
use tracing::info;

use crate::backlog::Link;
use crate::rule::{Condition, Rule};
use crate::{Commit, Program, RULE_FEEDS, Settings, lineage};

/// Interval at which the waits of the choice, and the start of a drain, are noticed.
const LOOK_EVERY_MS: u64 = 250;

/// Less unobserved time is the difference of two readings, and no freeze.
const JITTER: Duration = Duration::from_secs(1);

/// The other nodes, as the last round has seen them.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    view: Option<NodesView>,
    /// The nodes that take part in the choice. A build without rules does not.
    peers: BTreeMap<NodeId, Option<Announcement>>,
    started_ms: Option<u64>,
    /// By the number of each peer. Empty while no rule needs the view.
    pub links: BTreeMap<u64, Link>,
    /// The links of this hub's sites, as of the last round with an open window.
    pub sites: BTreeMap<u64, Link>,
    /// No round looks at the sites before this time of the monotonic clock, because a hub may have thousands.
    pub sites_due_ms: u64,
    /// The date of the first look at the peers.
    pub first_look_ms: Option<u64>,
    /// Of that date, and of those in the links.
    date_offset: Option<DateOffset>,
    /// The time of the last round.
    last_round: Option<Time>,
    /// The time at which the roles are chosen again, by the monotonic clock.
    pub due_ms: Option<u64>,
    /// A rule runs once or names nodes, so each round needs the view.
    pub is_needed: bool,
}

/// The role of this node in a rule that runs once.
#[derive(Debug)]
pub(crate) struct Placement {
    choice: Choice,
    /// The name of the node that runs the rule, or that is awaited.
    node: Option<String>,
    /// Entries may wait in the outbox of a former runner.
    pub has_stranded: bool,
    /// Whether the open feed subscribes to the messages of other nodes. `None`: the feed must be opened.
    pub reads_cluster: Option<bool>,
}

/// The node that has accepted the message of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This node, or a node that has forwarded the entry.
    Feed,
    /// A node whose build has no rules, and which forwards nothing.
    WithoutRules,
    /// A node that also forwards the message, so this entry is a copy.
    Copy,
}

impl Cluster {
    /// Chooses the roles in the next round, because rules, settings or modules have changed.
    pub fn review(&mut self) {
        self.due_ms = Some(0);
        self.is_needed = true;
    }

    pub fn observe(&mut self, view: Option<NodesView>, time: Time) {
        self.follow_step(time.offset());
        self.follow_freeze(time);
        if let Some(view) = &view {
            self.observe_links(view, time.date.unix_ms());
        }
        let Some(view) = view.filter(|view| self.view.as_ref() != Some(view)) else { return };
        let peers = view.peers.iter().filter(|(_, peer)| !peer.lacks_rules);
        self.peers = peers
            .map(|(id, peer)| (*id, peer.roles.as_deref().map(Announcement::from_bytes)))
            .collect();
        self.view = Some(view);
        self.due_ms = Some(0);
    }

    /// Takes the next role in each rule, if that is due. Returns the feeds of the rules that need a turn for it.
    pub fn place<'r>(
        &mut self,
        rules: impl Iterator<Item = &'r mut Rule>,
        (settings, modules): (&Settings, &Catalog),
        now_ms: u64,
        commit: &mut Commit,
    ) -> Vec<Arc<str>> {
        let is_due = self.due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let Some(nodes) = self.view.as_ref().filter(|_| is_due) else { return Vec::new() };
        let links = nodes.peers.values().filter(|peer| peer.is_direct).count();
        let is_draining = nodes.phase != DrainPhase::Serving;
        // A node that has left reaches no other, and would take every rule.
        let is_member = nodes.phase != DrainPhase::Left;
        let view = View {
            me: nodes.me,
            traits: Traits { is_draining, is_public: settings.is_public, links },
            peers: &self.peers,
            started_ms: *self.started_ms.get_or_insert(now_ms),
            takeover_ms: settings.takeover_ms,
            now_ms,
        };
        let mut announcement = Announcement { traits: view.traits, parts: BTreeMap::new() };
        let mut changed = Vec::new();
        self.is_needed = false;
        for rule in rules.filter(|rule| rule.enabled) {
            let Ok(program) = rule.program.clone() else { continue };
            self.is_needed |= program.definition().once || !program.definition().nodes.is_empty();
            if !program.definition().once {
                continue;
            }
            let may_run = is_member && program.check_node(settings, modules).is_ok();
            if rule.take_role(may_run, &view, nodes, settings) {
                changed.push(Arc::clone(&rule.feed));
            }
            rule.open_feed(&program, nodes, commit);
            let part = rule.placement.as_ref().map(|placement| placement.choice.part());
            announcement.parts.extend(part.map(|part| (rule.number(), part)));
        }
        if !self.is_needed {
            self.links.clear();
        }
        self.due_ms = (!announcement.parts.is_empty()).then_some(now_ms + LOOK_EVERY_MS);
        let roles = announcement.to_bytes();
        if roles != nodes.roles {
            commit.roles = Some(roles.into());
        }
        changed
    }

    pub fn origin(&self, entry: &FeedEntry) -> Origin {
        match self.peer(entry.message.id.node) {
            None => Origin::Feed,
            Some(peer) if peer.lacks_rules => Origin::WithoutRules,
            Some(_) => Origin::Copy,
        }
    }

    /// The nodes of a rule that are down, forgotten or unknown here.
    pub fn absent_nodes<'p>(&self, program: &'p Program, me: &str) -> Vec<&'p str> {
        let is_absent = |name: &&str| {
            *name != me && self.peer(NodeId::from_name(name)).is_none_or(|peer| peer.is_down)
        };
        program.definition().nodes.iter().map(String::as_str).filter(is_absent).collect()
    }

    /// The cause, if a rule depends on a node that is gone. A site that is away goes on with the rules for its own messages.
    pub fn missing_node(&self, program: &Program, me: &str) -> Option<String> {
        let definition = program.definition();
        let absent = self.absent_nodes(program, me);
        if definition.once || absent.is_empty() {
            return None;
        }
        let forgotten = &self.view.as_ref()?.forgotten;
        let remedy = "name another node with `outpost rule set --on`, or use --once";
        if let Some(name) = absent.iter().find(|name| forgotten.contains(&NodeId::from_name(name)))
        {
            return Some(format!("its node {name} is forgotten; {remedy}"));
        }
        let serves_all = definition.cluster || !program.timers.is_empty();
        (serves_all && absent.len() == definition.nodes.len())
            .then(|| format!("its node {} is not reachable; {remedy}", absent.join(", ")))
    }

    pub fn name(&self, node: u64) -> &str {
        self.peer(NodeId(node)).map_or("", |peer| &peer.name)
    }

    pub fn observe_sites(&mut self, sites: &BTreeMap<NodeId, bool>, now: Now) {
        self.sites_due_ms = now.mono_ms + LOOK_EVERY_MS;
        self.sites.retain(|site, _| sites.contains_key(&NodeId(*site)));
        for (site, is_up) in sites {
            Link::observe(&mut self.sites, site.0, *is_up, now.wall_ms);
        }
    }

    /// A step of the date neither ends a wait for another node nor prolongs it.
    fn follow_step(&mut self, offset: DateOffset) {
        let before = *self.date_offset.get_or_insert(offset);
        let Some(by_ms) = offset.step_since_ms(before) else { return };
        self.date_offset = Some(offset);
        let links = self.links.values_mut().chain(self.sites.values_mut());
        for ms in links.map(|link| &mut link.since_ms).chain(&mut self.first_look_ms) {
            *ms = ms.saturating_add_signed(by_ms);
        }
    }

    /// The other nodes have kept their messages during a freeze of this one, so each link counts as new.
    fn follow_freeze(&mut self, time: Time) {
        let Some(before) = self.last_round.replace(time) else { return };
        if (time.stamp - before.stamp).saturating_sub(time.observed - before.observed) > JITTER {
            let links = self.links.values_mut().chain(self.sites.values_mut());
            links.filter(|link| link.is_up).for_each(|link| link.since_ms = time.date.unix_ms());
        }
    }

    fn observe_links(&mut self, view: &NodesView, wall_ms: u64) {
        self.first_look_ms.get_or_insert(wall_ms);
        self.links.retain(|node, _| view.peers.contains_key(&NodeId(*node)));
        for (node, peer) in &view.peers {
            Link::observe(&mut self.links, node.0, peer.is_linked, wall_ms);
        }
    }

    fn peer(&self, id: NodeId) -> Option<&NodeView> {
        self.view.as_ref()?.peers.get(&id)
    }
}

impl Placement {
    /// The node to which this one forwards the entries.
    pub fn follows(&self) -> Option<NodeId> {
        if let Role::Follows(id) = self.role() { Some(NodeId(id)) } else { None }
    }

    /// The name of the node that runs the rule now.
    pub fn runner(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| !matches!(self.role(), Role::Awaits(_)))
    }

    /// The reason why this node does not run the rule.
    pub fn check(placement: Option<&Self>) -> Result<(), Condition> {
        let choosing = || Condition::Choosing("the nodes are choosing one to run it".to_owned());
        let Some(placement) = placement else { return Err(choosing()) };
        Err(match (placement.role(), &placement.node) {
            (Role::Runs { .. }, _) => return Ok(()),
            (Role::Follows(_), _) => Condition::Elsewhere,
            (Role::Awaits(_), Some(name)) => Condition::Choosing(format!(
                "its node {name} is away; another node takes over unless it returns (rules.takeover_s)"
            )),
            _ if placement.choice.is_stuck() => Condition::Waiting(
                "no reachable node may run it, by its --on, sinks and modules; its messages wait"
                    .to_owned(),
            ),
            _ => choosing(),
        })
    }

    fn role(&self) -> Role {
        self.choice.part().role
    }
}

impl Rule {
    /// Returns whether the rule has a new runner.
    fn take_role(
        &mut self,
        may_run: bool,
        view: &View<'_>,
        nodes: &NodesView,
        settings: &Settings,
    ) -> bool {
        let number = self.number();
        let has_state = self.state.figures().keys > 0;
        let placement = self.placement.get_or_insert_with(|| Placement {
            choice: Choice::new(number, has_state, view),
            node: None,
            has_stranded: false,
            reads_cluster: None,
        });
        let before = placement.runner().map(str::to_owned);
        placement.choice.update(may_run, view);
        let runs = matches!(placement.role(), Role::Runs { .. });
        placement.node = match placement.role() {
            Role::Runs { .. } => Some(settings.node.clone()),
            Role::Follows(id) | Role::Awaits(id) => {
                nodes.peers.get(&NodeId(id)).map(|peer| peer.name.clone())
            }
            Role::Free => None,
        };
        let runner = placement.runner().filter(|runner| Some(*runner) != before.as_deref());
        let Some(runner) = runner.map(str::to_owned) else { return false };
        placement.has_stranded = true;
        info!("rule {} runs on {runner}", self.name());
        self.counts.add("takeovers", u64::from(runs));
        self.begin();
        true
    }

    /// Nodes without rules forward nothing, so the runner subscribes to their messages, also while it restarts.
    fn open_feed(&mut self, program: &Program, nodes: &NodesView, commit: &mut Commit) {
        let Some(placement) = &mut self.placement else { return };
        let role = placement.role();
        let is_runner = matches!(role, Role::Runs { .. }) || role == Role::Awaits(nodes.me.0);
        let cluster = is_runner && nodes.peers.values().any(|peer| peer.lacks_rules);
        if placement.reads_cluster.replace(cluster) != Some(cluster) {
            let spec = FeedSpec { cluster, ..program.feed(&self.feed[RULE_FEEDS.len()..]) };
            commit.feeds.push((Arc::clone(&self.feed), Some(spec)));
        }
    }

    /// Stands for the rule in announcements.
    fn number(&self) -> u64 {
        u64::from_be_bytes(lineage::mark(self.name()))
    }
}
