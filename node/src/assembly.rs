//! Starts a node from its configuration, and stops it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use outpost_actors::outages::Outages;
use outpost_actors::shard::{ActorInfo, Probe};
use outpost_actors::tree::{ChildSpec, Tree, TreeMsg};
use outpost_flow::RestartPolicy;
use outpost_model::NodeId;
use outpost_store::disk::{DiskStore, Options, whole_stores};
use outpost_store::{Store, StoreEvent};
use parking_lot::Mutex;
use ractor::ActorRef;
use tracing::{error, info, warn};

use core_settings::{shadow_config, shard_config};
use ports::Ports;

use crate::audit::{Audit, Upkeep};
use crate::auth::access::Access;
use crate::auth::devices::Devices;
use crate::auth::jwt::Tokens;
use crate::cluster::ClusterPart;
use crate::cluster::leaves::{Follower, LeafAdmin, own_row};
use crate::cluster::links::Links;
use crate::cluster::peers::Peers;
use crate::config::{Config, Sources};
use crate::feature::{Context, Features, Program};
use crate::health::problems::Problems;
use crate::health::retry::Starting;
use crate::http::node::admin::AdminAccess;
use crate::http::{BoxFuture, HttpServer};
use crate::leaves::Leaves;
use crate::mqtt::data_thread::{Command, DataThreadActor, DataThreadHandle, DataThreadSpec, SHARD};
use crate::mqtt::io_threads::IoSpec;
use crate::mqtt::listen::listeners::Listeners;
use crate::registry::{Registry, Site, site};
use crate::reload::{self, LiveConfig, Reloader};
use crate::shadow::{ShadowActor, ShadowCommand, ShadowHandle, ShadowSpec};
use crate::system::blocking::spawn_blocking;
use crate::system::clock::CertificateClock;
use crate::system::tasks::Tasks;
use crate::telemetry::traces::Traces;
use crate::things::Things;

mod configuration;
mod core_settings;
pub(crate) mod features;
mod outer_parts;
mod ports;
mod quotas;

/// Time for the parts of a stopped node to release the store. Shorter: a slow SD card stays open; longer: a part that
/// hangs delays the end of the process.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reasons why a node did not start. Nothing runs then, and the data on disk is untouched. Only the store, the data
/// thread and the shadow service prevent a start. Every other part is tried again later, see [`Problems`].
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot open the store in {path}: {source}", path = path.display())]
    Store { path: PathBuf, source: outpost_store::disk::OpenError },
    #[error("{0}")]
    Part(String),
}

/// Hooks for tests, and for an embedding program.
#[derive(Clone, Default)]
pub struct Hooks {
    pub program: Option<Program>,
    /// The kinds of entities of that program.
    pub kinds: Vec<Arc<outpost_entities::Program>>,
    /// Called at every turn of a cell, and whenever a task of the node wakes. It may panic.
    pub probe: Option<Probe>,
    /// The boards of the devices. Keep a clone to press simulated buttons.
    #[cfg(feature = "hardware")]
    pub boards: outpost_hardware::Boards,
}

pub struct Node {
    reloader: Reloader,
    listeners: Listeners,
    tasks: Tasks,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    tree: ActorRef<TreeMsg>,
    outages: Outages,
    cluster: ClusterPart,
    leaf_admin: Arc<LeafAdmin>,
    features: Features,
    http: Arc<Mutex<Option<HttpServer>>>,
    /// Parts whose start is tried again.
    starting: Vec<Starting>,
    problems: Problems,
    owns_process: Arc<AtomicBool>,
    admin: AdminAccess,
    registry: Registry,
    devices: Devices,
    tokens: Tokens,
    audit: Audit,
    audit_upkeep: Box<Upkeep>,
    store: Arc<DiskStore>,
}

impl Node {
    /// Starts a node. Devices are served when this returns.
    ///
    /// # Errors
    /// [`StartError`]; no part keeps running.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, Hooks::default()).await
    }

    /// Starts a node with hooks for tests.
    ///
    /// # Errors
    /// [`StartError`]; no part keeps running.
    pub async fn start_with(config: Config, hooks: Hooks) -> Result<Self, StartError> {
        Self::start_from(config, Sources::default(), hooks).await
    }

    /// Starts a node that follows `sources`, from which `config` was loaded.
    ///
    /// # Errors
    /// [`StartError`]; no part keeps running.
    pub fn start_from(
        config: Config,
        sources: Sources,
        hooks: Hooks,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed here, because each calling crate would otherwise compile the whole start again.
        Box::pin(Self::assemble(config, sources, hooks))
    }

    async fn assemble(config: Config, sources: Sources, hooks: Hooks) -> Result<Self, StartError> {
        config.check_features().map_err(|error| StartError::Part(error.to_string()))?;
        let reloads = reload::State::new(config, sources.clone(), configuration::CONFIG_HOOKS);
        let live = reloads.live();
        let config = Arc::clone(&live.borrow());
        let clock = CertificateClock::default();
        let outages = Outages::default();
        let builder = features::Builder::default();
        let listeners = Listeners::open(&config, &clock, &outages, builder.gateways());
        crate::system::allocator::fit_to(config.limits.memory_budget());
        let problems = Problems::default();
        features::fetch_into_empty_disk(&config, &clock).await;
        let store = open_store(&config).await?;
        let own = own_row(&config, &store);
        let (registry, devices) = open_registry(&config, &store, own.as_ref().map(site)).await?;
        let audit = Audit::new(&config.node.data_dir, config.log.audit_bytes_max as u64);
        let tokens = Tokens::new(&config, &clock);
        let access = Access::new(&config, &devices, &tokens, &registry, &problems, &audit)
            .map_err(StartError::Part)?;
        let gate = Arc::clone(&access.gate);
        let traces = Traces::start(&config.node.data_dir)
            .map_err(|error| StartError::Part(format!("cannot start the traces: {error}")))?;
        let admin = AdminAccess { gate: gate.clone(), traces };
        let leaves = Leaves::new(&config.node.name, own, &audit);
        let data_thread = DataThreadHandle::default();
        let shadows = ShadowHandle::default();
        let links = Links::new(&leaves);
        let peers = Peers::new(&links, &data_thread);
        let id = NodeId::from_name(&config.node.name);
        let follower = Follower::new(id, &registry, &store, &data_thread, &shadows, &links);
        let leaf_admin = LeafAdmin::new(&leaves, &follower, &registry, &peers, &data_thread, &live);
        let store_failed = watch_store(&store, &data_thread, &shadows);
        let things = Things::default();
        let context = Context {
            config: &config,
            live: &live,
            data_thread: &data_thread,
            shadows: &shadows,
            peers: &peers,
            leaves: &leaves,
            store: &store,
            registry: &registry,
            audit: &audit,
            clock: &clock,
            devices: &devices,
            gate: gate.clone(),
            things: &things,
            probe: hooks.probe.as_ref(),
        };
        let features = builder.build(&context, &sources, &hooks).await.map_err(StartError::Part)?;

        let shard = shard_config(&config, id, store.store_id());
        gate.set_hardware(&shard.device_topics);
        let data_thread_spec = DataThreadSpec {
            shard,
            store: Arc::clone(&store),
            gate,
            ports: Arc::new(Ports {
                audit: audit.clone(),
                dynsec: Arc::clone(&access.dynsec),
                traces: admin.traces.clone(),
                links: links.clone(),
                shadows: shadows.clone(),
                features: Arc::downgrade(&features),
                things,
                store: Arc::clone(&store),
            }),
            handle: data_thread.clone(),
            listeners: listeners.clone(),
            io: IoSpec::new(&config.limits, &outages),
            probe: hooks.probe.clone(),
        };
        let shadow_spec = ShadowSpec {
            config: shadow_config(&config, id),
            store: Arc::clone(&store),
            data_thread: data_thread.clone(),
            links: Arc::new(links.clone()),
            handle: shadows.clone(),
        };
        let mut parts = children(data_thread_spec, shadow_spec, &live);
        parts.extend(features.iter().flat_map(|feature| feature.children()));
        let tree = Tree::start(parts, RestartPolicy::default(), outages.clone());
        let tree = tree.await.map_err(|error| {
            StartError::Part(format!("cannot start the supervision tree: {error}"))
        })?;
        let reloaded_parts = reload::Parts {
            access: access.clone(),
            audit: audit.clone(),
            store_id: store.store_id(),
            shard_config,
            shadow_config,
            data_thread: data_thread.clone(),
            shadows: shadows.clone(),
            listeners: listeners.clone(),
            problems: problems.clone(),
            registry: registry.clone(),
            leaves: leaves.clone(),
            features: Arc::clone(&features),
            tree: tree.clone(),
        };
        let tasks = Tasks::new(&tree, hooks.probe.clone());
        let reloader = Reloader::start(reloads, reloaded_parts, &tasks);
        access.follow(&reloader.live(), &data_thread, &tasks);
        access.follow_service(&store, &problems, &data_thread, &tasks).await;
        let mut node = Self {
            reloader,
            listeners,
            data_thread,
            shadows,
            tree,
            outages,
            cluster: ClusterPart::new(&config, tasks.new_group()),
            leaf_admin,
            tasks,
            features,
            http: Arc::default(),
            starting: Vec::new(),
            problems,
            owns_process: Arc::default(),
            admin,
            audit_upkeep: Box::new(Upkeep::new(&audit, &registry, &config.node.name)),
            audit,
            tokens,
            registry,
            devices,
            store,
        };
        if let Err(error) = node.start_outer_parts(&config, links, store_failed, clock).await {
            node.shutdown().await;
            return Err(error);
        }
        for listening in node.listeners.all() {
            info!("node {:?} serves {}", config.node.name, listening.words());
        }
        Ok(node)
    }

    /// The address of the first open MQTT listener. That is `[listen.mqtt]`, when it is enabled.
    pub fn mqtt_addr(&self) -> Option<SocketAddr> {
        self.listeners
            .all()
            .iter()
            .find(|one| one.gateway.is_none())
            .map(|listening| listening.address)
    }

    pub fn reloader(&self) -> &Reloader {
        &self.reloader
    }

    pub fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http.lock().as_ref().map(HttpServer::address)
    }

    /// The address for other nodes, when the node is part of a cluster.
    pub fn cluster_addr(&self) -> Option<SocketAddr> {
        self.cluster.address()
    }

    /// The data thread's handle, for tests.
    pub fn data_thread(&self) -> &DataThreadHandle {
        &self.data_thread
    }

    /// Tells systemd's watchdog that the node is alive, for as long as the data thread answers.
    pub fn feed_watchdog(&self) {
        let data_thread = self.data_thread.clone();
        self.tasks.start("watchdog", move || crate::monitor::watchdog::alive(data_thread.clone()));
    }

    /// Declares that the process runs only this node, so that the CPU time of all threads counts as the node's load.
    pub fn own_process(&self) {
        self.owns_process.store(true, Ordering::Relaxed);
    }

    /// Runs a task of the program, such as a demo, until the node stops. The task begins again after it has panicked or returned.
    pub fn supervise<F>(&self, name: String, begin: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.start_endless("application", name, begin);
    }

    /// Stops the node. Acknowledged messages are on disk already.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        // Boxed for the same reason as the start.
        Box::pin(self.stop_parts())
    }

    async fn stop_parts(mut self) {
        self.listeners.stop_accepting();
        self.cluster.stop_gathering();
        self.data_thread.disconnect_clients().await;
        for starting in std::mem::take(&mut self.starting) {
            starting.end().await;
        }
        self.tasks.stop().await;
        let http = self.http.lock().take();
        if let Some(http) = http {
            http.stop().await;
        }
        self.audit_upkeep.finish().await;
        // Taken, because features hold the store open.
        for feature in &*std::mem::take(&mut self.features) {
            feature.stop().await;
        }
        self.cluster.stop().await;
        // A part that is down has no answer.
        let _ = self.data_thread.ask(Command::Stop).await;
        let _ = self.shadows.ask(ShadowCommand::Stop).await;
        if let Err(error) = self.tree.stop_and_wait(Some("stop".to_owned()), None).await {
            error!("the supervision tree did not stop in order: {error}");
        }
        let store = Arc::clone(&self.store);
        let synced = spawn_blocking(move || store.sync_unless_stalled()).await;
        if let Ok(Err(error)) = synced {
            error!("the last writes were not synced: {error}");
        }
        close(self.store).await;
    }
}

/// Waits until all threads have released the store, and closes it. A node that starts on the same directory afterwards
/// finds it free.
async fn close(mut store: Arc<DiskStore>) {
    let began = Instant::now();
    let store = loop {
        match Arc::try_unwrap(store) {
            Ok(only) => break only,
            Err(shared) => store = shared,
        }
        if began.elapsed() > CLOSE_TIMEOUT {
            return error!("a part of this node has not stopped and keeps the store open");
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    if let Err(error) = spawn_blocking(move || drop(store)).await {
        error!("closing the store failed: {error}");
    }
}

async fn open_store(config: &Config) -> Result<Arc<DiskStore>, StartError> {
    let path = config.node.data_dir.clone();
    let options = Options {
        backlog_bytes_max: config.limits.store_backlog_bytes_max,
        reserve_bytes: config.limits.disk_reserve_bytes,
        sync_interval: Duration::from_millis(config.store.sync_interval_ms),
        ..Options::default()
    };
    let opened = spawn_blocking({
        let path = path.clone();
        move || DiskStore::open(path, options)
    });
    let store = match opened.await {
        Ok(Ok(opened)) => opened,
        Ok(Err(source)) => return Err(StartError::Store { path, source }),
        Err(error) => return Err(StartError::Part(format!("opening the store failed: {error}"))),
    };
    for name in ["audit", "firmware", "history", "traces", "pushed.toml"] {
        outpost_store::disk::private::close_to_others(&path.join(name));
    }
    for aside in whole_stores(&path).unwrap_or_default() {
        let aside = aside.display();
        let path = path.display();
        warn!(
            "store.set_aside: {aside} is a damaged store that was set aside; stop the node and run `outpost store salvage {path}` to recover its data"
        );
    }
    Ok(Arc::new(store))
}

async fn open_registry(
    config: &Config,
    store: &Arc<DiskStore>,
    own: Option<Site>,
) -> Result<(Registry, Devices), StartError> {
    let store = Arc::clone(store);
    let file = config.security.devices_file.clone();
    let site = config.site_names();
    let node = config.cluster.is_some().then(|| config.node.name.clone());
    let opened = spawn_blocking(move || {
        let registry =
            store.read_repaired(|| Registry::open(&store)).map_err(|error| error.to_string())?;
        registry.set_leaf(&*store, own.as_ref())?;
        let devices = Devices::new(&registry);
        site.into_iter().for_each(|site| devices.set_site(site));
        node.iter().for_each(|name| devices.set_node(name));
        devices.set_file(file.as_deref());
        Ok((registry, devices))
    });
    let opened = opened.await.unwrap_or_else(|error| Err(error.to_string()));
    opened.map_err(|why| StartError::Part(format!("cannot load the registry: {why}")))
}

/// Passes the store's events on to the shard and the shadow service.
fn watch_store(
    store: &Arc<DiskStore>,
    data_thread: &DataThreadHandle,
    shadows: &ShadowHandle,
) -> Arc<Mutex<Option<String>>> {
    let failed = Arc::new(Mutex::new(None));
    let handle = data_thread;
    let data_thread = data_thread.clone();
    let shadows = shadows.clone();
    let failure = Arc::clone(&failed);
    store.listen(Arc::new(move |event: StoreEvent| {
        let command = match &event {
            StoreEvent::Synced(_) | StoreEvent::Stalled(_) | StoreEvent::Resumed => {
                ShadowCommand::Synced
            }
            StoreEvent::Failed(cause) => {
                *failure.lock() = Some(cause.clone());
                ShadowCommand::StoreFailed(cause.clone())
            }
        };
        data_thread.store_event(event);
        // The shadow service reads the store's state after each command, so a full queue loses nothing.
        if shadows.awaits_sync() || !matches!(command, ShadowCommand::Synced) {
            shadows.try_send(command);
        }
    }));
    if let Some(stall) = store.stall() {
        handle.store_event(StoreEvent::Stalled(stall)); // a stall before the listener was added
    }
    failed
}

/// A child that restarts takes its settings from the configuration in force.
fn children(data_thread: DataThreadSpec, shadows: ShadowSpec, live: &LiveConfig) -> Vec<ChildSpec> {
    let for_shard = live.clone();
    let for_shadows = live.clone();
    let start_data_thread = move |supervisor| {
        let mut spec = data_thread.clone();
        spec.shard = shard_config(&for_shard.borrow(), spec.shard.node, spec.shard.store_id);
        Box::pin(DataThreadActor::start(spec, supervisor))
            as std::pin::Pin<Box<dyn Future<Output = _> + Send>>
    };
    let start_shadows = move |supervisor| {
        let mut spec = shadows.clone();
        spec.config = shadow_config(&for_shadows.borrow(), spec.config.node);
        Box::pin(ShadowActor::start(spec, supervisor))
            as std::pin::Pin<Box<dyn Future<Output = _> + Send>>
    };
    vec![
        ChildSpec { role: "shard", name: SHARD.to_owned(), start: Arc::new(start_data_thread) },
        ChildSpec { role: "shadows", name: "shadows".to_owned(), start: Arc::new(start_shadows) },
    ]
}

/// Waits until the selected children run, or one has given up.
async fn all_running(
    tree: &ActorRef<TreeMsg>,
    is_awaited: impl Fn(&ActorInfo) -> bool,
) -> Result<(), StartError> {
    loop {
        let mut children = ractor::call!(tree, TreeMsg::List)
            .map_err(|error| StartError::Part(format!("the supervision tree ended: {error}")))?;
        children.retain(&is_awaited);
        if let Some(down) =
            children.iter().find(|child| child.cause.is_some() && child.state != "running")
        {
            return Err(StartError::Part(format!(
                "{} does not start: {}",
                down.name,
                down.cause.clone().unwrap_or_default()
            )));
        }
        if children.iter().all(|child| child.state == "running") {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
