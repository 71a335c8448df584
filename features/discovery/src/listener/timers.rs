//! The times that descriptions declare: values that expire, flags that turn off, and the wait after a deletion.

use outpost_health::Health;

use super::Listener;
use crate::catalog::Key;

impl Listener {
    /// The time of the next [`Listener::handle_timeout`], on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        let wake_ms = self.waking.first().map(|(wake_ms, _)| wake_ms);
        self.catalog.deleted.values().chain(wake_ms).min().copied()
    }

    /// Call [`Listener::settle`] afterwards.
    pub fn handle_timeout(&mut self, health: &mut Health, now_ms: u64) {
        let ended = self.catalog.deleted.extract_if(.., |_, end_ms| *end_ms <= now_ms);
        for ((owner, topic), _) in ended.collect::<Vec<_>>() {
            self.catalog.remove(&owner, &topic);
        }
        self.stamp_changes(health.time_at(now_ms).wall_ms);
        while self.waking.first().is_some_and(|(wake_ms, _)| *wake_ms <= now_ms)
            && let Some((_, key)) = self.waking.pop_first()
        {
            let id = self.id_of(health, &key);
            let Some(device) = self.catalog.device_mut(&key) else { continue };
            device.wake_ms = None;
            let samples = device.handle_timeout(now_ms);
            if let Some(id) = id {
                health.handle_lapsed(id, samples);
            }
            self.schedule(&key);
        }
    }

    /// A timer that a message has put off leaves the entry of its device alone.
    pub(crate) fn schedule(&mut self, key: &Key) {
        let Some(device) = self.catalog.device_mut(key) else { return };
        let is_sooner = |due_ms: &u64| device.wake_ms.is_none_or(|wake_ms| *due_ms < wake_ms);
        if let Some(due_ms) = device.poll_timeout().filter(is_sooner) {
            device
                .wake_ms
                .replace(due_ms)
                .inspect(|old| _ = self.waking.remove(&(*old, key.clone())));
            self.waking.insert((due_ms, key.clone()));
        }
    }
}
