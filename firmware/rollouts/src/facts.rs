//! The coordinator's facts: releases, groups and connections.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use outpost_images::Images;
use outpost_release::{Unsuited, compare_versions};
use outpost_rollout_plan::{Attributes, Facts, Firmware};
use parking_lot::Mutex;

use crate::Host;

pub(crate) struct NodeFacts {
    pub images: Images,
    pub host: Arc<dyn Host>,
    /// The number of connections of each connected device. Locked after the coordinator.
    pub connections: Mutex<HashMap<Arc<str>, u32>>,
}

impl NodeFacts {
    /// `None` also while the release is unknown to this node.
    pub fn unsuited(
        &self,
        firmware: &Firmware,
        device: &Attributes,
        is_undo: bool,
    ) -> Option<Unsuited> {
        let attribute = |name: &str| device.get(name).map(str::to_owned);
        let verdict =
            self.images.release(&firmware.release)?.suits(&attribute, device.version(), is_undo);
        verdict.err().filter(|why| *why != Unsuited::Installed)
    }
}

impl Facts for NodeFacts {
    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool {
        self.host.is_member(device, groups)
    }

    fn is_connected(&self, device: &str) -> bool {
        self.connections.lock().contains_key(device)
    }

    fn suits(&self, firmware: &Firmware, device: &Attributes, is_undo: bool) -> bool {
        self.unsuited(firmware, device, is_undo).is_none()
    }

    fn is_same_version(&self, a: &str, b: &str) -> bool {
        a == b || compare_versions(a, b).is_eq()
    }

    fn withheld(&self, firmware: &Firmware) -> Option<String> {
        let id = &firmware.release;
        match self.images.offerable(id, self.host.now().wall_ms) {
            Ok(release) if release.content().0 == firmware.content => None,
            Ok(_) => Some(format!(
                "{id} has other files than at the start of the rollout; start a new one"
            )),
            Err(why) => Some(format!("{id}: {why}")),
        }
    }
}
