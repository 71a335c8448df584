//! The holder of each output, from the wishes of rules and actors.

use std::collections::BTreeMap;

use outpost_peripherals::plant::{Holder, split_name};

#[derive(Debug, Default)]
pub(crate) struct Holders {
    /// `None` until the rules are read.
    of_rules: Option<Vec<Holder>>,
    of_actors: BTreeMap<String, Vec<Holder>>,
    /// By device and resource.
    chosen: BTreeMap<String, BTreeMap<String, Holder>>,
}

impl Holders {
    pub fn set_rules(&mut self, holders: Vec<Holder>) {
        self.of_rules = Some(holders);
        self.choose();
    }

    pub fn set_actor(&mut self, actor: &str, outputs: &[String]) {
        let holder = |output: &String| Holder {
            output: output.clone(),
            rule: actor.to_owned(),
            insists: false,
            is_enabled: true,
        };
        self.of_actors.insert(actor.to_owned(), outputs.iter().map(holder).collect());
        self.of_actors.retain(|_, holders| !holders.is_empty());
        self.choose();
    }

    /// Whether an output that lacks a holder here has none.
    pub fn is_complete(&self) -> bool {
        self.of_rules.is_some()
    }

    /// By resource.
    pub fn of_device(&self, device: &str) -> BTreeMap<String, Holder> {
        self.chosen.get(device).cloned().unwrap_or_default()
    }

    fn choose(&mut self) {
        let before = std::mem::take(&mut self.chosen);
        let is_present = |holder: &Holder| {
            let (device, resource) = holder.output.split_once('/').unwrap_or_default();
            let known = before.get(device).and_then(|all| all.get(resource));
            known.is_some_and(|known| known.rule == holder.rule)
        };
        let mut all: Vec<_> =
            self.of_rules.iter().chain(self.of_actors.values()).flatten().collect();
        // Of two holders for one output, the last one counts.
        all.sort_by_key(|holder| (holder.is_enabled, is_present(holder)));
        for holder in all {
            if let Ok((device, resource)) = split_name(&holder.output) {
                let of_device = self.chosen.entry(device.to_owned()).or_default();
                of_device.insert(resource.to_owned(), holder.clone());
            }
        }
    }
}
