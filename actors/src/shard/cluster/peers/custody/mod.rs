//! Custody: messages that wait for a node go to their receivers when that node cannot take them.
//!
//! ```text
//!  outbox ── the node is down ──▶ messages of share groups go to connected members                 (`share_groups`)
//!     ├── the node comes with a backup ──▶ copies are held for the sessions that it lacks           (`restored`)
//!     └── the node is forgotten, or comes with an empty store ──▶ held messages                    (`stores`, `held`, `adoption`)
//!              ├─ a session of that node requests them ──▶ that session                            (`clients`, `heirs`)
//!              ├─ the node is a leaf, and a device subscribes there again ──▶ the outbox            (`gateways`)
//!              ├─ a share group has a member ──▶ that member
//!              ├─ the store returns ──▶ the outbox                                                   (`returning`)
//!              └─ after `HELD_MS_MAX` ──▶ dropped and counted
//! ```
//! - A *store* is the disk of a node. It is *lost* when the node is forgotten, or links with an empty disk or a backup. A node
//!   that is only down has not lost its store, and its outbox keeps waiting.
//! - A *former store* is what this node keeps for a lost store: its filters, its clients, and the *held* messages. The queues
//!   that were on the lost disk are not among them.
//! - A former store *collects* while new messages that match its filters are held too.
//! - A held message is *taken* once a receiver has got it or another copy of it. It stays for further receivers, and is the first
//!   to make room.
//! - An *heir* is a client that has requested held messages.

mod adoption;
mod clients;
mod contents;
mod gateways;
mod heirs;
mod held;
mod restored;
mod returning;
mod share_groups;
mod stores;

use std::collections::{BTreeMap, BTreeSet};

use heirs::Heirs;
use held::FormerStore;
use outpost_model::{Hlc, Meter, NodeId, Now, Observe};

use crate::shard::cluster::peers::tail::Tail;
use crate::shard::{Clocks, ClusterState, Peers, Shard, ShardConfig, Takeover};
pub use share_groups::SHARE_WAIT_MS;
use share_groups::Stranded;
pub use stores::{FORMER_IDS_MAX, HELD_MS_MAX};

/// Messages handed over, or rows read, in one step. Lower: more batches; higher: a turn takes longer.
const STEP_MESSAGES: usize = 512;

/// Pause of work that waits for a receiver, or for room in its queue.
const RETRY_MS: u64 = 1_000;

/// Prefix of the key in the cluster state that marks a node's store as lost; the node id follows.
pub(crate) const LOST: &str = "lost/";

/// How a node has lost its store. The value of its mark in the cluster state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The node runs on another store. The earlier one may return.
    Replaced = 0,
    /// An operator has removed the node, or the node has left.
    Forgotten = 1,
    /// The node runs on a backup, and has lost only the later sessions.
    Restored = 2,
}

/// The messages that wait for lost stores and absent nodes, and the work on them that is due.
#[derive(Debug, Default)]
pub(crate) struct Custody {
    /// The lost stores, by their nodes.
    former: BTreeMap<NodeId, FormerStore>,
    heirs: Heirs,
    /// Peers without a link whose outbox has messages of share groups.
    stranded: BTreeMap<NodeId, Stranded>,
    /// Peers whose outbox has got held messages back, and is not in order yet.
    returned: BTreeSet<NodeId>,
    /// When each peer has last come back with another store, and whether that store is a backup.
    replaced: BTreeMap<NodeId, (u64, bool)>,
    /// The memory of the names of all held messages.
    pub(super) contents_bytes: u64,
    /// The time of the next [`Shard::custody_timeout`].
    due_ms: Option<u64>,
    /// See [`CustodyStats::handed_over`].
    handed_over: u64,
}

/// Figures of held messages and of receipts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CustodyStats {
    /// Messages for lost stores that no receiver has taken.
    pub held: u64,
    /// Those for which a client, a share group or the store itself is still expected.
    pub held_awaited: u64,
    /// Bytes of all held messages, taken or not.
    pub held_bytes: u64,
    /// Nodes whose lost store is remembered.
    pub lost_stores: usize,
    /// Messages that went to their receivers instead of to an absent or lost node.
    pub handed_over: u64,
    /// Runs in the receipts of all sessions.
    pub receipts: usize,
    /// Times that a receipt found no room or replaced an older one, or that a moving session could not remember a removed filter.
    pub receipts_refused: u64,
    /// Copies that were left out because their session had the message already.
    pub repeats: u64,
}

impl Observe for CustodyStats {
    fn observe(&self, meter: &mut dyn Meter) {
        meter.set("peers.held", self.held);
        meter.set("peers.held_awaited", self.held_awaited);
        meter.set("peers.held_bytes", self.held_bytes);
        meter.set("peers.lost_stores", self.lost_stores);
        meter.set("peers.handed_over_total", self.handed_over);
        meter.set("mqtt.receipts", self.receipts);
        meter.set("mqtt.receipts_refused_total", self.receipts_refused);
        meter.set("mqtt.repeats_total", self.repeats);
    }
}

impl Custody {
    /// The node whose former store has this address, see [`address_of`].
    pub(super) fn node_at(&self, address: NodeId) -> Option<NodeId> {
        Some(address_of(address)).filter(|node| self.former.contains_key(node))
    }

    /// The messages of the former store with this address, if it has any.
    pub(super) fn queue_at(&self, address: NodeId) -> Option<&Tail> {
        self.former.get(&address_of(address)).map(|it| &it.queue).filter(|it| !it.is_empty())
    }

    /// The held messages of each former store.
    pub(super) fn queues(&self) -> impl Iterator<Item = &Tail> {
        self.former.values().map(|former| &former.queue)
    }

    /// The name of a node whose store is lost.
    pub(super) fn name(&self, node: NodeId) -> Option<&str> {
        self.former.get(&node).map(|former| &*former.record.name)
    }

    /// Plans the next step for this time, unless an earlier one is planned.
    fn wake_at(&mut self, due_ms: u64) {
        self.due_ms = Some(self.due_ms.map_or(due_ms, |other| other.min(due_ms)));
    }
}

/// The id under which a former store is a recipient, like a peer. Its node may be a peer too, so the store has the inverted id.
fn address_of(node: NodeId) -> NodeId {
    NodeId(!node.0)
}

/// The key of the mark that a node's store is lost.
pub(crate) fn lost_key(node: NodeId) -> String {
    format!("{LOST}{}", node.0)
}

impl Peers {
    /// Messages for a node's lost store that no receiver has taken.
    pub(crate) fn held_for(&self, node: NodeId) -> u64 {
        self.custody.former.get(&node).map_or(0, FormerStore::waiting)
    }

    /// The bytes that are held for each lost store.
    pub(crate) fn held_bytes(&self) -> impl Iterator<Item = u64> {
        self.custody.former.values().map(|former| former.queue.head.bytes)
    }

    /// The names of the nodes whose held messages may still find a receiver, with the number of those messages.
    pub(crate) fn awaited_held(&self) -> impl Iterator<Item = (&str, u64)> {
        let Custody { former, heirs, .. } = &self.custody;
        // A receiver may still come for a store that collects, for a share group, and for an open request. Until the contents are
        // read, only the head shows whether there are share groups.
        let awaited = former.iter().filter(|(node, former)| {
            former.collects()
                || !former.contents.groups.is_empty()
                || (former.queue.head.has_groups && !former.contents.is_read())
                || heirs.requesting(**node).next().is_some()
        });
        awaited.map(|(_, former)| (&*former.record.name, former.waiting()))
    }

    /// The name of the node whose former store has this address.
    pub(crate) fn former_name(&self, address: NodeId) -> String {
        self.peer_name(address_of(address))
    }

    /// Whether this node has a former store of that node.
    pub(crate) fn holds_for(&self, node: NodeId) -> bool {
        self.custody.former.contains_key(&node)
    }

    /// The present figures of held messages and of receipts.
    pub(crate) fn custody_stats(&self, takeover: &Takeover) -> CustodyStats {
        let Custody { former, handed_over, .. } = &self.custody;
        let (receipts, receipts_refused, repeats) = takeover.absences().figures();
        CustodyStats {
            held: former.values().map(FormerStore::waiting).sum(),
            held_awaited: self.awaited_held().map(|(_, count)| count).sum(),
            held_bytes: self.held_bytes().sum(),
            lost_stores: former.len(),
            handed_over: *handed_over,
            receipts,
            receipts_refused,
            repeats,
        }
    }

    /// How a node has lost its store, if this node or another holds messages for that store.
    pub(crate) fn loss_of(
        &self,
        node: NodeId,
        cluster_state: &ClusterState,
        clocks: &Clocks,
        now: Now,
    ) -> Option<Loss> {
        if let Some(former) = self.custody.former.get(&node) {
            return Some(former.loss());
        }
        // The node that would have removed an old mark may be lost too.
        let mark = cluster_state.entry(&lost_key(node))?;
        let age_ms = clocks.wall_now(now).wall_ms.saturating_sub(mark.stamp.hlc.ms());
        let value = mark.value.as_ref().filter(|_| age_ms <= HELD_MS_MAX)?;
        let named =
            [Loss::Forgotten, Loss::Restored].into_iter().find(|it| value[..] == [*it as u8]);
        Some(named.unwrap_or(Loss::Replaced))
    }

    /// Whether a node is forgotten, and its sessions are still in the directory.
    pub(crate) fn is_forgotten(
        &self,
        node: NodeId,
        cluster_state: &ClusterState,
        clocks: &Clocks,
        config: &ShardConfig,
        now: Now,
    ) -> bool {
        let is_there = node == config.node || self.contains(node);
        !is_there && self.loss_of(node, cluster_state, clocks, now) == Some(Loss::Forgotten)
    }

    /// Whether there is no other node, and no held message of one.
    pub(crate) fn is_alone(&self) -> bool {
        self.is_empty() && self.custody.former.is_empty()
    }

    /// The time at which [`Shard::custody_timeout`] has work.
    pub(crate) fn custody_due_ms(&self, takeover: &Takeover) -> Option<u64> {
        self.custody.due_ms.into_iter().chain(takeover.receipts_due_ms()).min()
    }

    /// Plans a step of the work on held messages after this pause.
    pub(super) fn wake_custody(&mut self, after_ms: u64, now: Now) {
        self.custody.wake_at(now.mono_ms + after_ms);
    }
}

impl ClusterState {
    /// Whether another member has met a new store of a forgotten node, or a write of that node is later than its loss.
    pub(crate) fn is_name_in_use_again(&self, node: NodeId, written: Option<Hlc>) -> bool {
        self.entry(&lost_key(node)).is_some_and(|mark| {
            mark.value.as_deref() == Some(&[Loss::Replaced as u8]) || Some(mark.stamp.hlc) < written
        })
    }
}

impl Shard {
    /// Does one step of each kind of work. Work that is left sets the timer again.
    pub(crate) fn custody_timeout(&mut self) {
        self.receipts_timeout();
        let now_ms = self.now.mono_ms;
        if self.peers.custody.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_none() {
            return;
        }
        for node in self.peers.custody.former.keys().copied().collect::<Vec<_>>() {
            self.count_missed_by_absent(node);
        }
        // Each further step writes rows, and none is urgent.
        if self.journal.stalled().is_some() || self.journal.is_busy() {
            return self.peers.wake_custody(RETRY_MS, self.now);
        }
        for node in self.peers.custody.stranded.keys().copied().collect::<Vec<_>>() {
            self.hand_over_stranded(node);
        }
        for node in self.peers.custody.former.keys().copied().collect::<Vec<_>>() {
            if let Err(after_ms) = self.continue_former(node) {
                self.peers.wake_custody(after_ms, self.now);
            }
            if let Some(former) = self.peers.custody.former.get_mut(&node) {
                former.queue.skip_deleted(&self.journal);
            }
            if self.is_expired(node) {
                self.end_former(node);
            }
        }
        for node in std::mem::take(&mut self.peers.custody.returned) {
            if let Err(after_ms) = self.outboxes().continue_return(node) {
                self.peers.custody.returned.insert(node);
                self.peers.wake_custody(after_ms, self.now);
            }
            self.outboxes().pump(node);
        }
        self.serve_heirs();
    }

    /// Does one step of each kind of work on a former store. Fails with the milliseconds after which the work goes on.
    fn continue_former(&mut self, node: NodeId) -> Result<(), u64> {
        self.outboxes().continue_holding(node)?;
        self.outboxes().trim_held(node, None);
        self.outboxes().read_contents(node)?;
        self.outboxes().serve_gateway(node)?;
        self.hand_over_held_groups(node)
    }

    /// Drops the held messages of all stores now.
    pub(crate) fn end_former_stores(&mut self) {
        for id in self.peers.custody.former.keys().copied().collect::<Vec<_>>() {
            self.end_former(id);
        }
    }

    /// Drops the held messages of a store. If its node is gone too, the claims of that node end with them.
    pub(super) fn end_former(&mut self, id: NodeId) {
        if self.drop_former(id) {
            self.forget_session_claims(id);
        }
    }
}
