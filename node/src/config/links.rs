//! The section `[cluster]` as `outpost_cluster` takes it.

use std::sync::Arc;
use std::time::Duration;

use outpost_cluster::ClusterConfig;

use super::{Config, Durability};
use crate::system::clock::CertificateClock;

impl Config {
    /// Whether the node sends and keeps second copies.
    pub fn keeps_copies(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.copy && cluster.hub.is_none())
            && !self.is_site()
            && self.listen.mqtt.durability == Durability::Disk
    }

    /// Whether the node is a member that no other node can dial.
    pub(crate) fn is_site(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|it| it.advertise.is_none() && it.bind.ip().is_unspecified())
    }

    /// The end of this node's certificate, which may be a renewed one, in seconds since 1970. Reads the files.
    pub fn cluster_certificate_end_s(&self) -> Option<i64> {
        let links = link_config(self, &CertificateClock::default())?;
        outpost_cluster::validity_s(&links).ok().map(|(_, end_s)| end_s)
    }
}

/// The configuration of the links. `None` without `[cluster]`.
pub(crate) fn link_config(config: &Config, clock: &CertificateClock) -> Option<ClusterConfig> {
    let cluster = config.cluster.as_ref()?;
    Some(ClusterConfig {
        cluster: cluster.name.clone(),
        name: config.node.name.clone(),
        hub: cluster.hub.clone(),
        bind: cluster.bind,
        advertise: cluster.advertise,
        tls_bind: cluster.tls_bind,
        tls_port: cluster.tls_port,
        dialer: config.dialer(cluster.proxy.as_deref()),
        keep_alive: cluster.keep_alive_s.map(|seconds| Duration::from_secs(seconds.into())),
        addresses_file: Some(config.node.data_dir.join("peer_addresses")),
        seeds: cluster.seeds.clone(),
        // All three are present in a checked configuration.
        ca_pem: cluster.ca.clone().unwrap_or_default(),
        cert_pem: cluster.cert.clone().unwrap_or_default(),
        key_pem: cluster.key.clone().unwrap_or_default(),
        evictions: Vec::new(),
        ca_key: cluster.ca_key.clone(),
        renewal: outpost_cluster::renewal::Settings {
            file: Some(config.node.data_dir.join(outpost_cluster::renewal::RENEWED_FILE)),
            is_on: cluster.renew,
            grace: Duration::from_hours(24 * u64::from(cluster.renew_expired_days)),
        },
        lossy_links: cluster.lossy_links,
        runtime: None,
        clock: Arc::new(clock.clone()),
        limits: outpost_cluster::LinkLimits {
            relay_queue_bytes_max: if cluster.relay { cluster.relay_queue_bytes_max } else { 0 },
            links_max: cluster.links_max,
            leaves_max: cluster.leaves_max,
            leaf_syncs_max: cluster.leaf_syncs_max,
            ..outpost_cluster::LinkLimits::default()
        },
    })
}
