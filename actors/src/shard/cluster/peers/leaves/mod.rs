//! Leaves and their hub. Each end has an outbox and cursors for the other end, as for a member, and nothing else of a member.
//!
//! ```text
//!  leaf ── all messages of `up` ──▶ hub: one new number ──▶ sessions, members, share groups, other leaves
//!  leaf ◀── its subscriptions within `down` ── hub ◀── members, which keep all of `down` for the hub
//! ```
//! This file has the table of leaves. `link` checks each frame, `interest` finds the leaves of a topic, and `budget` limits all
//! outboxes together. Each message has a second copy until it has left the hub: `copies`, `qos0` and `release` are for the way up,
//! and `standby`, `fill`, `gaps` and `order` are for the way down. `cursors` lets a new hub continue where the last hub has ended.
//! `former_share` accepts the backlog of a share that was narrowed, and `returning` lets kept messages wait after the start of a leaf.
//! Messages are routed in `from_leaf.rs`, retained messages in `cluster/retained/shares/`.

mod budget;
mod copies;
mod cursors;
mod drops;
mod figures;
mod fill;
mod former_share;
pub(crate) mod from_leaf;
mod gaps;
mod interest;
mod link;
mod names;
mod order;
mod passed;
mod qos0;
mod release;
mod returning;
mod rows;
mod seen;
mod shadow_topics;
mod stalled_hello;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_membership::interest::LocalInterest;
use outpost_membership::leaf::{Origins, Passed, ShadowTopics};
use outpost_model::{MessageId, NodeId, Now, Share};
use outpost_store::Space;

use crate::shard::cluster::peers::links::REROUTE_MS_MAX;
use crate::shard::cluster::peers::links::{interest_key, record_key};
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{LogLevel, Peers, Shard, ShardJournal};
pub use copies::LEAF_COPIES_MAX;
pub use figures::{LeafStats, LeafTotals};
pub use former_share::FORMER_SHARE_MS_MAX;
pub use interest::LEAF_FILTERS_MAX;
pub use qos0::UNCONFIRMED_BYTES_MAX;

/// Pause between two steps of the work on second copies. Shorter: more frames; longer: a sink gets more messages twice when its
/// hub is lost.
const STEP_MS: u64 = 1_000;

/// Stands for the store of a gateway that was replaced.
const FORMER_GATEWAY: u64 = 1;

/// A leaf of which this node is the hub or a standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafSpec {
    pub id: NodeId,
    pub name: String,
    pub share: Share,
    /// The leaf's hub, if this node is a standby.
    pub standby_for: Option<NodeId>,
    /// The leaf has had a link to some member, so its devices may have subscribed.
    pub was_linked: bool,
}

/// The state of all leaf links of this node.
#[derive(Default)]
pub(crate) struct Leaves {
    /// The hub, if this node is a leaf.
    hub: Option<NodeId>,
    routes: interest::Routes,
    lengths: budget::Lengths,
    totals: LeafTotals,
    dropped_for_hub: u64,
    /// The names of the leaves of all hubs.
    names: BTreeMap<NodeId, String>,
    /// Links with events that wait for room here.
    pub(super) stalled: BTreeSet<NodeId>,
    copies: copies::Copies,
    qos0: qos0::KeptQos0,
    standby: standby::Standby,
    fills: fill::Fills,
    order: order::Order,
    /// The leaves of which this node is a standby.
    standbys: usize,
    /// The members that can take over the leaves of this node.
    other_hubs: Vec<NodeId>,
    /// At a leaf: the time for which gathering may delay an acknowledgement of the hub.
    added_wait_ms: u64,
    /// The first ids of the latest messages that have crossed a hub.
    origins: Origins,
    seen: seen::Seen,
    /// Leaves that may be due a release.
    releasing: BTreeSet<NodeId>,
    due_ms: Option<u64>,
    /// The time of the next [`Shard::review_shadow_topics`].
    review_ms: Option<u64>,
    awaited: shadow_topics::Awaited,
    /// Linked leaves that have a former share.
    narrowed: BTreeSet<NodeId>,
    returning: returning::Returning,
}

impl Leaves {
    fn wake(&mut self, now: Now) {
        self.due_ms.get_or_insert(now.mono_ms + STEP_MS);
    }

    fn look_at(&mut self, leaf: NodeId, now: Now) {
        self.releasing.insert(leaf);
        self.wake(now);
    }
}

/// The part of a [`Peer`] that only a leaf or a hub has.
#[derive(Debug)]
pub(crate) struct LeafLink {
    name: String,
    pub(super) share: Arc<Share>,
    former: Option<former_share::FormerShare>,
    /// The peer is this node's hub. Otherwise the peer is a leaf.
    pub(super) is_hub: bool,
    /// Not 0: the hub's store has an id of its own for this leaf, so that only the cursors of this leaf start again.
    pub(super) restarts: u64,
    /// The leaf may lack removals of retained messages, and gets a complete list on its next link.
    needs_list: bool,
    /// How far the leaf's clock was ahead of the hub's stamps when the link began.
    ahead_ms: u64,
    /// The leaf's filters for shadow topics, which the hub announces to members. `true`: durable.
    shadow_filters: Vec<(String, bool)>,
    /// The requests and answers of shadows that go up. `None`: not known yet. Only the leaf stores the list.
    shadow_topics: Option<ShadowTopics>,
    /// Messages and bytes of the outbox, as counted in the totals.
    counted: [u64; 2],
    outside: u64,
    pub(super) dropped: u64,
    /// The leaf's hub, if this node is only a standby.
    standby_for: Option<NodeId>,
    /// This node was a standby or has a new or restored store, and has not got the leaf's filters since, so it keeps all of `down`.
    lacks_filters: bool,
    /// The leaf has had a link since this node started, and this node has been its hub since.
    has_linked: bool,
    release: release::Release,
    /// `None`: this node lacks no earlier message for the leaf.
    lack: Option<fill::Lack>,
    /// Where the last fill of this start has ended.
    filled: Option<fill::Lack>,
    /// The last message of each first node that a fill of this start has brought.
    fetched: gaps::Senders,
    /// The members whose copies this store has never fetched. Those may have messages that the source of the fill lacked.
    unfetched: BTreeSet<NodeId>,
    /// At a standby: the hub lacks none either.
    is_confirmed: bool,
    /// Until the leaf links here: the store of the gateway that the messages are for, as an earlier hub has named it. 0: unknown.
    /// For a gateway with another store, the messages wait until its devices subscribe.
    gateway: u64,
    /// Each standby gets the messages for this leaf too.
    can_move: bool,
    fetch: Option<cursors::Fetch>,
    routed: Option<Box<cursors::Routed>>,
    /// The last release that another hub has told of, until the leaf links here.
    passed: Option<Passed>,
    /// By standby.
    gaps: BTreeMap<NodeId, gaps::Gap>,
}

impl LeafLink {
    fn new(name: String, share: Share, is_hub: bool) -> Self {
        Self {
            name,
            share: Arc::new(share),
            former: None,
            is_hub,
            restarts: 0,
            ahead_ms: 0,
            needs_list: !is_hub,
            shadow_filters: Vec::new(),
            shadow_topics: None,
            counted: [0; 2],
            outside: 0,
            dropped: 0,
            standby_for: None,
            lacks_filters: false,
            has_linked: false,
            release: release::Release::default(),
            lack: None,
            filled: None,
            unfetched: BTreeSet::new(),
            fetched: BTreeMap::new(),
            is_confirmed: false,
            gateway: 0,
            can_move: false,
            fetch: None,
            routed: None,
            passed: None,
            gaps: BTreeMap::new(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl Peers {
    /// The hub, if this node is a leaf.
    pub(crate) fn hub(&self) -> Option<NodeId> {
        self.leaves.hub
    }

    /// The time for which a peer may delay its acknowledgements beyond the usual.
    pub(crate) fn added_wait_ms(&self, id: NodeId) -> u64 {
        if self.hub() == Some(id) { self.leaves.added_wait_ms } else { 0 }
    }

    /// Whether this node is a hub or a leaf.
    pub(crate) fn has_leaf_links(&self) -> bool {
        !self.all.outer.is_empty()
    }

    /// Whether a node is a leaf of this node, or this node's hub.
    pub(crate) fn has_leaf_link(&self, id: NodeId) -> bool {
        self.all.outer.contains_key(&id)
    }

    /// Whether this node is the hub or a standby of a leaf.
    pub(crate) fn is_leaf(&self, id: NodeId) -> bool {
        self.leaves.hub.is_none() && self.has_leaf_link(id)
    }

    /// The last stored event of a leaf or the hub, which may have overtaken a backlog.
    pub(crate) fn last_event_of(&self, id: NodeId) -> u64 {
        let Some(peer) = self.all.outer.get(&id) else { return 0 };
        let ahead = peer.ahead.cursors().iter().map(|(_, seq)| seq);
        ahead.fold(peer.record.events_seen, u64::max)
    }

    pub(crate) fn leaf_count(&self) -> usize {
        if self.leaves.hub.is_some() { 0 } else { self.all.outer.len() - self.leaves.standbys }
    }

    pub(crate) fn leaves_due_ms(&self) -> Option<u64> {
        let Leaves { due_ms, review_ms, ref awaited, ref returning, .. } = self.leaves;
        due_ms.or(review_ms).or(awaited.due_ms).or(returning.due_ms)?;
        [due_ms, review_ms, awaited.due_ms, returning.due_ms].into_iter().flatten().min()
    }

    /// Whether a message with this first id has been here, through whichever hub. A repeat is counted.
    pub(crate) fn is_repeat(&mut self, origin: MessageId) -> bool {
        let is_repeat = self.leaves.origins.contains(origin);
        self.leaves.totals.repeats += u64::from(is_repeat);
        is_repeat
    }

    /// The share that applies between this node and a leaf or hub.
    pub(crate) fn share_of(&self, id: NodeId) -> Option<&Arc<Share>> {
        self.leaf_link(id).map(|link| &link.share)
    }

    /// Members, leaves and the hub. Not for work of each turn.
    pub(crate) fn every(&self) -> impl Iterator<Item = (NodeId, &Peer)> + Clone {
        self.all.members.iter().chain(&self.all.outer).map(|(id, peer)| (*id, peer))
    }

    /// The peers that are sent this node's filters: the members, or the hub of a leaf.
    pub(crate) fn with_our_interest(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let hub = self.leaves.hub.and_then(|id| Some((id, self.all.outer.get(&id)?)));
        self.iter().chain(hub)
    }

    pub(super) fn leaf_link(&self, id: NodeId) -> Option<&LeafLink> {
        self.all.outer.get(&id)?.leaf.as_deref()
    }

    pub(super) fn leaf_link_mut(&mut self, id: NodeId) -> Option<&mut LeafLink> {
        self.all.outer.get_mut(&id)?.leaf.as_deref_mut()
    }

    /// Stores whether a leaf needs a complete list of retained messages.
    pub(crate) fn set_needs_list(
        &mut self,
        id: NodeId,
        needs_list: bool,
        journal: &mut ShardJournal,
    ) {
        let Some(link) = self.leaf_link_mut(id) else { return };
        if std::mem::replace(&mut link.needs_list, needs_list) != needs_list {
            self.write_leaf_link(id, journal);
        }
    }

    pub(crate) fn needs_list(&self, id: NodeId) -> bool {
        self.leaf_link(id).is_some_and(|link| link.needs_list)
    }
}

impl Shard {
    /// Sets the leaves of which this node is the hub or a standby. A leaf that is missing is removed, and its outbox is dropped.
    /// The link of a removed leaf, or of one with another share or hub, counts as down. The table is stored.
    pub fn set_leaves(&mut self, leaves: Vec<LeafSpec>, now: Now) {
        if self.peers.hub().is_some() && leaves.is_empty() {
            return;
        }
        let named: BTreeSet<NodeId> = leaves.iter().map(|leaf| leaf.id).collect();
        let is_gone = |id: &NodeId| !named.contains(id) || self.peers.hub() == Some(*id);
        let gone: Vec<_> = self.peers.all.outer.keys().copied().filter(is_gone).collect();
        self.change_leaves(leaves, &gone, now);
    }

    /// Like [`Shard::set_leaves`], but the leaves that neither list has stay as they are.
    pub fn change_leaves(&mut self, leaves: Vec<LeafSpec>, gone: &[NodeId], now: Now) {
        self.set_now(now);
        for id in gone {
            if self.peers.all.outer.contains_key(id) {
                self.remove_leaf_link(*id);
            }
        }
        for LeafSpec { id, name, share, standby_for, was_linked } in leaves {
            if self.peers.contains(id) {
                self.peer_down(id, now);
                self.forget_peer(id, now);
            }
            if id != self.config.node {
                let lacks_filters = standby_for.is_some();
                let link = LeafLink::new(name, share, false);
                let lack = Some(fill::Lack::all_of(standby_for));
                self.set_leaf_link(id, LeafLink { standby_for, lacks_filters, lack, ..link });
                if was_linked {
                    self.note_movable(id);
                }
            }
        }
        self.retained.index_shares();
        self.settle();
    }

    /// At a leaf: the link gathers readings, so the outbox may stand still for this much longer.
    pub fn set_added_wait(&mut self, added_wait_ms: u64) {
        self.peers.leaves.added_wait_ms = added_wait_ms;
    }

    /// Makes this node a leaf of a hub. It forgets all members and the data of other nodes outside the share. The messages for an
    /// earlier hub go to the new one, with the copies of those that the earlier hub has not released. With another share, the link to the hub counts as down. Hub and share are stored.
    pub fn set_hub(&mut self, hub: NodeId, name: &str, share: Share, now: Now) {
        self.set_now(now);
        let before = self.peers.share_of(hub).filter(|_| self.peers.hub() == Some(hub)).cloned();
        if hub == self.config.node || before.as_deref() == Some(&share) {
            return;
        }
        let mut inherited = Vec::new();
        let mut tail = None;
        let mut sent = None;
        if before.is_none() {
            let earlier = self.peers.hub().unwrap_or(hub);
            self.peer_down(earlier, now);
            self.outboxes().return_copies(earlier, 0);
            sent = self.peers.all.outer.get(&earlier).and_then(|peer| {
                peer.record.acked.max(peer.record.withdrawn).max(Some(peer.sent_upto))
            });
            tail = self.outboxes().take_tail(earlier);
            inherited = self.outboxes().take_owed(earlier, |owed| !owed.has_target);
            for owed in &mut inherited {
                owed.message = None;
                owed.durable = false; // its row is written again
            }
            self.leave_members(now);
        }
        self.set_leaf_link(hub, LeafLink::new(name.to_owned(), share, true));
        self.peers.nodes.expect_by(hub, now.mono_ms + REROUTE_MS_MAX);
        if let Some(peer) = self.peers.all.get_mut(&hub).filter(|_| sent.is_some()) {
            // A member that was the hub before names events in its hello. That is no sign of a restored store here.
            peer.record.withdrawn = sent;
            self.peers.write_peer(hub, &mut self.journal);
        }
        self.outboxes().put_back_owed(hub, inherited);
        if let Some(tail) = tail {
            self.outboxes().put_tail(hub, tail);
        }
        self.retained.index_shares();
        self.fit_retained_to_share(hub, before.as_deref());
        self.settle();
    }

    /// Removes a leaf or the hub with all its rows.
    pub(super) fn remove_leaf_link(&mut self, id: NodeId) {
        self.leaf_link_down(id);
        if self.peers.hub() == Some(id) {
            self.outboxes().release_copies(u64::MAX);
            self.peers.nodes.remove(id, &mut self.journal);
        }
        if self.peers.has_former_gateway(id) {
            self.end_former(id);
        }
        self.peers.leaves.order.end_fetch(id);
        let dropped = self.outboxes().drop_outbox(id);
        self.peers.remove_topic_cursors(&mut self.journal, id, u64::MAX);
        self.peers.unroute_share(
            id,
            &mut self.retained,
            &mut self.router,
            &mut self.events,
            self.now,
        );
        let Some(peer) = self.peers.all.outer.remove(&id) else { return };
        for filter in peer.interest.durable_filters() {
            self.journal.delete(Space::Peers, interest_key(id, &filter));
        }
        self.journal.delete(Space::Peers, record_key(id));
        self.journal.delete(Space::Meta, rows::key(id));
        self.peers.leaves.hub.take_if(|hub| *hub == id);
        let Some(link) = peer.leaf else { return };
        let kind = if link.is_hub { "hub" } else { "leaf" };
        let name = link.name;
        let level = if dropped > 0 { LogLevel::Warn } else { LogLevel::Info };
        self.events
            .log(level, format!("{kind} {name} is removed; {dropped} messages for it are dropped"));
    }

    /// One step of the work on second copies.
    pub(crate) fn leaves_timeout(&mut self) {
        let now_ms = self.now.mono_ms;
        self.end_wait_for_leaves();
        self.returning_timeout();
        if self.peers.leaves.review_ms.is_some_and(|due_ms| due_ms <= now_ms) {
            self.review_shadow_topics();
        }
        if self.peers.leaves.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_none() {
            return;
        }
        let mut releasing = std::mem::take(&mut self.peers.leaves.releasing);
        let looked_at = Vec::from_iter(releasing.iter().copied());
        releasing.retain(|leaf| self.releases().release_to_leaf(*leaf));
        self.peers.tell_standbys(&looked_at, &mut self.journal);
        self.peers.leaves.releasing.append(&mut releasing);
        self.former_shares_timeout();
        self.outboxes().fill_timeout();
        self.outboxes().order_timeout();
        self.outboxes().standby_timeout();
        self.outboxes().continue_release(0);
        let leaves = &mut self.peers.leaves;
        if leaves.standby.is_clearing() {
            leaves.due_ms = Some(now_ms);
        } else if !leaves.releasing.is_empty() || leaves.standby.has_work() {
            leaves.wake(self.now);
        }
    }

    /// A leaf has had a link to some member. A hub that has never met the leaf is rebuilt, and has lost the leaf's filters.
    fn note_movable(&mut self, id: NodeId) {
        let Some(peer) = self.peers.all.outer.get_mut(&id) else { return };
        let (is_stranger, Some(link)) = (peer.record.store_id == 0, &mut peer.leaf) else { return };
        if !link.can_move || (is_stranger && !link.lacks_filters) {
            if is_stranger {
                link.unfetched.extend(self.peers.all.members.keys());
            }
            link.can_move = true;
            link.lacks_filters |= is_stranger;
            self.peers.write_leaf_link(id, &mut self.journal);
            self.router.receivers_changed();
        }
    }

    /// Adds a leaf or the hub, or changes the share or the hub of a leaf.
    fn set_leaf_link(&mut self, id: NodeId, new: LeafLink) {
        let is_same = |old: &LeafLink| old.share == new.share && old.standby_for == new.standby_for;
        if self.peers.leaf_link(id).is_some_and(is_same) {
            return;
        }
        self.leaf_link_down(id);
        let kept = self.peers.keep_interest(id, &mut self.events, self.now);
        self.peers.unroute_share(
            id,
            &mut self.retained,
            &mut self.router,
            &mut self.events,
            self.now,
        );
        self.peers.leaves.hub = new.is_hub.then_some(id);
        let has_held = self.peers.holds_upto(id, u64::MAX);
        self.peers.wake_gateway(id, self.now);
        match &mut self.peers.all.outer.entry(id).or_default().leaf {
            Some(link) => {
                if !new.is_hub {
                    let is_standby = new.standby_for.is_some();
                    link.keep_former_share(&new.share, is_standby, &mut self.events, self.now);
                }
                link.share = new.share;
                link.needs_list = new.needs_list;
                if link.standby_for != new.standby_for {
                    link.is_confirmed = false;
                    if has_held {
                        link.gateway = FORMER_GATEWAY;
                    }
                    // A new hub goes on with the former hub as its source.
                    if link.lack.is_some() && new.standby_for.is_some() {
                        link.lack = new.lack;
                    }
                }
                link.standby_for = new.standby_for;
                link.shadow_topics = None;
                link.lacks_filters |= new.lacks_filters;
                link.has_linked &= new.standby_for.is_none();
            }
            empty => *empty = Some(Box::new(new)),
        }
        self.peers.write_leaf_link(id, &mut self.journal);
        self.peers.route_share(
            id,
            &mut self.retained,
            &mut self.router,
            &mut self.events,
            self.now,
        );
        for (filter, durable) in kept {
            let remove = |interest: &mut LocalInterest| interest.remove(&filter, durable);
            self.peers.change_interest(remove, &mut self.events, self.now);
        }
        self.peers.want_fill(id, self.now);
        if self.peers.all.get(&id).is_some_and(|peer| peer.owed() > 0) {
            self.peers.note_copy(id, self.now);
        }
    }

    /// Ends all that this node had as a member, as a hub, or as the leaf of another hub.
    fn leave_members(&mut self, now: Now) {
        for id in self.peers.all.outer.keys().copied().collect::<Vec<_>>() {
            self.remove_leaf_link(id);
        }
        for id in self.peers.ids().collect::<Vec<_>>() {
            self.peer_down(id, now);
            self.forget_peer(id, now);
        }
        self.end_former_stores();
        self.cluster_state.drop_foreign_state(&self.clocks, &mut self.journal, &self.config);
    }
}
