//! The other nodes and the sites, as the last round has seen them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use outpost_actors::shard::{FeedEntry, NodeView, NodesView};
use outpost_keyed::choice::Announcement;
use outpost_model::node_time::DateOffset;
use outpost_model::{NodeId, Now, Time};

use crate::backlog::Link;
use crate::site_links::SiteLinks;
use crate::{Owner, Program};

/// Interval at which the links of the sites are looked at.
const SITES_EVERY_MS: u64 = 250;

/// The time that a hub has after its link for the list of its sites. A member of release 0.3 sends none.
const SITE_LIST_WAIT_MS: u64 = 5_000;

/// Less unobserved time is the difference of two readings, and no freeze.
const JITTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Cluster {
    pub view: Option<NodesView>,
    /// The roles of the linked members of release 0.3 in their rules with `--once`.
    pub earlier: BTreeMap<NodeId, Announcement>,
    /// The members to which frames can go.
    pub linked: BTreeSet<NodeId>,
    /// By the number of each peer. Empty while no rule needs the view.
    pub links: BTreeMap<u64, Link>,
    /// The links of the sites, as of the last round with an open window.
    pub sites: BTreeMap<u64, Link>,
    pub site_links: SiteLinks,
    /// No round looks at the sites before this time of the monotonic clock, because a hub may have thousands.
    pub sites_due_ms: u64,
    /// A shared rule has windows, so the members of the pool tell each other of their sites.
    pub shares_windows: bool,
    /// By the topic of each [timed command](Program::timed_command).
    pub owners: BTreeMap<String, Option<Owner>>,
    /// The date of the first look at the peers.
    pub first_look_ms: Option<u64>,
    /// Of that date, and of those in the links.
    date_offset: Option<DateOffset>,
    /// The time of the last round.
    last_round: Option<Time>,
    /// The time at which the rules are placed again, by the monotonic clock.
    pub due_ms: Option<u64>,
    /// The place of a rule depends on other nodes, so each round needs the view.
    pub is_needed: bool,
    /// This node stops, and hands its shared rules over.
    pub is_stopping: bool,
    /// This node leaves the cluster for good, and has no clients any more.
    pub is_leaving: bool,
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
    /// Places the rules in the next round, because rules, settings or modules have changed.
    pub fn review(&mut self) {
        self.due_ms = Some(0);
        self.is_needed = true;
    }

    /// Returns whether this node was frozen since the last round.
    pub fn observe(&mut self, view: Option<NodesView>, time: Time) -> bool {
        self.follow_step(time.offset());
        let was_frozen = self.follow_freeze(time);
        if let Some(view) = &view {
            self.observe_links(view, time.date.unix_ms());
        }
        if let Some(view) = view.filter(|view| self.view.as_ref() != Some(view)) {
            let roles = |(id, peer): (&NodeId, &NodeView)| {
                Some((*id, Announcement::from_bytes(peer.roles.as_deref()?)))
            };
            self.earlier = view.peers.iter().filter_map(roles).collect();
            self.site_links.retain_hubs(|hub| view.peers.contains_key(&hub));
            self.view = Some(view);
            self.due_ms = Some(0);
        }
        was_frozen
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

    /// `own` has the sites of this hub.
    pub fn observe_sites(&mut self, own: &BTreeMap<NodeId, bool>, now: Now) {
        self.sites_due_ms = now.mono_ms + SITES_EVERY_MS;
        self.site_links.set_own(own);
        let all = self.site_links.all();
        self.sites.retain(|site, _| all.contains_key(site));
        for (site, is_up) in all {
            Link::observe(&mut self.sites, site, is_up, now.wall_ms);
        }
    }

    /// The link of a node that no hub has listed. It may be a site of a member that has not told of its sites since this node's start.
    pub fn link_of_unlisted(
        &self,
        node: NodeId,
        pool: &BTreeSet<NodeId>,
        now_ms: u64,
    ) -> Option<Link> {
        let may_tell = |link: &Link| !link.is_up || now_ms < link.since_ms + SITE_LIST_WAIT_MS;
        let is_unheard = |hub: &NodeId| {
            !self.site_links.has_list_of(*hub) && self.links.get(&hub.0).is_some_and(may_tell)
        };
        let is_member = self.peer(node).is_some() || self.view.as_ref()?.forgotten.contains(&node);
        let away = Link { is_up: false, since_ms: self.first_look_ms? };
        (!is_member && pool.iter().any(is_unheard)).then_some(away)
    }

    pub fn peer(&self, id: NodeId) -> Option<&NodeView> {
        self.view.as_ref()?.peers.get(&id)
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
    fn follow_freeze(&mut self, time: Time) -> bool {
        let Some(before) = self.last_round.replace(time) else { return false };
        let frozen = (time.stamp - before.stamp).saturating_sub(time.observed - before.observed);
        if frozen > JITTER {
            let links = self.links.values_mut().chain(self.sites.values_mut());
            links.filter(|link| link.is_up).for_each(|link| link.since_ms = time.date.unix_ms());
        }
        frozen > JITTER
    }

    fn observe_links(&mut self, view: &NodesView, wall_ms: u64) {
        self.first_look_ms.get_or_insert(wall_ms);
        self.links.retain(|node, _| view.peers.contains_key(&NodeId(*node)));
        for (node, peer) in &view.peers {
            Link::observe(&mut self.links, node.0, peer.is_linked, wall_ms);
        }
    }
}
