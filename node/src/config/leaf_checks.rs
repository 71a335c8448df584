//! The checks of `[cluster]` at a leaf and at a hub.

use outpost_security::identity::is_node_name;

use super::cross::Checks;
use super::keys::{Cluster, Config, QueueFullPolicy};

impl Config {
    /// The name of the hub, if this node is a leaf.
    pub fn hub(&self) -> Option<&str> {
        self.cluster.as_ref()?.hub.as_deref()
    }
}

pub(super) fn check(config: &Config, cluster: &Cluster, checks: &mut Checks) {
    match &cluster.hub {
        Some(hub) => check_leaf(config, cluster, hub, checks),
        // The leaves are in the store. Only this key shows that a node is meant as a hub.
        None if checks.is_given("cluster.leaves_max") && cluster.leaves_max > 0 => {
            check_hub(config, cluster, checks)
        }
        None => {}
    }
}

fn check_leaf(config: &Config, cluster: &Cluster, hub: &str, checks: &mut Checks) {
    if !is_node_name(hub) || hub == config.node.name {
        let help = "use the hub's node.name; its address belongs in cluster.seeds";
        checks.wrong("cluster.hub", format!("{hub:?} is not the name of another node"), help);
    }
    if cluster.seeds.is_empty() {
        let help = "add the hub's address, like [\"cloud.example.org:17447\"]";
        checks.wrong("cluster.seeds", "is empty, and a leaf dials only its seeds", help);
    }
    if cluster.ca_key.is_some() {
        let help =
            "move the key to a member; a stolen leaf with this key exposes the whole cluster";
        checks.wrong("cluster.ca_key", "is set at a leaf", help);
    }
    for (key, is_set) in [
        ("cluster.advertise", cluster.advertise.is_some()),
        ("cluster.tls_bind", cluster.tls_bind.is_some()),
        ("cluster.interest", !cluster.interest.is_empty()),
    ] {
        if is_set {
            checks.warn(key, "has no effect at a leaf, which only dials its hub");
        }
    }
}

fn check_hub(config: &Config, cluster: &Cluster, checks: &mut Checks) {
    if !cluster.replicated_disk {
        checks.warn(
            "cluster.leaves_max",
            "messages that wait for a leaf are stored only here, and are lost with this disk; put node.data_dir on a \
             replicated volume, and set cluster.replicated_disk",
        );
    }
    if config.limits.queue_full.iter().any(|rule| rule.policy == QueueFullPolicy::Refuse) {
        checks.warn(
            "limits.queue_full",
            "refuses publishers at a hub: one absent leaf with a full queue then stops those messages for all receivers",
        );
    }
}
