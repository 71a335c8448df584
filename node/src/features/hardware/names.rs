//! The topics of wired devices among the members. Each member lists the roots of its devices, such as `hw/pump`, in the registry.
//!
//! A root that two members list is *shared*. Each of them then keeps the values of its device to itself, and takes only the commands
//! that it has accepted. So one command never reaches two units.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use outpost_actors::shard::LocalPublish;
use outpost_hardware::{DeviceStatus, Hardware};
use outpost_model::NodeId;
use outpost_problems::{Level, ListedProblem, problem, shortened};
use parking_lot::RwLock;

use crate::cluster::peers::Peers;
use crate::feature::Context;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;

/// The prefix of the rows. The name of the member follows, and the row is a JSON array.
const ROWS: &str = "wired/";

/// The interval at which edits of the devices and forgotten members are noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The other members that list each root.
type Owners = BTreeMap<String, BTreeSet<String>>;

pub(super) struct Names {
    node: String,
    pub is_member: bool,
    registry: Registry,
    peers: Peers,
    data_thread: DataThreadHandle,
    others: RwLock<Owners>,
    /// The roots in the row of this member.
    own: RwLock<Owners>,
}

/// The treatment of a command by a device of this node.
pub(super) enum Claim {
    Own,
    /// The member that has accepted the command has its own device for it.
    Foreign,
    Ambiguous(String),
}

impl Names {
    pub fn new(node: &Context<'_>) -> Arc<Self> {
        let names = Self {
            node: node.config.node.name.clone(),
            is_member: node.config.cluster.is_some() && !node.leaves.is_leaf(),
            registry: node.registry.clone(),
            peers: node.peers.clone(),
            data_thread: node.data_thread.clone(),
            others: RwLock::default(),
            own: RwLock::default(),
        };
        *names.others.write() = names.read(|name| name != names.node);
        *names.own.write() = names.read(|name| name == names.node);
        Arc::new(names)
    }

    /// Whether another member has a device for this topic.
    pub fn is_elsewhere(&self, topic: &str) -> bool {
        self.owners(topic).is_some()
    }

    pub fn is_here(&self, topic: &str) -> bool {
        roots_of(topic).any(|root| self.own.read().contains_key(root))
    }

    /// `accepted_at` is the node that has accepted the command.
    pub fn claim(&self, topic: &str, accepted_at: NodeId) -> Claim {
        let is_it = |name: &String| NodeId::from_name(name) == accepted_at;
        match self.owners(topic) {
            None => Claim::Own,
            Some(_) if is_it(&self.node) => Claim::Own,
            Some(owners) if owners.iter().any(is_it) => Claim::Foreign,
            Some(owners) => Claim::Ambiguous(format!(
                "{} has a device with the same topics; send the command to one of the two nodes",
                list(&owners)
            )),
        }
    }

    pub fn problems(&self, devices: &[DeviceStatus]) -> Vec<ListedProblem> {
        let remedy = "give one of the devices another name or topic_prefix";
        let describe = |device: &DeviceStatus| {
            let root = root(device);
            let cause = format!(
                "{} has a device on {root} too; each node keeps these values and commands to itself",
                list(self.others.read().get(&root)?)
            );
            let part = format!("topics of {}", device.config.name);
            Some(problem(Level::Warning, "devices", part, cause, remedy))
        };
        shortened(devices.iter().filter_map(describe).collect(), "further shared topics", remedy)
    }

    /// Keeps the row of this node, and follows those of the others.
    pub async fn follow(self: Arc<Self>, hardware: Hardware) {
        let mut rows = self.registry.watch(ROWS);
        loop {
            let devices = hardware.devices();
            self.write_row(&devices).await;
            *self.own.write() = self.read(|name| name == self.node);
            let members = self.peers.names().await;
            let others = self.read(|name| name != self.node && members.contains(name));
            let before = std::mem::replace(&mut *self.others.write(), others);
            for device in &devices {
                let is_shared = self.others.read().contains_key(&root(device));
                if is_shared != before.contains_key(&root(device)) {
                    self.clear_retained(device, is_shared).await;
                    hardware.publish_again(&device.config.name);
                }
            }
            _ = tokio::time::timeout(LOOK_EVERY, rows.changed()).await;
        }
    }

    async fn write_row(&self, devices: &[DeviceStatus]) {
        let key = format!("{ROWS}{}", self.node);
        let roots: BTreeSet<_> = devices.iter().map(root).collect();
        let row = (!roots.is_empty()).then(|| serde_json::to_vec(&roots).expect("texts").into());
        if self.registry.get(&key) != row {
            // The next look tries again.
            _ = self.registry.write(vec![(key, row)]).await;
        }
    }

    /// A retained value on a shared topic may be that of either device.
    async fn clear_retained(&self, device: &DeviceStatus, is_shared: bool) {
        let levels = device.resources.iter().map(|(resource, _)| &*resource.name);
        let topics = levels.chain(["availability"]).map(|level| device.config.topic(level));
        let topics: Vec<_> = topics.filter(|_| is_shared).collect();
        let cleared = self.data_thread.with(|shard, now| {
            for topic in topics {
                let empty = super::bus::withdrawal(&topic);
                shard.publish_wired(LocalPublish { retain: true, ..empty }, now);
            }
        });
        // A data thread that restarts has the devices publish again.
        _ = cleared.await;
    }

    fn read(&self, counts: impl Fn(&str) -> bool) -> Owners {
        let mut owners = Owners::new();
        let rows: Vec<(String, Bytes)> = self.registry.scan(ROWS, None, usize::MAX);
        for (key, row) in rows.iter().filter(|_| self.is_member) {
            let name = &key[ROWS.len()..];
            let roots: Vec<String> = serde_json::from_slice(row).unwrap_or_default();
            for root in roots.into_iter().filter(|_| counts(name)) {
                owners.entry(root).or_default().insert(name.to_owned());
            }
        }
        owners
    }

    fn owners(&self, topic: &str) -> Option<BTreeSet<String>> {
        let others = self.others.read();
        roots_of(topic).find_map(|root| others.get(root)).cloned()
    }
}

fn root(device: &DeviceStatus) -> String {
    format!("{}/{}", device.config.topic_prefix, device.config.name)
}

fn list(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}

/// A topic has one or two levels behind its root.
fn roots_of(topic: &str) -> impl Iterator<Item = &str> {
    topic.rmatch_indices('/').take(2).map(|(end, _)| &topic[..end])
}
