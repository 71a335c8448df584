//! Interest: which topics the sessions of a node subscribe to, as peers see it. A node sends the changes of its own interest to
//! all peers and keeps theirs.

use std::collections::BTreeSet;

use outpost_membership::PeerFrame;
use outpost_membership::interest::LocalInterest;
use outpost_model::{NodeId, QoS};
use outpost_store::Space;

use crate::shard::Shard;
use crate::shard::peers::Peers;
use crate::shard::peers::links::interest_key;

impl Peers {
    /// Whether this node's interest is counted. A node without peers has no use for it.
    pub(crate) fn counts_interest(&self) -> bool {
        self.interest.is_some()
    }

    /// Counts a subscription of this node that has come (`more`) or gone. Returns the frame for all peers, if anything changes
    /// for them.
    pub(crate) fn count_interest(
        &mut self,
        filter: &str,
        durable: bool,
        more: bool,
    ) -> Option<PeerFrame> {
        let interest = self.interest.as_mut()?;
        if more { interest.add(filter, durable) } else { interest.remove(filter, durable) }
    }

    /// Counts a connected member of a share group that has come (`more`) or gone.
    pub(crate) fn count_live(&mut self, filter: &str, more: bool) -> Option<PeerFrame> {
        self.interest.as_mut()?.set_live(filter, more)
    }
}

impl Shard {
    /// Whether every peer is linked and has sent all its interest.
    pub(crate) fn has_all_interest(&self) -> bool {
        self.peers.all.values().all(|peer| peer.up && peer.hello_received && peer.interest_received)
    }

    /// Counts the subscriptions there are, with the first peer.
    pub(super) fn begin_counting_interest(&mut self) {
        if self.peers.interest.is_some() {
            return;
        }
        let mut interest = LocalInterest::default();
        for filter in self.router.node_filters() {
            interest.add(filter, false);
        }
        for (_, slot) in self.sessions.iter().filter(|(session, _)| !self.feeds.is_local(*session))
        {
            for (filter, cell) in slot.subscriptions.iter() {
                let Some((options, _)) = self.subscription_of(*cell) else { continue };
                let durable = slot.durable && options.qos > QoS::AtMostOnce;
                interest.add(filter, durable);
                if slot.conn.is_some()
                    && filter.starts_with("$share/")
                    && !self.access.is_revoked(*cell)
                {
                    interest.set_live(filter, true);
                }
            }
        }
        self.peers.interest = Some(interest);
    }

    /// A peer sends its interest, or a change of it.
    pub(super) fn peer_interest(&mut self, id: NodeId, frame: &PeerFrame) -> Result<(), String> {
        let Some(peer) = self.peers.all.get_mut(&id) else { return Ok(()) };
        let mut named: BTreeSet<String> = match frame {
            PeerFrame::InterestAll(all) | PeerFrame::InterestAdd(all) => {
                all.iter().map(|i| i.pattern.clone()).collect()
            }
            PeerFrame::InterestRemove(gone) => gone.iter().cloned().collect(),
            _ => BTreeSet::new(),
        };
        if named.iter().any(|pattern| pattern.len() > crate::shard::NAME_BYTES_MAX) {
            return Err("interest in a filter too long to be kept".to_owned());
        }
        let is_begin = matches!(frame, PeerFrame::InterestAll(_));
        let is_end = matches!(frame, PeerFrame::InterestAdd(more) if more.is_empty());
        if is_begin || is_end {
            named.extend(peer.interest.all().into_iter().map(|interest| interest.pattern));
        }
        let before: Vec<bool> = named.iter().map(|name| peer.interest.is_durable(name)).collect();
        peer.interest.apply(frame).map_err(|error| error.to_string())?;
        peer.interest_received = (peer.interest_received || is_end) && !is_begin;
        self.router.receivers_changed();
        if self.peers.full > 0 {
            self.connections.retry_held_publishes();
        }
        // Durable interest outlives a restart of this node while the peer is away.
        for (name, before) in named.iter().zip(before) {
            match (before, peer.interest.is_durable(name)) {
                (true, false) => self.journal.delete(Space::Peers, interest_key(id, name)),
                (false, true) => {
                    self.journal.put(Space::Peers, interest_key(id, name), bytes::Bytes::new());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
