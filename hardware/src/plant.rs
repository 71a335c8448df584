//! The devices of a node as its rules see them.

use std::sync::Arc;

use outpost_model::Reading;
use outpost_peripherals::plant::{Demand, Holder, Plant, holder_in_words, split_name};

use crate::Hardware;
use crate::device::Device;

impl Hardware {
    /// Gives an output back to the rule that holds it. `false`: it was not in hand.
    pub fn auto(&self, output: &str) -> Result<bool, String> {
        let (device, resource) = self.resource_named(output)?;
        device.auto(resource)
    }

    /// The newest value of each resource of the first device whose name passes the test, and whether that device is online.
    /// A value is null unless its reading is good.
    pub fn live_values(
        &self,
        is_it: impl Fn(&str) -> bool,
    ) -> Option<(Vec<(String, serde_json::Value)>, bool)> {
        let device =
            self.find_device(|device| device.config.shadow && is_it(&device.config.name))?;
        Some((device.live_values(), device.is_online()))
    }

    fn resource_named<'a>(&self, name: &'a str) -> Result<(Arc<Device>, &'a str), String> {
        let (device, resource) = split_name(name)?;
        Ok((self.device_named(device)?, resource))
    }

    /// The device of a command, and its resource unless the topic is the short one.
    fn addressee<'a>(&self, topic: &'a str) -> Option<(Arc<Device>, Option<&'a str>)> {
        let device_at = |root: &str| {
            let (prefix, name) = root.rsplit_once('/')?;
            self.device_named(name).ok().filter(|device| device.config.topic_prefix == prefix)
        };
        let to = topic.strip_suffix("/set")?;
        let (root, resource) = to.rsplit_once('/')?;
        let named = device_at(root).map(|device| (device, Some(resource)));
        named.or_else(|| Some((device_at(to)?, None)))
    }
}

impl Plant for Hardware {
    fn read(&self, input: &str) -> Result<(Reading, Option<String>), String> {
        let (device, resource) = self.resource_named(input)?;
        device.live(resource)
    }

    fn check_hold(&self, output: &str, rule: &str) -> Result<(), String> {
        let (device, resource) = self.resource_named(output)?;
        device.check_hold(resource)?;
        let holders = self.context.holders.lock().of_device(&device.config.name);
        match holders.get(resource).filter(|holder| holder.rule != rule) {
            Some(other) => {
                Err(format!("{} holds it; an output has one holder", holder_in_words(&other.rule)))
            }
            None => Ok(()),
        }
    }

    fn check_command(&self, topic: &str) -> Result<(), String> {
        if let Some((device, resource)) = self.addressee(topic) {
            return device.check_command(resource);
        }
        let is_beside = |device: &Device| {
            let rest = topic.strip_prefix(&device.config.topic_prefix).unwrap_or_default();
            rest.starts_with('/') && rest.ends_with("/set") && rest.matches('/').count() <= 3
        };
        self.find_device(is_beside).map_or(Ok(()), |_| Err("this node has no such device".into()))
    }

    fn set_holders(&self, holders: Vec<Holder>) {
        self.context.holders.lock().set_rules(holders);
    }

    fn set_outputs_of_actor(&self, actor: &str, outputs: &[String]) {
        self.context.holders.lock().set_actor(actor, outputs);
    }

    fn hold(&self, output: &str, rule: &str, demand: Demand, lease_ms: u64) -> Result<(), String> {
        let (device, resource) = self.resource_named(output)?;
        device.hold(resource, rule, demand, lease_ms)
    }

    fn is_safe(&self, topic: &str, payload: &[u8]) -> Option<bool> {
        let (device, resource) = self.addressee(topic)?;
        device.is_safe(resource, payload)
    }

    fn take_resets(&self) -> Vec<String> {
        std::mem::take(&mut *self.context.resets.lock()).into_iter().collect()
    }
}
