//! EdgeX device profiles and device lists for Modbus, versions 2 to 4, in YAML, JSON or TOML.
//!
//! A fault costs only the resource, auto event, device or file that has it.

mod device;
mod document;
mod fault;
mod profile;
mod resource;

use std::collections::BTreeMap;

pub use device::{Device, Link, Parity};
pub use fault::{Fault, Severity};
pub use resource::Resource;

use document::Node;
use fault::Faults;

#[derive(Debug, Default)]
pub struct Loaded {
    pub devices: Vec<Device>,
    pub faults: Vec<Fault>,
}

/// Reads files, each a name and a text. Their content shows whether they are profiles or device lists.
pub fn load(files: &[(String, String)]) -> Loaded {
    let mut loaded = Loaded::default();
    let (mut profiles, mut lists) = (BTreeMap::new(), Vec::new());
    for (file, text) in files {
        let mut faults = Faults { file, all: &mut loaded.faults };
        let Some(root) = faults.keep(Node::parse(file, text)) else { continue };
        if root.get("deviceResources").is_some() {
            let added = profile::add(&root, &mut profiles, &mut faults);
            faults.keep(added);
        } else if root.has("deviceList") || root.items().is_ok() {
            lists.push((file, root));
        } else {
            faults.warn(&root, "has neither deviceResources nor deviceList, and is ignored; add one or remove the file");
        }
    }
    for (file, root) in lists {
        let mut faults = Faults { file, all: &mut loaded.faults };
        let entries = root.items().or_else(|_| root.list("deviceList"));
        for entry in faults.keep(entries).unwrap_or_default() {
            let device = device::read(entry, &profiles, &mut faults);
            loaded.devices.extend(faults.keep(device).flatten());
        }
    }
    loaded
}

#[cfg(test)]
mod tests;
