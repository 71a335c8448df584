//! The clocks of this node and its peers.
//!
//! Retained messages and cluster state are ordered by stamps, so they are exchanged only with peers whose clocks are near.
//! Entries that were stamped while this node's clock was ahead get correct stamps once the clock is right.

use std::sync::Arc;

use outpost_membership::PeerFrame;
use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Hlc, LwwMap, LwwPeer, NodeId, Now, SetBack};

use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Clocks, Event, Events, LogLevel, Peers, ShardJournal, Stamps};

impl Peers {
    /// Whether the peer's clock is too far off to exchange anything that is ordered by stamps.
    pub(crate) fn has_clock_skew(&self, id: NodeId) -> bool {
        self.all.get(&id).is_some_and(|peer| peer.has_clock_skew)
    }

    /// Asks all peers to send everything again: older writes of theirs lost against wrong stamps here.
    fn ask_peers_again(&mut self, set_back: &SetBack, journal: &mut ShardJournal) {
        let seen_own = |seen: Hlc| if set_back.is_wrong(seen) { Hlc::default() } else { seen };
        for peer in self.all.values_mut() {
            peer.retained.progress = LwwPeer::from_disk(0, seen_own(peer.retained.seen_own()));
            peer.state.progress = LwwPeer::from_disk(0, seen_own(peer.state.seen_own()));
            peer.has_clock_skew = true; // the rest of this link refers to the former stamps
        }
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            self.write_peer(id, journal);
        }
    }
}

impl Clocks {
    /// The first frame on each link: this node's time.
    pub(crate) fn clock_frame(&self, now: Now) -> PeerFrame {
        PeerFrame::Clock {
            ms: self.stamps().announced_ms(self.wall_now(now)),
            ages_ms: now.wall_ms,
        }
    }

    /// Sends the wall clock to a member with another time, if this node has not adopted that clock. When the clocks of both nodes
    /// were ahead, neither node would otherwise announce a time that confirms the wall clock of the other.
    pub(crate) fn offer_wall_clock(
        &self,
        id: NodeId,
        peers: &Peers,
        journal: &mut ShardJournal,
        now: Now,
    ) {
        if peers.get(id).is_some_and(|peer| peer.is_up() && peer.has_clock_skew)
            && let Some(ms) = self.stamps().doubted_wall_ms(self.wall_now(now))
        {
            journal.hold(AfterSync::Peer(id, PeerFrame::Clock { ms, ages_ms: now.wall_ms }));
        }
    }

    /// A clock that was set forward counts once a peer agrees with it. The links have begun with the former time, so the
    /// peers would take this node's clock for wrong until the next link.
    fn announce_leap(&self, before_ms: u64, events: &mut Events, now: Now) {
        let after_ms = self.stamps().announced_ms(self.wall_now(now));
        let by_ms = after_ms.abs_diff(before_ms);
        if before_ms > 0 && by_ms > SKEW_LIMIT_MS {
            let text = format!(
                "a peer agrees with the clock that was set by {} s; the links begin again",
                by_ms / 1_000
            );
            events.log(LogLevel::Info, text);
            events.push_back(Event::ClockCorrected);
        }
    }
}

impl Stamps<'_> {
    /// A link begins with the time of the peer.
    pub(crate) fn peer_clock(&mut self, id: NodeId, ms: u64) {
        let now = self.clocks.wall_now(self.now);
        self.clocks.stamps_mut().record_peer(id, ms, now);
        self.set_stamps_back();
        let has_clock_skew =
            self.clocks.stamps().has_clock_skew(id, self.clocks.wall_now(self.now));
        if has_clock_skew
            && let Some(peer) = self.peers.all.get_mut(&id)
            && !std::mem::replace(&mut peer.has_clock_skew, true)
        {
            self.clocks.offer_wall_clock(id, self.peers, self.journal, self.now);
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

    pub(crate) fn set_stamps_back(&mut self) {
        let now = self.clocks.wall_now(self.now);
        let announced_ms = self.clocks.stamps().announced_ms(now);
        let Some(set_back) = self.clocks.stamps_mut().set_back(now) else {
            return self.clocks.announce_leap(announced_ms, self.events, self.now);
        };
        let retained = self.retained.stamps();
        let state = self.cluster_state.stamps();
        let own = self.retained.own_span();
        let all = retained.iter().chain(&state).map(|(hlc, _)| *hlc);
        let all = all.chain(own.into_iter().flat_map(|(a, b)| [a, b]));
        let all = all.chain(self.clocks.last_right_stamp(&set_back, self.journal));
        let all: Vec<Hlc> =
            all.chain(self.presence.stamps()).chain(self.peers.stamps_of_lives()).collect();
        let moved = set_back.stamps(all.iter().copied());
        let right = |hlc: Hlc| moved.get(&hlc).copied().unwrap_or(hlc);
        // In the order of their stamps, as peers take an older entry behind a newer one for removed.
        for (hlc, topic) in retained.iter().filter(|(hlc, _)| set_back.is_wrong(*hlc)) {
            self.replica().restamp_retained(topic, right(*hlc));
        }
        for (hlc, key) in state.iter().filter(|(hlc, _)| set_back.is_wrong(*hlc)) {
            self.cluster_state.restamp_state(key, right(*hlc), self.peers, self.journal);
        }
        all.into_iter().for_each(|hlc| self.clocks.stamps_mut().raise_to(right(hlc)));
        self.retained.set_own_span(own.map(|(first, last)| (right(first), right(last))));
        self.retained.write_retained_floor(self.clocks, self.journal);
        self.cluster_state.write_state_floor(self.clocks, self.journal);
        self.presence.correct_presence(right, self.sessions, self.journal, self.config, self.now);
        self.peers.correct_lives(right, self.journal, self.config);
        self.peers.ask_peers_again(&set_back, self.journal);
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
