//! The lost stores that may have had messages for a session. The session [requests](super::requests) the held messages of these stores.
//!
//! | the session | asks for |
//! |---|---|
//! | is built from its entries | every lost store, because the holders know where the session was |
//! | is in a move when a store is lost | that store |
//! | is at a node whose own store was lost | that store |
//! | is the new mailbox of an actor | every forgotten node, because the directory does not say where an actor was |

use std::collections::BTreeSet;

use bytestring::ByteString;
use outpost_membership::TopicId;
use outpost_model::topic::pattern_matches;
use outpost_model::{NodeId, Now};

use crate::ports::{ACTOR_CLIENTS, ASIDE};
use crate::session::SessionId;
use crate::shadow_driver::RESEND_TOPIC;
use crate::shard::cluster::peers::custody::{HELD_MS_MAX, LOST, Loss};
use crate::shard::cluster::takeover::receipts::Absences;
use crate::shard::cluster::takeover::requests::RECEIPTS_LINGER_MS;
use crate::shard::routing::service::Service;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Arrivals, Event, Sessions, Shard, Takeover};

impl Arrivals<'_> {
    /// Begins the receipts of a new session whose client had a session in a store that is lost.
    pub(super) fn keep_receipts_if_lost(&mut self, session: SessionId) {
        let me = self.config.node;
        let slot = &self.sessions[session];
        // A session with subscriptions is not new, and has got its messages itself.
        if slot.subscriptions.len() > 0 {
            return;
        }
        let client_id = &slot.client_id;
        let claim = self.cluster_state.session_claim(client_id, self.config);
        let has_entries = self.cluster_state.has_subscriptions(client_id, self.config);
        let from = claim.filter(|(_, it)| has_entries || !it.discards).map(|(_, it)| it.from);
        let local = || self.config.is_local_client(client_id).then(BTreeSet::new);
        let Some(mut lost) = from.or_else(local) else { return };
        // The claim of the lost session may have gone, for example in a handover.
        lost.extend(self.peers.lost_stores_of(client_id).chain([me]));
        if client_id.starts_with(ACTOR_CLIENTS) && !client_id.ends_with(ASIDE) {
            lost.extend(
                self.marked_nodes().filter(|it| self.loss_of(*it) == Some(Loss::Forgotten)),
            );
        }
        let may_have_moved = has_entries && !self.config.is_local_client(client_id);
        lost.retain(|node| self.loss_of(*node).is_some() || (*node == me && self.has_lost_store()));
        if !lost.is_empty() {
            self.keep_receipts(session, lost.clone(), lost);
        }
        if may_have_moved {
            self.request_from_any(session);
        }
    }

    /// Whether an earlier store of this node is lost. The mark of that loss comes from the peers, and may not be here yet.
    pub(super) fn has_lost_store(&self) -> bool {
        let Absences { replaced_until_ms, restored_until_ms, .. } = self.takeover.absences;
        self.now.mono_ms < replaced_until_ms.max(restored_until_ms)
            || self.loss_of(self.config.node).is_some()
    }

    /// Makes a session request the messages of every lost store. These stores are not among the earlier nodes of the session, so a
    /// holder serves the session only if it knows the client.
    fn request_from_any(&mut self, session: SessionId) {
        let lost: Vec<NodeId> =
            self.marked_nodes().filter(|it| self.loss_of(*it).is_some()).collect();
        if !lost.is_empty() {
            self.keep_receipts(session, [], lost);
        }
    }

    /// The nodes that have the mark of a loss, which may be over.
    fn marked_nodes(&self) -> impl Iterator<Item = NodeId> {
        let marks = self.cluster_state.entries(LOST);
        marks.filter_map(|(key, _)| key[LOST.len()..].parse().ok().map(NodeId))
    }

    /// Makes a session that is built from its entries request the messages of all its filters. It has none of them.
    pub(crate) fn request_all_held(&mut self, session: SessionId) {
        self.keep_receipts_if_lost(session);
        self.note_in_backup(session, Vec::new());
    }

    /// Makes the moving sessions request the messages of a node's lost store, if that store may have got messages for them.
    pub(crate) fn request_for_moves(&mut self, lost: NodeId) {
        let was_there = |session: &SessionId| {
            self.peers.lost_stores_of(&self.sessions[*session].client_id).any(|it| it == lost)
        };
        let moving = self.takeover.migrations.all.keys().copied();
        for session in moving.filter(was_there).collect::<Vec<_>>() {
            self.request_from(session, vec![lost]);
            self.note_in_backup(session, Vec::new());
        }
    }

    /// Makes a session request the messages of earlier nodes whose stores are lost. The session may have its filters already.
    pub(super) fn request_from(&mut self, session: SessionId, lost: Vec<NodeId>) {
        let absence = self.takeover.absences.all.get(&session);
        let is_first = !lost.is_empty() && absence.is_none_or(|it| it.lost.is_empty());
        self.keep_receipts(session, lost.clone(), lost);
        let sessions = self.sessions;
        for (filter, _) in sessions[session].subscriptions.iter().filter(|_| is_first) {
            self.request_delta(session, filter);
        }
    }

    /// Makes a session from a backup request held messages, before it gets filters that the backup may lack.
    pub(crate) fn request_for_later_filters(&mut self, session: SessionId) {
        if self.takeover.absences.all.get(&session).is_some_and(|it| it.in_backup.is_some()) {
            return;
        }
        let me = self.config.node;
        let slot = &self.sessions[session];
        let mut lost: Vec<NodeId> =
            self.peers.lost_stores_of(&slot.client_id).chain([me]).collect();
        lost.retain(|node| match self.loss_of(*node) {
            Some(loss) => loss == Loss::Restored,
            // The mark of the restore may still be on its way.
            None => self.presence.lacks_claims(self.peers),
        });
        if !lost.is_empty() {
            self.request_beyond_backup(session, lost);
        }
    }

    /// Makes a session that has begun during an outage request the copies for a backup, which is sending its own session. The
    /// receipts leave out what both ways bring.
    pub(super) fn request_beside_backup(&mut self, session: SessionId, from: NodeId) {
        let absence = self.takeover.absences.all.get(&session);
        if absence.is_some_and(|it| it.nodes.contains(&from))
            && self.peers.restored_upto(from).is_some()
            && !self.sessions.is_from_backup(session, self.peers)
        {
            self.keep_receipts(session, [], [from]);
        }
    }

    /// Asks the shadow service for the present delta, if a session of a lost store has a filter for one shadow. No node holds the
    /// deltas of a lost store, because each node publishes its own.
    pub(crate) fn request_delta(&mut self, session: SessionId, filter: &str) {
        if self.takeover.absences.all.get(&session).is_some_and(|it| !it.lost.is_empty())
            && let Some(update) = update_topic_of(filter)
        {
            self.events.push_back(Event::Request {
                service: Service::Shadows,
                topic: ByteString::from_static(RESEND_TOPIC),
                payload: update.into(),
                client: ByteString::new(),
                request_id: 0,
            });
        }
    }

    /// Notes and returns the earlier nodes of a session whose stores are lost by now.
    pub(super) fn note_losses(&mut self, session: SessionId) -> Vec<(NodeId, Loss)> {
        let Some(absence) = self.takeover.absences.all.get(&session) else { return Vec::new() };
        let losses = absence.nodes.iter().filter_map(|node| Some((*node, self.loss_of(*node)?)));
        // A backup that has the session passes its messages on.
        let lacks_session = |node: &NodeId| {
            let migration =
                self.cluster_state.migration(self.config.node, &self.sessions[session].client_id);
            migration.is_some_and(|it| it.gone.contains(node) && !it.finished.contains(node))
        };
        let losses = losses.filter(|(node, loss)| *loss != Loss::Restored || lacks_session(node));
        let losses: Vec<(NodeId, Loss)> = losses.collect();
        self.request_from(session, losses.iter().map(|(node, _)| *node).collect());
        losses
    }

    /// Makes a session of a backup request the messages of its later filters. The outboxes serve the present filters of a session
    /// that stays in the backup.
    fn request_beyond_backup(&mut self, session: SessionId, lost: Vec<NodeId>) {
        let lacks_more =
            self.takeover.absences.all.get(&session).is_some_and(|it| !it.lost.is_empty())
                || self.takeover.is_in_move(session)
                || self.sessions.is_copied(session, self.peers);
        let all = self.sessions.subscriptions_to_send(session, self.scheduler);
        let served = all.iter().filter(|(filter, it)| !lacks_more && it.is_held_for(filter));
        self.keep_receipts(session, lost.clone(), lost);
        self.note_in_backup(session, served.map(|(filter, _)| TopicId::of(filter).0).collect());
    }

    /// Stores the filters of a session that need no held messages, by their hashes.
    fn note_in_backup(&mut self, session: SessionId, filters: Vec<u64>) {
        self.takeover.absences.all.entry(session).and_modify(|it| it.in_backup = Some(filters));
        self.takeover.write_absence(session, self.sessions, self.journal);
    }

    /// How a node has lost its store, if it has.
    fn loss_of(&self, node: NodeId) -> Option<Loss> {
        self.peers.loss_of(node, self.cluster_state, self.clocks, self.now)
    }
}

impl Takeover {
    /// Compares the sessions of a backup with the directory again, after a peer has returned all that it knows about them.
    pub(crate) fn review_backup(&mut self, sessions: &Sessions, now: Now) {
        if now.mono_ms < self.absences.restored_until_ms {
            self.review_all(sessions);
        }
    }
}

impl Shard {
    /// Makes the sessions of this store, which is a backup, request their held messages. Each session asks once, after which the
    /// holders stop collecting messages for it.
    pub(crate) fn request_after_restore(&mut self) {
        self.takeover.absences.restored_until_ms = self.now.mono_ms + HELD_MS_MAX;
        self.takeover.repeat_requests();
        for session in self.sessions.iter().map(|(session, _)| session).collect::<Vec<_>>() {
            let has_entries = !self.peers.is_empty() && self.has_entries(session);
            // A backup of an earlier release has none, and its clients ask when they subscribe again.
            if has_entries
                && self.cluster_state.knows_client(&self.sessions[session].client_id, &self.config)
            {
                let me = self.config.node;
                self.arrivals().request_beyond_backup(session, vec![me]);
            }
        }
    }

    /// Begins receipts for every persistent session, which may have had messages waiting for this node's earlier store, or for its
    /// earlier name `node`.
    pub(crate) fn expect_held_messages(&mut self, node: NodeId) {
        let is_mine = node == self.config.node;
        if is_mine {
            self.takeover.absences.replaced_until_ms = self.now.mono_ms + RECEIPTS_LINGER_MS;
        }
        let is_kept = |(session, slot): &(SessionId, &SessionSlot)| {
            slot.durable && !self.feeds.is_local(*session)
        };
        let sessions = self.sessions.iter().filter(is_kept);
        for session in sessions.map(|(session, _)| session).collect::<Vec<SessionId>>() {
            self.arrivals().keep_receipts(session, [node], is_mine.then_some(node));
        }
    }

    /// Does the same for a feed that opens soon afterwards. Rules and sinks may start only after the first link of a new store.
    pub(crate) fn expect_held_for_feed(&mut self, session: SessionId) {
        if self.now.mono_ms < self.takeover.absences.replaced_until_ms
            && !self.feeds.is_local(session)
        {
            let me = self.config.node;
            self.arrivals().keep_receipts(session, [me], [me]);
        }
    }
}

/// The `update` topic of the shadow that a filter names, if the filter matches that shadow's `delta`.
fn update_topic_of(filter: &str) -> Option<String> {
    let levels: Vec<&str> = filter.strip_prefix("$aws/things/")?.split('/').collect();
    let update = match levels[..] {
        [thing, "shadow", "name", name, ..] => {
            format!("$aws/things/{thing}/shadow/name/{name}/update")
        }
        _ => format!("$aws/things/{}/shadow/update", levels.first()?),
    };
    (!update.contains(['+', '#']) && pattern_matches(filter, &format!("{update}/delta")))
        .then_some(update)
}
