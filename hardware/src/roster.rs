//! The configured devices, and their way to and from the owners of their ports.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::config::{Checked, DeviceConfig};
use crate::context::Context;
use crate::device::Device;
use crate::owner::{Owner, Owners};

pub(crate) struct Roster {
    context: Arc<Context>,
    entries: BTreeMap<String, Entry>,
    /// Changed and deleted devices whose drivers have not stopped yet.
    leaving: Vec<Arc<Device>>,
    owners: Owners,
}

struct Entry {
    device: Arc<Device>,
    /// The subscriber to commands. `None` before the start.
    listener: Option<JoinHandle<()>>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.listener.iter().for_each(JoinHandle::abort);
        self.device.retire();
    }
}

impl Roster {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, entries: BTreeMap::new(), leaving: Vec::new(), owners: Owners::default() }
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Device>> {
        self.entries.get(name).map(|entry| &entry.device)
    }

    pub fn devices(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.entries.values().map(|entry| &entry.device)
    }

    pub fn owners(&self) -> Vec<Arc<Owner>> {
        self.owners.lock().clone()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.leaving.is_empty()
    }

    /// Replaces the devices whose configuration differs.
    pub fn configure(&mut self, wanted: Vec<(&DeviceConfig, Checked)>) {
        let mut old = std::mem::take(&mut self.entries);
        for (config, checked) in wanted {
            let is_same =
                old.get(&config.name).is_some_and(|entry| *entry.device.config == *config);
            let kept = if is_same { old.remove(&config.name) } else { None };
            let entry = kept.unwrap_or_else(|| Entry {
                device: Arc::new(Device::new(config, checked, &self.context)),
                listener: None,
            });
            self.entries.insert(config.name.clone(), entry);
        }
        self.leaving.extend(old.into_values().map(|entry| Arc::clone(&entry.device)));
    }

    /// Cuts off hung calls, finds owners for devices without one, and sends heartbeats.
    pub fn tick(&mut self) {
        self.owners().iter().for_each(Owner::supervise);
        for device in self.leaving.extract_if(.., |device| !device.has_owner()) {
            device.finish();
            device.hand_over(self.entries.get(&device.config.name).map(|next| &*next.device));
        }
        let now_ms = self.context.now_ms();
        let mut waiting: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Entry { device, listener } in self.entries.values_mut() {
            // A new device may need the line or the topics of one that is leaving.
            if device.is_retired() || (listener.is_none() && !self.leaving.is_empty()) {
                continue;
            }
            // Only a panic ends a listener.
            listener.take_if(|task| task.is_finished());
            listener.get_or_insert_with(|| tokio::spawn(Arc::clone(device).listen()));
            device.review();
            device.flush();
            if !device.has_owner() && device.due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
                waiting.entry(device.address.clone()).or_default().push(Arc::clone(device));
            }
        }
        waiting.values().for_each(|devices| Owner::start(devices, &self.context, &self.owners));
    }
}
