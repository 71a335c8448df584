//! The wired devices as the rules of this node see them.

use std::sync::Arc;

use outpost_hardware::Hardware;
use outpost_peripherals::plant::Plant;
use serde_json::{Map, Value};

use super::names::Names;
use super::shadow::{availability, thing};
use crate::feature::WiredPlant;

pub(super) struct NodePlant {
    pub node: String,
    pub hardware: Hardware,
    pub names: Arc<Names>,
}

impl WiredPlant for NodePlant {
    fn plant(&self) -> &dyn Plant {
        &self.hardware
    }

    fn is_elsewhere(&self, topic: &str) -> bool {
        self.names.is_elsewhere(topic)
    }

    fn is_here(&self, topic: &str) -> bool {
        self.names.is_here(topic)
    }

    fn reported(&self, name: &str) -> Option<Map<String, Value>> {
        // Most shadows are those of other devices.
        name.contains(':').then_some(())?;
        let (values, is_online) = self.hardware.live_values(|it| thing(&self.node, it) == name)?;
        Some(values.into_iter().chain([availability(is_online)]).collect())
    }
}
