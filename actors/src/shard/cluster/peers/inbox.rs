//! Events from a peer: each is routed once, waits if a local queue is full, and is acknowledged when it is durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use outpost_flow::QueueFull;
use outpost_membership::{EventTarget, PeerFrame};
use outpost_model::{Message, NodeId, QoS, TopicFilter, topic};

use crate::channel::{Recipient, Source};
use crate::shard::cluster::peers::awaited_readers::Pace;
use crate::shard::cluster::peers::links::STALLED_BYTES_MAX;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::session::link_waits::is_memory_crowded;
use crate::shard::{Connections, Event, Peers, Shard, ShardJournal};

/// An event that came from a peer.
#[derive(Debug, Clone)]
pub(super) struct Arrived {
    pub(super) seq: u64,
    pub(super) message: Arc<Message>,
    pub(super) target: Option<Arc<EventTarget>>,
    /// It overtakes the peer's backlog.
    pub(super) is_ahead: bool,
}

impl Arrived {
    /// Topics below `$` may carry the entries of feeds.
    pub(super) fn is_plain(&self) -> bool {
        self.target.is_none() && !self.message.topic.starts_with('$')
    }
}

/// The receiving side of one link.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    in_order: Incoming,
    ahead: Incoming,
    pub(super) pace: Pace,
    /// The same for the waits for queues, which end only with a silent receiver.
    pub(super) queue_pace: Pace,
    /// The numbers of sessions that are too slow for the backlog, each with the time of its last message from that backlog.
    pub(super) outrun: BTreeMap<u64, u64>,
    /// An event has passed the stalled ones in this turn.
    has_passed: bool,
}

/// The numbered events of one lane.
#[derive(Debug, Default)]
struct Incoming {
    /// Events that wait for the hello, or for room in a local queue.
    stalled: VecDeque<Arrived>,
    stalled_bytes: usize,
    /// Events that were routed or were duplicates.
    handled: u64,
    is_ack_due: bool,
    /// The acknowledgement is for an event whose sync must not wait.
    is_urgent: bool,
    /// The first so many stalled events came before the hello, and still have the time of the peer's clock.
    early: usize,
}

impl Inbox {
    fn lane(&mut self, is_ahead: bool) -> &mut Incoming {
        if is_ahead { &mut self.ahead } else { &mut self.in_order }
    }

    pub(super) fn stalled(&self) -> impl Iterator<Item = &Arrived> {
        self.ahead.stalled.iter().chain(&self.in_order.stalled)
    }

    fn is_stalled(&self) -> bool {
        !self.in_order.stalled.is_empty() || !self.ahead.stalled.is_empty()
    }

    #[cfg(debug_assertions)]
    pub(super) fn check(&self, id: NodeId) {
        for Incoming { stalled, stalled_bytes, is_ack_due, .. } in [&self.in_order, &self.ahead] {
            assert_eq!(stalled.is_empty(), *stalled_bytes == 0, "stalled events of peer {id}");
            assert!(!is_ack_due, "events of peer {id} were stored without their cursor");
        }
    }
}

impl Incoming {
    /// Fails above the peer's window, because a dropped event would be acknowledged with the next one.
    fn stall(&mut self, event: Arrived) -> Result<(), String> {
        let events = self.stalled.len();
        let bytes = self.stalled_bytes;
        if bytes >= STALLED_BYTES_MAX {
            return Err(format!("{events} events, {bytes} bytes, that are not acknowledged"));
        }
        self.stalled_bytes += event.message.cost_bytes();
        self.stalled.push_back(event);
        Ok(())
    }
}

impl Peer {
    /// Whether events of the present link wait to be handled.
    fn has_stalled_events(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.inbox.is_stalled())
    }
}

impl Peers {
    /// Whether events of a peer or a leaf wait to be handled.
    pub(crate) fn has_stalled_events(&self) -> bool {
        !self.leaves.stalled.is_empty() || self.iter().any(|(_, peer)| peer.has_stalled_events())
    }

    /// Writes the peers' cursors and holds one acknowledgement for each lane. Must precede each commit, so that a crash cannot
    /// separate a cursor from the rows of its messages.
    #[inline]
    pub(crate) fn acknowledge_events(
        &mut self,
        connections: &mut Connections,
        journal: &mut ShardJournal,
    ) {
        // Most turns of a single node have nothing to do here, and save the call.
        if !self.acks_due.is_empty() {
            self.acknowledge_due(connections, journal);
        }
    }

    #[inline(never)]
    fn acknowledge_due(&mut self, connections: &mut Connections, journal: &mut ShardJournal) {
        let rows_before = journal.batch_len();
        self.write_origins(journal);
        journal.make_lazy(rows_before); // the acknowledgements decide
        while let Some(id) = self.acks_due.pop_first() {
            let Some(peer) = self.all.get_mut(&id) else { continue };
            let Some(link) = &mut peer.link else { continue };
            let Inbox { in_order, ahead, has_passed, .. } = &mut link.inbox;
            let has_passed = std::mem::take(has_passed);
            let has_overtaken = std::mem::take(&mut ahead.is_ack_due);
            if has_overtaken {
                let count = ahead.handled;
                journal.hold(AfterSync::Peer(id, PeerFrame::AheadAck { count }));
            }
            if std::mem::take(&mut in_order.is_ack_due) {
                let seq = peer.record.events_seen;
                let is_urgent = std::mem::take(&mut in_order.is_urgent);
                let hold =
                    if is_urgent { ShardJournal::hold } else { ShardJournal::hold_unhurried };
                if !ahead.stalled.is_empty() {
                    connections.retry_held_publishes(); // the backlog may have reached them
                }
                self.remove_topic_cursors(journal, id, seq);
                self.write_peer(id, journal);
                hold(journal, AfterSync::Peer(id, PeerFrame::EventAck { seq }));
                if let Some(release) = self.release_at_once(id, seq) {
                    hold(journal, AfterSync::Peer(id, release));
                }
            } else if (has_overtaken || has_passed)
                && peer.record.last_copy > Some(peer.record.events_seen)
            {
                self.write_peer(id, journal);
            }
        }
    }

    /// Whether an event was not routed yet, in its turn or ahead of it.
    pub(super) fn is_new_event(&self, id: NodeId, event: &Arrived) -> bool {
        self.all.get(&id).is_some_and(|peer| {
            event.seq > peer.record.events_seen
                && !peer.ahead.covers(&event.message.topic, event.seq)
        })
    }

    /// Whether an event is new, and no earlier message of its topic can be among the stalled events.
    fn is_next_of_its_topic(&self, id: NodeId, event: &Arrived) -> bool {
        let (topic, Some(peer)) = (&event.message.topic, self.all.get(&id)) else { return false };
        let Some(link) = &peer.link else { return false };
        let is_new =
            |it: &Arrived| it.seq > peer.record.events_seen && !peer.ahead.covers(topic, it.seq);
        let is_part = |it: &Arrived| it.target.as_ref().is_some_and(|it| it.session.is_some());
        let has_earlier = |lane: &Incoming| {
            let last = lane.stalled.iter().rfind(|it| it.message.topic == *topic || is_part(it));
            last.is_some_and(is_new)
        };
        is_new(event)
            && peer.is_compared()
            && peer.ahead.has_room_for(topic)
            && !has_earlier(&link.inbox.in_order)
            && !has_earlier(&link.inbox.ahead)
    }

    fn incoming(&mut self, id: NodeId, is_ahead: bool) -> Option<&mut Incoming> {
        Some(self.link_mut(id)?.inbox.lane(is_ahead))
    }
}

impl Shard {
    pub(super) fn peer_event(&mut self, id: NodeId, mut event: Arrived) -> Result<(), String> {
        // A wrong event of a leaf is dropped in its turn, so that the cursor passes it.
        let is_leaf = self.peers.is_leaf(id);
        if !is_leaf {
            check_event(id, &event.message, event.target.as_deref())?;
        }
        // An event may overtake the peer's clock, which comes with the hello on another lane.
        let is_early =
            event.seq > 0 && self.peers.link(id).is_some_and(|it| !it.phase.has_received_hello());
        if !is_early {
            self.peers.take_age(id, &mut event.message, &self.clocks);
        }
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        if event.seq == 0 {
            peer.traffic.events_in += 1;
            if is_leaf {
                self.route_from_leaf(id, &event.message, event.target.as_deref(), false);
            } else {
                self.route_once(id, &event.message, event.target.as_deref(), false);
            }
            return Ok(());
        }
        let Some(link) = &mut peer.link else { return Ok(()) };
        if link.inbox.lane(event.is_ahead).stalled.is_empty() && self.try_event(id, &event) {
            return Ok(());
        }
        if !is_early {
            self.route_past_stalled(id, &event);
        }
        if self.peers.has_leaf_link(id) {
            self.peers.leaves.stalled.insert(id);
        }
        let Some(lane) = self.peers.incoming(id, event.is_ahead) else { return Ok(()) };
        lane.stall(event)?;
        lane.early += usize::from(is_early);
        Ok(())
    }

    /// A live message passes the stalled events of other topics: on a full disk, and behind a backlog that waits for a write buffer.
    /// Any message passes those that wait for the devices of a leaf. The cursor of its topic makes the event a duplicate in its turn.
    fn route_past_stalled(&mut self, id: NodeId, event: &Arrived) {
        let Some(link) = self.peers.link(id) else { return };
        let may_pass = if self.journal.stalled().is_some() {
            self.is_live(id, event)
        } else if self.peers.holds_for_devices(id) {
            event.target.is_none()
        } else {
            (link.inbox.pace.is_held(self.now.mono_ms) || self.sessions.awaits_return(self.now))
                && event.is_plain()
                && !self.is_of_backlog(&event.message)
        };
        if !may_pass {
            return;
        }
        let event = Arrived { is_ahead: true, ..event.clone() };
        if self.has_room_for(id, &event) && self.peers.is_next_of_its_topic(id, &event) {
            self.route_passing(id, &event);
        }
    }

    fn route_passing(&mut self, id: NodeId, event: &Arrived) {
        self.route_event(id, event);
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        peer.traffic.events_in += 1;
        if let Some(link) = &mut peer.link {
            link.inbox.has_passed = true;
        }
        self.peers.acks_due.insert(id);
    }

    /// The stalled events of a device that has returned pass those of the absent devices. Each lane has the order of each topic.
    fn pass_absent_devices(&mut self, hub: NodeId, is_ahead: bool) {
        let Some(lane) = self.peers.incoming(hub, is_ahead) else { return };
        let (early, stalled) = (lane.early, lane.stalled.clone());
        let mut held = BTreeSet::new();
        for (index, event) in stalled.into_iter().enumerate() {
            let mut event = Arrived { is_ahead: true, ..event };
            let topic = event.message.topic.clone();
            let Some(peer) = self.peers.all.get(&hub).filter(|it| it.is_compared()) else { return };
            if held.contains(&topic) || !self.peers.is_new_event(hub, &event) {
                continue;
            }
            let may_pass = event.target.is_none() && peer.ahead.has_room_for(&topic);
            if index < early {
                self.peers.take_age(hub, &mut event.message, &self.clocks);
            }
            if may_pass && self.has_room_for(hub, &event) {
                self.route_passing(hub, &event);
                self.settle();
            } else {
                held.insert(topic);
            }
        }
    }

    /// Local queues have room again: handles events that waited for it.
    pub(crate) fn retry_stalled_events(&mut self) {
        let stalled = self.peers.iter().filter(|(_, peer)| peer.has_stalled_events());
        let stalled = stalled.map(|(id, _)| id).chain(self.peers.leaves.stalled.iter().copied());
        let stalled: Vec<NodeId> = stalled.collect();
        // The links share the room in turns, and the events that overtake go first.
        for is_ahead in [true, false] {
            let mut turns = VecDeque::from(stalled.clone());
            while let Some(id) = turns.pop_front() {
                if self.retry_guarded(id, is_ahead) {
                    self.settle();
                    turns.push_back(id);
                }
            }
        }
        for id in stalled {
            if self.peers.all.get(&id).is_none_or(|peer| !peer.has_stalled_events()) {
                self.peers.leaves.stalled.remove(&id);
            }
        }
        self.peers.acknowledge_events(&mut self.connections, &mut self.journal);
    }

    fn retry_guarded(&mut self, id: NodeId, is_ahead: bool) -> bool {
        if self.peers.incoming(id, is_ahead).is_none_or(|lane| lane.stalled.is_empty()) {
            return false;
        }
        let retry = |shard: &mut Self| {
            let is_handled = shard.retry_first(id, is_ahead).is_some();
            if !is_handled && shard.peers.holds_for_devices(id) {
                shard.pass_absent_devices(id, is_ahead);
            }
            Ok(is_handled)
        };
        self.guard_link((id, self.clocks.wall_now(self.now)), retry).unwrap_or_else(|why| {
            self.events.push_back(Event::PeerFailed(id, why));
            false
        })
    }

    /// Returns the first stalled event of a lane, if it could be handled now.
    fn retry_first(&mut self, id: NodeId, is_ahead: bool) -> Option<Arrived> {
        let lane = self.peers.incoming(id, is_ahead)?;
        let mut event = lane.stalled.front()?.clone();
        if lane.early > 0 {
            self.peers.take_age(id, &mut event.message, &self.clocks);
        }
        self.try_event(id, &event).then_some(())?;
        let lane = self.peers.incoming(id, is_ahead)?;
        lane.early = lane.early.saturating_sub(1);
        lane.stalled_bytes -= event.message.cost_bytes();
        lane.stalled.pop_front()
    }

    /// Routes an event, unless it is a duplicate. False when the event has to wait.
    fn try_event(&mut self, id: NodeId, event: &Arrived) -> bool {
        // Only the hello names the store that the event's number belongs to.
        let Some(peer) = self.peers.all.get(&id).filter(|peer| peer.is_compared()) else {
            return false;
        };
        let topic = &event.message.topic;
        let is_new = event.seq > peer.record.events_seen && !peer.ahead.covers(topic, event.seq);
        let mut is_urgent = true;
        if is_new {
            if (event.is_ahead && !peer.ahead.has_room_for(topic)) || !self.has_room_for(id, event)
            {
                self.takeover.review_pace();
                return false;
            }
            let rows_before = self.journal.batch_len();
            self.route_event(id, event);
            if self.is_live_reading(id, event)
                && self.journal.gathering.add(event.message.cost_bytes(), self.now.mono_ms)
            {
                self.journal.make_lazy(rows_before);
                is_urgent = false;
            }
            self.follow_backlog(id, event);
        } else {
            let evidence =
                if event.seq > peer.record.events_seen { "topic_cursor" } else { "cursor" };
            self.protocol_log().repeat(evidence, id, event.message.id, topic);
        }
        let Some(peer) = self.peers.all.get_mut(&id) else { return true };
        peer.traffic.events_in += u64::from(is_new);
        peer.traffic.duplicates_in += u64::from(!is_new);
        if !event.is_ahead {
            if peer.record.events_seen == 0 {
                peer.record.first_event = Some(event.seq);
            }
            peer.record.events_seen = peer.record.events_seen.max(event.seq);
            let age_ms = self.now.wall_ms.saturating_sub(event.message.accepted_wall_ms);
            if age_ms >= self.config.backlog_after_ms {
                peer.progress.handle_old_event(self.now);
            }
        }
        let Some(link) = &mut peer.link else { return true };
        let lane = link.inbox.lane(event.is_ahead);
        lane.handled += 1;
        lane.is_ack_due = true;
        lane.is_urgent |= is_urgent;
        self.peers.acks_due.insert(id);
        true
    }

    fn route_event(&mut self, id: NodeId, event: &Arrived) {
        let is_leaf = self.peers.is_leaf(id);
        if !is_leaf && event.target.as_ref().is_some_and(|target| !target.groups.is_empty()) {
            self.takeover.note_single(event.message.id);
        }
        self.peers.is_routing_backlog = self.is_of_backlog(&event.message);
        match event.target.as_deref().and_then(|target| target.session.as_deref()) {
            _ if is_leaf => self.route_from_leaf(id, &event.message, event.target.as_deref(), true),
            Some(part) => self.receive_part(id, part, &event.message),
            None if self.receive_entry(&event.message) => {}
            None => self.route_once(id, &event.message, event.target.as_deref(), true),
        }
        self.peers.is_routing_backlog = false;
        if event.is_ahead {
            self.peers.advance_topic_cursor(&mut self.journal, id, &event.message.topic, event.seq);
        }
    }

    fn has_room_for(&mut self, id: NodeId, event: &Arrived) -> bool {
        let message = &event.message;
        if self.departures.holds_events()
            || self.awaits_checks(message)
            || self.waits_for_device(id, event)
        {
            return false;
        }
        let has_full = self.sessions.has_full_receiver(&self.peers, &self.config);
        if message.qos == QoS::AtMostOnce {
            return !(self.waits_for_buffer(id, event)
                || (has_full && self.waits_for_reader(id, event)));
        }
        if self.journal.stalled().is_some() && !self.is_live(id, event) {
            return false; // not acknowledged, so the peer keeps the message
        }
        if let Some(part) = event.target.as_ref().and_then(|target| target.session.as_deref()) {
            // A session that arrives may exceed the limit: two full queues become one.
            return !has_full || self.peers.is_leaf(id) || !self.waits_for_heir(part);
        }
        if (has_full || is_memory_crowded(&self.budget)) && self.waits_for_reader(id, event) {
            return false;
        }
        if self.is_of_backlog(message) && self.waits_for_buffer(id, event) {
            return false;
        }
        if !has_full {
            self.takeover.end_overfill();
            return true;
        }
        if self.peers.is_leaf(id) {
            return self.config.when_full(&message.topic) != QueueFull::Refuse
                || !self.recipients_of(id, event).iter().flatten().any(|r| self.room().is_full(r));
        }
        if self.feeds.refuses_entry(message, &self.sessions, &self.clocks, &self.config) {
            return false;
        }
        if self.config.when_full(&message.topic) != QueueFull::Refuse {
            return true;
        }
        let (here, away) = self.receivers_of_event(message, event.target.as_deref());
        let is_full = |it| {
            self.room().is_full(it) && !self.takeover.may_pass_on(it, &self.peers, &self.config)
        };
        let lacks_room = here.recipients.iter().any(is_full)
            || away.iter().any(|share| self.room().is_passing_full(share, message));
        let Self { takeover, sessions, events, now, .. } = self;
        !lacks_room || takeover.admit_overfill((id, message.cost_bytes()), sessions, events, *now)
    }

    /// Whether only its leaf waits for the sync of an event.
    fn is_live_reading(&self, id: NodeId, event: &Arrived) -> bool {
        let Arrived { message, is_ahead, .. } = event;
        message.qos == QoS::AtLeastOnce
            && !(*is_ahead || message.retain || self.is_of_backlog(message))
            && event.is_plain()
            && self.peers.is_leaf(id)
    }

    /// For a numbered event. QoS 0 has a number only when the peer has kept it.
    fn is_of_backlog(&self, message: &Message) -> bool {
        let age_ms = self.now.wall_ms.saturating_sub(message.accepted_wall_ms);
        message.qos == QoS::AtMostOnce || age_ms >= self.config.backlog_after_ms
    }

    /// Whether an event writes only its cursor, for which a full disk has its reserve.
    fn is_live(&mut self, id: NodeId, event: &Arrived) -> bool {
        event.is_plain()
            && !event.message.retain
            && self.recipients_of(id, event).is_some_and(|it| !self.sessions.has_durable(&it))
    }

    /// `None`: the event is outside the share of its leaf.
    pub(super) fn recipients_of(&mut self, id: NodeId, event: &Arrived) -> Option<Vec<Recipient>> {
        let message = &event.message;
        let target = event.target.as_deref();
        let here = if !self.peers.is_leaf(id) {
            self.receivers_of_event(message, target).0
        } else if self.peers.outside_share(id, message, target, true, &self.config).is_none() {
            self.address_event(&message.topic, Source::Leaf(id))
        } else {
            return None;
        };
        Some(here.recipients.to_vec())
    }
}

/// Checks that an event was accepted by the peer itself, and that a client could have published to its topic.
fn check_event(
    from: NodeId,
    message: &Message,
    target: Option<&EventTarget>,
) -> Result<(), String> {
    if message.id.node != from {
        return Err(format!("an event of node {} that came from {from}", message.id.node));
    }
    topic::check_name(&message.topic).map_err(|error| format!("an event whose topic {error}"))?;
    let wants = |group: &String| {
        TopicFilter::new(group.as_str())
            .is_ok_and(|f| f.share_group().is_some() && f.matches(&message.topic))
    };
    match target {
        Some(target) if !target.groups.iter().all(wants) => {
            Err("an event for a share group that does not want its topic".to_owned())
        }
        _ => Ok(()),
    }
}
