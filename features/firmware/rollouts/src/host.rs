//! The node as rollouts need it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Bound;
use std::pin::Pin;

use outpost_model::Now;
use outpost_rollout_plan::{Gateway, Row, Summary};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// No method may call [`crate::Rollouts`].
pub trait Host: Send + Sync + 'static {
    fn now(&self) -> Now;

    /// `rollout.devices_max`.
    fn devices_max(&self) -> usize;

    /// Whether devices may add to the registry, which also has to take credentials.
    fn has_room(&self) -> bool;

    fn row(&self, key: &str) -> Option<Vec<u8>>;

    /// The next page of the rollouts' keys.
    fn keys(&self, after: &str) -> Vec<String>;

    /// Resolves when the rows are durable.
    fn write(&self, rows: Vec<Row>) -> Answer<'_, Result<(), String>>;

    /// The next page of the devices with credentials.
    fn devices(&self, after: &str) -> Vec<String>;

    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool;

    /// `reported` of the classic shadow, or null without one. `None`: it cannot be read now.
    fn reported<'a>(&'a self, device: &'a str) -> Answer<'a, Option<Value>>;

    /// The sorted names of the devices that meet a condition in rule SQL. The error is a sentence for the operator.
    fn select<'a>(&'a self, condition: &'a str) -> Answer<'a, Result<Vec<String>, String>>;

    /// Records a decision that no operator has made.
    fn audit(&self, decision: &Summary);

    /// The wall time at which the last device of this name was removed.
    fn removed_ms(&self, _device: &str) -> Option<u64> {
        None
    }

    /// Whether the cluster has leaves.
    fn has_sites(&self) -> bool {
        false
    }

    /// The leaf whose share has the device.
    fn site_of(&self, _device: &str) -> Option<String> {
        None
    }

    fn hub_of(&self, _site: &str) -> Option<String> {
        None
    }

    /// The device's leaf, if the release `NAME@VERSION` is not addressed to that leaf.
    fn site_without(&self, _device: &str, _release: &str) -> Option<String> {
        None
    }

    /// Whether this leaf or this hub has a link to this node.
    fn is_linked(&self, _node: &str) -> bool {
        false
    }

    /// The leaves that have a link to this hub, by their names.
    fn gateways(&self) -> Answer<'_, BTreeMap<String, Gateway>> {
        Box::pin(ready(BTreeMap::new()))
    }

    /// The id of this node's store, once it is known.
    fn store(&self) -> Option<u64> {
        None
    }

    /// The id of the store from whose current second copy this node has started.
    fn fetched_store(&self) -> Option<u64> {
        None
    }

    /// Whether a health check of the device fails, or lacks its values.
    fn is_unhealthy(&self, _device: &str) -> bool {
        false
    }

    /// Whether a client of this name may be a device, although it is not among [`Host::devices`].
    fn may_be_device(&self, _name: &str) -> bool {
        true
    }
}

/// A host for tests.
pub struct MemoryHost {
    pub rows: Mutex<BTreeMap<String, Vec<u8>>>,
    /// The error of all writes.
    pub fault: Mutex<Option<String>>,
    /// The group of each device.
    pub groups: Mutex<BTreeMap<String, String>>,
    pub reported: Mutex<BTreeMap<String, Value>>,
    started: Instant,
}

impl Default for MemoryHost {
    fn default() -> Self {
        let (rows, fault, groups, reported) = Default::default();
        Self { rows, fault, groups, reported, started: Instant::now() }
    }
}

impl Host for MemoryHost {
    fn now(&self) -> Now {
        let wall_ms = outpost_system::clock::now().wall_ms;
        Now { mono_ms: self.started.elapsed().as_millis() as u64, wall_ms }
    }

    fn devices_max(&self) -> usize {
        usize::MAX
    }

    fn has_room(&self) -> bool {
        true
    }

    fn row(&self, key: &str) -> Option<Vec<u8>> {
        self.rows.lock().get(key).cloned()
    }

    fn keys(&self, after: &str) -> Vec<String> {
        page(&self.rows.lock(), after)
    }

    fn write(&self, rows: Vec<Row>) -> Answer<'_, Result<(), String>> {
        if let Some(fault) = self.fault.lock().clone() {
            return Box::pin(ready(Err(fault)));
        }
        let mut stored = self.rows.lock();
        for (key, value) in rows {
            stored.remove(&key);
            stored.extend(value.map(|value| (key, value)));
        }
        Box::pin(ready(Ok(())))
    }

    fn devices(&self, after: &str) -> Vec<String> {
        page(&self.groups.lock(), after)
    }

    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool {
        self.groups.lock().get(device).is_some_and(|group| groups.contains(group))
    }

    fn reported<'a>(&'a self, device: &'a str) -> Answer<'a, Option<Value>> {
        Box::pin(ready(Some(self.reported.lock().get(device).cloned().unwrap_or_default())))
    }

    fn select<'a>(&'a self, _: &'a str) -> Answer<'a, Result<Vec<String>, String>> {
        Box::pin(ready(Err("this host has no rule SQL".to_owned())))
    }

    fn audit(&self, _: &Summary) {}
}

/// Small, so that tests turn pages.
fn page<T>(map: &BTreeMap<String, T>, after: &str) -> Vec<String> {
    map.range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
        .take(2)
        .map(|(key, _)| key.clone())
        .collect()
}
