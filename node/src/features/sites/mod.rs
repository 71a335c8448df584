//! The fleet of sites. A leaf reports what it runs, and every member shows the reports with the figures of the hubs.
//!
//! ```text
//!  leaf:    features ─▶ reporting ─▶ registry ─▶ hub ─▶ all members
//!  member:  registry + figures (own, or by a query to each hub) ─▶ routes, metrics
//! ```

mod budget;
mod figures;
mod reporting;
mod requests;
mod routes;

use std::future::ready;
use std::sync::{Arc, Weak};

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::{ChildSpec, TaskGroup};
use outpost_api::features::sites::SiteState;
use outpost_model::Meter;
use outpost_problems::ListedProblem;
use outpost_problems::features::dropped_for_hub;
use outpost_store::DiskStore;
use parking_lot::Mutex;

use crate::audit::Audit;
use crate::cluster::peers::Peers;
use crate::feature::{Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::system::clock;

/// The counts for the metrics are kept so long, because counting reads the report of each site.
const COUNT_EVERY_MS: u64 = 5_000;

pub(crate) struct SitesFeature {
    sites: Arc<Sites>,
    /// The other features of this node.
    features: Arc<[Arc<dyn Feature>]>,
    tasks: TaskGroup,
    /// The time of the next count, and the sites of this hub in each state.
    counted: Mutex<(u64, [u64; SiteState::WORDS.len()])>,
}

struct Sites {
    node: String,
    leaves: Leaves,
    registry: Registry,
    live: LiveConfig,
    data_thread: DataThreadHandle,
    peers: Peers,
    audit: Audit,
    reads: Mutex<requests::Reads>,
    store: Weak<DiskStore>,
    /// At a leaf: the messages that its outbox has dropped lately, as of the last look.
    dropped: Mutex<Option<u64>>,
    /// At a leaf: the bytes of its link in this month and their forecast, as of the last look.
    month: Mutex<Option<(u64, u64)>>,
}

impl Configured for SitesFeature {}

impl SitesFeature {
    pub fn new(node: &Context<'_>, features: &[Arc<dyn Feature>]) -> Self {
        for down in outpost_sites::DOWN {
            node.registry.send_down(down);
        }
        node.registry.take_up(outpost_sites::REPORTS);
        let sites = Arc::new(Sites {
            node: node.config.node.name.clone(),
            leaves: node.leaves.clone(),
            registry: node.registry.clone(),
            live: node.live.clone(),
            data_thread: node.data_thread.clone(),
            peers: node.peers.clone(),
            audit: node.audit.clone(),
            reads: Mutex::default(),
            store: Arc::downgrade(node.store),
            dropped: Mutex::default(),
            month: Mutex::default(),
        });
        node.peers.serve(figures::SUBJECT, Arc::<Sites>::downgrade(&sites));
        let (tasks, counted) = Default::default();
        Self { sites, features: features.into(), tasks, counted }
    }
}

impl Feature for SitesFeature {
    fn name(&self) -> &'static str {
        "sites"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let sites = Arc::clone(&self.sites);
        let features = Arc::clone(&self.features);
        vec![self.tasks.task("site-reports", move || {
            let sites = Arc::clone(&sites);
            let features = Arc::clone(&features);
            async move {
                if sites.leaves.is_leaf() {
                    sites.report(&features).await;
                } else {
                    sites.remove_former_reports().await;
                }
            }
        })]
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.tasks.stop())
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.sites))));
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        let dropped = self.sites.dropped.lock().map(dropped_for_hub);
        Box::pin(ready(dropped.into_iter().chain(self.sites.budget_problem()).collect()))
    }

    fn fleet_problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(self.sites.problems())
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        let now_ms = clock::now().mono_ms;
        let (due_ms, counts) = &mut *self.counted.lock();
        if now_ms >= *due_ms {
            *due_ms = now_ms + COUNT_EVERY_MS;
            *counts = self.sites.count();
        }
        let meter: &mut dyn Meter = meter;
        meter.set_by("sites.sites", "state", SiteState::WORDS.into_iter().zip(*counts));
        let (used, forecast) = self.sites.month.lock().unwrap_or_default();
        meter.set("sites.month_bytes", used);
        meter.set("sites.month_forecast_bytes", forecast);
        Box::pin(ready(()))
    }
}
