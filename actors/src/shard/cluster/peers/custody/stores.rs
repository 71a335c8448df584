//! The beginning and the end of a former store: a node is forgotten or comes with an empty store, the store returns, or the
//! time is over.

use bytes::Bytes;
use outpost_membership::interest::PeerInterest;
use outpost_membership::{Hello, Interest, PeerFrame};
use outpost_model::{Hlc, LwwPeer, NodeId, Now};
use outpost_store::Space;
use outpost_telemetry::Step;

use crate::ledger::DropReason;
use crate::record::{self, FormerRecord, PeerRecord};
use crate::shard::cluster::peers::custody::held::{FormerStore, HELD_LIMIT, Held};
use crate::shard::cluster::peers::custody::{Loss, lost_key};
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{Events, LogLevel, Peers, Shard, ShardJournal};

/// Time that messages are held for a lost store. Shorter: clients and volumes that return later miss them; longer: a node that
/// is gone for good takes disk space for longer. `outpost_messages_dropped_total{reason="drained"}`
pub const HELD_MS_MAX: u64 = 24 * 3_600_000;

/// Lost stores of one node that are recognized when they return: the first, and the latest ones. Fewer: a store in between
/// does not get the held messages; more: each link begins with more frames.
pub const FORMER_IDS_MAX: usize = 8;

/// Shortest time that messages are held after a start, as the clock may be ahead at boot.
const AFTER_START_MS: u64 = 300_000;

/// The byte after the node id in the keys of `Space::Peers`. A filter or a client id follows, except for the record.
pub(super) const RECORD: u8 = 8;
pub(super) const FILTER: u8 = 9;
pub(super) const CLIENT: u8 = 10;
pub(super) const HEIR: u8 = 11;

pub(super) fn row_key(node: NodeId, kind: u8, name: &str) -> Vec<u8> {
    [&node.0.to_be_bytes()[..], &[kind], name.as_bytes()].concat()
}

fn durable(pattern: String) -> Interest {
    Interest { pattern, durable: true, live: false }
}

impl Peers {
    pub(super) fn former_mut(&mut self, id: NodeId, now: Now) -> &mut FormerStore {
        let until_ms = now.mono_ms + HELD_MS_MAX;
        self.wake_custody(0, now);
        self.custody.former.entry(id).or_insert_with(|| {
            // A salvaged store has held messages without their record.
            let record = FormerRecord { name: id.to_string(), ..FormerRecord::default() };
            FormerStore { record, until_ms, ..FormerStore::default() }
        })
    }

    pub(super) fn add_former_filter(
        &mut self,
        id: NodeId,
        filter: &str,
        journal: &mut ShardJournal,
        events: &mut Events,
        now: Now,
    ) {
        let frame = PeerFrame::InterestAdd(vec![durable(filter.to_owned())]);
        if self.former_mut(id, now).interest.apply(&frame).is_err() {
            journal.delete(Space::Peers, row_key(id, FILTER, filter));
            events.log_limit("PEER_FILTERS_MAX", None, "further filters of a lost store end", now);
        }
    }

    /// The lost stores of a peer, for the beginning of a link.
    pub(crate) fn former_frames(&self, id: NodeId) -> Vec<PeerFrame> {
        let stores = self.custody.former.get(&id).into_iter().flat_map(|it| &it.record.stores);
        let frame = |record: &PeerRecord| PeerFrame::FormerStore {
            store_id: record.store_id,
            events_seen: record.events_seen,
        };
        stores.map(frame).collect()
    }
}

impl Shard {
    /// The hello of a peer names another store than the last one. Returns the record of that store, if it was lost and is
    /// back.
    pub(crate) fn follow_store(&mut self, id: NodeId, hello: &Hello) -> Option<PeerRecord> {
        let peer = self.peers.get(id)?;
        let is_it = |store_id: u64| {
            store_id == hello.store_id || peer.earlier.iter().any(|one| one.store_id == store_id)
        };
        let former = self.peers.custody.former.get(&id);
        let stores = former.map_or(&[][..], |former| &former.record.stores);
        if let Some(index) = stores.iter().position(|record| is_it(record.store_id)) {
            let record = stores[index].clone();
            self.return_to_outbox(id, &record, index == 0);
            return Some(record);
        }
        // A backup knows this node, and has the sessions that the outbox is for.
        let known = peer.record.store_id;
        let is_replaced = known != 0 && !is_it(known) && hello.your_store_id == 0;
        if is_replaced {
            self.take_back_entries(id);
            self.hold_outbox(id, Loss::Replaced);
            let text = format!(
                "peer {} has an empty store now; {} messages for its earlier store are held for {} hours, for that store and \
                 for clients that subscribe again",
                self.peers.peer_name(id),
                self.peers.held_for(id),
                HELD_MS_MAX / 3_600_000
            );
            self.events.log(LogLevel::Warn, text);
        } else if self.peers.loss_of(id, &self.cluster_state, &self.clocks, self.now)
            == Some(Loss::Forgotten)
            && former.is_some()
        {
            self.mark_lost(id, Loss::Replaced);
        }
        None
    }

    /// Moves the outbox and the filters of a peer to its former store. Messages beyond the limit of held ones stay in the outbox.
    pub(crate) fn hold_outbox(&mut self, id: NodeId, loss: Loss) {
        let rows = self.config.held_messages_max.try_into().unwrap_or(usize::MAX);
        self.load_tail(id, rows..=rows);
        if self.peers.get(id).is_some_and(Peer::has_tail) {
            let effect = match loss {
                Loss::Replaced => "the later messages for a lost store go to the node's new store",
                Loss::Forgotten => "the later messages for a forgotten node are dropped",
            };
            self.events.log_limit(HELD_LIMIT, None, effect, self.now);
        }
        let Some(peer) = self.peers.get(id) else { return };
        let filters = peer.interest.all().into_iter().filter(|interest| interest.durable);
        let filters: Vec<String> = filters.map(|interest| interest.pattern).collect();
        let first = peer.outbox.iter().map(|owed| owed.seq).min();
        let first = first.unwrap_or_else(|| self.message_ids.next(&mut self.journal).seq);
        self.peers.former_mut(id, self.now).served = PeerInterest::default();
        let after = first.saturating_sub(1);
        if !self.peers.former_mut(id, self.now).record.stores.is_empty() {
            self.peers.former_mut(id, self.now).record.after = Some(after);
        }
        self.peers.reopen_heirs(id, after, &mut self.journal);
        self.takeover.repeat_requests();
        for filter in filters {
            self.journal.put(Space::Peers, row_key(id, FILTER, &filter), Bytes::new());
            self.peers.add_former_filter(
                id,
                &filter,
                &mut self.journal,
                &mut self.events,
                self.now,
            );
        }
        // A moving session goes on to the node's present store. The former store gets copies of the parts.
        let is_copied = |owed: &Owed| owed.is_part && loss == Loss::Replaced;
        let outbox = self.peers.get(id).into_iter().flat_map(|peer| &peer.outbox);
        let copies: Vec<Owed> = outbox.filter(|owed| is_copied(owed)).cloned().collect();
        for owed in copies {
            self.ledger.owed += 1;
            self.journal.share_body(self.peers.own_message(owed.seq, &self.config));
            self.hold_owed(id, &owed, true);
        }
        for owed in self.take_owed(id, |owed| !is_copied(owed)) {
            self.hold_owed(id, &owed, false);
        }
        self.span_queue_ended(Step::Forward(id), 0, DropReason::Drained);
        self.peers.custody.stranded.remove(&id);
        let (name, now) = (self.peers.peer_name(id), self.now);
        let record = self.peers.get(id).map(Peer::full_record).filter(|it| it.store_id != 0);
        let former = self.peers.former_mut(id, self.now);
        former.record.stores.extend(record);
        if former.record.stores.len() > FORMER_IDS_MAX {
            former.record.stores.remove(1);
        }
        (former.record.name, former.record.since_ms) = (name, now.wall_ms);
        former.until_ms = now.mono_ms + HELD_MS_MAX;
        self.mark_lost(id, loss);
        self.trim_held(id);
    }

    pub(super) fn hold_owed(&mut self, id: NodeId, owed: &Owed, is_copy: bool) {
        let target = self.peers.target_of_owed(id, owed, &self.journal, &self.config);
        let is_damaged = owed.has_target && target.is_none();
        let (bytes, topic_id, mark) = (owed.bytes, owed.topic, self.journal.mark());
        let held = Held { bytes, topic_id, topic: None, target, mark };
        // Other parts than deliveries have no message, and their session stays here.
        let is_void = held.is_part() && !is_copy && held.delivery().is_none();
        if is_damaged && !is_copy {
            self.ledger.drop(DropReason::Damaged, 1);
        } else if is_damaged || is_void {
            self.ledger.delivered += 1;
        } else {
            return self.hold(id, owed.seq, held, is_copy);
        }
        self.journal.release_body(self.peers.own_message(owed.seq, &self.config));
    }

    /// Writes the clients and the record of a former store, and the mark for the other nodes.
    fn mark_lost(&mut self, id: NodeId, loss: Loss) {
        let latest = self.peers.former_mut(id, self.now).record.after.unwrap_or(0);
        for client_id in
            self.cluster_state.clients_with_sessions_at(id, loss == Loss::Replaced, &self.config)
        {
            let key = row_key(id, CLIENT, &client_id);
            let after =
                *self.peers.former_mut(id, self.now).clients.entry(client_id).or_insert(latest);
            self.journal.put(Space::Peers, key, after.to_be_bytes().to_vec().into());
        }
        let record = &mut self.peers.former_mut(id, self.now).record;
        record.is_forgotten = loss == Loss::Forgotten;
        let row = record::encode(&*record);
        self.journal.put(Space::Peers, row_key(id, RECORD, ""), row);
        self.write_state(&lost_key(id), Some(vec![loss as u8].into()));
        self.router.receivers_changed();
        self.peers.wake_custody(0, self.now);
    }

    /// A lost store is back. It gets the held messages, and those for the store that stood in for it.
    fn return_to_outbox(&mut self, id: NodeId, record: &PeerRecord, is_first: bool) {
        let Some(former) = self.peers.custody.former.get(&id) else { return };
        let (seqs, filters): (Vec<u64>, _) =
            (former.held.keys().copied().collect(), former.interest.all());
        let mut returned = Vec::with_capacity(seqs.len());
        for seq in seqs {
            if !is_first && record.acked.is_some_and(|acked| seq <= acked) {
                // The message is for a still earlier store, and this one would take it for a repeat.
                self.end_held(id, seq, Some(DropReason::Drained));
            } else if let Some((held, is_taken)) =
                self.peers.remove_held(id, seq, &mut self.journal)
            {
                self.ledger.owed += u64::from(is_taken);
                returned.push(Owed::on_disk(seq, held.bytes, held.topic_id, held.target));
            }
        }
        let text = format!(
            "peer {} has its store back, and gets the {} messages that were held for it",
            self.peers.peer_name(id),
            returned.len()
        );
        self.events.log(LogLevel::Info, text);
        self.put_back_owed(id, returned);
        self.remove_former(id);
        self.write_state(&lost_key(id), None);
        self.peers.remove_topic_cursors(&mut self.journal, id, u64::MAX);
        if let Some(peer) = self.peers.get_mut(id) {
            peer.record = record.clone();
            peer.retained.progress = LwwPeer::from_disk(0, Hlc(record.retained_own.unwrap_or(0)));
            peer.state.progress = LwwPeer::from_disk(0, Hlc(record.state_own.unwrap_or(0)));
        }
        // The filters count until the peer has sent its list. Above the limit of filters the list alone counts.
        if !filters.is_empty() {
            _ = self.peers.apply_interest(
                id,
                &PeerFrame::InterestAdd(filters),
                &mut self.router,
                &mut self.connections,
                &mut self.journal,
            );
        }
    }

    /// Drops the held messages of all stores now.
    pub(crate) fn end_former_stores(&mut self) {
        for id in self.peers.custody.former.keys().copied().collect::<Vec<_>>() {
            self.peers.former_mut(id, self.now).until_ms = 0;
            self.expire_former(id);
        }
    }

    /// Drops the held messages of a store whose time is over.
    pub(super) fn expire_former(&mut self, id: NodeId) {
        let Some(former) = self.peers.custody.former.get(&id) else { return };
        if self.now.mono_ms < former.until_ms {
            let until_ms = former.until_ms;
            return self.peers.custody.wake_at(until_ms);
        }
        if former.waiting() > 0 {
            let text = format!(
                "{} messages for the lost store of node {} are dropped, as no client has subscribed to them again (HELD_MS_MAX){}",
                former.waiting(),
                former.record.name,
                examples(former)
            );
            self.events.log(LogLevel::Warn, text);
        }
        let seqs: Vec<u64> = self.peers.former_mut(id, self.now).held.keys().copied().collect();
        for seq in seqs {
            self.end_held(id, seq, Some(DropReason::Drained));
        }
        self.remove_former(id);
        // The last node to hold messages has written the mark last.
        let writer = self.cluster_state.entry(&lost_key(id)).map(|entry| entry.stamp.node);
        if writer.is_some_and(|node| node == self.config.node || !self.peers.contains(node)) {
            self.write_state(&lost_key(id), None);
        }
        if !self.peers.contains(id) {
            self.forget_session_claims(id);
        }
    }

    fn remove_former(&mut self, id: NodeId) {
        let Some(former) = self.peers.custody.former.remove(&id) else { return };
        let filters = former.interest.all().into_iter().map(|it| row_key(id, FILTER, &it.pattern));
        let clients = former.clients.keys().map(|client_id| row_key(id, CLIENT, client_id));
        for key in filters.chain(clients).chain([row_key(id, RECORD, "")]) {
            self.journal.delete(Space::Peers, key);
        }
        self.end_heirs(id);
        self.router.receivers_changed();
    }

    /// At start: a row of `Space::Peers` that belongs to a former store.
    pub(crate) fn recover_custody_row(&mut self, id: NodeId, key: &[u8], row: &[u8]) -> Option<()> {
        let name = String::from_utf8(key.get(9..)?.to_vec()).ok()?;
        match *key.get(8)? {
            RECORD => {
                let record: FormerRecord = record::decode("former store", row).ok()?;
                let age_ms =
                    self.now.wall_ms.saturating_sub(self.clocks.correct_age(record.since_ms));
                let until_ms =
                    self.now.mono_ms + HELD_MS_MAX.saturating_sub(age_ms).max(AFTER_START_MS);
                let former = self.peers.former_mut(id, self.now);
                (former.record, former.until_ms) = (record, until_ms);
            }
            FILTER => self.peers.add_former_filter(
                id,
                &name,
                &mut self.journal,
                &mut self.events,
                self.now,
            ),
            CLIENT => {
                let after = row.try_into().map_or(0, u64::from_be_bytes); // empty in earlier releases
                self.peers.former_mut(id, self.now).clients.insert(name, after);
            }
            HEIR => self.peers.recover_heir(id, name, row, self.now)?,
            _ => return None,
        }
        Some(())
    }
}

/// The oldest topic that no receiver has taken, and a client that has not come back.
fn examples(former: &FormerStore) -> String {
    let mut waiting = former.held.iter().filter(|(seq, _)| !former.taken.contains(seq));
    let topic = waiting.find_map(|(_, held)| held.topic.as_deref());
    let example = |what: &str, name: Option<&str>| {
        name.map_or_else(String::new, |name| {
            format!("; the first {what} is {:?}", name.chars().take(200).collect::<String>())
        })
    };
    example("topic", topic)
        + &example("missing client", former.clients.keys().next().map(|id| &**id))
}
