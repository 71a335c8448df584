//! The bytes that one queue on disk may have in memory. Many slow readers of large messages would otherwise fill the memory.

use outpost_flow::{Budget, Class};
use outpost_mqtt::window::{HOT_BYTES_MAX, HOT_MAX};

use crate::shard::Scheduler;
use crate::shard::session::slot::SessionSlot;

/// The share of each queue while memory is short. A queue can always have one message in memory.
pub(crate) const SMALL_SHARE_BYTES: u64 = 64 << 10;

/// A whole window of such messages fits the small share.
pub(super) const SMALL_MESSAGE_BYTES: u64 = SMALL_SHARE_BYTES / HOT_MAX as u64;

/// One queue may take a sixteenth of the budget, until all queues together have an eighth.
pub(super) fn share_bytes(budget: &Budget) -> u64 {
    match budget.limit_bytes() {
        0 => HOT_BYTES_MAX as u64,
        limit if budget.used(Class::Queues) > limit / 8 => SMALL_SHARE_BYTES,
        limit => (limit / 16).clamp(SMALL_SHARE_BYTES, HOT_BYTES_MAX as u64),
    }
}

impl SessionSlot {
    /// Decides on a large message for a durable session, before the message is counted.
    pub(super) fn leaves_on_disk(&mut self, budget: &Budget) -> bool {
        let is_cold = self.queued_bytes >= share_bytes(budget);
        let queued = u32::try_from(self.queued_bytes).unwrap_or(u32::MAX);
        self.set_hot_bound(is_cold.then(|| self.hot_bound().unwrap_or(queued)));
        is_cold
    }
}

impl Scheduler {
    pub(super) fn hot_bytes(&self, slot: &SessionSlot) -> usize {
        self.session(slot.cell).map_or(0, |body| body.outbound.hot_bytes())
    }
}
