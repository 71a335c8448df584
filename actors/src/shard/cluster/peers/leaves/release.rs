//! At a hub: tells each leaf which of its messages have left this node, so that the leaf may delete its copies.
//!
//! The work goes in rounds. A round has the leaf's last event, and for each member, sink and rule the last message that it got from
//! this leaf. The round ends when all of them have passed their message. The other side is [`super::copies`].

use std::collections::{BTreeMap, BTreeSet};

use outpost_membership::PeerFrame;
use outpost_membership::leaf::CopyNote;
use outpost_model::NodeId;

use crate::channel::Recipient;
use crate::session::SessionId;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Peers, Releases};

/// Messages after which a round does not wait for its time. A backlog would otherwise use up the leaf's room for copies.
const ROUND_MESSAGES: u64 = 4_096;

#[derive(Debug, Default)]
pub(super) struct Release {
    /// The receivers of the messages since the last round began.
    waits: Waits,
    round: Option<Round>,
    /// The messages of the leaf since the last look at its round.
    unseen: u64,
    /// The last release on this link.
    sent: (u64, u64),
    /// The last QoS 0 message on this link. `None`: the leaf has not asked for confirmations.
    pub(super) qos0: Option<u64>,
    /// Messages from before this start may wait in any queue.
    pub(super) is_recovered: bool,
}

#[derive(Debug)]
struct Round {
    upto: u64,
    waits: Waits,
}

#[derive(Debug, Default)]
struct Waits {
    /// The last message in the outbox of each member.
    members: BTreeMap<NodeId, u64>,
    /// The number behind the last entry of each feed.
    feeds: BTreeMap<SessionId, u64>,
    /// A rule is among the feeds, and its results go into other feeds.
    has_rule: bool,
}

impl Release {
    /// A link begins. The numbers of another store mean nothing to this one.
    pub(super) fn begin_link(&mut self, is_same_store: bool) {
        self.sent = (0, 0);
        self.qos0 = None;
        if let Some(round) = self.round.as_mut().filter(|_| !is_same_store) {
            round.upto = 0;
        }
    }
}

impl Peers {
    pub(super) fn last_release(&self, leaf: NodeId) -> u64 {
        self.leaf_link(leaf).map_or(0, |link| link.release.sent.0)
    }

    /// The release that can go with an acknowledgement, because no message of the leaf waits here.
    pub(in crate::shard::cluster::peers) fn release_at_once(
        &mut self,
        id: NodeId,
        seq: u64,
    ) -> Option<PeerFrame> {
        let release = &mut self.leaf_link_mut(id).filter(|link| !link.is_hub)?.release;
        let Release { waits, round, is_recovered, .. } = &*release;
        if round.is_some() || *is_recovered || !waits.members.is_empty() || !waits.feeds.is_empty()
        {
            return None;
        }
        release.sent = (seq, release.qos0.unwrap_or(0));
        Some(PeerFrame::CopyNote(CopyNote::Released { seq, qos0: release.sent.1 }))
    }
}

impl Releases<'_> {
    /// A message of a leaf has gone to these recipients, under the hub's number `seq`.
    pub(crate) fn note_receivers(&mut self, leaf: NodeId, seq: u64, recipients: &[Recipient]) {
        let Some(link) = self.peers.leaf_link_mut(leaf) else { return };
        let mut waits = std::mem::take(&mut link.release.waits);
        for recipient in recipients {
            match recipient {
                Recipient::Peer { peer, .. } => _ = waits.members.insert(*peer, seq),
                Recipient::ClusterGroup(_) => {
                    let linked = self.peers.iter().filter(|(_, peer)| peer.is_up());
                    waits.members.extend(linked.map(|(id, _)| (id, seq)));
                }
                Recipient::Feed(feed) => {
                    waits.feeds.extend(self.sessions.get(*feed).map(|slot| (*feed, slot.next_seq)));
                    waits.has_rule |= self.feeds.is_of_rule(*feed);
                }
                _ => {}
            }
        }
        let is_waiting = !waits.members.is_empty() || !waits.feeds.is_empty();
        let Some(link) = self.peers.leaf_link_mut(leaf) else { return };
        link.release.waits = waits;
        link.release.unseen += 1;
        let is_many = link.release.unseen >= ROUND_MESSAGES;
        if is_waiting || is_many || !self.peers.leaves.other_hubs.is_empty() {
            self.peers.leaves.look_at(leaf, self.now);
        }
        if is_many {
            self.peers.leaves.due_ms = Some(self.now.mono_ms);
        }
    }

    /// The leaf's QoS 0 message of this number has come.
    pub(crate) fn note_qos0(&mut self, leaf: NodeId, seq: u64) {
        if let Some(last) = self.peers.leaf_link_mut(leaf).and_then(|it| it.release.qos0.as_mut()) {
            *last = seq;
            self.peers.leaves.look_at(leaf, self.now);
        }
    }

    /// Sends a leaf the release that is due. Returns whether there is more to release.
    pub(super) fn release_to_leaf(&mut self, id: NodeId) -> bool {
        let Some(peer) = self.peers.all.get_mut(&id).filter(|it| it.phase().has_received_hello())
        else {
            return false;
        };
        let (seen, Some(link)) = (peer.record.events_seen, &mut peer.leaf) else { return false };
        let mut release = std::mem::take(&mut link.release);
        if std::mem::take(&mut release.is_recovered) {
            release.waits = self.all_waits(id);
        }
        release.unseen = 0;
        let mut upto = release.sent.0;
        // The first pass may end an earlier round.
        for _ in 0..2 {
            let begin = || Round { upto: seen, waits: std::mem::take(&mut release.waits) };
            let round = release.round.get_or_insert_with(begin);
            if self.has_passed(&mut round.waits) {
                upto = upto.max(round.upto);
                release.round = None;
            }
        }
        let seq = upto;
        let qos0 = release.qos0.unwrap_or(0);
        if std::mem::replace(&mut release.sent, (seq, qos0)) != (seq, qos0) {
            let frame = PeerFrame::CopyNote(CopyNote::Released { seq, qos0 });
            self.journal.hold(AfterSync::Peer(id, frame));
        }
        let has_more = release.round.is_some();
        if let Some(link) = self.peers.leaf_link_mut(id) {
            link.release = release;
        }
        has_more
    }

    /// The members that have not confirmed all messages of a leaf.
    pub(super) fn members_owed(&self, leaf: NodeId) -> BTreeSet<NodeId> {
        let Some(Release { waits, round, is_recovered, .. }) =
            self.peers.leaf_link(leaf).map(|link| &link.release)
        else {
            return BTreeSet::new();
        };
        let recovered = is_recovered.then(|| self.all_waits(leaf));
        let all = [Some(waits), round.as_ref().map(|round| &round.waits), recovered.as_ref()];
        let members = all.into_iter().flatten().flat_map(|waits| &waits.members);
        let is_owed = |(id, seq): &(&NodeId, &u64)| {
            self.peers.get(**id).is_some_and(|peer| peer.owes_upto(**seq))
        };
        members.filter(is_owed).map(|(id, _)| *id).collect()
    }

    fn has_passed(&self, waits: &mut Waits) -> bool {
        waits.members.retain(|id, seq| self.peers.get(*id).is_some_and(|it| it.owes_upto(*seq)));
        self.keep_open_feeds(&mut waits.feeds);
        if waits.feeds.is_empty() && std::mem::take(&mut waits.has_rule) {
            waits.feeds = self.feed_ends();
            self.keep_open_feeds(&mut waits.feeds);
        }
        waits.members.is_empty() && waits.feeds.is_empty()
    }

    fn keep_open_feeds(&self, feeds: &mut BTreeMap<SessionId, u64>) {
        feeds.retain(|feed, end| {
            let slot = self.sessions.get(*feed).filter(|_| self.feeds.contains(*feed));
            let body =
                slot.filter(|it| it.queued > 0).and_then(|it| self.scheduler.session(it.cell));
            body.is_some_and(|it| it.outbound.cold().start < *end)
        });
    }

    fn feed_ends(&self) -> BTreeMap<SessionId, u64> {
        self.feeds.sessions().map(|feed| (feed, self.sessions[feed].next_seq)).collect()
    }

    /// Every queue that may have messages of a leaf.
    fn all_waits(&self, leaf: NodeId) -> Waits {
        let share = self.peers.share_of(leaf);
        let meets = |filter: &String| share.is_some_and(|share| share.filter_meets_up(filter));
        let members = self.peers.iter().filter(|(_, peer)| peer.owed() > 0);
        let members = members.filter(|(_, peer)| peer.interest.durable_filters().iter().any(meets));
        let members = members.map(|(id, _)| (id, self.message_ids.last())).collect();
        Waits { members, feeds: self.feed_ends(), has_rule: true }
    }
}
