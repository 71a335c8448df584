//! A link waits for a receiver that has no room but keeps reading. Otherwise the receiver would lose part of a backlog that the
//! peer has kept through a cut. The events stay on the peer's disk meanwhile.

use std::collections::BTreeMap;

use outpost_flow::{Budget, Class};
use outpost_model::Now;

use crate::shard::memory::BEHIND_MESSAGES;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Connections, Events, LogLevel, Sessions, ShardConfig};

/// Longest time that a link waits for a receiver that acknowledges nothing. Shorter: a consumer that pauses loses messages; longer:
/// a stuck consumer holds up the other receivers of the link for longer. `outpost_peers_link_waits_total`
pub const LINK_WAIT_MS_MAX: u64 = 30_000;

const LIMIT: &str = "limits.queue_messages_max, queue_bytes_max or memory_bytes_max";

/// The receivers for which a link has waited since they last had room.
#[derive(Debug, Default)]
pub(crate) struct LinkWaits {
    /// By session: when the receiver counts as silent. `None`: it is silent, and no link waits for it.
    until_ms: BTreeMap<u32, Option<u64>>,
    due_ms: Option<u64>,
    /// Waits since the start.
    pub(crate) count: u64,
}

/// Whether queues in memory have a quarter of the budget. At half of it, the longest one drops messages.
pub(crate) fn is_memory_crowded(budget: &Budget) -> bool {
    budget.limit_bytes() > 0 && budget.used(Class::Queues) > budget.limit_bytes() / 4
}

impl Sessions {
    /// Whether a session is about to drop messages, if it gets more.
    pub(crate) fn is_crowded(
        &self,
        slot: &SessionSlot,
        budget: &Budget,
        config: &ShardConfig,
    ) -> bool {
        let is_behind = slot.queued > BEHIND_MESSAGES;
        (slot.full && self.is_over_quota(slot, 1, config))
            || (is_behind && self.is_node_queue_used_up(config))
            || (is_behind && !slot.durable && is_memory_crowded(budget))
    }

    /// Whether a link should wait for a crowded session, whose client or feed is connected.
    pub(crate) fn makes_link_wait(&mut self, session: u32, events: &mut Events, now: Now) -> bool {
        let waits = &mut self.link_waits;
        let until_ms = *waits.until_ms.entry(session).or_insert_with(|| {
            waits.count += 1;
            Some(now.mono_ms + LINK_WAIT_MS_MAX)
        });
        waits.due_ms = waits.due_ms.into_iter().chain(until_ms).min();
        if until_ms.is_some() {
            let effect = "messages from other nodes wait there until its queue has room";
            events.log_limit(LIMIT, self.client_id(session), effect, now);
        }
        until_ms.is_some()
    }

    /// A receiver has acknowledged a delivery.
    #[inline]
    pub(crate) fn note_reading(&mut self, session: u32, connections: &mut Connections, now: Now) {
        if let Some(until_ms) = self.link_waits.until_ms.get_mut(&session) {
            *until_ms = Some(now.mono_ms + LINK_WAIT_MS_MAX);
            connections.retry_held_publishes();
            if self[session].queued <= 1 {
                self.link_waits.until_ms.remove(&session);
            }
        }
    }

    /// The client has left. Its time keeps running, so that a client cannot hold the link by connecting again and again.
    pub(crate) fn pause_link_wait(&self, session: u32, connections: &mut Connections) {
        if self.link_waits.until_ms.contains_key(&session) {
            connections.retry_held_publishes();
        }
    }

    /// The session has ended.
    pub(crate) fn end_link_wait(&mut self, session: u32, connections: &mut Connections) {
        if self.link_waits.until_ms.remove(&session).is_some() {
            connections.retry_held_publishes();
        }
    }

    pub(crate) fn count_link_wait(&mut self) {
        self.link_waits.count += 1;
    }

    pub(crate) fn link_waits(&self) -> u64 {
        self.link_waits.count
    }

    pub(crate) fn waits_due_ms(&self) -> Option<u64> {
        self.link_waits.due_ms
    }

    /// Stops waiting for receivers that have acknowledged nothing in time.
    pub(crate) fn end_silent_waits(
        &mut self,
        connections: &mut Connections,
        events: &mut Events,
        now: Now,
    ) {
        let waits = &mut self.link_waits;
        if waits.due_ms.is_none_or(|due_ms| now.mono_ms < due_ms) {
            return;
        }
        for (session, until_ms) in &mut waits.until_ms {
            if until_ms.take_if(|until_ms| *until_ms <= now.mono_ms).is_some()
                && let Some(slot) = self.slots.get(*session as usize)
            {
                let text = format!(
                    "queue.silent: client {:?} has acknowledged nothing for {} s; messages from other nodes no longer wait for \
                     room in its queue",
                    slot.client_id,
                    LINK_WAIT_MS_MAX / 1_000
                );
                events.log(LogLevel::Warn, text);
            }
        }
        waits.due_ms = waits.until_ms.values().flatten().copied().min();
        connections.retry_held_publishes();
    }
}
