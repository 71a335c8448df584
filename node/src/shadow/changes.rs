//! The shadows that have changed, and a short look at shadows, for one reader in the process.

use std::collections::BTreeMap;

use outpost_shadow::{ShadowKey, ShadowService};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;

/// Each changed shadow once, so `limits.shadows_max` bounds them.
#[derive(Debug, Default)]
pub struct Changes {
    /// With the time at which a client of this node has written `reported`, on the monotonic clock.
    keys: Mutex<BTreeMap<ShadowKey, Option<u64>>>,
    wake: Notify,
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
        let mut keys = self.keys.lock();
        if keys.is_empty() {
            self.wake.notify_one();
        }
        let known = keys.entry(key).or_default();
        *known = reported_ms.or(*known);
    }

    /// Waits for changes, and takes up to `limit` of them.
    pub async fn take(&self, limit: usize) -> Vec<(ShadowKey, Option<u64>)> {
        loop {
            let taken: Vec<_> = {
                let mut keys = self.keys.lock();
                std::iter::from_fn(|| keys.pop_first()).take(limit).collect()
            };
            if !taken.is_empty() {
                return taken;
            }
            self.wake.notified().await;
        }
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
