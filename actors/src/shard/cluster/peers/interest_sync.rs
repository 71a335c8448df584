//! Checks and versions of interest: how a link begins to exchange filters, and how a peer confirms them.
//! See [`InterestSync`].

use outpost_membership::PeerFrame;
use outpost_membership::frame::InterestSync;
use outpost_membership::interest::{Confirmation, LocalInterest, Passing};
use outpost_model::NodeId;
use outpost_store::{ReadError, Space};

use crate::shard::Shard;
use crate::shard::durability::after_sync::AfterSync;

/// Prefix of a node's id in `Space::Meta`, for the version of its durable filters. This node has such a row too.
const VERSION_PREFIX: &[u8] = b"interest_version/";

/// Versions in a millisecond. The wall clock keeps versions rising over the loss of a disk. A start also skips this many, which
/// the process before may have announced without storing them.
const VERSIONS_PER_MS: u64 = 1_024;

/// The exchange of interest on one link.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    pub(super) confirmation: Confirmation,
    pub(super) passing: Passing,
    /// The check that follows the filters passed on last.
    pub(super) passed_number: u64,
    pub(super) is_relayed: bool,
}

/// The version of this node's durable filters, and the checks that are due at the end of the turn.
#[derive(Debug, Default)]
pub(crate) struct OwnInterest {
    version: u64,
    pub(super) is_version_due: bool,
    /// The highest announcement that a SUBACK of this turn needs.
    check_due: u64,
    /// Lists of absent nodes that came from neighbours.
    pub(super) lists_learned: u64,
}

impl OwnInterest {
    pub(super) fn request_check(&mut self, number: u64) {
        self.check_due = self.check_due.max(number);
    }

    /// A peer has this version of this node's filters. A version above the present one is from a lost disk or a wrong clock, and
    /// would win over newer filters.
    pub(super) fn raise_version(&mut self, version: u64) {
        if version > self.version {
            (self.version, self.is_version_due) = (version, true);
        }
    }

    fn is_due(&self) -> bool {
        self.is_version_due || self.check_due > 0
    }
}

impl Shard {
    /// A link or a circuit to a peer begins.
    pub(super) fn begin_interest(&mut self, id: NodeId, is_relayed: bool) {
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        peer.exchange = Exchange { is_relayed, ..Exchange::default() };
        self.apply_fixed_interest(id);
        self.begin_counting_interest();
    }

    /// Sends all interest, after the hello.
    pub(super) fn send_interest(&mut self, id: NodeId) {
        self.send_to_peer(id, self.first_versions(id));
        self.send_filters(id);
        self.pass_filters_on(id);
    }

    /// Sends this node's own filters, and asks for their confirmation.
    pub(super) fn send_filters(&mut self, id: NodeId) {
        let frames = self.peers.interest.as_ref().map(LocalInterest::all_frames);
        for frame in frames.into_iter().flatten() {
            if let Some(frame) = self.peers.announced_part(frame) {
                self.send_to_peer(id, frame);
            }
        }
        self.send_check(id);
    }

    pub(super) fn peer_interest_sync(
        &mut self,
        id: NodeId,
        sync: InterestSync,
    ) -> Result<(), String> {
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        peer.exchange.confirmation.handle_support();
        match sync {
            InterestSync::Check { number, sent_ms, version } => {
                self.store_version(id, version);
                self.answer_check(id, InterestSync::Stored { number, sent_ms });
            }
            InterestSync::Stored { number, sent_ms } => {
                let took_ms = self.now.mono_ms.saturating_sub(sent_ms);
                let is_in_time = took_ms < self.config.subscribe_wait_ms;
                if peer.exchange.confirmation.handle_stored(number, is_in_time) {
                    self.send_check(id);
                }
                self.pass_filters_on(id);
            }
            InterestSync::Versions { is_all, versions } => self.peer_versions(id, is_all, versions),
            InterestSync::Filters(part) => self.peer_filters(id, part)?,
        }
        Ok(())
    }

    /// Sends each peer one check for all changes of this turn, and the SUBACKs that need not wait any longer.
    pub(crate) fn end_interest_turn(&mut self) {
        self.release_subacks();
        if !self.peers.own.is_due() {
            return;
        }
        let number = std::mem::take(&mut self.peers.own.check_due);
        let has_new_version = std::mem::take(&mut self.peers.own.is_version_due);
        if has_new_version {
            let by_clock = self.wall_now().wall_ms.saturating_mul(VERSIONS_PER_MS);
            self.peers.own.version = self.peers.own.version.saturating_add(1).max(by_clock);
            self.write_version(self.config.node, self.peers.own.version);
        }
        let due = self.peers.with_our_interest().filter_map(|(id, peer)| {
            // A hub passes no filters on, and has no use for their version.
            ((has_new_version && peer.leaf.is_none())
                || peer.exchange.confirmation.needs_check(number))
            .then_some(id)
        });
        for id in due.collect::<Vec<_>>() {
            self.send_check(id);
        }
    }

    /// When [`Shard::end_interest_turn`] has work.
    pub(crate) fn interest_due_ms(&self) -> Option<u64> {
        if self.peers.own.is_due() { Some(self.now.mono_ms) } else { self.peers.subacks.due_ms() }
    }

    pub(super) fn send_check(&mut self, id: NodeId) {
        let number = self.peers.interest.as_ref().map_or(0, LocalInterest::number);
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        if peer.phase.has_sent_hello() && peer.exchange.confirmation.may_answer() {
            peer.exchange.confirmation.handle_asked(number);
            let (sent_ms, version) = (self.now.mono_ms, self.peers.own.version);
            let check = InterestSync::Check { number, sent_ms, version };
            self.send_to_peer(id, PeerFrame::InterestSync(check));
        }
    }

    /// Stores the version of a peer's durable filters. It never falls, so an older list cannot replace the filters.
    pub(super) fn store_version(&mut self, id: NodeId, version: u64) {
        let Some(peer) = self.peers.all.get_mut(&id) else { return };
        if version > peer.interest_version {
            peer.interest_version = version;
            self.write_version(id, version);
        }
    }

    /// Deletes the version of a peer that is forgotten.
    pub(super) fn forget_interest_version(&mut self, id: NodeId) {
        self.journal.delete(Space::Meta, version_key(id));
    }

    /// At start, after the rows of peers.
    pub(crate) fn recover_interest(&mut self) -> Result<(), ReadError> {
        self.add_fixed_peers();
        let store = self.journal.shared_store();
        let read = |id| -> Result<u64, ReadError> {
            let row = store.get(Space::Meta, &version_key(id))?;
            Ok(row.and_then(|row| row.first_chunk().copied()).map_or(0, u64::from_be_bytes))
        };
        self.peers.own.version = read(self.config.node)?.saturating_add(VERSIONS_PER_MS);
        for (id, peer) in self.peers.all.iter_mut() {
            peer.interest_version = read(*id)?;
        }
        Ok(())
    }

    /// Only the peer's durable filters have to reach the disk first, so other writes delay no clean session.
    pub(super) fn answer_check(&mut self, id: NodeId, stored: InterestSync) {
        let Some(peer) = self.peers.all.get(&id) else { return };
        let frame = PeerFrame::InterestSync(stored);
        if peer.phase.has_sent_hello() && self.journal.is_synced(peer.interest_mark) {
            self.send_to_peer(id, frame);
        } else {
            self.journal.hold(AfterSync::Peer(id, frame));
        }
    }

    fn write_version(&mut self, id: NodeId, version: u64) {
        self.journal.put(Space::Meta, version_key(id), version.to_be_bytes().to_vec().into());
    }
}

fn version_key(id: NodeId) -> Vec<u8> {
    [VERSION_PREFIX, &id.0.to_be_bytes()].concat()
}
