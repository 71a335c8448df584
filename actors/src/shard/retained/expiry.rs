//! Expiry of retained messages. Only the node that wrote a message removes it, and the other nodes get the removal. So a node
//! whose clock is years ahead cannot remove messages of other nodes.

use std::sync::Arc;

use outpost_model::Now;
use outpost_model::age_clock::ClockSet;
use outpost_model::{LwwEntry, Message, NodeId};

use crate::shard::retained::{Kept, Retained};
use crate::shard::{Clocks, Shard};

/// Messages that expire in one turn. More: the turn takes longer; fewer: expired messages use memory for longer.
const EXPIRED_AT_ONCE: usize = 256;

impl Retained {
    /// A topic's message was replaced by one that this node removes at `new_due_ms`, if at all.
    pub(crate) fn note_expiry(
        &mut self,
        topic: &Arc<str>,
        old: Option<&Kept>,
        new_due_ms: Option<u64>,
    ) {
        if let Some(due_ms) = old.and_then(|old| due_ms(&old.0)) {
            self.expiring.remove(&(due_ms, Arc::clone(topic)));
        }
        if let Some(due_ms) = new_due_ms {
            self.expiring.insert((due_ms, Arc::clone(topic)));
        }
    }
}

/// When this node has to remove an entry. `None`: never, or another node does.
pub(super) fn own_due_ms(own: NodeId, entry: &LwwEntry<Kept>) -> Option<u64> {
    let kept = entry.value.as_ref().filter(|_| entry.stamp.node == own)?;
    due_ms(&kept.0)
}

/// When a message expires, by the wall clock.
pub(crate) fn due_ms(message: &Message) -> Option<u64> {
    let left_ms = u64::from(message.expiry_s?) * 1_000;
    Some(message.accepted_wall_ms.saturating_add(left_ms))
}

impl Retained {
    /// When the next message expires, milliseconds of the monotonic clock.
    pub(super) fn retained_expiry_due_ms(&self, clocks: &Clocks, now: Now) -> Option<u64> {
        let (due_ms, _) = self.expiring.first()?;
        Some(now.mono_ms + due_ms.saturating_sub(clocks.wall_now(now).wall_ms))
    }
}

impl Shard {
    /// The clock was set: own retained messages that expire and came since the start keep their age.
    pub(crate) fn restamp_expiring(&mut self, set: &ClockSet) {
        let topics: Vec<Arc<str>> =
            self.retained.expiring.iter().map(|(_, topic)| Arc::clone(topic)).collect();
        for topic in topics {
            // After a boot with a clock that is behind, the times of older messages lie after the start too.
            let is_since = |m: &&Message| set.is_since(m) && !self.clocks.is_of_earlier_process(m);
            let Some(message) = self.retained.get(&topic).filter(is_since) else { continue };
            let accepted_wall_ms = message.accepted_wall_ms.saturating_add_signed(set.by_ms);
            let kept = Kept(Arc::new(Message { accepted_wall_ms, ..message.clone() }));
            let stamp = self.own_stamp();
            self.merge_retained(&topic, LwwEntry { stamp, value: Some(kept) });
        }
    }

    /// Removes messages that have expired.
    pub(super) fn expire_retained(&mut self) {
        let wall_ms = self.clocks.wall_now(self.now).wall_ms;
        for _ in 0..EXPIRED_AT_ONCE {
            let over = self.retained.expiring.first().filter(|(due, _)| *due <= wall_ms);
            let Some((_, topic)) = over.cloned() else { return };
            let Some(stamp) = self.retained.map.entry(&*topic).map(|entry| entry.stamp) else {
                return;
            };
            // With the message's own stamp, so that later writes at other nodes stay.
            self.merge_retained(&topic, LwwEntry { stamp, value: None });
        }
    }
}
