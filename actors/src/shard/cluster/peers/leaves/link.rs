//! The link between a leaf and its hub: how it begins and ends, and the frames that each end accepts.
//!
//! A hub does not trust a leaf. It accepts only the kinds of frames that are listed here, and none of them reaches the cluster
//! state, the hub's clock or the identity of the hub's store.

use outpost_membership::frame::InterestSync;
use outpost_membership::leaf::CopyNote;
use outpost_membership::link_phase::LinkEvent;
use outpost_membership::{Hello, PeerFrame, RetainedNote};
use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{LwwPeer, NodeId, Now};

use crate::shard::cluster::peers::identity::EARLIER_IDS_MAX;
use crate::shard::cluster::peers::inbox::Arrived;
use crate::shard::cluster::peers::leaves::cursors::Fetch;
use crate::shard::cluster::peers::link::Link;
use crate::shard::cluster::peers::links::drop_unsent_frames;
use crate::shard::cluster::peers::nodes::NODE_AWAY_MS_MAX;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{
    Clocks, Event, Events, Incident, IncidentKind, LogLevel, Peers, Shard, ShardConfig,
};

impl Peers {
    /// The rest of [`Shard::send_hello`] on a leaf link.
    pub(in crate::shard::cluster::peers) fn send_leaf_hello(
        &mut self,
        id: NodeId,
        hello: Hello,
        events: &mut Events,
        config: &ShardConfig,
        now: Now,
    ) {
        for frame in self.earlier_frames(id) {
            if matches!(&frame, PeerFrame::PreviousStore(one) if one.node == config.node) {
                self.send_to_peer(id, frame, events);
            }
        }
        self.send_to_peer(id, PeerFrame::Hello(hello), events);
        if self.hub().is_none() {
            self.send_shadow_topics(id, events);
            // Without a first release, a leaf of 0.3 deletes its copies at each acknowledgement.
            let first = CopyNote::Released { seq: 0, qos0: 0 };
            return self.send_to_peer(id, PeerFrame::CopyNote(first), events);
        }
        if config.keeps_qos0 {
            self.send_to_peer(id, PeerFrame::CopyNote(CopyNote::KeepsQos0), events);
        }
        self.send_filters(id, events, now);
    }

    /// Counts something that a leaf has sent outside its share, and hands it to the audit log.
    pub(crate) fn note_outside(&mut self, id: NodeId, what: String, events: &mut Events) {
        let Some(link) = self.leaf_link_mut(id) else { return };
        link.outside += 1;
        events.push_back(Event::Audit(Box::new(Incident {
            kind: IncidentKind::OutsideShare,
            address: None,
            listener: "cluster".into(),
            client_id: link.name.clone().into(),
            user: bytestring::ByteString::new(),
            reason: "OutsideShare".into(),
            detail: what,
            limit: None,
        })));
    }

    pub(crate) fn leaf_ahead_ms(&self, id: NodeId) -> u64 {
        self.leaf_link(id).map_or(0, |link| link.ahead_ms)
    }

    /// Compares the clock of a leaf with the hub's. The hub's clock never follows it.
    fn leaf_clock(&mut self, id: NodeId, ms: u64, clocks: &Clocks, events: &mut Events, now: Now) {
        let own_ms = clocks.stamps().announced_ms(clocks.wall_now(now));
        if let Some(link) = self.leaf_link_mut(id) {
            link.ahead_ms = match (own_ms, ms) {
                (0, _) => 0,
                // The leaf has lost its clock, which may have been this far ahead.
                (_, 0) => SKEW_LIMIT_MS,
                _ => ms.saturating_sub(clocks.stamps().stamp_ms(clocks.wall_now(now))),
            };
        }
        if ms == 0 || own_ms == 0 || ms.abs_diff(own_ms) <= SKEW_LIMIT_MS {
            return;
        }
        let Some(link) = self.link_mut(id).filter(|link| !link.has_clock_skew) else { return };
        link.has_clock_skew = true;
        let text = format!(
            "the clock of leaf {} says {}, that of this node {} (seconds since 1970): retained messages and shadows are not \
             exchanged until one of them is set right",
            self.name(id),
            ms / 1_000,
            own_ms / 1_000
        );
        events.log(LogLevel::Warn, text);
    }
}

impl Shard {
    /// Learns which store the other end has. Returns whether that is the known store.
    pub(super) fn meet_store(&mut self, id: NodeId, store_id: u64) -> bool {
        let is_leaf = self.peers.is_leaf(id);
        let Some(peer) = self.peers.all.get(&id) else { return true };
        let is_same_store = peer.record.store_id == store_id;
        let told = peer.leaf.as_ref().map_or(0, |link| link.gateway);
        let is_replaced = if told != 0 {
            told != store_id && peer.owed() > 0
        } else if peer.record.store_id == 0 {
            // A rebuilt hub cannot tell. For the same gateway, held messages only wait for its filters.
            let is_filling = self.peers.lack_of(id).is_some_and(|lack| lack.source.is_some());
            peer.leaf.as_ref().is_some_and(|link| link.can_move) && (peer.owed() > 0 || is_filling)
        } else {
            // A restored store lacks the later sessions.
            !is_same_store
        };
        if is_leaf && is_replaced {
            // Without the filters of a gateway that has certainly gone, a device may want any message.
            let link = peer
                .leaf
                .as_ref()
                .filter(|it| it.lacks_filters && (told, peer.record.store_id) != (0, 0));
            let mut filters = peer.interest.durable_filters();
            filters.extend(link.into_iter().flat_map(|link| link.share.down().to_vec()));
            self.outboxes().note_waiting(id); // newly held messages cannot be read until the next sync
            self.hold_for_gateway(id, filters);
        }
        if let Some(link) = self.peers.leaf_link_mut(id).filter(|_| told != 0) {
            link.gateway = 0;
            self.peers.write_leaf_link(id, &mut self.journal);
        }
        if !is_same_store {
            let record =
                self.peers.record_of(id, store_id, &self.message_ids, &self.clocks, self.now);
            self.peers.inherit_topic_cursors(&mut self.journal, id, &record);
            let Some(peer) = self.peers.all.get_mut(&id) else { return true };
            peer.record = record;
            peer.retained.progress = LwwPeer::default();
            self.peers.write_peer(id, &mut self.journal);
            self.peers.set_needs_list(id, is_leaf, &mut self.journal);
        }
        is_same_store
    }
}

impl Shard {
    /// A link to a leaf of this node is up, or to this node's hub. False: the peer is neither, so close the link.
    #[must_use]
    pub fn leaf_link_up(&mut self, id: NodeId, now: Now) -> bool {
        self.set_now(now);
        if !self.peers.has_leaf_link(id) || self.peers.standby_for(id).is_some() {
            return false;
        }
        self.leaf_link_down(id);
        self.continue_behind_passed(id);
        if self.peers.leaf_link(id).is_some_and(|link| link.shadow_topics.is_none()) {
            self.review_shadow_topics();
        }
        self.peers.hurry_qos0(&mut self.journal);
        self.retained.write_repeated(&mut self.journal);
        self.peers.links += 1;
        let link = self.peers.links;
        let store_id = self.peers.store_id_for(id);
        let Some(peer) = self.peers.all.outer.get_mut(&id) else { return false };
        peer.begin_link(Link::new(link, false, now.mono_ms));
        if let Some(leaf) = &mut peer.leaf {
            leaf.fetch = None; // the question to the last hub was for this link
        }
        let hello = Hello {
            store_id,
            your_store_id: peer.record.store_id,
            events_seen: peer.record.events_seen,
            retained_seen: peer.retained.seen(),
        };
        self.journal.hold(AfterSync::Hello { peer: id, link, hello, state_seen: 0 });
        self.protocol_log().link(id);
        if self.peers.hub().is_some() {
            self.begin_counting_interest();
            self.greet_hub_in_stall();
        }
        true
    }

    /// Does nothing for a link that is down.
    pub(in crate::shard::cluster::peers) fn leaf_link_down(&mut self, id: NodeId) {
        if !self.peers.all.outer.get(&id).is_some_and(Peer::is_up) {
            return;
        }
        drop_unsent_frames(id, &mut self.ledger, &mut self.events);
        self.peers.acknowledge_events(&mut self.connections, &mut self.journal);
        let Some(peer) = self.peers.all.outer.get_mut(&id) else { return };
        peer.link = None;
        self.peers.leaves.stalled.remove(&id);
        self.protocol_log().link(id);
        if self.peers.is_leaf(id) {
            self.peers.free_leaf_memory(id, &mut self.budget, &self.config);
        } else {
            self.peers.nodes.expect_by(id, self.now.mono_ms + NODE_AWAY_MS_MAX);
            self.outboxes().queue_unconfirmed(id);
        }
    }

    /// The rest of [`Shard::peer_frame`] on a leaf link.
    pub(in crate::shard::cluster::peers) fn leaf_link_frame(
        &mut self,
        id: NodeId,
        frame: PeerFrame,
        now: Now,
    ) -> Result<(), String> {
        let is_leaf = self.peers.is_leaf(id);
        let Some(peer) = self.peers.all.outer.get_mut(&id) else { return Ok(()) };
        let Some(link) = &mut peer.link else { return Ok(()) };
        match frame {
            PeerFrame::Hello(_)
            | PeerFrame::Clock { .. }
            | PeerFrame::TopicCursors(_)
            | PeerFrame::PreviousStore(_)
                if link.phase.has_received_hello() =>
            {
                return Err("a frame of the greeting after its hello".to_owned());
            }
            PeerFrame::Clock { ms, ages_ms } => {
                self.peers.note_ages(id, ages_ms, self.now);
                if is_leaf {
                    self.peers.leaf_clock(id, ms, &self.clocks, &mut self.events, self.now)
                } else {
                    self.compare_with_hub(ms);
                    self.peer_clock(id, ms)
                }
            }
            PeerFrame::TopicCursors(cursors) => link.reported_cursors = cursors,
            PeerFrame::PreviousStore(earlier)
                if earlier.node == id && peer.earlier.len() < EARLIER_IDS_MAX =>
            {
                peer.earlier.push(earlier);
            }
            PeerFrame::Hello(hello) => {
                let early = std::mem::take(&mut link.early);
                self.leaf_link_hello(id, &hello)?;
                for frame in early {
                    self.peer_frame(id, frame, now)?;
                }
            }
            PeerFrame::Event { seq, message, target } => {
                self.peer_event(id, Arrived { seq, message, target, is_ahead: false })?;
            }
            PeerFrame::EventAhead { seq, message, target } => {
                self.peer_event(id, Arrived { seq, message, target, is_ahead: true })?;
            }
            PeerFrame::AheadAck { count } => {
                peer.overtaking.handle_ack(count);
                self.outboxes().pump(id);
                self.pump_share(id);
            }
            PeerFrame::EventAck { seq } => {
                self.event_acked(id, seq);
                self.pump_share(id);
            }
            PeerFrame::RetainedSeen { change_seq } => self.share_confirmed(id, change_seq),
            frame if is_leaf => self.frame_of_leaf(id, frame)?,
            frame => self.frame_of_hub(id, frame)?,
        }
        self.settle();
        Ok(())
    }

    fn frame_of_leaf(&mut self, id: NodeId, frame: PeerFrame) -> Result<(), String> {
        match frame {
            PeerFrame::InterestAll(_)
            | PeerFrame::InterestAdd(_)
            | PeerFrame::InterestRemove(_) => {
                self.leaf_interest(id, frame)?;
            }
            PeerFrame::InterestSync(InterestSync::Check { number, sent_ms, .. }) => {
                self.peers.answer_check(
                    id,
                    InterestSync::Stored { number, sent_ms },
                    &mut self.journal,
                    &mut self.events,
                );
            }
            PeerFrame::InterestSync(InterestSync::ShadowTopics(_)) => {
                self.peers.confirm_shadow_topics(id);
                self.end_wait_for_leaves();
            }
            PeerFrame::CopyNote(CopyNote::KeepsQos0) => {
                if let Some(link) = self.peers.leaf_link_mut(id) {
                    link.release.qos0 = Some(0);
                }
            }
            PeerFrame::Retained { change_seq, entry } => self.leaf_entry(id, change_seq, entry),
            PeerFrame::RetainedNote(RetainedNote::Question { number, topics }) => {
                self.retained.leaf_question(
                    id,
                    number,
                    &topics,
                    &self.peers,
                    &mut self.journal,
                    &self.config,
                );
            }
            _ => self.peers.note_outside(
                id,
                "a frame that only members may send".to_owned(),
                &mut self.events,
            ),
        }
        Ok(())
    }

    fn frame_of_hub(&mut self, id: NodeId, frame: PeerFrame) -> Result<(), String> {
        match frame {
            PeerFrame::InterestSync(stored @ InterestSync::Stored { .. }) => {
                self.peer_interest_sync(id, stored)?;
            }
            PeerFrame::InterestSync(InterestSync::ShadowTopics(topics)) => {
                self.set_shadow_topics(id, topics);
            }
            PeerFrame::CopyNote(CopyNote::Released { seq, qos0 }) => {
                self.peers.confirm_qos0(qos0);
                self.outboxes().continue_release(seq);
            }
            PeerFrame::Retained { change_seq, entry } => self.hub_entry(id, change_seq, entry)?,
            PeerFrame::RetainedNote(RetainedNote::ListBegins) => {
                self.retained.list_begins(id, &mut self.peers, &mut self.journal, &self.config)
            }
            PeerFrame::RetainedNote(RetainedNote::ListEnds { change_seq }) => {
                self.list_ends(id, change_seq);
            }
            PeerFrame::RetainedNote(
                note @ (RetainedNote::Question { .. } | RetainedNote::Answer { .. }),
            ) => self.peer_retained_note(id, note),
            _ => return Err("a frame for members; the peer is the hub of this node".to_owned()),
        }
        Ok(())
    }

    fn leaf_link_hello(&mut self, id: NodeId, hello: &Hello) -> Result<(), String> {
        let is_leaf = self.peers.is_leaf(id);
        let is_same_store = self.meet_store(id, hello.store_id);
        let is_ours = hello.your_store_id == self.peers.store_id_for(id);
        if let Some(link) = self.peers.leaf_link_mut(id).filter(|_| is_leaf) {
            link.has_linked = true;
            link.release.begin_link(is_same_store);
            self.peers.leaves.look_at(id, self.now);
            self.begin_former_share(id);
            self.adopt_lost_stores();
            if self.peers.lack_of(id).is_some_and(|lack| lack.source.is_none()) {
                self.outboxes().set_lack(id, None);
            }
        } else {
            self.outboxes().send_copies_again(id, hello, is_ours);
            if let Some(stamp) = self.peers.backup_stamp(id, hello.your_store_id) {
                self.leave_to_hub(id, stamp, hello.retained_seen);
            }
        }
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        let Some(link) = &mut peer.link else { return Ok(()) };
        link.phase.handle(LinkEvent::HelloReceived);
        link.has_our_store_id = is_ours;
        peer.begin_overtaking(is_ours, &self.journal, &self.config);
        self.protocol_log().link(id);
        if !self.check_history(id, hello) {
            let why = "it names messages that this store never sent; its cursors start again";
            return if is_leaf { Err(why.to_owned()) } else { Ok(()) };
        }
        let is_valid = is_ours && self.peers.issued_retained(hello.retained_seen, &self.retained);
        self.retained.begin_share(
            id,
            if is_valid { hello.retained_seen } else { 0 },
            &self.peers,
            &self.clocks,
            self.now,
        );
        self.outboxes().wait_for_fetch(id);
        if self.peers.leaves.stalled.contains(&id) {
            self.connections.retry_held_publishes(); // events that came before the hello
        }
        if !is_leaf {
            self.node_reached(id);
        }
        Ok(())
    }

    /// Asks the last hub of a leaf for its cursors. Repeat the call until it returns true, and begin the leaf's link then.
    ///
    /// Call this only for a hub that lives and has its store, because this node will not route those events again.
    #[must_use]
    pub fn fetch_leaf_cursors(&mut self, leaf: NodeId, last_hub: NodeId, now: Now) -> bool {
        self.set_now(now);
        let Some(link) = self.peers.leaf_link_mut(leaf) else { return false };
        if link.fetch == Some(Fetch::Answered(last_hub)) {
            return true;
        }
        link.fetch = Some(Fetch::Asked(last_hub));
        let ask = PeerFrame::CopyNote(CopyNote::AskCursors(leaf));
        self.peers.send_to_peer(last_hub, ask, &mut self.events);
        false
    }
}
