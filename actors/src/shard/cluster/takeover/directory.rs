//! The directory: which node owns the session of a client id. Its entries are part of the cluster state, so a client can
//! continue its session at any node. See [`outpost_membership::takeover`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use outpost_membership::takeover::Discarded;
use outpost_membership::{Migration, SessionClaim, TakeoverAction, takeover};
use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Hlc, LwwEntry, LwwStamp, NodeId, Now};
use outpost_mqtt::packet::ReasonCode;

use crate::record::{self, MigrationRecord, PartKind, SessionClaimRecord};
use crate::session::SessionId;
use crate::shard::cluster::peers::cluster_state::OLDEST_STAMP;
use crate::shard::cluster::peers::custody::LOST;
use crate::shard::cluster::presence::directory::CONNECTION;
use crate::shard::cluster::subscriptions::entries::{SUBSCRIPTION, local_prefix};
use crate::shard::feed::shadow_readers::SHADOW_READER;
use crate::shard::{
    Clocks, ClusterState, Directory, LogLevel, Sessions, Shard, ShardConfig, Takeover,
};

/// Sessions compared with the directory in one turn. More: a turn takes longer; fewer: the comparison takes longer after a
/// first link.
const REVIEWED_AT_ONCE: usize = 512;

/// Prefix of the key for a session's owner; the client id follows.
pub(crate) const SESSION: &str = "session/";

/// Prefix of the key for a [`Migration`]; the owner's node id and the client id follow.
const MIGRATION: &str = "arrival/";

/// The key of a client's claim.
pub(crate) fn session_key(client_id: &str) -> String {
    format!("{SESSION}{client_id}")
}

/// The key under which an owner records the arrival of a client's session.
pub(crate) fn migration_key(owner: NodeId, client_id: &str) -> String {
    format!("{MIGRATION}{}/{client_id}", owner.0)
}

/// A claim as the value of its entry.
fn encode(claim: &SessionClaim) -> Bytes {
    record::encode(&record_of(claim))
}

/// The stored form of a claim that is no handover.
pub(super) fn record_of(claim: &SessionClaim) -> SessionClaimRecord {
    let Discarded { nodes, at_ms } = &claim.discarded;
    let SessionClaim { user, discards, from, replaces, seq_below, connected_ms, .. } =
        claim.clone();
    let moved = !from.is_empty();
    let from = Some(numbers(&from));
    let replaces = Some(replaces);
    let seq_below = Some(seq_below);
    SessionClaimRecord {
        user,
        discards,
        moved,
        from,
        replaces,
        seq_below,
        handed_over: None,
        connected_ms,
        home: None,
        tenure: claim.tenure,
        is_after_connack: claim.is_after_connack.then_some(true),
        discarded: (!nodes.is_empty()).then(|| (numbers(nodes), *at_ms)),
    }
}

/// Nodes as a record has them.
fn numbers(nodes: &BTreeSet<NodeId>) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

/// The nodes of a record.
fn nodes(numbers: Vec<u64>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}

impl Takeover {
    /// Begins to compare all sessions with the directory, some at a time.
    pub(crate) fn review_all(&mut self, sessions: &Sessions) {
        self.pending.review_from = (!sessions.is_empty()).then_some(0);
    }

    /// The time at which moves, deferred CONNECTs or the comparison with the directory have work.
    pub(crate) fn review_due_ms(&self, now: Now) -> Option<u64> {
        let is_due = self.pending.review_from.is_some()
            || self.rebuild_from.is_some()
            || self.migrations.is_due()
            || self.pending.is_due;
        let timeouts =
            self.parkings.due_ms(now.mono_ms).into_iter().chain(self.pending.turns.due_ms);
        is_due.then_some(now.mono_ms).or(timeouts.min())
    }
}

impl ClusterState {
    /// The owner of a client id's session, as far as known here.
    pub(crate) fn session_claim(
        &self,
        client_id: &str,
        config: &ShardConfig,
    ) -> Option<(NodeId, SessionClaim)> {
        self.stored_claim(client_id).filter(|_| !config.is_local_client(client_id))
    }

    /// The claim in the directory, even if it does not apply here because the client id is local.
    fn stored_claim(&self, client_id: &str) -> Option<(NodeId, SessionClaim)> {
        if self.is_empty() {
            return None;
        }
        let entry = self.entry(&session_key(client_id))?;
        let record: SessionClaimRecord =
            record::decode("session claim", entry.value.as_ref()?).ok()?;
        let SessionClaimRecord { user, discards, from, replaces, seq_below, connected_ms, .. } =
            record;
        let is_after_connack = record.is_after_connack == Some(true);
        let (discarded_at, at_ms) = record.discarded.unwrap_or_default();
        let from = nodes(from.unwrap_or_default());
        let replaces = replaces.unwrap_or(false);
        let seq_below = seq_below.unwrap_or(0);
        Some((
            entry.stamp.node,
            SessionClaim {
                user,
                discards,
                from,
                replaces,
                seq_below,
                connected_ms,
                is_after_connack,
                tenure: record.tenure,
                discarded: Discarded { nodes: nodes(discarded_at), at_ms },
            },
        ))
    }

    /// Stamp of the owner's claim.
    pub(crate) fn claimed_at(&self, client_id: &str) -> Option<Hlc> {
        self.entry(&session_key(client_id)).map(|entry| entry.stamp.hlc)
    }

    /// Progress of a migration, as the session's new owner has written it.
    pub(crate) fn migration(&self, owner: NodeId, client_id: &str) -> Option<Migration> {
        let row = self.get(&migration_key(owner, client_id))?;
        let record: MigrationRecord = record::decode("migration", row).ok()?;
        let MigrationRecord { received_from, known_by, gone, seq_below, finished, discarded } =
            record;
        let gone = nodes(gone.unwrap_or_default());
        let seq_below = seq_below.unwrap_or(0);
        Some(Migration {
            received_from: nodes(received_from),
            known_by: nodes(known_by),
            gone,
            discarded: nodes(discarded.unwrap_or_default()),
            finished: nodes(finished.unwrap_or_default()),
            seq_below,
        })
    }

    /// Whether a peer's entry would replace this node's own record of an arrival. The entry is an earlier one with a later stamp:
    /// the peer has corrected the stamp by another clock, or this node has lost the entry with a disk.
    pub(crate) fn would_undo_arrival(
        &self,
        key: &str,
        entry: &LwwEntry<Bytes>,
        me: NodeId,
    ) -> bool {
        key.starts_with(MIGRATION)
            && entry.stamp.node == me
            && self.entry(key).is_some_and(|ours| ours.value.is_some() && ours.stamp < entry.stamp)
    }

    /// Whether this node owns a session and another node may still send parts of it.
    pub(crate) fn expects_more(&self, client_id: &str, config: &ShardConfig) -> bool {
        let me = config.node;
        self.session_claim(client_id, config).is_some_and(|(owner, claim)| {
            let migration = self.migration(me, client_id);
            owner == me && !takeover::expected_from(&claim, migration.as_ref()).is_empty()
        })
    }
}

impl Sessions {
    /// Whether the client of a waiting session may have been here after the claim in the directory.
    fn may_be_newer(
        &self,
        session: SessionId,
        cluster_state: &ClusterState,
        clocks: &Clocks,
        now: Now,
    ) -> bool {
        let slot = &self[session];
        let Some(expires_ms) = slot.expires_ms.get() else { return false };
        let away_ms = (now.mono_ms + u64::from(slot.expiry_s) * 1_000).saturating_sub(expires_ms);
        let left_ms = clocks.wall_now(now).wall_ms.saturating_sub(away_ms);
        cluster_state
            .claimed_at(&slot.client_id)
            .is_some_and(|stamp| stamp.ms() < left_ms + SKEW_LIMIT_MS)
    }
}

impl Directory<'_> {
    /// Writes this node's record of a session's arrival, by which the earlier nodes learn how far the move is.
    pub(crate) fn write_migration(&mut self, client_id: &str, migration: &Migration) {
        let Migration { received_from, known_by, gone, finished, discarded, seq_below } = migration;
        let discarded = (!discarded.is_empty()).then(|| numbers(discarded));
        let next_seq = self.sessions.of_client(client_id).map(|s| self.sessions[s].next_seq);
        let seq_below = Some(next_seq.unwrap_or(0).max(*seq_below));
        let received_from = numbers(received_from);
        let known_by = numbers(known_by);
        let gone = Some(numbers(gone));
        let finished = (!finished.is_empty()).then(|| numbers(finished));
        let row = record::encode(&MigrationRecord {
            received_from,
            known_by,
            gone,
            seq_below,
            finished,
            discarded,
        });
        self.write_state(&migration_key(self.config.node, client_id), Some(row));
    }

    /// Overrules an outdated record of an arrival in a peer's entry, before that entry is merged. A backup may bring this node's
    /// record of an earlier arrival back, by which the present move would seem finished.
    pub(crate) fn reject_earlier_arrival(&mut self, key: &str, entry: &LwwEntry<Bytes>) {
        let is_own = entry.stamp.node == self.config.node && entry.value.is_some();
        let Some((_, client_id)) = key.strip_prefix(MIGRATION).and_then(|it| it.split_once('/'))
        else {
            return;
        };
        // A record that is older than the present claim is of an earlier move.
        if is_own
            && self.cluster_state.entry(key).is_none()
            && self.cluster_state.claimed_at(client_id) > Some(entry.stamp.hlc)
        {
            self.write_state(key, None);
        }
    }

    /// Removes this node's record of a session's arrival.
    pub(crate) fn remove_arrival(&mut self, client_id: &str) {
        let key = migration_key(self.config.node, client_id);
        if self.cluster_state.get(&key).is_some() {
            self.write_state(&key, None);
        }
    }

    /// Claims a client id for this node. False when the directory is full.
    pub(crate) fn write_session_claim(&mut self, client_id: &str, claim: &SessionClaim) -> bool {
        self.write_state(&session_key(client_id), Some(encode(claim)))
    }

    /// Removes the entries of a session that has ended here.
    pub(crate) fn leave_directory(&mut self, client_id: &str) {
        if self.cluster_state.is_empty() {
            return; // a node without peers has no directory
        }
        self.withdraw_claim(client_id);
        match self.cluster_state.session_claim(client_id, self.config) {
            None => self.forget_entries_of_session(client_id),
            // The claim of a clean start has stayed, and other nodes still need its removals.
            Some((owner, _)) if owner == self.config.node => {
                self.forget_own_subscriptions(client_id)
            }
            Some(_) => {}
        }
    }

    /// Removes this node's claim of a client id, and its record of the arrival.
    fn withdraw_claim(&mut self, client_id: &str) {
        let me = self.config.node;
        let claim = self.cluster_state.stored_claim(client_id).filter(|(owner, _)| *owner == me);
        if let Some((_, claim)) = claim {
            let migration = self.cluster_state.migration(me, client_id);
            if claim.discards && !claim.discarded.unanswered(me, migration.as_ref()).is_empty() {
                return; // without the claim, these nodes would keep the earlier session
            }
            self.write_state(&session_key(client_id), None);
        }
        self.remove_arrival(client_id);
    }

    /// Gives a new stamp to a claim or an arrival that this node wrote on a store which it has lost, and that a peer has sent
    /// back. The answers to that entry are lost too; with a new stamp the other nodes answer again.
    fn repeat_entry(&mut self, key: &str) {
        let me = self.config.node;
        let entry = self.cluster_state.entry(key);
        if entry.is_none_or(|entry| entry.stamp.node != me || entry.value.is_none()) {
            return;
        }
        let claim = key
            .strip_prefix(SESSION)
            .and_then(|client_id| self.cluster_state.session_claim(client_id, self.config));
        let expects = claim.as_ref().is_some_and(|(_, claim)| !claim.from.is_empty());
        if expects || key.starts_with(&*migration_key(me, "")) {
            let hlc = self.clocks.new_stamp(self.journal, self.now);
            self.cluster_state.restamp_state(&key.into(), hlc, self.peers, self.journal);
            self.claim_log().changed("renewed", key);
        } else if let Some(entry) =
            entry.filter(|_| claim.is_some() && self.peers.has_copy(self.config))
        {
            // A copy of the lost store may have sent the session before the claim was here. The stamp stays below those of later
            // claims.
            let hlc = Hlc(entry.stamp.hlc.0.saturating_add(1));
            self.cluster_state.restamp_state(&key.into(), hlc, self.peers, self.journal);
            self.claim_log().changed("renewed", key);
        }
    }
}

impl Shard {
    /// Answers `Gone` to an owner whose record of an arrival still lists this node, although no session leaves for that owner here.
    /// `key` has the owner and the client id.
    fn check_arrival(&mut self, key: &str) {
        let Some((owner, client_id)) = key.split_once('/') else { return };
        let Ok(owner) = owner.parse().map(NodeId) else { return };
        let migration = self.cluster_state.migration(owner, client_id).unwrap_or_default();
        if owner == self.config.node || !migration.received_from.contains(&self.config.node) {
            return;
        }
        let session = self.sessions.of_client(client_id);
        let claim = self.cluster_state.session_claim(client_id, &self.config);
        if session.is_some() && claim.is_some_and(|(present, _)| present != owner) {
            return; // that node will get the later claim, and must keep its parked messages until then
        }
        let leaving = session.and_then(|session| self.takeover.migrations.leaving_mut(session));
        if leaving.is_none_or(|leaving| leaving.to != owner) {
            self.outboxes().send_part(owner, client_id, None, PartKind::Gone, None);
        }
    }

    /// Answers owners that expect a session this node does not have. An answer may have been lost with the process, or its
    /// owner was no peer yet.
    pub(crate) fn answer_owners(&mut self) {
        let me = self.config.node;
        let all = self.cluster_state.entries(SESSION);
        let waits = |client_id: &str| {
            let (owner, claim) = self.cluster_state.session_claim(client_id, &self.config)?;
            let migration = self.cluster_state.migration(owner, client_id);
            let is_expected = takeover::expected_from(&claim, migration.as_ref()).contains(&me)
                || claim.discarded.unanswered(owner, migration.as_ref()).contains(&me);
            let is_here = self.sessions.of_client(client_id).is_some();
            (is_expected && !is_here).then(|| (owner, client_id.to_owned()))
        };
        let client_ids = all.filter_map(|(key, _)| key.strip_prefix(SESSION));
        for (owner, client_id) in client_ids.filter_map(waits).collect::<Vec<_>>() {
            self.outboxes().send_part(owner, &client_id, None, PartKind::Absent, None);
        }
    }
}

impl Shard {
    /// The first kept sessions of another node whose client ids begin with `prefix`, with their users.
    pub fn sessions_at(
        &self,
        node: NodeId,
        prefix: &str,
        limit: usize,
    ) -> Vec<(String, Option<String>)> {
        let prefix = session_key(prefix);
        let theirs =
            self.cluster_state.entries(&prefix).filter(|(_, entry)| entry.stamp.node == node);
        let client_ids = theirs.filter_map(|(key, _)| key.strip_prefix(SESSION));
        let with_user = |id: &str| {
            Some((id.to_owned(), self.cluster_state.session_claim(id, &self.config)?.1.user))
        };
        client_ids.filter_map(with_user).take(limit).collect()
    }

    /// Handles a change of the cluster state by a peer. `before`: the node that wrote the entry last.
    pub(crate) fn state_changed(&mut self, key: &str, before: Option<NodeId>) {
        if key.starts_with(SUBSCRIPTION) {
            return self.subscription_changed(key);
        }
        self.departure_changed(key);
        self.takeover.pending.recheck();
        if let Some(client_id) = key.strip_prefix(CONNECTION) {
            self.correct_raised_end(client_id);
            if let Some(session) = self.announcer().connection_changed(client_id, before) {
                self.close_session(session, "the client has connected to another node");
                self.announcer().note_replaced(session);
            }
            return;
        }
        if key.starts_with(SHADOW_READER) {
            return self.shadow_readers().shadow_reader_changed(key);
        }
        if key.starts_with(LOST) {
            if self.cluster_state.get(key).is_some() {
                self.takeover.repeat_requests();
            }
            self.look_for_lost_sessions();
            return self.takeover.review_all(&self.sessions); // the claims of that node may have come first
        }
        self.directory().repeat_entry(key);
        if let Some(key) = key.strip_prefix(MIGRATION) {
            self.takeover.recheck();
            let (_, client_id) = key.split_once('/').unwrap_or_default();
            self.release_moved(client_id);
            self.rebuild_if_lost(client_id);
            return self.check_arrival(key);
        }
        let Some(client_id) = key.strip_prefix(SESSION) else { return };
        self.rebuild_if_lost(client_id);
        if let Some(owner) = self.offers().lost_owner(client_id) {
            self.obey(owner);
        }
        let me = self.config.node;
        let elsewhere =
            self.cluster_state.stored_claim(client_id).filter(|(owner, _)| *owner != me);
        let Some((owner, claim)) = elsewhere else { return self.review(client_id) };
        if self.config.is_local_client(client_id) {
            // The session here never moves, and the owner must not wait for it.
            if claim.from.contains(&me) || claim.discarded.nodes.contains(&me) {
                self.answer_absent(client_id, owner, BTreeSet::new());
            }
            return;
        }
        if claim.discards {
            self.peers.discard_lost_sessions(client_id, owner, &mut self.journal);
        }
        if self.claims().overrule_late_claim(client_id, owner, &claim) {
            return;
        }
        let waited_for = self.cancel_connect(client_id);
        self.directory().remove_arrival(client_id);
        if self.sessions.of_client(client_id).is_some() {
            return self.review(client_id);
        }
        // The owner waits for each node that its claim lists, and may have replaced a claim of this node.
        let is_expected = !claim.discards && (claim.from.contains(&me) || before == Some(me));
        if is_expected || claim.discarded.nodes.contains(&me) {
            self.answer_absent(client_id, owner, waited_for);
        }
    }

    /// Compares a session with the directory, and keeps, claims, migrates or ends it.
    pub(crate) fn review(&mut self, client_id: &str) {
        self.follow_lost_life(client_id);
        let Some(session) = self.sessions.of_client(client_id) else { return };
        // A single node writes no claims. Its first link compares all sessions.
        if self.peers.is_empty() {
            return;
        }
        if self.config.is_local_client(client_id) {
            if self.cluster_state.stored_claim(client_id).is_some_and(|it| it.0 == self.config.node)
            {
                self.directory().forget_from_before_local(client_id);
            }
            self.directory().withdraw_claim(client_id); // claimed before the id became local
            return self.sync_subscriptions(session);
        }
        self.announcer().review_presence(session);
        let slot = &self.sessions[session];
        let user = slot.user.clone();
        let is_durable = slot.durable;
        let is_here = slot.conn.is_some();
        let entry = self.cluster_state.session_claim(client_id, &self.config);
        let entry = entry.as_ref().map(|(owner, claim)| (*owner, claim));
        let action = match takeover::action_for(self.config.node, user.as_deref(), entry) {
            // A new node finds the clean start of a lost node, which is older than the connection here.
            TakeoverAction::End(owner) if is_here && is_durable && !self.peers.contains(owner) => {
                TakeoverAction::Claim
            }
            // The same after the client has left. The session waits until that node is linked or forgotten.
            TakeoverAction::End(owner)
                if !self.peers.was_peer(owner)
                    && self.sessions.may_be_newer(
                        session,
                        &self.cluster_state,
                        &self.clocks,
                        self.now,
                    ) =>
            {
                TakeoverAction::MoveTo(owner)
            }
            action => action,
        };
        if let (TakeoverAction::MoveTo(_) | TakeoverAction::End(_), Some((owner, claim))) =
            (action, entry)
            && self.claims().overrule_late_claim(client_id, owner, claim)
        {
            return;
        }
        if let TakeoverAction::MoveTo(node) | TakeoverAction::End(node) = action {
            let hlc = self.cluster_state.claimed_at(client_id).unwrap_or_default();
            self.announcer().skip_will_before_claim(session, LwwStamp { hlc, node });
        }
        if action == TakeoverAction::Keep && self.takeover.is_leaving(session) {
            self.keep_session(session, false); // a peer has brought back a later claim of a lost store
        }
        match action {
            TakeoverAction::Keep if self.cluster_state.expects_more(client_id, &self.config) => {
                self.arrivals().expect_more(session)
            }
            TakeoverAction::Keep => {}
            // The owner has removed its claim, so the session has ended there.
            TakeoverAction::Claim if self.takeover.is_leaving(session) => self.end_session(session),
            TakeoverAction::Claim if is_durable => {
                // When two nodes meet for the first time, the session belongs to the node that the client is connected to.
                let hlc = if is_here {
                    self.clocks.new_stamp(&mut self.journal, self.now)
                } else {
                    OLDEST_STAMP
                };
                let user = user.as_deref().map(ToOwned::to_owned);
                let seq_below = self.sessions[session].next_seq;
                let tenure = self.sessions.tenure(session);
                let claim = SessionClaim { user, tenure, seq_below, ..SessionClaim::default() };
                self.directory().write_state_at(hlc, &session_key(client_id), Some(encode(&claim)));
            }
            // A new node has served the client before it had the directory.
            TakeoverAction::MoveTo(lost)
                if is_durable
                    && self.peers.is_forgotten(
                        lost,
                        &self.cluster_state,
                        &self.clocks,
                        &self.config,
                        self.now,
                    )
                    && !self.takeover.is_leaving(session) =>
            {
                self.arrivals().request_from(session, vec![lost]);
                self.claims().adopt(session, lost);
            }
            // A rival claim may be on its way, see `turns`.
            TakeoverAction::MoveTo(to)
                if self.peers.contains(to) && self.claims().awaits_other_claims(session, to) =>
            {
                self.await_turn(session, client_id);
            }
            TakeoverAction::MoveTo(to) => self.migrate_out(session, to),
            TakeoverAction::End(owner) => {
                let text = "the client has begun anew at another node";
                self.events.log(
                    LogLevel::Info,
                    format!("client {client_id:?} ends here: {text} ({owner})"),
                );
                // A restored owner may get back a clean start that its backup lacks, while it waits for the end of this move.
                let migration = self.cluster_state.migration(owner, client_id);
                let me = self.config.node;
                if migration.is_some_and(|it| it.received_from.contains(&me))
                    || entry.is_some_and(|(_, claim)| claim.discarded.nodes.contains(&me))
                {
                    self.outboxes().send_part(owner, client_id, None, PartKind::Gone, None);
                }
                self.directory().forget_own_subscriptions(client_id);
                self.close_session(session, text);
                if let Some(session) = self.sessions.of_client(client_id) {
                    self.end_session(session);
                }
            }
            TakeoverAction::Claim | TakeoverAction::OtherUser(_) => {}
        }
        if let Some(session) = self.sessions.of_client(client_id) {
            self.sync_subscriptions(session);
        }
    }

    /// Closes the connection of a session that another node has taken over.
    pub(crate) fn close_session(&mut self, session: SessionId, why: &'static str) {
        if let Some(conn) = self.sessions.get(session).and_then(|slot| slot.conn) {
            self.protection().report_takeover(conn, why);
            self.close(conn, ReasonCode::SessionTakenOver, why);
            self.run_cells();
        }
    }

    /// Compares the next sessions with the directory, and goes on with the search for lost ones.
    pub(crate) fn review_timeout(&mut self) {
        self.continue_rebuilding();
        let Some(from) = self.takeover.pending.review_from else { return };
        let upto = (from + REVIEWED_AT_ONCE).min(self.sessions.end());
        for index in from..upto {
            if let Some(slot) = self.sessions.get(SessionId::at(index)) {
                let client_id = slot.client_id();
                self.review(&client_id);
                self.run_cells();
            }
        }
        self.takeover.pending.review_from = (upto < self.sessions.end()).then_some(upto);
    }

    /// Removes the directory entries of a node that is gone for good, and ends the moves to and from it. Its claims stay for as
    /// long as messages are held for its store.
    pub(crate) fn forget_session_claims(&mut self, node: NodeId) {
        // Their clients still get the held messages. A clone forgets the node whose name it has taken.
        let keeps_sessions = self.peers.holds_for(node) || node == self.config.node;
        let of_node = format!("{MIGRATION}{}/", node.0);
        let local = local_prefix(node);
        // Claims, arrivals and local subscriptions go with the sessions. Connections and readers of shadows end with the node.
        let is_theirs = |key: &str, writer| {
            let is_session = key.starts_with(&*of_node)
                || key.starts_with(&*local)
                || (key.starts_with(SESSION) && writer == node);
            let is_of_node = key.starts_with(CONNECTION) || key.starts_with(SHADOW_READER);
            (is_session && !keeps_sessions) || (is_of_node && writer == node)
        };
        let all = self.cluster_state.entries("").filter(|(_, entry)| entry.value.is_some());
        let theirs = all.filter(|(key, entry)| is_theirs(key, entry.stamp.node));
        let theirs: Vec<Arc<str>> = theirs.map(|(key, _)| Arc::clone(key)).collect();
        for key in theirs {
            self.directory().remove_in_place(&key);
            if let Some(client_id) = key.strip_prefix(SESSION) {
                self.directory().forget_subscriptions(client_id);
            }
        }
        self.keep_sessions_of(node);
        self.expect_nothing_of(node);
        self.takeover.recheck();
        self.takeover.review_all(&self.sessions);
    }
}
