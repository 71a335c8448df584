//! The messages of one topic in the outbox of an absent peer, for a sender that delivers them by another way.

use std::sync::Arc;

use outpost_membership::TopicId;
use outpost_model::{Message, NodeId};
use outpost_store::ReadError;

use crate::ledger::DropReason;
use crate::shard::Shard;

impl Shard {
    /// The first `count_max` messages, in order. Damaged ones are dropped.
    pub(crate) fn owed_on(
        &mut self,
        id: NodeId,
        topic: TopicId,
        count_max: usize,
    ) -> Result<Vec<Arc<Message>>, ReadError> {
        let outbox = self.peers.get(id).into_iter().flat_map(|peer| &peer.outbox);
        let found = outbox.filter(|owed| owed.topic == topic).take(count_max);
        let found: Vec<_> =
            found.map(|owed| (owed.seq, owed.durable, owed.message.clone())).collect();
        let mut messages = Vec::new();
        for (seq, is_durable, in_memory) in found {
            match in_memory {
                Some(message) => messages.push(message),
                None if !is_durable => break, // its row cannot be read yet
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
        let earlier = peer.outbox.iter().take_while(|owed| owed.seq <= last);
        let done: Vec<u64> = earlier.filter(|owed| owed.topic == topic).map(|o| o.seq).collect();
        for seq in done {
            self.remove_from_outbox(id, seq, None);
        }
    }
}
