//! Rules as a feature of the node.
//!
//! ```text
//!  routes ─▶ registry ◀─▶ peers
//!               └─▶ rounds: engine ◀─▶ shard ─▶ shadow_writer ─▶ hub
//!                            ▲▼ frames    └─▶ remedies ─▶ devices, here and at peers
//!                           links
//! ```

mod edit;
mod links;
pub mod modules;
mod remedies;
mod rounds;
mod routes;
mod shadow_writer;
mod sites;
mod surroundings;
mod wired;
mod wiring;

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::shard::{FeedView, Wait};
use outpost_actors::tree::ChildSpec;
use outpost_api::features::sites::SiteItem;
use outpost_devices::{Removal, Scope};
use outpost_model::{Meter, NodeId, Observe};
use outpost_pool::Pool;
use outpost_problems::ListedProblem;
use outpost_rule_engine::{Engine, GatheringSite, RULE_FEEDS, Settings};
use outpost_rule_sql::StateLimits;
use outpost_store::disk::DiskStore;
use outpost_wasm::Catalog;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tracing::warn;

use crate::auth::devices::Devices;
use crate::cluster::jobs::{self, JobLinks};
use crate::cluster::peers::Peers;
use crate::config::Config;
use crate::feature::{Clearing, Configured, Context, Feature, WiredDevices, WiredPlant};
use crate::http::BoxFuture;
use crate::leaves::{Leaf, Leaves};
use crate::mqtt::data_thread::{DataThreadHandle, Unavailable};
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::shadow::ShadowHandle;
use crate::system::blocking::spawn_blocking;

const ROLE: &str = "rules";

const OPEN_LOOK_EVERY: Duration = Duration::from_millis(20);

/// The time that a stop waits for the shared rules to move, and for their runners to take this node's messages.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// The prefix of the rules' rows in the registry.
const ROWS: &str = "rule/";

#[derive(Clone)]
pub struct RuleFeature(Arc<Shared>);

struct Shared {
    running: Mutex<Running>,
    /// Starts a round.
    signal: Arc<Notify>,
    /// Held from the reading of a rule's row until its change is stored.
    editing: tokio::sync::Mutex<()>,
    /// Held from the reading of the rules until their rows for sites are stored. It has the digests of the stored rules that are
    /// known to need no such rows.
    addressing: tokio::sync::Mutex<BTreeSet<u64>>,
    /// Rules refused for `rules.rules_max`.
    refused: AtomicU64,
    /// Counts the times at which removed names were cleared, so that the rules end their held values.
    clearings: AtomicU64,
    /// An engine has been opened in this process.
    has_opened: AtomicBool,
    links: Arc<JobLinks>,
    /// For the next round. Each peer waits for an answer before it sends more, so the frames are few.
    events: Mutex<Vec<links::Event>>,
    live: LiveConfig,
    modules: watch::Receiver<Catalog>,
    registry: Registry,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    devices: Devices,
    peers: Peers,
    leaves: Leaves,
    store: Arc<DiskStore>,
    wired: WiredDevices,
    plant: Arc<dyn WiredPlant>,
    checker: Arc<wiring::Checker>,
}

struct Running {
    engine: Engine,
    is_open: bool,
    /// Requests that wait until the next round is durable.
    waiting: Vec<oneshot::Sender<()>>,
}

impl Configured for RuleFeature {}

impl RuleFeature {
    pub(crate) fn new(
        node: &Context<'_>,
        modules: &modules::Modules,
        (wired, plant): (WiredDevices, Arc<dyn WiredPlant>),
        links: &Arc<JobLinks>,
    ) -> Self {
        let engine = Engine::new(settings(node.config, node.leaves, node.registry));
        let shared = Arc::new(Shared {
            running: Mutex::new(Running { engine, is_open: false, waiting: Vec::new() }),
            signal: node.data_thread.feed_signal(RULE_FEEDS),
            editing: tokio::sync::Mutex::default(),
            addressing: tokio::sync::Mutex::default(),
            leaves: node.leaves.clone(),
            refused: AtomicU64::new(0),
            clearings: AtomicU64::new(0),
            has_opened: AtomicBool::new(false),
            links: Arc::clone(links),
            events: Mutex::default(),
            live: node.live.clone(),
            modules: modules.catalog(),
            registry: node.registry.clone(),
            data_thread: node.data_thread.clone(),
            shadows: node.shadows.clone(),
            devices: node.devices.clone(),
            peers: node.peers.clone(),
            store: Arc::clone(node.store),
            wired,
            checker: Arc::new(wiring::Checker(Arc::clone(&plant))),
            plant,
        });
        links.add_listener(Arc::<Shared>::downgrade(&shared));
        node.peers.serve(wiring::SUBJECT, Arc::<wiring::Checker>::downgrade(&shared.checker));
        node.peers.serve(remedies::DISCONNECT, Arc::<Shared>::downgrade(&shared));
        Self(shared)
    }
}

impl Feature for RuleFeature {
    fn name(&self) -> &'static str {
        "rule"
    }

    fn clear_names<'a>(&'a self, _: &'a [Removal], _: Scope) -> Clearing<'a> {
        self.0.clearings.fetch_add(1, Relaxed);
        Box::pin(std::future::ready(Ok(())))
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let rules = self.clone();
        let task = ChildSpec::task(ROLE, move || {
            let rules = rules.clone();
            async move {
                tokio::join!(
                    rules.run_rounds(),
                    rules.write_shadows(),
                    rules.apply_remedies(),
                    rules.address_rules()
                );
            }
        });
        vec![task.with_role(ROLE)]
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        let rest = async {
            self.briefly(|running| running.engine.begin_stop()).await;
            self.0.signal.notify_one();
            while !self.briefly(|it| !it.is_open || it.engine.is_at_rest()).await {
                tokio::time::sleep(OPEN_LOOK_EVERY).await;
            }
        };
        Box::pin(async {
            if tokio::time::timeout(STOP_WAIT, rest).await.is_err() {
                warn!(
                    "the shared rules have not moved within {STOP_WAIT:?}, so they may pause or repeat their last results"
                );
            }
        })
    }

    fn follow_leave(&self, is_leaving: bool) -> BoxFuture<'_, Option<Wait>> {
        Box::pin(async move {
            let change = move |running: &mut Running| {
                (running.engine.set_leaving(is_leaving), running.engine.has_rules())
            };
            let (open, has_rules) = self.briefly(change).await;
            self.0.signal.notify_one();
            // The last results must be in the outboxes before the leave goes on.
            let is_done = open == 0 && (!is_leaving || !has_rules || self.has_stored_all().await);
            let rest = "with open windows that no other member keeps";
            Wait::counted("windows", open.max(1), "rule", rest).filter(|_| !is_done)
        })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::new(self.clone())));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let feeds = self.0.data_thread.with(|shard, _| shard.feeds("rule")).await;
            let queued: u64 = feeds.iter().flatten().map(|feed| feed.queued).sum();
            let figures = self.briefly(|running| running.engine.figures()).await;
            let meter: &mut dyn Meter = meter;
            figures.observe(meter);
            meter.set("rules.queued", queued);
            meter.set("rules.refused_total", self.0.refused.load(Relaxed));
        })
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(async {
            let now_ms = crate::system::clock::now().mono_ms;
            let (rules, failed) = self
                .briefly(move |it| (it.engine.status(None, &[]), it.engine.mostly_failed(now_ms)))
                .await;
            let wired = Arc::clone(&self.0.plant);
            let strays = self.briefly(move |running| {
                running.engine.strays(wired.plant(), &|topic| wired.is_elsewhere(topic))
            });
            [
                outpost_problems::features::stray_rules(strays.await),
                outpost_problems::features::rules(&rules),
                outpost_problems::features::failed_rules(failed),
                self.briefly(move |it| it.engine.problems_of_shared_rules(now_ms)).await,
            ]
            .concat()
        })
    }

    fn running(&self) -> BoxFuture<'_, Vec<SiteItem>> {
        Box::pin(self.site_items())
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        Box::pin(self.briefly(|running| running.engine.failing()))
    }
}

impl RuleFeature {
    /// Changes the engine, and waits until that and all stored rules are in force and durable.
    async fn settle<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (sender, is_settled) = oneshot::channel();
        let changed = self.briefly(move |running| {
            running.waiting.retain(|waiting| !waiting.is_closed());
            running.waiting.push(sender);
            change(&mut running.engine)
        });
        let changed = changed.await;
        self.0.signal.notify_one();
        is_settled.await.map(|()| changed).map_err(|_| Unavailable)
    }

    /// Whether the results of all earlier rounds are durable. A stalled disk holds the caller up for a second.
    async fn has_stored_all(&self) -> bool {
        let settled = tokio::time::timeout(Duration::from_secs(1), self.settle(|_| ()));
        matches!(settled.await, Ok(Ok(())))
    }

    /// Waits until the engine has read its rules, after a start. That needs no write.
    async fn opened(&self) {
        while !self.briefly(|running| running.is_open).await {
            tokio::time::sleep(OPEN_LOOK_EVERY).await;
        }
    }

    async fn feeds(&self) -> Result<Vec<FeedView>, Unavailable> {
        self.0.data_thread.with(|shard, _| shard.feeds(RULE_FEEDS)).await
    }

    /// Runs short work here, unless a round has the engine.
    async fn briefly<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Running) -> T + Send + 'static,
    ) -> T {
        if let Some(mut running) = self.0.running.try_lock() {
            return work(&mut running);
        }
        self.blocking(|shared| work(&mut shared.running.lock())).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> T + Send + 'static,
    ) -> T {
        let shared = Arc::clone(&self.0);
        match spawn_blocking(move || work(&shared)).await {
            Ok(done) => done,
            Err(why) if why.is_panic() => resume_unwind(why.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}

fn sink_names(config: &Config) -> BTreeSet<String> {
    config.sink.iter().map(|sink| sink.name.clone()).collect()
}

fn settings(config: &Config, leaves: &Leaves, registry: &Registry) -> Settings {
    let pool = registry.read(Pool::read);
    let others = pool.members().filter(|name| *name != config.node.name);
    let limits = &config.rules;
    Settings {
        node: config.node.name.clone(),
        sinks: sink_names(config),
        state: StateLimits {
            bytes: limits.state_bytes_max,
            keys: limits.state_keys_max,
            disk_bytes: limits.state_disk_bytes_max.max(limits.state_bytes_max),
        },
        message_cpu_ms_max: limits.message_cpu_ms_max as u64,
        message_bytes_max: config.listen.mqtt.packet_max_bytes as usize,
        aside_messages_max: limits.aside_messages_max,
        backlog_wait_ms: limits.backlog_wait_s as u64 * 1_000,
        takeover_ms: limits.takeover_s as u64 * 1_000,
        seat: jobs::seat(config, leaves),
        pool: others.map(NodeId::from_name).collect(),
        gathering: gathering_sites(leaves),
    }
}

fn gathering_sites(leaves: &Leaves) -> Arc<[GatheringSite]> {
    let all = leaves.all();
    let site = |(id, leaf): (&NodeId, &Arc<Leaf>)| GatheringSite {
        id: id.0,
        wait_ms: leaf.metering.gather_ms(),
        up: leaf.share.up().to_vec(),
    };
    all.iter().filter(|(_, leaf)| leaf.metering.gather_s > 0).map(site).collect()
}
