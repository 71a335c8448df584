//! The earlier node's side of a move. It sends `Begin`, the queued deliveries in order, and `End` with the subscriptions. It then
//! forwards new messages until each peer has passed a barrier, sends `Gone`, and deletes the session. The session's row names the
//! new owner, so the move goes on after a restart. See [`crate::shard::cluster::takeover`].

use std::sync::Arc;

use outpost_membership::Migration;
use outpost_membership::move_phase::{MoveEvent, MovePhase};
use outpost_membership::repeats::Given;
use outpost_model::{NodeId, Now};
use outpost_mqtt::session::Session;
use outpost_mqtt::window::{HOT_BYTES_MAX, SendProgress};
use outpost_store::Space;

use crate::channel::Recipient;
use crate::ledger::{DropReason, Exit};
use crate::record::{self, DeliveryRecord, PartKind, SubscriptionRecord};
use crate::session::SessionId;
use crate::shard::base::disk_queue::seq_of;
use crate::shard::cluster::takeover::MIGRATED_AT_ONCE;
use crate::shard::cluster::takeover::given::given_to_send;
use crate::shard::cluster::takeover::migrations::{Arrived, Asked, Leaving, MigrationState};
use crate::shard::cluster::takeover::rest::{Rest, SEQS_RESERVED};
use crate::shard::cluster::takeover::taken::Taken;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::durability::outage::REREAD_MS;
use crate::shard::session::queue::ReadFailure;
use crate::shard::session::restart::read_received;
use crate::shard::session::slot::Deadline;
use crate::shard::{LogLevel, Peers, Scheduler, Sessions, Shard, ShardConfig, Takeover};

impl Takeover {
    /// Whether a session is on its way to another node, or is only forwarding to that node.
    pub(crate) fn is_leaving(&self, session: SessionId) -> bool {
        matches!(self.migrations.all.get(&session), Some(MigrationState::Leaving(_)))
    }

    /// Whether a session has left and the outbox to its new node is full.
    pub(crate) fn is_forwarding_full(&self, session: SessionId, peers: &Peers) -> bool {
        match self.migrations.all.get(&session) {
            Some(MigrationState::Leaving(Leaving { to, phase, .. })) if phase.has_sent_all() => {
                peers.is_peer_full(*to, true)
            }
            _ => false,
        }
    }

    /// Whether an event of a peer may be forwarded to a session that has left. Forwarded events have some extra room, see
    /// `Peers::has_passing_room`.
    pub(crate) fn may_pass_on(
        &self,
        recipient: &Recipient,
        peers: &Peers,
        config: &ShardConfig,
    ) -> bool {
        let Recipient::Session { session, .. } = recipient else { return false };
        match self.migrations.all.get(session) {
            Some(MigrationState::Leaving(Leaving { to, phase, .. })) if phase.has_sent_all() => {
                peers.has_passing_room(*to, config)
            }
            _ => false,
        }
    }

    /// The fields of a session's row about its migration: the new owner, and whether all parts were sent.
    pub(crate) fn leaving_record(&self, session: SessionId) -> (Option<u64>, Option<bool>) {
        match self.migrations.all.get(&session) {
            Some(MigrationState::Leaving(leaving)) => {
                (Some(leaving.to.0), Some(leaving.phase.has_sent_all()))
            }
            _ => (None, None),
        }
    }

    /// Makes each leaving session wait for a peer, which may send messages for that session to this node.
    pub(crate) fn wait_for_peer(&mut self, id: NodeId) {
        for moving in self.migrations.all.values_mut() {
            if let MigrationState::Leaving(leaving) = moving {
                leaving.senders.entry(id).or_insert(None);
            }
        }
    }
}

impl Sessions {
    /// Plans another attempt to read the deliveries of a leaving session.
    fn retry_leaving_later(&mut self, session: SessionId, now: Now) {
        self.wake_at(session, now.mono_ms + REREAD_MS);
    }

    /// The subscriptions of a session, as a part carries them.
    pub(crate) fn subscriptions_to_send(
        &self,
        session: SessionId,
        scheduler: &Scheduler,
    ) -> Vec<(String, SubscriptionRecord)> {
        let all = self[session].subscriptions.iter();
        let one = |(filter, cell): &(Arc<str>, crate::cell::CellId)| {
            let (options, id) = scheduler.subscription_of(*cell)?;
            let options = crate::shard::routing::subscribe::options_byte(options);
            Some((filter.to_string(), SubscriptionRecord { options, id }))
        };
        all.filter_map(one).collect()
    }
}

impl Shard {
    /// Begins to send a session to the node that its client has connected to.
    pub(crate) fn migrate_out(&mut self, session: SessionId, to: NodeId) {
        if !self.peers.contains(to) {
            return; // not a peer yet: its first link starts a comparison of all sessions
        }
        let client_id = self.sessions[session].client_id();
        let claimed_at = self.cluster_state.claimed_at(&client_id);
        let leaving = self.takeover.migrations.leaving_mut(session);
        // The move for this claim has begun already.
        if leaving.is_some_and(|leaving| (leaving.to, leaving.claimed_at) == (to, claimed_at)) {
            return self.takeover.recheck();
        }
        self.events.log(
            LogLevel::Info,
            format!(
                "client {client_id:?} is at node {} now: its session follows",
                self.peers.name(to)
            ),
        );
        self.close_session(session, "the client has connected to another node");
        let Some(session) = self.sessions.of_client(&client_id) else {
            return self.outboxes().send_part(to, &client_id, None, PartKind::Absent, None); // the session ended with the connection
        };
        self.directory().remove_arrival(&client_id);
        // The owner expects the session from this node, so it is no mere copy of another node's.
        if self.cluster_state.is_expected_from(&client_id, self.config.node, &self.config) {
            self.sessions.end_copy(session, &self.peers);
        }
        if !self.prepare_handover(session) {
            self.announcer().forget_will(session);
        }
        self.sessions.cancel_wake(session);
        self.retained.cancel_replays(session);
        self.sessions[session].expires_ms = Deadline::NEVER;
        let sent = self.sessions.sent_mark(session, &self.takeover, &self.scheduler);
        self.sessions[session].set_sent(sent);
        let is_rest =
            self.takeover.migrations.is_rest(session) && self.sessions[session].queued == 0;
        let has_left = self.takeover.has_left(session);
        self.begin_leaving(session, to, false);
        if let Some(leaving) = self.takeover.migrations.leaving_mut(session) {
            leaving.is_rest = is_rest;
            let step = leaving.step;
            if is_rest && has_left {
                self.send_session(session, step); // at once, or new messages would form a second queue here
            }
        }
    }

    /// Enters the state `Leaving`, and plans the first step for the next sync. `all_sent`: only the forwarding is left.
    fn begin_leaving(&mut self, session: SessionId, to: NodeId, all_sent: bool) {
        let senders = self.peers.ids().map(|node| (node, None)).collect();
        let claimed_at = self.cluster_state.claimed_at(&self.sessions[session].client_id);
        let step = self.takeover.migrations.next_step();
        let given = self.takeover.migrations.given(session);
        let catch_up = self.takeover.begin_catch_up(session, &self.sessions);
        let before = self.takeover.migrations.leaving_mut(session);
        let mut upstream = before.map_or_default(|it| std::mem::take(&mut it.upstream));
        upstream.extend(self.takeover.parkings.earlier_nodes(session));
        let leaving = Leaving {
            to,
            claimed_at,
            stay: self.takeover.migrations.stay(session).unwrap_or(step),
            step,
            laps: 0,
            from_key: Vec::new(),
            phase: if all_sent { MovePhase::Forwarding } else { MovePhase::Claimed },
            is_urgent: false,
            is_rest: false,
            upstream,
            senders,
            given,
            catch_up,
            reported: None,
        };
        self.protocol_log().moved(leaving.phase.name(), session, Some(to));
        self.takeover.migrations.all.insert(session, MigrationState::Leaving(leaving));
        self.takeover.close_receipts(session);
        self.takeover.forget_requests(session);
        self.session_rows().write_session(session, None);
        self.journal.hold_for_reading(AfterSync::Leave { session, step });
    }

    /// Takes a leaving session to its next phase. Does nothing for a session that does not leave.
    fn advance_move(&mut self, session: SessionId, event: MoveEvent) {
        let Some(leaving) = self.takeover.migrations.leaving_mut(session) else { return };
        let before = leaving.phase;
        leaving.phase.handle(event);
        let Leaving { phase, to, .. } = *leaving;
        if phase != before {
            self.protocol_log().moved(phase.name(), session, Some(to));
        }
    }

    /// Tries again to read the deliveries of a leaving session.
    pub(crate) fn retry_leaving(&mut self, session: SessionId) {
        self.advance_move(session, MoveEvent::Retry);
        if let Some(leaving) = self.takeover.migrations.leaving_mut(session) {
            self.journal.hold_for_reading(AfterSync::Leave { session, step: leaving.step });
        }
    }

    /// Continues the move of a session whose row says that it leaves, at start.
    pub(crate) fn recover_leaving(&mut self, session: SessionId, to: NodeId, all_sent: bool) {
        self.sessions[session].expires_ms = Deadline::NEVER;
        self.sessions.cancel_wake(session);
        // Under a new name, this node sends `Begin` and `End` again, because the owner has got them only under the old name.
        self.begin_leaving(session, to, all_sent && !self.peers.has_new_name(&self.config));
    }

    /// Restarts migrations whose new owners may have lost parts, because a store was restored here or there.
    pub(crate) fn restart_leaving(&mut self, is_affected: impl Fn(NodeId) -> bool) {
        let leaving = self.takeover.migrations.all.iter().filter_map(|(session, it)| match it {
            MigrationState::Leaving(leaving) => Some((*session, leaving.to)),
            _ => None,
        });
        for (session, to) in leaving.filter(|(_, to)| is_affected(*to)).collect::<Vec<_>>() {
            self.begin_leaving(session, to, false);
        }
    }

    /// Does one step of a move, once the rows of the session can be read: sends `Begin`, some deliveries, or `End` after the last
    /// one.
    pub(crate) fn send_session(&mut self, session: SessionId, step: u64) {
        let Some(leaving) =
            self.takeover.migrations.leaving_mut(session).filter(|leaving| leaving.step == step)
        else {
            return; // the session stays, or goes to another node
        };
        if leaving.phase.has_sent_all() {
            return self.takeover.recheck();
        }
        let to = leaving.to;
        let has_begun = leaving.phase != MovePhase::Claimed;
        let from_key = leaving.from_key.clone();
        // Only deliveries are paced (`pacing`), so `Begin` and `End` do not wait for room.
        if has_begun
            && self.sessions[session].queued > 0
            && !self.takeover.has_room_to_move(
                session,
                to,
                &self.peers,
                &self.sessions,
                &self.config,
            )
        {
            return self.advance_move(session, MoveEvent::NoRoom);
        }
        // The queue leaves in order. Rows that the sort has changed can be read after their sync.
        if !has_begun
            && self.takeover.sort_rows(
                session,
                &mut self.sessions,
                &self.scheduler,
                &mut self.journal,
            )
        {
            return self.journal.hold_for_reading(AfterSync::Leave { session, step });
        }
        let slot = &self.sessions[session];
        let client_id = slot.client_id();
        let user = slot.user.clone();
        let number = slot.number;
        let prefix = number.to_be_bytes();
        let rows = read_received(number, &self.journal).and_then(|received| {
            let scan =
                |from| self.journal.store().scan(Space::Queues, &prefix, from, MIGRATED_AT_ONCE);
            let rows = scan(&from_key)?;
            // A delivery from another node may have been inserted before that key.
            Ok((received, if rows.is_empty() && !from_key.is_empty() { scan(&[])? } else { rows }))
        });
        let (received, rows) = match rows {
            Ok(found) => found,
            Err(error) => {
                self.sessions.retry_leaving_later(session, self.now);
                return self.events.log(
                    LogLevel::Warn,
                    format!(
                        "the session of client {client_id:?} stays until the disk answers: {error}"
                    ),
                );
            }
        };
        if !has_begun {
            let will = self.take_will_to_move(session);
            let slot = &self.sessions[session];
            let is_from_backup = self.sessions.is_from_backup(session, &self.peers)
                && !self.sessions.is_copied(session, &self.peers);
            let connected_ms = self.takeover.last_connects.get(session);
            let begin = PartKind::Begin {
                will,
                is_from_backup: is_from_backup.then_some(true),
                is_rest: self.takeover.migrations.is_rest(session).then_some(true),
                connected_ago_ms: connected_ms.map(|ms| self.now.wall_ms.saturating_sub(ms)),
                expiry_s: slot.expiry_s,
                next_seq: slot.next_seq,
                received: received.iter().map(|it| it.id.get()).collect(),
                checksums: Some(received.iter().map(|it| it.checksum).collect()),
                rights: slot.rights_record(),
                absence: self.takeover.absence_to_send(session),
            };
            self.outboxes().send_part(to, &client_id, user.as_deref(), begin, None);
            self.advance_move(session, MoveEvent::FirstPartSent);
        }
        if rows.is_empty() {
            if self.journal.is_synced(self.sessions[session].rows_mark) {
                return self.send_subscriptions(session, to);
            }
            // Some deliveries came meanwhile and are not synced yet.
            return self.journal.hold_for_reading(AfterSync::Leave { session, step });
        }
        let queued_bytes = self.sessions[session].queued_bytes;
        let mut is_lap = rows.len() < MIGRATED_AT_ONCE && queued_bytes <= HOT_BYTES_MAX as u64;
        let is_long = rows.len() == MIGRATED_AT_ONCE;
        if let Some(leaving) = self.takeover.migrations.leaving_mut(session) {
            leaving.from_key = if is_long { rows[0].0.to_vec() } else { Vec::new() };
        }
        for (key, row) in rows {
            // One step reads a bounded number of bytes.
            if self.sessions[session].queued_bytes + (HOT_BYTES_MAX as u64) < queued_bytes {
                break;
            }
            if key.get(8) != Some(&0) {
                self.journal.delete(Space::Queues, key); // a received packet id, which the first part contains
            } else if !self.takeover.has_room_to_move(
                session,
                to,
                &self.peers,
                &self.sessions,
                &self.config,
            ) {
                is_lap = false;
                break;
            } else if !self.send_delivery(session, to, &key, &row) {
                return self.sessions.retry_leaving_later(session, self.now); // the disk does not answer
            }
        }
        if let Some(leaving) = self.takeover.migrations.leaving_mut(session) {
            leaving.laps = leaving.laps.saturating_add(is_lap.into());
        }
        self.journal.hold_for_reading(AfterSync::Leave { session, step });
    }

    /// Sends one delivery to the new owner. False when the message cannot be read now.
    fn send_delivery(&mut self, session: SessionId, to: NodeId, key: &[u8], row: &[u8]) -> bool {
        self.sessions.overtaking.forget(session, &mut self.journal);
        let Some(seq) = seq_of(key) else {
            self.journal.delete(Space::Queues, key.to_vec()); // no delivery has such a key
            return true;
        };
        let (delivery, progress) = match self.queue_rows().read_delivery(seq, row) {
            Ok(found) => found,
            Err(ReadFailure::Later) => return false,
            Err(ReadFailure::Damaged(message, cost_bytes)) => {
                let exit = Exit::Dropped(DropReason::Damaged);
                self.forget_delivery(session, seq, message, cost_bytes, exit);
                return true;
            }
        };
        let slot = &mut self.sessions[session];
        let mut sent = slot.sent();
        let progress = sent.progress(&delivery, progress, self.now.wall_ms);
        slot.set_sent(sent);
        if progress == SendProgress::Unsure {
            self.session_rows().write_session(session, None); // or a start would leave as many further deliveries in doubt
        }
        let slot = &self.sessions[session];
        let record = record::decode::<DeliveryRecord>("delivery", row).expect("just read");
        let mut record = record.at(progress);
        if let Some(origin) = record.origin.take() {
            (record.node, record.seq) = origin;
            record.is_original = Some(true);
        }
        let client_id = slot.client_id();
        let user = slot.user.clone();
        let message = &delivery.message;
        // The copy has taken the name of the node that had accepted this message.
        let is_inherited = self.sessions.is_copied(session, &self.peers)
            && message.id.node == self.config.node
            && !self.peers.issued_message(message.id.seq, &self.message_ids);
        record.is_inherited = is_inherited.then_some(true);
        self.takeover.take_receipt_back(session, &record, &message.topic, &mut self.journal);
        let kind = PartKind::Delivery { seq, record };
        self.outboxes().send_part(to, &client_id, user.as_deref(), kind, Some(message));
        self.takeover.count_moved(to, message.cost_bytes() as u64, &self.message_ids);
        self.forget_delivery(session, seq, message.id, message.cost_bytes() as u64, Exit::Moved);
        true
    }

    /// Sends `End`, which has the subscriptions. It follows all queued deliveries, so that no newer message comes before an older
    /// one.
    fn send_subscriptions(&mut self, session: SessionId, to: NodeId) {
        let slot = &self.sessions[session];
        let client_id = slot.client_id();
        let user = slot.user.clone();
        let cell = slot.cell;
        let before = self.takeover.migrations.given(session);
        let Some(leaving) = self.takeover.migrations.leaving_mut(session) else { return };
        let is_linked = |node: &&NodeId| self.peers.state_confirmed_by(**node).is_some();
        let upstream = Some(leaving.upstream.iter().filter(is_linked).map(|node| node.0).collect());
        let (given, ahead) =
            if leaving.is_rest { (None, None) } else { given_to_send(before, slot, &self.peers) };
        let mut subscriptions = self.sessions.subscriptions_to_send(session, &self.scheduler);
        let lost = fit_into_frame(&mut subscriptions);
        if lost > 0 {
            self.ledger.refused_subscriptions += lost as u64;
            let text = format!(
                "client {client_id:?} moves without {lost} subscriptions (MOVED_FILTER_BYTES_MAX)"
            );
            self.events.log(LogLevel::Warn, text);
        }
        let end = PartKind::End {
            subscriptions,
            given,
            ahead,
            notified: self.takeover.take_notified(session, &self.sessions),
            runs: self.takeover.receipts_to_send(session),
            reports: Some(true),
            upstream,
            entries: Some(self.cluster_state.subscriptions_to_move(&client_id, &self.config)),
        };
        self.outboxes().send_part(to, &client_id, user.as_deref(), end, None);
        self.advance_move(session, MoveEvent::LastPartSent);
        if let Some(body) = self.scheduler.session_mut(cell) {
            *body = Session::default(); // its deliveries were sent
            self.sessions[session].set_loading(None);
        }
        self.session_rows().write_session(session, None);
        self.end_parking(session);
    }

    /// Goes on with a leaving session after an acknowledgement, a barrier or a change of the directory. Ends the session when no
    /// node can send a message to this node alone.
    pub(crate) fn continue_leaving(&mut self, session: SessionId, barriers: &mut Asked) {
        if self.takeover.may_resume(session, &self.peers, &self.sessions, &self.config) {
            self.retry_leaving(session);
        }
        let Some(slot) = self.sessions.get(session) else { return };
        let client_id = slot.client_id();
        let Some(leaving) = self
            .takeover
            .migrations
            .leaving_mut(session)
            .filter(|leaving| leaving.phase.has_sent_all())
        else {
            return;
        };
        let to = leaving.to;
        let has_arrived = leaving.phase == MovePhase::Confirmed;
        let me = self.config.node;
        let has_all = |migration: &Migration| migration.received_from.contains(&me);
        let migration = self.cluster_state.migration(to, &client_id);
        if has_arrived && migration.as_ref().is_some_and(|migration| !has_all(migration)) {
            // The owner was restored, and a peer has given it back an arrival that does not list this node. The move starts
            // again.
            return self.begin_leaving(session, to, false);
        }
        let Some(migration) = migration.filter(has_all) else { return };
        self.advance_move(session, MoveEvent::OwnerHasAll);
        let Some(leaving) = self.takeover.migrations.leaving_mut(session) else { return };
        let mut senders = std::mem::take(&mut leaving.senders);
        // A node that knows the new place may still have older messages for this node. Its barrier comes behind them.
        for (node, asked) in &mut senders {
            if asked.is_none() && migration.known_by.contains(node) {
                *asked = Some(self.peers.send_barrier_once(*node, barriers, &mut self.events));
            }
        }
        let awaits_shadows = self.takeover.awaits_shadows(
            session,
            senders.get(&to).copied().flatten(),
            &self.peers,
            &mut self.sessions,
            &mut self.events,
            self.now,
        );
        // A node is done when it is forgotten or has passed its barrier. The owner also stays while its shadows are awaited.
        senders.retain(|node, asked| match (self.peers.get(*node), asked) {
            (None, _) => false,
            (Some(peer), Some(number)) => {
                !peer.has_passed(*number) || (awaits_shadows && *node == to)
            }
            (Some(_), None) => true,
        });
        let is_over = senders.is_empty();
        if let Some(leaving) = self.takeover.migrations.leaving_mut(session) {
            leaving.upstream.retain(|node| senders.contains_key(node));
            leaving.senders = senders;
        }
        if is_over {
            let user = self.sessions[session].user.clone();
            self.outboxes().send_part(to, &client_id, user.as_deref(), PartKind::Gone, None);
            self.takeover.migrations.left_total += 1;
            self.protocol_log().moved("left", session, Some(to));
            self.end_session(session);
        } else {
            self.report_senders(session);
        }
    }

    /// Keeps the sessions that were migrating to a node which is gone for good.
    pub(crate) fn keep_sessions_of(&mut self, node: NodeId) {
        let all = self.takeover.migrations.all.iter();
        let theirs = all
            .filter(|(_, m)| matches!(m, MigrationState::Leaving(leaving) if leaving.to == node));
        let theirs: Vec<SessionId> = theirs.map(|(session, _)| *session).collect();
        for session in theirs {
            self.keep_session(session, false);
            // The parts that were sent are held now, and the session requests them back.
            if self.peers.holds_for(node) {
                self.arrivals().keep_receipts(session, [node], [node]);
                self.claims().adopt(session, node);
                self.review(&self.sessions[session].client_id());
            }
        }
    }

    /// Makes a session stay here: puts it into the state `Arrived`, which ends a move away from this node, and has its deliveries
    /// read from the disk. `is_returning`: its deliveries at other nodes come back as well.
    pub(crate) fn keep_session(&mut self, session: SessionId, is_returning: bool) {
        self.takeover.forget_notified(session, &self.sessions);
        let phase = self.takeover.migrations.leaving_mut(session).map(|leaving| leaving.phase);
        let has_gone = self.takeover.migrations.is_rest(session);
        // `Begin` has taken the packet ids of open QoS 2 publishes along.
        let lacks_ids =
            is_returning && (has_gone || phase.is_some_and(|it| it != MovePhase::Claimed));
        let slot = &mut self.sessions[session];
        let is_empty = is_returning && has_gone && slot.queued == 0;
        // The returning deliveries keep their numbers, so new ones get numbers far above.
        if is_empty {
            slot.next_seq += SEQS_RESERVED;
        }
        let back = is_empty.then(|| (slot.next_seq, Taken::default()));
        slot.expires_ms = Deadline::at(self.now.mono_ms + u64::from(slot.expiry_s) * 1000);
        let step = self.takeover.migrations.next_step();
        let rest = is_empty.then_some(Rest::Own);
        let given = if has_gone && !is_empty {
            Given::new()
        } else {
            self.takeover.migrations.given(session)
        };
        let arrived = Arrived {
            stay: step,
            step: Some(step),
            back,
            lacks_ids,
            rest,
            given,
            ..Arrived::default()
        };
        self.takeover.migrations.all.insert(session, MigrationState::Arrived(arrived));
        self.protocol_log().moved("kept", session, None);
        self.takeover.begin_parking(
            session,
            &self.peers,
            &self.cluster_state,
            &self.sessions,
            &self.config,
        );
        self.takeover.write_absence(session, &self.sessions, &mut self.journal);
        let left_ms = self.now.wall_ms;
        self.session_rows().write_session(session, Some(left_ms));
        self.sessions.arm_session(session);
        self.journal.hold_for_reading(AfterSync::Arrive { session, step });
    }

    /// Prepares a session that is about to migrate. After a handover the client is still away, so the session keeps
    /// the rest of its expiry interval, and its delayed will is not canceled. Returns whether the will moves along.
    pub(crate) fn prepare_handover(&mut self, session: SessionId) -> bool {
        let slot = &self.sessions[session];
        if !self.cluster_state.is_handed_over(&slot.client_id) {
            return false;
        }
        if let Some(expires_ms) = slot.expires_ms.get() {
            let left_s = expires_ms.saturating_sub(self.now.mono_ms).div_ceil(1_000);
            self.session_rows()
                .set_expiry(session, u32::try_from(left_s).unwrap_or(u32::MAX).max(1));
        }
        true
    }
}

/// Bytes of the subscriptions that move with a session. Lower: large sessions lose some; higher: they do not fit a frame,
/// which stops the link. `outpost_mqtt_subscriptions_refused_total`
const MOVED_FILTER_BYTES_MAX: usize = 3 << 20;

/// Encoded bytes of a subscription beside its filter.
const SUBSCRIPTION_BYTES: usize = 16;

/// Removes the subscriptions beyond [`MOVED_FILTER_BYTES_MAX`], and returns their number.
pub(super) fn fit_into_frame(subscriptions: &mut Vec<(String, SubscriptionRecord)>) -> usize {
    let before = subscriptions.len();
    let mut bytes = 0;
    subscriptions.retain(|(filter, _)| {
        bytes += filter.len() + SUBSCRIPTION_BYTES;
        bytes <= MOVED_FILTER_BYTES_MAX
    });
    before - subscriptions.len()
}
