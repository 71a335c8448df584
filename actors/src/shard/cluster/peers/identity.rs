//! The identity of this node's store among its peers.
//!
//! A store that was restored from a backup, or copied to a second machine, lacks the messages that its other copy has sent
//! since. Two rules make that harmless. Each start issues numbers that no other start from the same rows uses. And when a peer
//! has seen a number which this store never issued, the store is an older copy: it continues under a new id, so that peers
//! accept its messages as new. Up to the point where the two copies diverge, the earlier id stays valid.
//!
//! A *life* is the time between two starts of a node, with the numbers issued in it.

mod lives;
mod repeated_state;

use std::collections::BTreeSet;

use outpost_membership::{Hello, PeerFrame, PreviousStore};
use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Hlc, LwwEntry, LwwPeer, MessageId, NodeId, Now};
use outpost_store::{ReadError, Space};

use crate::record::{self, EarlierRecord, IdentityRecord, LifeRecord, PeerRecord};
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{
    Clocks, ClusterState, Event, LogLevel, MessageIds, Peers, Retained, Shard, ShardConfig,
    ShardJournal,
};

/// Key of [`IdentityRecord`] in `Space::Meta`.
const IDENTITY_KEY: &[u8] = b"identity";

/// Key of the mark that a store was restored from a backup, in `Space::Meta`.
pub const RESTORED_KEY: &[u8] = b"restored";

/// Key of the time of the last restore, in `Space::Meta`. Unlike the mark, this row stays.
pub const LAST_RESTORE_KEY: &[u8] = b"last_restore";

/// Begins that row after `restore --dir`, which makes a copy for a drill.
pub const DRILL: &[u8] = b"drill ";

/// The keys and values in `Space::Meta` that mark a store as restored at this time.
pub fn restore_marks(wall_ms: u64, is_drill: bool) -> [(&'static [u8], Vec<u8>); 2] {
    let kind = if is_drill { DRILL } else { &[] };
    [(RESTORED_KEY, b"1".to_vec()), (LAST_RESTORE_KEY, [kind, &wall_ms.to_be_bytes()].concat())]
}

/// Lives that a store remembers. Fewer: a restored store that starts more often before its first link is not recognized; more:
/// each start writes a longer row.
pub const LIVES_MAX: usize = 64;

/// Earlier ids and names of a store that peers are sent. Fewer: a peer that was away for more restores may get QoS 2 messages
/// twice; more: each link begins with more frames.
pub const EARLIER_IDS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Identity {
    store_id: u64,
    earlier: Vec<EarlierRecord>,
    /// The present life is the last one.
    lives: Vec<LifeRecord>,
    /// Peers that have acknowledged events in this turn.
    pub(super) acked: BTreeSet<NodeId>,
    /// How often the store got a new id, as an older copy or under another node name.
    renewals: u16,
    /// The last renewal that changed the node name.
    named: Option<u16>,
    /// The store was renewed since this start.
    is_renewed: bool,
    /// The stores that this node had before this one. A restored peer names one of them again.
    replaced: Vec<u64>,
}

fn holds((first, last): (u64, u64), number: u64) -> bool {
    number == 0 || (first..=last).contains(&number)
}

/// Another id for a store, drawn from the random number of this start (the finalizer of `SplitMix64`).
fn next_id(store_id: u64, life: u64) -> u64 {
    let mixed = (store_id ^ life).wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    (mixed ^ (mixed >> 31)).max(1)
}

impl Identity {
    /// The id by which peers know this node's store now.
    pub(super) fn store_id(&self) -> u64 {
        self.store_id
    }
}

impl Peers {
    /// The peer whose cursors belong to an earlier id of this peer's store.
    pub(super) fn predecessor(&self, peer: &Peer) -> Option<(&Peer, PreviousStore)> {
        peer.earlier.iter().find_map(|earlier| {
            let known = self.all.get(&earlier.node)?;
            (known.record.store_id == earlier.store_id).then_some((known, *earlier))
        })
    }

    /// Whether a peer holds messages for a store that this one is a backup of.
    fn is_backup_of_lost_store(&self, id: NodeId) -> bool {
        let Identity { store_id, earlier, .. } = &self.identity;
        let mut lost = self.link(id).into_iter().flat_map(|link| &link.our_former);
        lost.any(|(lost, _)| lost != store_id && earlier.iter().any(|it| it.store_id == *lost))
    }

    /// How often the store has become a new one. Sessions store the lowest byte, to notice a renewal.
    pub(crate) fn renewals(&self) -> u8 {
        self.identity.renewals as u8
    }

    /// Whether the store once had another node's name.
    pub(crate) fn was_renamed(&self) -> bool {
        self.identity.named.is_some()
    }

    /// Whether the only renewal since `then` was another name, and the node of the earlier name is not known as a peer.
    pub(crate) fn was_only_renamed_since(&self, then: u8) -> bool {
        let Identity { renewals, named, .. } = &self.identity;
        let is_last = *named == Some(*renewals) && then == self.renewals().wrapping_sub(1);
        is_last && !self.has_first_node()
    }

    /// Whether the store was last named anew after `then`, and the node of the earlier name is a peer: rows from before belong
    /// to that node as well.
    pub(crate) fn was_copied_since(&self, then: u8) -> bool {
        let since = |then: u8| self.renewals().wrapping_sub(then);
        let named = self.identity.named.filter(|_| self.has_first_node());
        named.is_some_and(|named| since(then) > since(named as u8))
    }

    /// Whether the store from which this one was copied is linked.
    pub(crate) fn has_linked_original(&self) -> bool {
        self.identity.earlier.iter().any(|one| {
            let peer = self.get(NodeId(one.node)).filter(|it| it.has_sent_interest());
            peer.is_some_and(|it| it.record.store_id == one.store_id)
        })
    }

    /// Whether the node whose disk this was is a peer.
    fn has_first_node(&self) -> bool {
        self.identity.earlier.iter().any(|one| self.contains(NodeId(one.node)))
    }

    /// The id by which peers know this node's store now.
    pub(crate) fn store_id(&self) -> u64 {
        self.identity.store_id
    }

    /// The id by which one peer knows this node's store.
    pub(super) fn store_id_for(&self, id: NodeId) -> u64 {
        match self.leaf_link(id).map_or(0, |link| link.restarts) {
            0 => self.store_id(),
            restarts => next_id(self.store_id(), restarts),
        }
    }

    /// At start: whether the store had another node's name until now.
    pub(crate) fn has_new_name(&self, config: &ShardConfig) -> bool {
        let last = self.identity.earlier.last();
        last.is_some_and(|one| one.upto == self.before_life() && one.node != config.node.0)
    }

    /// At start: resets the cursors if the store was another node's. Peers have sent their events to that node, not to this one.
    pub(crate) fn reset_cursors_if_renamed(
        &mut self,
        retained: &mut Retained,
        clocks: &Clocks,
        journal: &mut ShardJournal,
        config: &ShardConfig,
    ) {
        if !self.has_new_name(config) {
            return;
        }
        // What this node wrote under its name is at the peers, and must not count as removed here.
        retained.set_own_span(None);
        retained.write_retained_floor(clocks, journal);
        for peer in self.all.values_mut() {
            let PeerRecord { acked, contact, withdrawn, .. } = peer.record;
            peer.record = PeerRecord { acked, contact, withdrawn, ..PeerRecord::default() };
            peer.retained.progress = LwwPeer::default();
            peer.state.progress = LwwPeer::default();
        }
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            self.write_peer(id, journal);
        }
    }

    /// The last message of the life before this one.
    fn before_life(&self) -> u64 {
        let lives = &self.identity.lives;
        lives.len().checked_sub(2).map_or(0, |before| lives[before].messages.1)
    }

    fn write_identity(&self, journal: &mut ShardJournal, config: &ShardConfig) {
        let Identity { store_id, earlier, lives, renewals, named, .. } = &self.identity;
        let store_id = Some(*store_id).filter(|id| *id != config.store_id);
        let earlier = earlier.clone();
        let lives = lives.clone();
        let node = config.node.0;
        let renewals = *renewals;
        let named = *named;
        let replaced = Some(self.identity.replaced.clone()).filter(|ids| !ids.is_empty());
        let record = IdentityRecord { store_id, earlier, lives, node, renewals, named, replaced };
        journal.put(Space::Meta, IDENTITY_KEY, record::encode(&record));
    }

    /// The last stamp of each life.
    pub(super) fn stamps_of_lives(&self) -> impl Iterator<Item = Hlc> {
        self.identity.lives.iter().map(|life| Hlc(life.stamp))
    }

    /// Corrects these stamps after a clock that was ahead. New writes would otherwise count as those of an earlier life.
    pub(super) fn correct_lives(
        &mut self,
        right: impl Fn(Hlc) -> Hlc,
        journal: &mut ShardJournal,
        config: &ShardConfig,
    ) {
        self.identity.lives.iter_mut().for_each(|life| life.stamp = right(Hlc(life.stamp)).0);
        self.write_identity(journal, config);
    }

    fn life(&self) -> u64 {
        self.identity.lives.last().map_or(0, |life| life.messages.0)
    }

    /// Notes that a peer has exchanged messages with this store in this life.
    pub(crate) fn note_contact(&mut self, id: NodeId, journal: &mut ShardJournal) {
        let life = self.life();
        if let Some(peer) = self.all.get_mut(&id)
            && peer.record.contact != Some(life)
        {
            peer.record.contact = Some(life);
            self.write_peer(id, journal);
        }
    }

    /// Writes the peers' acknowledgements, in the batch that deletes the acknowledged rows.
    pub(crate) fn end_acked_turn(&mut self, journal: &mut ShardJournal) {
        while let Some(id) = self.identity.acked.pop_first() {
            self.write_peer(id, journal);
        }
    }

    /// Whether this store can have sent an event to a peer.
    fn issued_event(
        &self,
        id: NodeId,
        seq: u64,
        message_ids: &MessageIds,
        journal: &ShardJournal,
    ) -> bool {
        let Some(peer) = self.all.get(&id) else { return seq == 0 };
        let Identity { earlier, lives, .. } = &self.identity;
        let first_life = lives.first().map_or(0, |life| life.messages.1);
        seq <= peer.record.acked.unwrap_or(first_life)
            || (peer.record.withdrawn >= Some(seq) && self.issued_message(seq, message_ids))
            || !matches!(peer.find_owed(seq, journal), Ok(None))
            // This node itself sends the last event of each earlier id.
            || lives.iter().any(|life| life.messages.1 == seq)
            || earlier.iter().any(|one| one.upto == seq)
    }

    /// Whether this store has issued a peer's topic cursors. A cursor of a lost life would hide new events.
    fn issued_topic_cursors(&self, id: NodeId, message_ids: &MessageIds) -> bool {
        let link = self.get(id).and_then(|member| member.link.as_ref());
        let mut cursors = link.into_iter().flat_map(|link| &link.reported_cursors);
        cursors.all(|(_, seq)| self.issued_message(*seq, message_ids) || self.is_cut_off(*seq))
    }

    pub(super) fn issued_retained(&self, seq: u64, retained: &Retained) -> bool {
        let last = retained.last_seq();
        self.issued_seq(seq, last, |life| life.retained)
    }

    /// Whether this store has issued a sequence number of the cluster state.
    pub(crate) fn issued_state(&self, seq: u64, cluster_state: &ClusterState) -> bool {
        self.issued_seq(seq, cluster_state.last_seq(), |life| life.state)
    }

    fn issued_seq(&self, seq: u64, last: u64, of: fn(&LifeRecord) -> (u64, u64)) -> bool {
        let Some((now, before)) = self.identity.lives.split_last() else { return false };
        holds((of(now).0, last), seq) || before.iter().any(|life| holds(of(life), seq))
    }

    /// The last event and stamp that this store shares with the store that a peer knows by an earlier id.
    fn in_common(&self, id: NodeId, earlier: &EarlierRecord) -> (u64, Hlc) {
        let contact = self.all.get(&id).and_then(|peer| peer.record.contact).unwrap_or(0);
        let all = (u64::MAX, u64::MAX); // also for the node whose copy this store is
        let (upto, stamp) = self.end_of(contact).filter(|_| earlier.node != id.0).unwrap_or(all);
        (upto.min(earlier.upto), Hlc(stamp.min(earlier.stamp)))
    }

    /// The last message and stamp of an earlier life. `None` for the present one.
    fn end_of(&self, life: u64) -> Option<(u64, u64)> {
        let (now, before) = self.identity.lives.split_last()?;
        // By its beginning alone: a life without messages ends before its first number.
        let found = before.iter().rfind(|one| (one.messages.0..now.messages.0).contains(&life));
        found.map(|one| (one.messages.1, one.stamp))
    }

    /// Whether an event is older than the present id. A peer that knew an earlier id continues from that event, even if it was
    /// sent in a life that is lost.
    fn is_cut_off(&self, seq: u64) -> bool {
        self.identity.earlier.last().is_some_and(|one| seq <= one.upto)
    }

    /// Whether a peer that was linked to this store names an id that the store never had. Then the store was restored again,
    /// from a backup older than that id. True once in a life at most, as each peer may name another id.
    fn was_renewed_since(&self, id: NodeId, your_store_id: u64, config: &ShardConfig) -> bool {
        let Identity { earlier, is_renewed, .. } = &self.identity;
        let contact = self.all.get(&id).and_then(|peer| peer.record.contact);
        let renamed = earlier.iter().filter(|one| one.node != config.node.0);
        let renamed = renamed.map(|one| one.upto).max().unwrap_or(0);
        your_store_id != 0
            && !self.identity.replaced.contains(&your_store_id)
            && !is_renewed
            && contact.is_some_and(|contact| contact > renamed)
    }

    /// The last message up to `seen` that this store shares with the copy a peer has seen. `None` when the node has restarted
    /// between the backup and that message.
    fn diverged_at(&self, seen: u64) -> Option<u64> {
        let (_, before) = self.identity.lives.split_last()?;
        let lives = before.iter().rev().filter(|life| life.messages.0 <= seen);
        let mut ends = lives.map(|life| seen.min(life.messages.1));
        ends.find(|last| seen - last < 1 << lives::UNUSED_BITS)
    }

    /// Asks all peers to send everything: only they have what this node wrote in the lost life.
    fn request_everything(
        &mut self,
        retained: &mut Retained,
        clocks: &Clocks,
        journal: &mut ShardJournal,
    ) {
        retained.set_own_span(None);
        retained.write_retained_floor(clocks, journal);
        for peer in self.all.values_mut() {
            peer.retained.progress = LwwPeer::from_disk(0, peer.retained.seen_own());
            peer.state.progress = LwwPeer::from_disk(0, peer.state.seen_own());
            peer.record.state_of_backup = None;
        }
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            self.write_peer(id, journal);
        }
    }

    /// Earlier ids of this store, for the beginning of a link.
    pub(crate) fn earlier_frames(&self, id: NodeId) -> Vec<PeerFrame> {
        let frame = |one: &EarlierRecord| {
            let (events, stamp) = self.in_common(id, one);
            let node = NodeId(one.node);
            let store_id = one.store_id;
            PeerFrame::PreviousStore(PreviousStore { node, store_id, events, stamp })
        };
        self.identity.earlier.iter().rev().take(EARLIER_IDS_MAX).map(frame).collect()
    }

    /// Whether this store has accepted the message of this number.
    pub(crate) fn issued_message(&self, seq: u64, message_ids: &MessageIds) -> bool {
        self.issued_seq(seq, message_ids.last(), |life| life.messages)
    }

    /// Whether a peer removed an entry by mistake: the peer does not know yet that this store was renewed, and the lost life
    /// had later stamps. `stored`: the entry here.
    pub(crate) fn was_removed_by_mistake<V>(
        &self,
        from: NodeId,
        received: &LwwEntry<V>,
        stored: Option<&LwwEntry<V>>,
        config: &ShardConfig,
    ) -> bool {
        let Identity { earlier, lives, is_renewed, .. } = &self.identity;
        let Some(renewal) = earlier.last().filter(|it| it.node == config.node.0) else {
            return false;
        };
        // Writes of the life of the renewal count, and later ones until the peer has had a link to the renewed store.
        let is_first_link =
            self.contains(from) && self.link(from).is_some_and(|link| link.knew_earlier_store);
        let has_begun = |pair: &&[LifeRecord]| pair[1].messages.0 <= renewal.upto.saturating_add(1);
        let Some([before, life]) = lives.windows(2).rfind(has_begun) else { return false };
        received.value.is_none()
            && received.stamp.node == config.node
            && received.stamp.hlc.0 > before.stamp
            && (*is_renewed || is_first_link || received.stamp.hlc.0 <= life.stamp)
            && stored.is_some_and(|stored| stored.value.is_some() && stored.stamp == received.stamp)
    }

    /// The id of a message that was accepted here, with the name that this node had then.
    pub(crate) fn own_message(&self, seq: u64, config: &ShardConfig) -> MessageId {
        let then = self.identity.earlier.iter().find(|one| seq <= one.upto);
        MessageId { node: then.map_or(config.node, |one| NodeId(one.node)), seq }
    }

    /// The first record of a peer's new store. Cursors carry over from an earlier id of that store, if one is known.
    pub(crate) fn record_of(
        &self,
        id: NodeId,
        store_id: u64,
        message_ids: &MessageIds,
        clocks: &Clocks,
        now: Now,
    ) -> PeerRecord {
        let Some(peer) = self.all.get(&id) else { return PeerRecord::default() };
        let PeerRecord { acked, contact, withdrawn, .. } = peer.record;
        let first = peer.outbox.iter().find(|owed| !owed.is_part).map(|owed| owed.seq);
        let first = first.or(peer.tail.as_ref().map(|tail| tail.head.from));
        let met_after = Some(first.map_or(message_ids.last(), |first| first - 1));
        let mut record =
            PeerRecord { store_id, acked, contact, withdrawn, met_after, ..PeerRecord::default() };
        let mut ancestor = peer.record.ancestor;
        let mut state_seen = peer.record.state_of_backup.map(|(seen, _)| seen);
        if let Some((known, earlier)) = self.predecessor(peer) {
            record.events_seen = known.record.events_seen.min(earlier.events);
            record.met_after = if earlier.node == id { known.record.met_after } else { met_after };
            let seen = (earlier.store_id, known.retained.seen_own().0, known.state.seen_own().0);
            ancestor = (earlier.node == id).then_some(seen);
            state_seen = Some(known.state.seen());
        }
        // Stamps of a clock that was ahead are about to be corrected, perhaps to times before those that were seen here.
        let latest_ms = clocks.wall_now(now).wall_ms.saturating_add(SKEW_LIMIT_MS);
        let Some((ancestor_id, retained, state)) = ancestor else { return record };
        let earlier = peer.earlier.iter().find(|it| (it.node, it.store_id) == (id, ancestor_id));
        // A backup that has not noticed its restore still has the earlier id.
        let upto = earlier
            .map(|it| it.stamp)
            .or((store_id == ancestor_id).then_some(Hlc(retained.max(state))));
        if let Some(Hlc(upto)) = upto.filter(|stamp| stamp.ms() <= latest_ms) {
            let retained = retained.min(upto);
            let state = state.min(upto);
            record.retained_own = Some(retained);
            record.state_own = Some(state);
            record.ancestor = Some((ancestor_id, retained, state));
            record.state_of_backup = state_seen.map(|seen| (seen, upto));
        }
        record
    }
}

impl Shard {
    /// The id by which peers know this node's store now.
    pub fn store_id(&self) -> u64 {
        self.peers.store_id()
    }

    /// At start, after everything else: detects a copy of another node's store, which has this node among its peers, and a store
    /// that is marked as restored.
    pub(crate) fn detect_copy(&mut self) -> Result<(), ReadError> {
        if self.peers.contains(self.config.node) {
            self.forget_peer(self.config.node, self.clocks.wall_now(self.now));
        }
        if self.journal.store().get(Space::Meta, RESTORED_KEY)?.is_some() {
            self.journal.delete(Space::Meta, RESTORED_KEY);
            self.renew_store(None);
        }
        self.presence.is_backup_unchecked = self.peers.is_restored_alone();
        let last =
            self.peers.identity.earlier.last().filter(|_| self.peers.has_new_name(&self.config));
        if let Some(node) = last.map(|one| NodeId(one.node)) {
            self.expect_held_messages(node);
        }
        Ok(())
    }

    /// A peer's hello as far as it concerns this store. After a start on another store, the peer names that one in its hello,
    /// and this one among the former stores. `is_first`: this store has never had a link to the peer.
    pub(crate) fn hello_for_this_store(
        &mut self,
        id: NodeId,
        hello: &Hello,
        is_first: bool,
    ) -> Hello {
        if self.peers.is_backup_of_lost_store(id) {
            self.expect_held_messages(self.config.node);
        }
        let Identity { store_id, earlier, .. } = &self.peers.identity;
        let is_ours = |id: u64| id == *store_id || earlier.iter().any(|one| one.store_id == id);
        let peer = self.peers.all.get_mut(&id).filter(|_| !is_ours(hello.your_store_id));
        let Some(link) = peer.and_then(|peer| peer.link.as_mut()) else { return hello.clone() };
        let ours = link.our_former.iter().find(|(store_id, _)| is_ours(*store_id));
        if let Some(&(your_store_id, events_seen)) = ours {
            link.reported_cursors.clear();
            return Hello { your_store_id, events_seen, retained_seen: 0, ..*hello };
        }
        if is_first && (hello.your_store_id != 0 || !link.our_former.is_empty()) {
            let replaced =
                link.our_former.iter().map(|(id, _)| *id).chain([hello.your_store_id]).collect();
            // A store that has had links may be a backup, and these may be its own later ids.
            if self.peers.iter().all(|(_, peer)| peer.record.contact.is_none()) {
                self.peers.identity.replaced = replaced;
                self.peers.write_identity(&mut self.journal, &self.config);
            }
            self.expect_held_messages(self.config.node);
        }
        hello.clone()
    }

    /// Compares a peer's hello with this store's history. False when the peer has seen more than this store has sent: the store
    /// is renewed then, and the link starts again. The hello of a leaf renews the store for that leaf only.
    pub(crate) fn check_history(&mut self, id: NodeId, hello: &Hello) -> bool {
        let Hello { your_store_id, events_seen, retained_seen, .. } = *hello;
        let is_event_issued =
            self.peers.issued_event(id, events_seen, &self.message_ids, &self.journal);
        let is_that = |one: &&EarlierRecord| one.store_id == your_store_id;
        let earlier = self.peers.identity.earlier.iter().rfind(is_that).cloned();
        let is_present = your_store_id == self.peers.store_id_for(id);
        let is_leaf = self.peers.is_leaf(id);
        if let Some(link) = self.peers.link_mut(id) {
            link.knew_earlier_store = earlier.is_some() && !is_present;
        }
        let is_known = if is_present {
            (is_event_issued || self.peers.is_cut_off(events_seen))
                && (is_leaf || self.peers.issued_retained(retained_seen, &self.retained))
                && self.peers.issued_topic_cursors(id, &self.message_ids)
        } else {
            is_leaf
                || earlier.is_some()
                || !self.peers.was_renewed_since(id, your_store_id, &self.config)
        };
        if !is_known {
            if is_leaf {
                self.renew_for_leaf(id, events_seen);
            } else {
                // An unknown id may be that of a disk which this store has replaced, and that cursor says nothing about this outbox.
                let is_ours = is_present || self.peers.diverged_at(events_seen).is_some();
                self.renew_store(Some((id, if is_ours { events_seen } else { 0 })));
            }
            return false;
        }
        let acked = self.peers.all.get(&id).and_then(|peer| peer.record.acked);
        if !is_leaf && acked.is_some_and(|acked| events_seen < acked) {
            // The peer's disk has lost events that the peer had acknowledged.
            self.restart_leaving(|to| to == id);
            self.takeover.forget_open_requests(id);
            self.answer_owners();
        }
        if is_present {
            self.event_acked(id, events_seen);
            self.peers.note_contact(id, &mut self.journal);
        } else if let Some(earlier) = earlier {
            let (common, _) = self.peers.in_common(id, &earlier);
            let common = self.peers.diverged_at(events_seen).unwrap_or(common);
            self.event_acked(
                id,
                if is_event_issued { events_seen } else { events_seen.min(common) },
            );
        } else if let Some(common) = self.peers.diverged_at(events_seen) {
            self.event_acked(id, events_seen.min(common));
        }
        true
    }

    /// Continues under a new id towards a leaf that has seen events up to `seen`, which this store never sent.
    fn renew_for_leaf(&mut self, id: NodeId, seen: u64) {
        self.leaf_link_down(id);
        let life = self.config.life;
        if let Some(link) = self.peers.leaf_link_mut(id) {
            link.restarts = next_id(link.restarts, life);
        }
        self.peers.write_leaf_link(id, &mut self.journal);
        if let Some(common) = self.peers.diverged_at(seen) {
            self.event_acked(id, common.min(seen));
        }
    }

    /// Continues under a new id, because this store is an older copy. `by`: the peer that has seen more, with the last event it
    /// has seen.
    pub(crate) fn renew_store(&mut self, by: Option<(NodeId, u64)>) {
        let linked: Vec<NodeId> =
            self.peers.every().filter(|(_, peer)| peer.is_up()).map(|(id, _)| id).collect();
        linked.iter().for_each(|id| self.peer_down(*id, self.clocks.wall_now(self.now)));
        let store_id = next_id(self.peers.identity.store_id, self.config.life);
        self.events.push_back(Event::Renewed(store_id));
        let earlier = EarlierRecord {
            node: self.config.node.0,
            store_id: std::mem::replace(&mut self.peers.identity.store_id, store_id),
            upto: self.message_ids.last(),
            stamp: self.clocks.last_stamp().0,
            ends_with_backup: by.is_none().then_some(true),
        };
        if let Some((id, seen)) = by {
            let (common, _) = self.peers.in_common(id, &earlier);
            let acked = self.peers.all.get(&id).and_then(|peer| peer.record.acked).unwrap_or(0);
            // A peer that was linked in this life and has seen a copy since: only its acknowledgements are certain.
            let common = if common == earlier.upto { acked } else { common };
            let common = self.peers.diverged_at(seen).unwrap_or(common);
            self.event_acked(id, common.min(seen));
        }
        self.peers.identity.earlier.push(earlier);
        let too_many = self.peers.identity.earlier.len().saturating_sub(LIVES_MAX);
        self.peers.identity.earlier.drain(..too_many);
        self.peers.identity.renewals = self.peers.identity.renewals.wrapping_add(1);
        self.peers.identity.is_renewed = true;
        self.peers.write_identity(&mut self.journal, &self.config);
        self.peers.request_everything(&mut self.retained, &self.clocks, &mut self.journal);
        self.peers.doubt_leaf_filters(&mut self.router, &mut self.journal);
        self.request_after_restore();
        self.renew_sessions();
        self.restart_leaving(|_| true);
        let shown = by.map_or_else(
            || "it was put back from a backup".to_owned(),
            |(id, _)| format!("peer {} has seen more of it than it holds", self.peers.name(id)),
        );
        self.events.log(
            LogLevel::Warn,
            format!(
                "this node's store is an older copy of itself ({shown}); it goes on as a new store"
            ),
        );
    }
}
