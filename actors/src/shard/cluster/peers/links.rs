//! Links to peers: how a link begins and ends, and the frames that come over it.

use outpost_membership::link_phase::LinkEvent;
use outpost_membership::{Hello, Interest, Lane, PeerFrame};
use outpost_model::{Hlc, LwwPeer, NodeId, Now};
use outpost_mqtt::packet_id_range::PacketIdRange;
use outpost_store::Space;

use crate::ledger::{DropReason, Ledger};
use crate::record::{self, PeerRecord};
use crate::shard::base::limits::PEER_WINDOW_BYTES_MAX;
use crate::shard::cluster::peers::custody::{FORMER_IDS_MAX, Loss};
use crate::shard::cluster::peers::identity::EARLIER_IDS_MAX;
use crate::shard::cluster::peers::inbox::Arrived;
use crate::shard::cluster::peers::interest_sync::forget_interest_version;
use crate::shard::cluster::peers::link::Link;
use crate::shard::cluster::peers::peer_clocks::clock_frame;
use crate::shard::cluster::peers::send_window::{SEND_WINDOW_BYTES_MAX, SEND_WINDOW_MAX};
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Event, Events, LogLevel, Peers, Shard, ShardConfig, ShardJournal, Takeover};

/// Forgotten nodes whose cursors are kept. Fewer: retained messages that were removed may reappear when a forgotten node comes
/// back; more: rows on disk that are never used.
pub const GONE_PEERS_MAX: usize = 1_024;

/// Bytes of a peer's events that wait for room in a local queue, for each lane. A correct peer sends at most half as much.
/// Fewer: large events break the link; more: a faulty peer takes more memory.
pub const STALLED_BYTES_MAX: usize = 2 * PEER_WINDOW_BYTES_MAX;

/// Changes of a peer's cluster state and retained messages that wait for its hello, which takes another lane.
/// Fewer: a link whose hello is slow breaks; more: a peer that never sends one takes more memory.
pub const PEER_EARLY_MAX: usize = 4 * SEND_WINDOW_MAX;

/// Bytes of these changes.
pub const PEER_EARLY_BYTES_MAX: usize = 4 * SEND_WINDOW_BYTES_MAX;

/// Time after the end of a circuit, or of a link on a failing path, in which QoS 1 and 2 are kept even for subscribers without a persistent session. Shorter: they
/// miss messages while another path is found; longer: more messages wait for a node that is away.
pub const REROUTE_MS_MAX: u64 = 10_000;

/// Events that one acknowledgement removes. The peer acknowledges the rest when some of it comes again. More: a turn takes longer.
const ACKED_AT_ONCE: usize = 65_536;

/// Result of [`Shard::forget_peer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forgotten {
    /// The link to the peer is up, so it was not forgotten.
    Linked,
    Unknown,
    Gone {
        /// Messages for the peer that were dropped at once. The others are held, see [`Shard::held_for`].
        dropped: usize,
    },
}

pub(super) fn record_key(peer: NodeId) -> Vec<u8> {
    [&peer.0.to_be_bytes()[..], &[0]].concat()
}

fn gone_key(peer: NodeId) -> Vec<u8> {
    [&peer.0.to_be_bytes()[..], &[2]].concat()
}

pub(super) fn interest_key(peer: NodeId, pattern: &str) -> Vec<u8> {
    [&peer.0.to_be_bytes()[..], &[1], pattern.as_bytes()].concat()
}

impl Peers {
    /// Whether this node is set up for a cluster, and has never had a member as a peer.
    pub(crate) fn awaits_first_link(&self, config: &ShardConfig) -> bool {
        config.expects_peers && self.is_empty() && self.gone.is_empty()
    }

    /// The same, and this node is no leaf.
    pub(crate) fn is_new_member(&self, config: &ShardConfig) -> bool {
        self.awaits_first_link(config) && self.hub().is_none()
    }

    /// Divides the packet ids among all nodes of the cluster.
    pub(crate) fn assign_packet_ids(&self, takeover: &mut Takeover, config: &ShardConfig) {
        let packet_ids = PacketIdRange::of(config.node, self.ids());
        takeover.set_packet_ids(packet_ids);
    }

    /// Sends a frame to a peer. Before this link's hello nothing is sent, because the hello brings the peer up to date.
    pub(crate) fn send_to_peer(&self, id: NodeId, frame: PeerFrame, events: &mut Events) {
        if self.all.get(&id).is_some_and(|p| p.phase().has_sent_hello()) {
            events.push_back(Event::Peer(id, frame));
        }
    }

    /// Answers a question, which the peer may have sent before this link's hello has left. The peer does not ask again.
    pub(crate) fn answer_peer(
        &self,
        id: NodeId,
        frame: PeerFrame,
        journal: &mut ShardJournal,
        events: &mut Events,
    ) {
        if self.all.get(&id).is_some_and(|peer| peer.phase().has_sent_hello()) {
            events.push_back(Event::Peer(id, frame));
        } else {
            journal.hold(AfterSync::Peer(id, frame));
        }
    }

    fn remember_gone(&mut self, id: NodeId, record: PeerRecord, journal: &mut ShardJournal) {
        let written = |record: &PeerRecord| record.retained_own;
        if self.gone.len() >= GONE_PEERS_MAX
            && let Some(oldest) =
                self.gone.iter().min_by_key(|(_, r)| written(r)).map(|(id, _)| *id)
        {
            self.gone.remove(&oldest);
            journal.delete(Space::Peers, gone_key(oldest));
        }
        journal.put(Space::Peers, gone_key(id), record::encode(&record));
        self.gone.insert(id, record);
    }

    pub(crate) fn write_peer(&self, id: NodeId, journal: &mut ShardJournal) {
        if let Some(peer) = self.all.get(&id) {
            let row = record::encode(&peer.full_record());
            journal.put(Space::Peers, record_key(id), row);
        }
    }
}

impl Shard {
    pub fn peer_up(&mut self, id: NodeId, now: Now) {
        self.peer_reached(id, false, now);
    }

    /// A link to a member is up, or a circuit over relays. Leaves have [`Shard::leaf_link_up`].
    pub fn peer_reached(&mut self, id: NodeId, relayed: bool, now: Now) {
        self.set_now(now);
        if self.peers.is_leaf(id) {
            return self.leaf_link_down(id); // a member that has become a leaf has no say any more
        }
        if let Some(hub) = self.peers.hub() {
            self.remove_leaf_link(hub); // this node has joined as a member
        }
        self.retained.write_repeated(&mut self.journal);
        drop_unsent_frames(id, &mut self.ledger, &mut self.events);
        // Before the hello, so that no acknowledgement leaves on the new link.
        self.peers.acknowledge_events(&mut self.connections, &mut self.journal);
        self.retained.note_link(self.peers.last_contact_stamp(), self.now);
        self.peers.links += 1;
        let link = self.peers.links;
        let is_new = !self.peers.contains(id);
        let peer = self.peers.all.entry(id).or_default();
        let state_backlog = Some(self.cluster_state.last_seq());
        peer.begin_link(Link { state_backlog, ..Link::new(link, relayed, now.mono_ms) });
        peer.relayed_until_ms = if relayed { u64::MAX } else { 0 };
        peer.state.begin_link(relayed);
        self.presence.set_complete(id, false);
        peer.barriers.begin(self.peers.forgotten_barrier);
        let hello = Hello {
            store_id: self.peers.identity.store_id(),
            your_store_id: peer.record.store_id,
            events_seen: peer.record.events_seen,
            retained_seen: peer.retained.seen(),
        };
        let state_seen = peer.state.seen();
        self.protocol_log().link(id);
        self.router.receivers_changed();
        self.journal.hold(AfterSync::Retained { peer: id, change_seq: self.retained.last_seq() });
        self.journal.hold(AfterSync::State { peer: id, change_seq: self.cluster_state.last_seq() });
        // Held until the cursors in the hello are on disk: the peer deletes its events up to them.
        self.journal.hold(AfterSync::Hello { peer: id, link, hello, state_seen });
        self.peers.apply_fixed_interest(id, &self.config);
        self.begin_counting_interest();
        self.takeover.wait_for_peer(id);
        self.peers.end_stranded(id);
        self.peers.repeat_passed(id, self.now);
        if is_new {
            self.peers.assign_packet_ids(&mut self.takeover, &self.config);
            self.arrivals().keep_receipts_if_alone();
            self.answer_owners(); // its claims may have come through another node
        }
    }

    pub(crate) fn send_hello(&mut self, id: NodeId, number: u64, hello: Hello, state_seen: u64) {
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        let Some(link) = peer.link.as_mut().filter(|link| link.number == number) else { return };
        link.phase.handle(LinkEvent::HelloSent);
        let mut cursors: Vec<_> = peer.ahead.cursors().iter().collect();
        if self.journal.stalled().is_some() && self.peers.hub() == Some(id) {
            cursors.clear(); // they may not be on disk, see `greet_hub_in_stall`
        }
        self.protocol_log().link(id);
        self.peers.send_to_peer(id, PeerFrame::TopicCursors(cursors), &mut self.events);
        self.peers.send_to_peer(id, clock_frame(self.now, &self.clocks), &mut self.events);
        if self.peers.has_leaf_link(id) {
            return self.peers.send_leaf_hello(id, hello, &mut self.events, &self.config, self.now);
        }
        self.peers
            .earlier_frames(id)
            .into_iter()
            .for_each(|frame| self.peers.send_to_peer(id, frame, &mut self.events));
        self.peers
            .former_frames(id)
            .into_iter()
            .for_each(|frame| self.peers.send_to_peer(id, frame, &mut self.events));
        // Release 0.3 keeps no subscriptions in the cluster state unless each member sends this.
        self.peers.send_to_peer(id, PeerFrame::SharesSubscriptions, &mut self.events);
        self.announce_backlogs(id);
        self.peers.send_gaps(id, &mut self.events);
        self.peers.send_to_peer(id, PeerFrame::Hello(hello), &mut self.events);
        self.peers.send_roles(id, &mut self.events, &self.config);
        self.peers.send_to_peer(
            id,
            PeerFrame::StateHello { change_seq: state_seen },
            &mut self.events,
        );
        self.peers.send_interest(id, &mut self.events, self.now);
        self.peers.repeat_barrier(id, &mut self.events);
        self.peers.ask_again(id, self.now);
    }

    /// While the link to a peer may move to another path, and for `REROUTE_MS_MAX` after that, QoS 1 and 2 are kept for all
    /// subscribers of the peer. The end of the link ends this state too.
    pub fn peer_path_may_change(&mut self, id: NodeId, may_change: bool, now: Now) {
        self.set_now(now);
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        let last_ms = peer.moving_until_ms.min(self.now.mono_ms + REROUTE_MS_MAX);
        peer.moving_until_ms = if may_change && peer.is_up() { u64::MAX } else { last_ms };
    }

    pub fn peer_down(&mut self, id: NodeId, now: Now) {
        self.peer_path_may_change(id, false, now);
        if self.peers.has_leaf_link(id) {
            return self.leaf_link_down(id);
        }
        drop_unsent_frames(id, &mut self.ledger, &mut self.events);
        self.peers.acknowledge_events(&mut self.connections, &mut self.journal);
        let mut ended = None;
        if let Some(peer) = self.peers.all.get_mut(&id) {
            ended = peer.link.take();
            peer.relayed_until_ms = peer.relayed_until_ms.min(self.now.mono_ms + REROUTE_MS_MAX);
            self.router.receivers_changed();
            if peer.owed() > 0 {
                self.peers.watch_stranded(id, self.now);
            }
            self.takeover.recheck(); // sessions that expect parts need receipts now
            self.protocol_log().link(id);
        }
        self.peers.report_version(id, &mut self.events);
        self.peers.node_lost(
            id,
            ended.as_ref(),
            &self.feeds,
            &mut self.journal,
            &mut self.events,
            self.now,
        );
        self.stop_waiting_for(id);
        self.settle();
    }

    /// Forgets a node that is gone for good, and holds its outbox for the receivers. Should the node come back, both sides send
    /// everything; the cursors kept here tell entries removed meanwhile from entries written since.
    pub fn forget_peer(&mut self, id: NodeId, now: Now) -> Forgotten {
        self.set_now(now);
        let Some(peer) = self.peers.get(id) else { return Forgotten::Unknown };
        if peer.is_up() {
            return Forgotten::Linked;
        }
        let wanted = peer.interest.all().into_iter().filter(|interest| interest.durable);
        let rows: Vec<Vec<u8>> = wanted.map(|i| interest_key(id, &i.pattern)).collect();
        self.node_forgotten(id);
        self.peers.plan_review(self.now);
        let before = self.ledger.dropped_all();
        if id == self.config.node {
            self.outboxes().drop_outbox(id); // in a copy of another node's store; that node sends these messages
        } else {
            self.hold_outbox(id, Loss::Forgotten);
            self.arrivals().request_for_moves(id);
        }
        let dropped = (self.ledger.dropped_all() - before) as usize;
        self.peers.remove_topic_cursors(&mut self.journal, id, u64::MAX);
        forget_interest_version(id, &mut self.journal);
        for row in rows.into_iter().chain([record_key(id)]) {
            self.journal.delete(Space::Peers, row);
        }
        if let Some(peer) = self.peers.all.members.remove(&id) {
            self.peers.forgotten_barrier =
                self.peers.forgotten_barrier.max(peer.barriers.last_asked());
            self.peers.remember_gone(id, peer.full_record(), &mut self.journal);
            self.peers.assign_packet_ids(&mut self.takeover, &self.config);
        }
        self.router.receivers_changed();
        self.forget_session_claims(id);
        let name = self.peers.forget_name(id, &mut self.journal);
        let held = self.peers.held_for(id);
        let text = format!(
            "peer {name} is forgotten; of the messages that it was owed, {held} are held for their receivers and {dropped} are \
             dropped"
        );
        self.events.log(LogLevel::Warn, text);
        self.settle();
        Forgotten::Gone { dropped }
    }

    /// Handles a frame from a peer.
    ///
    /// # Errors
    /// The peer's mistake, or a panic. Close the link.
    pub fn peer_frame(&mut self, id: NodeId, frame: PeerFrame, now: Now) -> Result<(), String> {
        self.set_now(now);
        self.guard_link((id, now), |shard| shard.handle_frame(id, frame, now))
    }

    fn handle_frame(&mut self, id: NodeId, frame: PeerFrame, now: Now) -> Result<(), String> {
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        let is_compared = peer.is_compared();
        let Some(link) = &mut peer.link else { return Ok(()) };
        let is_handshake = matches!(
            frame,
            PeerFrame::Hello(_)
                | PeerFrame::PreviousStore(_)
                | PeerFrame::FormerStore { .. }
                | PeerFrame::Clock { .. }
                | PeerFrame::TopicCursors(_)
                | PeerFrame::Gaps(_)
                | PeerFrame::SharesSubscriptions
                | PeerFrame::SharesBacklogs { .. }
        );
        if !link.phase.has_received_hello() && !is_handshake && frame.lane() == Lane::Control {
            return Err("a control frame before its hello".to_owned());
        }
        if !is_compared && frame.lane() == Lane::Sync {
            let waiting: usize = link.early.iter().map(PeerFrame::cost_bytes).sum();
            if link.early.len() >= PEER_EARLY_MAX || waiting >= PEER_EARLY_BYTES_MAX {
                let frames = link.early.len();
                return Err(format!("{frames} frames, {waiting} bytes, before its hello"));
            }
            link.early.push(frame);
            return Ok(());
        }
        if frame.confirms() {
            self.peers.note_contact(id, &mut self.journal);
        }
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        if peer.leaf.is_some() {
            return self.leaf_link_frame(id, frame, now);
        }
        let Some(link) = &mut peer.link else { return Ok(()) };
        match frame {
            PeerFrame::Clock { ms, ages_ms } => {
                self.peers.note_ages(id, ages_ms, self.now);
                self.peer_clock(id, ms);
            }
            PeerFrame::PreviousStore(_) if peer.earlier.len() >= EARLIER_IDS_MAX => {
                return Err(format!("more than {EARLIER_IDS_MAX} earlier ids of its store"));
            }
            PeerFrame::PreviousStore(earlier) => peer.earlier.push(earlier),
            PeerFrame::FormerStore { .. } if link.our_former.len() >= FORMER_IDS_MAX => {
                return Err(format!("more than {FORMER_IDS_MAX} former stores of this node"));
            }
            PeerFrame::FormerStore { store_id, events_seen } => {
                link.our_former.push((store_id, events_seen));
            }
            // A second hello would make this node send everything again.
            PeerFrame::Hello(_) if link.phase.has_received_hello() => {
                return Err("a second hello".to_owned());
            }
            PeerFrame::Hello(hello) => {
                self.node_reached(id);
                self.peer_hello(id, &hello);
                self.handle_early_frames(id, now)?;
            }
            frame @ (PeerFrame::InterestAll(_)
            | PeerFrame::InterestAdd(_)
            | PeerFrame::InterestRemove(_)) => {
                let doubted = peer.doubted.len();
                self.peers.apply_interest(
                    id,
                    &frame,
                    &mut self.router,
                    &mut self.connections,
                    &mut self.journal,
                )?;
                if self.peers.get(id).is_some_and(|peer| peer.doubted.len() > doubted) {
                    self.peers.apply_fixed_interest(id, &self.config);
                }
                self.peers.note_member_filters(id, &frame, &mut self.events, self.now);
                self.peers.send_new_gap(id, &mut self.events, self.now);
            }
            PeerFrame::InterestSync(sync) => self.peer_interest_sync(id, sync)?,
            PeerFrame::TopicCursors(_) if link.phase.has_received_hello() => {
                return Err("topic cursors after its hello".to_owned());
            }
            PeerFrame::TopicCursors(cursors) => link.reported_cursors = cursors,
            PeerFrame::Event { seq, message, target } => {
                self.peer_event(id, Arrived { seq, message, target, is_ahead: false })?;
            }
            PeerFrame::EventAhead { seq, message, target } => {
                self.peer_event(id, Arrived { seq, message, target, is_ahead: true })?;
            }
            PeerFrame::AheadAck { count } => {
                peer.overtaking.handle_ack(count);
                self.outboxes().pump(id);
            }
            PeerFrame::EventAck { seq } => self.event_acked(id, seq),
            PeerFrame::RuleRoles(roles) => {
                self.peers.peer_roles(id, roles, &self.feeds, &mut self.journal, &mut self.events)
            }
            PeerFrame::Retained { change_seq, entry } => {
                self.peer_retained(id, change_seq, entry)?
            }
            PeerFrame::RetainedNote(note) => self.peer_retained_note(id, note),
            PeerFrame::RetainedSeen { change_seq } => self.retained_confirmed(id, change_seq),
            PeerFrame::StateHello { change_seq } => {
                self.peer_state_hello(id, change_seq);
                self.handle_early_frames(id, now)?;
            }
            PeerFrame::State { change_seq, entry } => self.peer_state(id, change_seq, entry)?,
            PeerFrame::StateSeen { change_seq } => self.state_confirmed(id, change_seq),
            PeerFrame::SharesSubscriptions => {} // every member does
            PeerFrame::SharesBacklogs { is_stalled } => link.is_stalled = is_stalled,
            PeerFrame::Group(note) => self.peer_group_note(id, note),
            PeerFrame::Gaps(gaps) => link.gaps = gaps,
            PeerFrame::MoveDelayed => {}
            PeerFrame::StateComplete => {
                self.presence.set_complete(id, true);
                self.departures.handed_over.try_again();
                self.departures.expected.handle_heard(id, self.now);
                self.takeover.handle_confirmed();
                self.takeover.review_backup(&self.sessions, self.now);
            }
            PeerFrame::Barrier { number } => self.peer_barrier(id, number),
            PeerFrame::BarrierPassed { number } => self.barrier_passed(id, number),
            PeerFrame::CopyNote(note) => self.handle_copy_note(id, note)?,
            PeerFrame::Shadow(_)
            | PeerFrame::Registry(_)
            | PeerFrame::Query(_)
            | PeerFrame::Health(_)
            | PeerFrame::Keyed(_)
            | PeerFrame::Firmware(_) => {
                return Err("the frame is not for the shard".to_owned());
            }
        }
        self.settle();
        Ok(())
    }

    /// Goes on with the changes and events that have overtaken the peer's cursors.
    fn handle_early_frames(&mut self, id: NodeId, now: Now) -> Result<(), String> {
        let peer = self.peers.all.get_mut(&id).filter(|it| it.is_compared());
        let Some(link) = peer.and_then(|peer| peer.link.as_mut()) else { return Ok(()) };
        self.connections.retry_held_publishes();
        std::mem::take(&mut link.early).into_iter().try_for_each(|it| self.peer_frame(id, it, now))
    }

    fn peer_hello(&mut self, id: NodeId, hello: &Hello) {
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        let is_first = peer.record.store_id == 0;
        if peer.record.store_id != hello.store_id {
            if self.peers.is_replaced(id, hello) {
                self.take_back_entries(id);
            }
            let returned = self.follow_store(id, hello);
            self.arrivals().request_for_moves(id);
            // Another store, whose numbers start anew, unless it was forgotten here or is an older copy.
            let gone = self.peers.gone.remove(&id);
            if gone.is_some() {
                self.journal.delete(Space::Peers, gone_key(id));
            }
            let record = returned
                .or(gone)
                .filter(|gone| gone.store_id == hello.store_id)
                .unwrap_or_else(|| {
                    self.peers.record_of(
                        id,
                        hello.store_id,
                        &self.message_ids,
                        &self.clocks,
                        self.now,
                    )
                });
            self.peers.inherit_topic_cursors(&mut self.journal, id, &record);
            let Some(peer) = self.peers.all.get_mut(&id) else { return };
            peer.record = record;
            peer.retained.progress =
                LwwPeer::from_disk(0, Hlc(peer.record.retained_own.unwrap_or(0)));
            peer.state.progress = LwwPeer::from_disk(0, Hlc(peer.record.state_own.unwrap_or(0)));
            self.peers.write_peer(id, &mut self.journal);
        }
        if is_first {
            self.outboxes().fetch_again(id);
        }
        let has_our_store_id = hello.your_store_id == self.peers.identity.store_id();
        let hello = &self.hello_for_this_store(id, hello, is_first);
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        let Some(link) = &mut peer.link else { return };
        link.phase.handle(LinkEvent::HelloReceived);
        link.has_our_store_id = has_our_store_id;
        peer.begin_overtaking(has_our_store_id, &self.journal, &self.config);
        self.protocol_log().link(id);
        // Sends events already, so the state of this link must be complete.
        if !self.check_history(id, hello) {
            return;
        }
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        let seen = has_our_store_id.then_some(hello.retained_seen);
        if peer.retained.handle_hello(
            seen,
            &mut peer.record.retained_echo,
            self.retained.last_seq(),
        ) {
            self.peers.write_peer(id, &mut self.journal);
        }
        if !self.peers.has_clock_skew(id) {
            self.takeover.park_for_returned(id, &self.cluster_state, &self.sessions, &self.config);
        }
        self.outboxes().pump(id);
        self.pump_retained(id);
    }

    /// At start: a row of `Space::Peers`.
    pub(crate) fn recover_peer_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let id = NodeId(u64::from_be_bytes(key.get(..8)?.try_into().ok()?));
        match key.get(8)? {
            0 => {
                let lacks_rows = self.retained.lacks_rows();
                let peer = self.peers.all.entry(id).or_default();
                peer.record = record::decode("peer", value).ok()?;
                let own = |own: Option<u64>| Hlc(own.unwrap_or(0));
                let PeerRecord { retained_seen, retained_own, state_seen, state_own, .. } =
                    peer.record;
                peer.retained.gaps_after = peer.record.retained_gaps_after;
                peer.state.gaps_after = peer.record.state_gaps_after;
                if !lacks_rows {
                    peer.retained.progress = LwwPeer::from_disk(retained_seen, own(retained_own));
                }
                peer.state.progress = LwwPeer::from_disk(state_seen.unwrap_or(0), own(state_own));
            }
            2 => {
                let record: PeerRecord = record::decode("peer", value).ok()?;
                let own = record.retained_own.filter(|_| !self.retained.lacks_rows());
                self.peers.gone.insert(id, PeerRecord { retained_own: own, ..record });
            }
            1 => {
                let peer = self.peers.all.entry(id).or_default();
                let pattern = String::from_utf8(key.get(9..)?.to_vec()).ok()?;
                let interest = Interest { pattern, durable: true, live: false };
                peer.interest.apply(&PeerFrame::InterestAdd(vec![interest])).ok()?;
            }
            3 => self.peers.recover_topic_cursor(&mut self.journal, id, key, value)?,
            _ => self.recover_custody_row(id, key, value)?,
        }
        Some(())
    }

    pub(crate) fn event_acked(&mut self, id: NodeId, seq: u64) {
        if let Some(peer) = self.peers.all.get_mut(&id)
            && peer.outbox.front().is_some_and(|it| it.seq <= seq && it.late_ms <= self.now.mono_ms)
        {
            peer.progress.handle_old_event(self.now);
        }
        // After a crash, the peer may have events that are in the tail again.
        let mut removed = 0;
        while let count @ 1.. = self.outboxes().remove_acked(id, seq)
            && removed < ACKED_AT_ONCE
            && self.peers.all.get(&id).is_some_and(|peer| peer.has_tail() && peer.owes_upto(seq))
        {
            removed += count;
            self.outboxes().refill_outbox(id);
        }
        self.outboxes().pump(id);
        if self.peers.contains(id) {
            self.peers.pass_barriers(id, &mut self.journal);
            self.takeover.recheck();
        }
    }
}

/// Removes frames for a link that is gone. On the next link they would come before the hello, and the peer would take the
/// events that were lost for seen.
pub(super) fn drop_unsent_frames(id: NodeId, ledger: &mut Ledger, events: &mut Events) {
    let mut transient = 0;
    events.retain(|event| {
        let Event::Peer(peer, frame) = event else { return true };
        let is_unsent = *peer == id;
        transient += u32::from(is_unsent && matches!(frame, PeerFrame::Event { seq: 0, .. }));
        !is_unsent
    });
    (0..transient).for_each(|_| ledger.not_taken(DropReason::Offline));
}
