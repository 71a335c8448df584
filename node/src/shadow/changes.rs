//! The shadows that have changed, and a short look at shadows, for one reader in the process.

use std::collections::VecDeque;

use hashbrown::HashMap;
use outpost_shadow::{ShadowKey, ShadowService};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;

/// Each changed shadow once, so `limits.shadows_max` bounds them.
#[derive(Debug, Default)]
pub struct Changes {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// In the order of their first changes.
    keys: VecDeque<ShadowKey>,
    /// The time at which a client of this node has written `reported`, on the monotonic clock.
    reported_ms: HashMap<ShadowKey, Option<u64>>,
}

/// The shadows of a look.
#[derive(Debug)]
pub enum Look {
    At(Vec<ShadowKey>),
    /// So many shadows behind this one.
    After(Option<ShadowKey>, usize),
}

#[derive(Debug)]
pub struct Glance {
    pub key: ShadowKey,
    /// `desired` and `reported`. Null: there is no such shadow.
    pub state: Value,
    pub delta: Value,
    /// The thing has this shadow or another one.
    pub has_shadow: bool,
}

impl Changes {
    pub fn add(&self, key: ShadowKey, reported_ms: Option<u64>) {
        let mut waiting = self.waiting.lock();
        if let Some(known) = waiting.reported_ms.get_mut(&key) {
            *known = reported_ms.or(*known);
            return;
        }
        if waiting.keys.is_empty() {
            self.wake.notify_one();
        }
        waiting.keys.push_back(key.clone());
        waiting.reported_ms.insert(key, reported_ms);
    }

    /// Waits for changes, and takes up to `limit` of them.
    pub async fn take(&self, limit: usize) -> Vec<(ShadowKey, Option<u64>)> {
        loop {
            let taken = self.waiting.lock().take(limit);
            if !taken.is_empty() {
                return taken;
            }
            self.wake.notified().await;
        }
    }
}

impl Waiting {
    fn take(&mut self, limit: usize) -> Vec<(ShadowKey, Option<u64>)> {
        let keys = self.keys.drain(..limit.min(self.keys.len()));
        let taken = keys.filter_map(|key| self.reported_ms.remove_entry(&key)).collect();
        if self.keys.is_empty() {
            *self = Self::default();
        }
        taken
    }
}

impl Look {
    pub(super) fn take(self, service: &ShadowService) -> Vec<Glance> {
        let keys = match self {
            Self::At(keys) => keys,
            Self::After(after, limit) => service.list("", after.as_ref(), limit),
        };
        let glance = |key: ShadowKey| {
            let [state, delta] = service.state_and_delta(&key).unwrap_or_default();
            let has_shadow = !state.is_null()
                || service
                    .list(&key.thing, None, 1)
                    .first()
                    .is_some_and(|other| other.thing == key.thing);
            Glance { key, state, delta, has_shadow }
        };
        keys.into_iter().map(glance).collect()
    }
}

/// Whether an update may write `reported`. A search costs far less than parsing it a second time.
pub(super) fn mentions_reported(payload: &[u8]) -> bool {
    str::from_utf8(payload).is_ok_and(|text| text.contains("\"reported\""))
}
