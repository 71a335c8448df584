//! The messages of one topic in the outbox of an absent peer, for a sender that delivers them by another way.

use std::sync::Arc;

use outpost_membership::TopicId;
use outpost_model::{Message, NodeId};
use outpost_store::ReadError;

use crate::ledger::DropReason;
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::{Outboxes, ShardJournal};

/// Rows of the index that are read at once.
const INDEX_ROWS: usize = 256;

impl Peer {
    /// The messages of a topic with numbers up to `last`.
    fn owed_on(
        &self,
        topic: TopicId,
        last: u64,
        journal: &ShardJournal,
    ) -> Result<Vec<Owed>, ReadError> {
        let window = self.outbox.iter().take_while(|owed| owed.seq <= last);
        let mut found: Vec<Owed> = window.filter(|it| it.topic == topic).cloned().collect();
        let Some(tail) = self.tail.as_ref().filter(|tail| tail.is_indexed()) else {
            return Ok(found);
        };
        let mut after = 0;
        while after < last {
            let seqs = tail.of_topic(topic, after, INDEX_ROWS, journal)?;
            after = seqs.last().copied().unwrap_or(last);
            for seq in seqs.into_iter().take_while(|seq| *seq <= last) {
                found.extend(tail.get(seq, journal)?);
            }
        }
        Ok(found)
    }
}

impl Outboxes<'_> {
    /// The messages of a topic, in order. Damaged ones are dropped.
    pub(crate) fn owed_on(
        &mut self,
        id: NodeId,
        topic: TopicId,
    ) -> Result<Vec<Arc<Message>>, ReadError> {
        let Some(peer) = self.peers.get(id) else { return Ok(Vec::new()) };
        let found = peer.owed_on(topic, u64::MAX, self.journal)?;
        let mut messages = Vec::new();
        for Owed { seq, durable, message, .. } in found {
            match message {
                Some(message) => messages.push(message),
                None if !durable => break, // its row cannot be read yet
                None => match self.read_owed(id, seq, false)? {
                    Some((message, _)) => messages.push(message),
                    None => self.drop_owed(id, seq, DropReason::Damaged),
                },
            }
        }
        Ok(messages)
    }

    /// Deletes the messages up to and including `last`, and counts them as delivered. If the peer is back, they stay.
    pub(crate) fn settle_owed_on(&mut self, id: NodeId, topic: TopicId, last: u64) {
        let Some(peer) = self.peers.get(id).filter(|peer| !peer.is_up()) else { return };
        // Messages that cannot be read now are delivered again.
        let done = peer.owed_on(topic, last, self.journal).unwrap_or_default();
        for Owed { seq, .. } in done {
            self.remove_from_outbox(id, seq, None);
        }
    }
}
