//! The node's membership in a cluster. Its start is tried again until it succeeds.

pub mod departures;
pub mod eviction;
pub(crate) mod fetched;
pub(crate) mod jobs;
pub(crate) mod leaves;
pub mod links;
pub mod peers;
pub(crate) mod queries;
mod removals_first;
mod renewal;
mod threads;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use outpost_api::cluster as api;
use outpost_cluster::{Cluster, ClusterStatus, DialCause, DialFailure, DuplicateIdentity};
use outpost_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use eviction::{Evictor, Progress};
use links::NodeSink;
use threads::LinkThreads;

use crate::config::{Config, link_config};
use crate::health::certificates::Validity;
use crate::health::problems::{CauseKind, FailedPart, Problems};
use crate::health::retry::Starting;
use crate::registry::Registry;
use crate::system::clock::{self, CertificateClock};
use crate::system::tasks::Tasks;

/// Name of this part among the node's problems.
const PART: &str = "cluster";

/// The cluster side of a node. Clones share it.
#[derive(Clone)]
pub struct ClusterPart {
    running: Arc<Mutex<Option<Arc<Cluster>>>>,
    threads: Arc<Mutex<Option<LinkThreads>>>,
    /// Stops before the links, because the task uses the cluster.
    evicting: Tasks,
    /// The tasks of the links.
    tasks: Tasks,
    progress: watch::Sender<Progress>,
    /// The status while the cluster part does not run. Absent without `[cluster]`.
    down: Option<api::ClusterStatus>,
}

impl ClusterPart {
    /// The part for this configuration, not started.
    pub fn new(config: &Config, tasks: Tasks) -> Self {
        let name = &config.node.name;
        let id = NodeId::from_name(name).to_string();
        let down = config.cluster.as_ref().map(|cluster| api::ClusterStatus {
            cluster: cluster.name.clone(),
            name: name.clone(),
            id,
            ..api::ClusterStatus::default()
        });
        let (running, threads, progress) = Default::default();
        Self { running, threads, evicting: tasks.new_group(), tasks, progress, down }
    }

    pub fn is_configured(&self) -> bool {
        self.down.is_some()
    }

    /// Starts the part, and tries again while that fails. Devices are served meanwhile. A node that has left the
    /// cluster makes no links, which the other nodes would take for its return.
    pub async fn start(
        &self,
        config: &Config,
        sink: impl FnOnce(&Tasks) -> Arc<NodeSink>,
        evictor: Evictor,
        clock: &CertificateClock,
        problems: &Problems,
    ) -> Starting {
        let Some(config) = link_config(config, clock) else { return Starting::default() };
        if evictor.has_left().await {
            return Starting::default();
        }
        let sink = sink(&self.tasks);
        let part = self.clone();
        let leaves = sink.leaves().clone();
        let attempt = move || {
            let mut config = config.clone();
            let sink = Arc::clone(&sink);
            let part = part.clone();
            let evictor = evictor.clone();
            let leaves = leaves.clone();
            async move {
                config.evictions = evictor.load()?;
                let threads = LinkThreads::start()?;
                config.runtime = threads.handle();
                let cluster = Arc::new(Cluster::start(config, sink, clock::now().wall_ms).await?);
                *part.threads.lock() = Some(threads);
                let followed = Arc::clone(&cluster);
                let progress = part.progress;
                part.evicting.start("evictions", move || {
                    evictor.clone().run(Arc::clone(&followed), progress.clone())
                });
                leaves.set_cluster(&cluster);
                *part.running.lock() = Some(cluster);
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
            }
        };
        Starting::begin(PART, problems, attempt).await
    }

    /// The address for other nodes, while the part runs.
    pub fn address(&self) -> Option<SocketAddr> {
        self.running.lock().as_ref().map(|cluster| cluster.local_addr())
    }

    pub fn running(&self) -> Option<Arc<Cluster>> {
        self.running.lock().clone()
    }

    pub fn eviction_progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// The status while the part does not run. `None` without `[cluster]`.
    pub fn status_while_down(&self) -> Option<api::ClusterStatus> {
        self.down.clone()
    }

    /// Unreachable seeds, with the cause.
    pub fn failing_seeds(&self) -> Vec<FailedPart> {
        let failing = self.running().map_or_default(|cluster| cluster.failing_seeds());
        let failed_part = |(seed, failure): (String, DialFailure)| {
            let kind = match failure.cause {
                DialCause::Proxy => CauseKind::Proxy,
                DialCause::Certificate => CauseKind::Certificate,
                DialCause::Evicted => CauseKind::Evicted,
                DialCause::Outage => CauseKind::Outage,
                DialCause::Other => CauseKind::Other,
            };
            FailedPart { part: format!("seed {seed}"), cause: failure.text, kind }
        };
        failing.into_iter().map(failed_part).collect()
    }

    /// Peers with a path that loses more than a fifth of its packets, with the cause.
    pub fn failing_paths(&self) -> Vec<(String, String)> {
        let failing = self.running().map_or_default(|cluster| cluster.failing_paths());
        failing.into_iter().map(|(peer, why)| (format!("peer {peer}"), why)).collect()
    }

    /// The eviction of this node, as a problem.
    pub fn own_eviction(&self) -> Option<(String, String)> {
        Some(("eviction".to_owned(), self.running()?.own_eviction()?.to_owned()))
    }

    /// Node names that two live nodes use.
    pub fn duplicates(&self) -> Vec<(String, String)> {
        let Some(cluster) = self.running() else { return Vec::new() };
        let ClusterStatus { duplicates, address, .. } = cluster.status();
        let place = |at: Option<SocketAddr>| match at {
            Some(at) if at == address => "this node".to_owned(),
            Some(at) => format!("the one at {at}"),
            None => "another one".to_owned(),
        };
        let cause = |duplicate: &DuplicateIdentity| {
            let linked = place(duplicate.linked);
            let refused = place(duplicate.refused);
            let is_leaf = cluster.is_leaf()
                || cluster.leaf_link(NodeId::from_name(&duplicate.name)).is_some();
            let remedy = if is_leaf {
                "has a leaf of its own (outpost leaf add)"
            } else {
                "is renamed (outpost node rename)"
            };
            format!(
                "two live nodes have it: {linked} is linked, {refused} is not until it {remedy}"
            )
        };
        duplicates
            .iter()
            .map(|duplicate| (format!("name {}", duplicate.name), cause(duplicate)))
            .collect()
    }

    /// Peers that are refused for their release, with the cause. An upgraded leaf links only to its hub, so a new report ends
    /// its entry at the other members. `reports` keeps the reports of the last call.
    pub fn older_peers(
        &self,
        registry: &Registry,
        reports: &mut BTreeMap<String, Option<u64>>,
    ) -> Vec<(String, String)> {
        let Some(cluster) = self.running() else { return Vec::new() };
        let earlier = std::mem::take(reports);
        for (peer, _) in cluster.older_peers() {
            let report =
                registry.read(|table| outpost_sites::report::upgraded_report(table, &peer));
            if earlier.get(&peer).is_some_and(|earlier| report > *earlier) {
                cluster.note_upgrade(&peer);
            }
            reports.insert(peer, report);
        }
        let older = cluster.older_peers();
        older.into_iter().map(|(peer, why)| (format!("upgrade of {peer}"), why)).collect()
    }

    /// Loads changed certificates, for new links.
    pub fn reload_changed(&self) {
        match self.running().and_then(|cluster| cluster.reload_changed()) {
            None => {}
            Some(Ok(())) => {
                info!("{PART}: loaded new certificates, for new links")
            }
            Some(Err(why)) => {
                warn!("{PART}: {why}; the old certificates stay in use");
            }
        }
    }

    pub fn validity(&self) -> Option<Validity> {
        let (from_s, until_s) = self.running.lock().as_ref()?.validity_s();
        Some(Validity { part: PART.to_owned(), from_s, until_s })
    }

    /// The first step of a stop: the frames that wait to share a packet are sent.
    pub fn stop_gathering(&self) {
        self.running.lock().iter().for_each(|cluster| cluster.stop_gathering());
    }

    /// Announces the departure and closes all links.
    pub async fn stop(&self) {
        self.evicting.stop().await;
        let running = self.running.lock().take();
        if let Some(cluster) = running.and_then(Arc::into_inner) {
            cluster.shutdown().await;
        }
        self.tasks.stop().await;
        let threads = self.threads.lock().take();
        if let Some(threads) = threads {
            threads.stop().await;
        }
    }
}
