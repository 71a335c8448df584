//! Restores the outboxes at a start. The rows of a tail are read only when its head cannot be trusted.

use std::collections::BTreeMap;

use outpost_model::NodeId;
use outpost_store::{ReadError, Space};

use crate::record::{OutboxHead, WrittenBy};
use crate::shard::cluster::peers::outbox::{Owed, outbox_key};
use crate::shard::cluster::peers::tail::Tail;
use crate::shard::durability::summary::{Summary, Trust, visit_except};
use crate::shard::{LogLevel, Shard};

impl Shard {
    /// After the rows of peers and of lost stores. `before` describes the last start.
    pub(crate) fn recover_outboxes(
        &mut self,
        trust: Trust,
        before: WrittenBy,
    ) -> Result<(), ReadError> {
        let store = self.journal.shared_store();
        let (mut tails, mut skipped) = (BTreeMap::new(), Vec::new());
        for kind in [Summary::Outbox, Summary::Dropped] {
            for (key, head) in kind.read::<OutboxHead>(&*store)? {
                let head = head.filter(|head| head.by.life == before.life);
                let Some((id, head)) = Summary::number(&key, 0).map(NodeId).zip(head) else {
                    self.journal.delete(Space::Queues, key);
                    continue;
                };
                let mut tail = Tail::of(head);
                if trust != Trust::All || self.peers.holds_for(tail.owner()) {
                    self.recount_tail(&mut tail, head.by != before)?;
                }
                skipped.push(tail.keys());
                if matches!(kind, Summary::Dropped) {
                    self.peers.drop_tail(tail, &mut self.journal);
                    continue;
                }
                if trust == Trust::All && !self.peers.holds_for(id) {
                    skipped.push(outbox_key(id, 0)..outbox_key(id, head.first));
                }
                tails.insert(id, tail);
            }
        }
        if skipped.is_empty() {
            // Left by a tail whose head is void.
            store.visit(Space::Queues, &Summary::Topic.key(&[]), &mut |key, _| {
                self.journal.delete(Space::Queues, key.to_vec());
            })?;
        }
        visit_except(&*store, Space::Outbox, Vec::new(), skipped, &mut |key, row| {
            if self.recover_outbox_row(key, row).is_none() {
                let text = "a record of the outbox cannot be read; it is left out";
                self.events.log(LogLevel::Warn, text.to_owned());
            }
        })?;
        self.recover_copies();
        for (id, tail) in tails {
            self.peers.all.entry(id).or_default();
            self.ledger.owed += tail.head.messages;
            if tail.head.has_groups {
                self.peers.watch_stranded(id, self.now);
            }
            self.put_tail(id, tail);
            self.refill_outbox(id);
        }
        Ok(())
    }

    /// Counts the rows of a tail and their bodies, and restores the held messages among them.
    fn recount_tail(&mut self, tail: &mut Tail, is_repaired: bool) -> Result<(), ReadError> {
        let (keys, mut messages, mut bytes) = (tail.keys(), 0, 0);
        let store = self.journal.shared_store();
        store.visit_range(Space::Outbox, &keys.start, Some(&keys.end), &mut |key, row| {
            let Some((id, seq)) = split(key) else { return };
            if key.len() > keys.start.len() {
                self.recover_held_row(id, seq, row);
                return;
            }
            (messages, bytes) = (messages + 1, bytes + u64::from(Owed::of_row(seq, row).bytes));
            self.journal.count_body(self.peers.own_message(seq, &self.config));
        })?;
        let head = &mut tail.head;
        if is_repaired || messages != head.messages {
            // A message that the index lacks would be overtaken by its own topic.
            head.indexed_from = head.last + 1;
        }
        (head.messages, head.bytes) = (messages, bytes);
        Ok(())
    }

    fn recover_outbox_row(&mut self, key: &[u8], row: &[u8]) -> Option<()> {
        let (id, seq) = split(key)?;
        if key.len() > 16 {
            return self.recover_held_row(id, seq, row);
        }
        let owed = Owed { target: None, ..Owed::of_row(seq, row) };
        let (bytes, has_groups) = (owed.bytes, owed.has_target && !owed.is_part);
        let peer = self.peers.all.entry(id).or_default();
        peer.overtaking.insert(owed.topic, seq);
        peer.sent_upto = seq;
        peer.outbox.push_back(owed);
        self.add_outbox_quota(id, 1, bytes.into());
        self.ledger.owed += 1;
        self.journal.count_body(self.peers.own_message(seq, &self.config));
        if has_groups {
            self.peers.watch_stranded(id, self.now);
        }
        Some(())
    }
}

/// The peer and the message number in a key.
fn split(key: &[u8]) -> Option<(NodeId, u64)> {
    let (id, rest) = key.split_first_chunk()?;
    Some((NodeId(u64::from_be_bytes(*id)), u64::from_be_bytes(*rest.first_chunk()?)))
}
