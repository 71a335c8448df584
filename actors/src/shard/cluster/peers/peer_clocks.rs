//! The clocks of this node and its peers.
//!
//! Retained messages and cluster state are ordered by stamps, so they are exchanged only with peers whose clocks are near.
//! Entries that were stamped while this node's clock was ahead get correct stamps once the clock is right.

use std::sync::Arc;

use outpost_membership::PeerFrame;
use outpost_membership::takeover::ClockLead;
use outpost_model::Message;
use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Hlc, LwwMap, LwwPeer, NodeId, Now, SetBack};

use crate::shard::base::clocks::EQUAL_MS;
use crate::shard::cluster::peers::Peer;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Clocks, Event, Events, LogLevel, Peers, Shard, ShardJournal};

impl Peers {
    /// Whether the peer's clock is too far off to exchange anything that is ordered by stamps.
    pub(crate) fn has_clock_skew(&self, id: NodeId) -> bool {
        self.all.get(&id).is_some_and(Peer::has_clock_skew)
    }

    /// Asks all peers to send everything again: older writes of theirs lost against wrong stamps here.
    fn ask_peers_again(&mut self, set_back: &SetBack, journal: &mut ShardJournal) {
        let seen_own = |seen: Hlc| if set_back.is_wrong(seen) { Hlc::default() } else { seen };
        for peer in self.all.values_mut() {
            peer.retained.progress = LwwPeer::from_disk(0, seen_own(peer.retained.seen_own()));
            peer.state.progress = LwwPeer::from_disk(0, seen_own(peer.state.seen_own()));
            if let Some(link) = &mut peer.link {
                link.has_clock_skew = true; // the rest of this link refers to the former stamps
            }
        }
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            self.write_peer(id, journal);
        }
    }
}

impl Shard {
    /// A link begins with the time of the peer.
    pub(crate) fn peer_clock(&mut self, id: NodeId, ms: u64) {
        let now = self.clocks.wall_now(self.now);
        self.clocks.stamps_mut().record_peer(id, ms, now);
        self.set_stamps_back();
        let has_clock_skew =
            self.clocks.stamps().has_clock_skew(id, self.clocks.wall_now(self.now));
        if has_clock_skew
            && let Some(link) = self.peers.link_mut(id)
            && !std::mem::replace(&mut link.has_clock_skew, true)
        {
            offer_wall_clock(id, &self.peers, &mut self.journal, self.now, &self.clocks);
            let own_s = self.clocks.stamps().announced_ms(self.clocks.wall_now(self.now)) / 1_000;
            let text = format!(
                "the clock of peer {} says {}, that of this node {own_s} (seconds since 1970): retained messages, sessions and \
                 shadows are not exchanged until one of them is set right",
                self.peers.name(id),
                ms / 1_000
            );
            self.events.log(LogLevel::Warn, text);
        }
    }

    /// A node that makes no stamps would otherwise take its first setting at once, and never take a later one.
    pub(crate) fn look_at_wall_clock(&mut self) {
        let now = self.clocks.wall_now(self.now);
        let announced_ms = self.clocks.stamps().announced_ms(now);
        self.clocks.stamps_mut().observe_wall_clock(now);
        announce_leap(announced_ms, &mut self.events, self.now, &self.clocks);
    }

    pub(crate) fn set_stamps_back(&mut self) {
        let now = self.clocks.wall_now(self.now);
        let announced_ms = self.clocks.stamps().announced_ms(now);
        let Some(set_back) = self.clocks.stamps_mut().set_back(now) else {
            return announce_leap(announced_ms, &mut self.events, self.now, &self.clocks);
        };
        let retained = self.retained.stamps();
        let state = self.cluster_state.stamps();
        let own = self.retained.own_span();
        let all = retained.iter().chain(&state).map(|(hlc, _)| *hlc);
        let all = all.chain(own.into_iter().flat_map(|(a, b)| [a, b]));
        let all = all.chain(self.clocks.last_right_stamp(&set_back, &mut self.journal));
        let all: Vec<Hlc> =
            all.chain(self.presence.stamps()).chain(self.peers.stamps_of_lives()).collect();
        let moved = set_back.stamps(all.iter().copied());
        let right = |hlc: Hlc| moved.get(&hlc).copied().unwrap_or(hlc);
        // In the order of their stamps, as peers take an older entry behind a newer one for removed.
        for (hlc, topic) in retained.iter().filter(|(hlc, _)| set_back.is_wrong(*hlc)) {
            self.restamp_retained(topic, right(*hlc));
        }
        for (hlc, key) in state.iter().filter(|(hlc, _)| set_back.is_wrong(*hlc)) {
            self.cluster_state.restamp_state(key, right(*hlc), &self.peers, &mut self.journal);
        }
        all.into_iter().for_each(|hlc| self.clocks.stamps_mut().raise_to(right(hlc)));
        self.retained.set_own_span(own.map(|(first, last)| (right(first), right(last))));
        self.retained.write_retained_floor(&self.clocks, &mut self.journal);
        self.cluster_state.write_state_floor(&self.clocks, &mut self.journal);
        self.presence.correct_presence(
            right,
            &mut self.sessions,
            &mut self.journal,
            &self.config,
            self.now,
        );
        self.peers.correct_lives(right, &mut self.journal, &self.config);
        self.peers.ask_peers_again(&set_back, &mut self.journal);
        let text = format!(
            "the clock was {} s ahead and is right now: {} retained messages and sessions got the time they should have had",
            set_back.by_ms() / 1_000,
            retained.iter().chain(&state).filter(|(hlc, _)| set_back.is_wrong(*hlc)).count()
        );
        self.events.log(LogLevel::Warn, text);
        self.events.push_back(Event::ClockCorrected);
    }
}

/// All entries with their stamps, the oldest first.
pub(crate) fn stamps_of<V: Ord + Clone>(map: &LwwMap<Arc<str>, V>) -> Vec<(Hlc, Arc<str>)> {
    let all = map.range::<str, _>(..);
    let mut all: Vec<_> = all.map(|(key, entry)| (entry.stamp.hlc, Arc::clone(key))).collect();
    all.sort_unstable();
    all
}

/// The first frame on each link: this node's time.
pub(crate) fn clock_frame(now: Now, clocks: &Clocks) -> PeerFrame {
    PeerFrame::Clock {
        ms: clocks.stamps().announced_ms(clocks.wall_now(now)),
        ages_ms: now.wall_ms,
    }
}

/// Sends the wall clock to a member with another time, if this node has not adopted that clock. When the clocks of both nodes
/// were ahead, neither node would otherwise announce a time that confirms the wall clock of the other.
pub(crate) fn offer_wall_clock(
    id: NodeId,
    peers: &Peers,
    journal: &mut ShardJournal,
    now: Now,
    clocks: &Clocks,
) {
    if peers.get(id).is_some_and(Peer::has_clock_skew)
        && let Some(ms) = clocks.stamps().doubted_wall_ms(clocks.wall_now(now))
    {
        journal.hold(AfterSync::Peer(id, PeerFrame::Clock { ms, ages_ms: now.wall_ms }));
    }
}

/// A setting counts once a peer agrees with it, or after a minute. The links have begun with the former time, so the
/// peers would take this node's clock for wrong until the next link.
fn announce_leap(before_ms: u64, events: &mut Events, now: Now, clocks: &Clocks) {
    let after_ms = clocks.stamps().announced_ms(clocks.wall_now(now));
    let by_ms = after_ms.abs_diff(before_ms);
    if before_ms > 0 && by_ms > SKEW_LIMIT_MS {
        let text = format!(
            "the clock that was set by {} s counts now; the links begin again",
            by_ms / 1_000
        );
        events.log(LogLevel::Info, text);
        events.push_back(Event::ClockCorrected);
    }
}

impl Peers {
    /// The time by the clock that a peer's messages are stamped with.
    pub(crate) fn note_ages(&mut self, id: NodeId, ages_ms: u64, now: Now) {
        if let Some(Peer { link: Some(link), lead, .. }) = self.all.get_mut(&id) {
            let ahead_ms = ages_ms.cast_signed().saturating_sub_unsigned(now.wall_ms);
            // The time may have been on its way since the link came up. The peer then seems to be behind by as much.
            let linked_for_ms = now.mono_ms.saturating_sub(link.since_ms);
            let delay_ms = if ahead_ms < 0 { linked_for_ms } else { 0 };
            let is_equal = ahead_ms.unsigned_abs() <= EQUAL_MS + delay_ms;
            // The lead of the last link stays if the delay explains the difference.
            let possible = ahead_ms..=ahead_ms.saturating_add_unsigned(linked_for_ms);
            let known_ms = lead.map(|lead| lead.ahead_ms).filter(|ms| possible.contains(ms));
            let ages_ahead_ms = match known_ms {
                Some(ms) if ms.unsigned_abs() > EQUAL_MS => ms,
                _ if is_equal => 0,
                _ => ahead_ms,
            };
            link.ages_ahead_ms = Some(ages_ahead_ms);
            *lead = Some(ClockLead { ahead_ms, measured_ms: now.wall_ms });
        }
    }

    /// A message with its time as this peer needs it. Until the clocks of a link have crossed, both ends use wall time.
    pub(crate) fn with_time_for(
        &self,
        id: NodeId,
        mut message: Arc<Message>,
        clocks: &Clocks,
        now: Now,
    ) -> Arc<Message> {
        clocks.mark_unknown_age(&mut message, now);
        if self.hub() == Some(id) {
            clocks.state_time_for_hub(&mut message);
        }
        let has_age_offset = self.link(id).is_some_and(|link| link.ages_ahead_ms.is_some());
        if has_age_offset { message } else { clocks.in_wall_time(&message) }
    }

    /// Preserves the age that the message had at the peer.
    pub(crate) fn take_age(&self, id: NodeId, message: &mut Arc<Message>, clocks: &Clocks) {
        let ahead_ms = self.link(id).and_then(|link| link.ages_ahead_ms);
        let accepted_ms = match ahead_ms {
            Some(ahead_ms) => {
                message.accepted_wall_ms.saturating_add_signed(ahead_ms.saturating_neg())
            }
            None => clocks.age_clock().from_wall(message.accepted_wall_ms),
        };
        if accepted_ms != message.accepted_wall_ms {
            Arc::make_mut(message).accepted_wall_ms = accepted_ms;
        }
    }
}
