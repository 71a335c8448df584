//! The clients for which a former store collects messages: those whose session was in the lost store, or on its way from there.
//!
//! The directory names these clients, and the entries of their subscriptions name the filters. So a member needs no earlier link to the
//! lost store.

use outpost_membership::interest::{PEER_FILTERS_MAX, PeerInterest};
use outpost_membership::takeover::expected_from;
use outpost_model::NodeId;
use outpost_model::topic::pattern_matches;
use outpost_store::Space;

use super::stores::{CLIENT, row_key};
use crate::ledger::DropReason;
use crate::shard::cluster::takeover::directory::SESSION;
use crate::shard::{Directory, Peers, Shard, ShardJournal};

/// Filters of a former store above which a further one is widened to its first level.
const EXACT_FILTERS: usize = PEER_FILTERS_MAX - 1_024;

/// With more absent clients, each dropped message counts as missed. A search of their filters would hold up the data thread.
const SEARCHED_CLIENTS: usize = 16;

impl Peers {
    /// The nodes whose lost stores had a session of this client, which has not requested its messages yet.
    pub(crate) fn lost_stores_of(&self, client_id: &str) -> impl Iterator<Item = NodeId> {
        let all = self.custody.former.iter();
        all.filter(move |(_, former)| former.clients.contains_key(client_id)).map(|(node, _)| *node)
    }

    /// Stops collecting for a client that has made a clean start at the node `at`. That client wants no messages of its sessions in
    /// the lost stores of other nodes.
    pub(crate) fn discard_lost_sessions(
        &mut self,
        client_id: &str,
        at: NodeId,
        journal: &mut ShardJournal,
    ) {
        self.remove_client(client_id, |node| node != at, journal);
    }

    /// Removes a client from the former stores of the nodes that `is_at` selects.
    fn remove_client(
        &mut self,
        client_id: &str,
        is_at: impl Fn(NodeId) -> bool,
        journal: &mut ShardJournal,
    ) {
        for (node, former) in self.custody.former.iter_mut().filter(|(node, _)| is_at(**node)) {
            if former.clients.remove(client_id).is_some() {
                journal.delete(Space::Peers, row_key(*node, CLIENT, client_id));
            }
        }
    }
}

impl Directory<'_> {
    /// The clients whose sessions were in a node's lost store, or on their way from there.
    pub(super) fn clients_of_lost(&self, node: NodeId) -> Vec<String> {
        let all =
            self.cluster_state.entries(SESSION).filter_map(|(key, _)| key.strip_prefix(SESSION));
        all.filter(|client_id| self.was_at(client_id, node)).map(ToOwned::to_owned).collect()
    }

    /// Whether the directory has a client's session at a node, or in a move from that node that has not ended.
    fn was_at(&self, client_id: &str, node: NodeId) -> bool {
        let Some((owner, claim)) = self.cluster_state.session_claim(client_id, self.config) else {
            return false;
        };
        if owner == node {
            return true;
        }
        let migration = self.cluster_state.migration(owner, client_id).unwrap_or_default();
        let is_unfinished = claim.from.contains(&node) && !migration.finished.contains(&node);
        // The owner may have learned of the loss first.
        expected_from(&claim, Some(&migration)).contains(&node)
            || (is_unfinished && !self.has_filters_of(client_id, owner))
    }

    /// Whether new messages for a client go to the owner of its session.
    fn has_filters_of(&self, client_id: &str, owner: NodeId) -> bool {
        let Some(peer) = self.peers.get(owner) else {
            return self.sessions.of_client(client_id).is_some();
        };
        let filters = self.cluster_state.durable_filters_of(client_id, self.config);
        filters.iter().all(|filter| covers(&peer.interest, filter))
    }
}

impl Shard {
    /// Counts each dropped message that another receiver had taken, once, if a client that has not come back has a filter for it.
    pub(super) fn count_missed_by_absent(&mut self, node: NodeId) {
        let Some(former) = self.peers.custody.former.get_mut(&node) else { return };
        let mut dropped = std::mem::take(&mut former.dropped_taken);
        if former.clients.len() <= SEARCHED_CLIENTS {
            dropped.retain(|(seq, topic)| {
                former.clients.iter().any(|(client_id, after)| {
                    let filters = self.cluster_state.durable_filters_of(client_id, &self.config);
                    seq > after && filters.iter().any(|filter| pattern_matches(filter, topic))
                })
            });
        }
        self.ledger.drop_unqueued(DropReason::OutboxFull, dropped.len() as u64);
    }

    /// Makes a former store collect for these clients, by the filters of their entries. The store may not have announced the
    /// filters of a session that was on its way there.
    pub(super) fn add_clients(&mut self, id: NodeId, clients: Vec<String>) {
        for client_id in clients {
            for filter in self.cluster_state.durable_filters_of(&client_id, &self.config) {
                let interest = &self.peers.former_mut(id, self.now).interest;
                // Near the limit of filters, a wider one still collects the client's messages.
                let filter = if interest.len() < EXACT_FILTERS || covers(interest, &filter) {
                    filter
                } else {
                    widest(&filter)
                };
                if !covers(interest, &filter) {
                    self.outboxes().hold_filter(id, &filter);
                }
            }
            let former = self.peers.former_mut(id, self.now);
            // A client of an earlier loss keeps the number from which its messages are held.
            if !former.clients.contains_key(&client_id) {
                let after = former.record.after.unwrap_or(0);
                let key = row_key(id, CLIENT, &client_id);
                self.journal.put(Space::Peers, key, after.to_be_bytes().to_vec().into());
                former.clients.insert(client_id, after);
            }
        }
        self.router.receivers_changed();
    }

    /// Begins to hold messages for a client whose session was at a forgotten node. Called when an entry of that client has come.
    ///
    /// No node builds the sessions of a forgotten node before their clients connect, so each member holds their messages.
    pub(crate) fn hold_for_sleeper(&mut self, client_id: &str) {
        let Self { peers, cluster_state, clocks, config, now, .. } = self;
        let Some((owner, _)) = cluster_state.session_claim(client_id, config) else { return };
        if !peers.is_forgotten(owner, cluster_state, clocks, config, *now) {
            return; // the owner has the session, or builds it again
        }
        if cluster_state.is_name_in_use_again(owner, cluster_state.claimed_at(client_id)) {
            return; // a new machine has the owner's name, and takes care of the session
        }
        if peers.is_leaf(owner) {
            return; // the former member is a leaf now, and gets only the messages of its share
        }
        if peers.custody.heirs.has_asked(owner, client_id) {
            return; // the client is back, and gets new messages directly
        }
        if cluster_state.durable_filters_of(client_id, config).is_empty() {
            return; // messages are held only for filters with QoS 1 or 2
        }
        // A member that has joined after the loss has no outbox from which a former store could have begun.
        if !self.peers.holds_for(owner) {
            self.adopt(owner, self.peers.peer_name(owner));
            let former = self.peers.former_mut(owner, self.now);
            former.record.is_forgotten = true;
            former.write_record(owner, &mut self.journal);
        }
        self.add_clients(owner, vec![client_id.to_owned()]);
    }

    /// Stops collecting for a client at the stores that its session had left completely before their loss. Such a session requests
    /// nothing, so the stores would wait for it in vain.
    pub(crate) fn release_moved(&mut self, client_id: &str) {
        if self.peers.custody.former.is_empty() {
            return;
        }
        let claim = self.cluster_state.session_claim(client_id, &self.config);
        if let Some(it) =
            claim.and_then(|(owner, _)| self.cluster_state.migration(owner, client_id))
        {
            self.peers.remove_client(
                client_id,
                |node| it.finished.contains(&node),
                &mut self.journal,
            );
            self.router.receivers_changed();
        }
    }
}

/// Whether the durable filters of `interest` bring all messages of a filter. A filter with a wildcard counts only if it is there
/// itself.
fn covers(interest: &PeerInterest, filter: &str) -> bool {
    interest.is_durable(filter)
        || (!filter.contains(['+', '#']) && interest.wants(filter) == Some(true))
}

/// A filter that matches all topics of this one. A wildcard in the first level matches no topic that begins with `$`, so such a
/// level stays.
fn widest(filter: &str) -> String {
    let first = filter.split('/').next().filter(|first| first.starts_with('$'));
    first.map_or_else(|| "#".to_owned(), |first| format!("{first}/#"))
}
