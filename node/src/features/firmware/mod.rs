//! Attaches [`Images`] to the configuration, the registry, the links and the HTTP API.

mod config;
pub mod esp;
pub mod hawkbit;
pub mod jobs;
mod link;
pub mod rollouts;
mod routes;
mod sites;

use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::HttpRequest;
use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::{ChildSpec, TaskGroup};
use outpost_api::features::sites::SiteItem;
use outpost_flow::shedding::{Step, Steps};
use outpost_images::Images;
use outpost_model::{Meter, NodeId};
use outpost_release::Trust;
use outpost_release::catalog::{RELEASE_ROWS, RELEASES_MAX, ROWS, TICKET_ROWS};
use outpost_system::follow::Follower;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::links::LinkPart;
use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::http::policy::Policy;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::system::blocking::spawn_blocking;

/// The guard also admits a request without credentials here, if the file is public or the URL has its ticket.
const FIRMWARE_FILES: &str = "/firmware/{sha256}/{name}";

const LOAD_AGAIN_AFTER: Duration = Duration::from_secs(2);
const MEASURE_MQTT_FOR: Duration = Duration::from_millis(200);

pub struct FirmwareFeature {
    releases: Arc<Releases>,
    tasks: TaskGroup,
}

struct Releases {
    images: Images,
    registry: Registry,
    leaves: Leaves,
    live: LiveConfig,
    data_thread: DataThreadHandle,
    trust: Mutex<Result<Trust, String>>,
    /// Held from reading the rows until they are in force.
    loading: Mutex<()>,
    load_failure: Mutex<Option<String>>,
    /// Held from the check of an addition or removal until it is in force.
    changing: tokio::sync::Mutex<()>,
}

impl Configured for FirmwareFeature {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        config.firmware.check(checks);
    }
}

impl FirmwareFeature {
    /// Loads the releases, so that later features find them.
    pub(crate) fn new(node: &Context<'_>, images: &Images) -> Self {
        let releases = Releases {
            images: images.clone(),
            registry: node.registry.clone(),
            leaves: node.leaves.clone(),
            live: node.live.clone(),
            data_thread: node.data_thread.clone(),
            trust: Mutex::new(node.config.firmware.trust()),
            loading: Mutex::default(),
            load_failure: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        };
        releases.configure();
        releases.load();
        Self { releases: Arc::new(releases), tasks: TaskGroup::default() }
    }
}

impl Feature for FirmwareFeature {
    fn name(&self) -> &'static str {
        "firmware"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let releases = Arc::clone(&self.releases);
        vec![self.tasks.task("firmware", move || Arc::clone(&releases).run())]
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.tasks.stop())
    }

    fn link_part(&self) -> Option<Arc<dyn LinkPart>> {
        Some(self.releases.clone())
    }

    fn is_public(&self, policy: &Policy, request: &HttpRequest) -> bool {
        policy.path == FIRMWARE_FILES && routes::has_ticket(request)
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.releases))));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.releases.images.observe(meter, self.releases.date_ms());
        Box::pin(ready(()))
    }

    fn shed(&self, steps: Steps) {
        self.releases.images.set_shed(steps.has(Step::Downloads));
    }

    fn running(&self) -> BoxFuture<'_, Vec<SiteItem>> {
        let item = |listed: outpost_images::Listed| SiteItem {
            kind: outpost_sites::Kind::Release.word().to_owned(),
            name: listed.id,
            state: listed.state.to_owned(),
            error: listed.reason.filter(|_| listed.state == "untrusted"),
            ..SiteItem::default()
        };
        let releases = self.releases.images.inventory(self.releases.date_ms()).releases;
        Box::pin(ready(releases.into_iter().map(item).collect()))
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        let keys = self.releases.trust.lock().clone().err().map(|why| ("keys".to_owned(), why));
        let folder =
            self.releases.load_failure.lock().clone().map(|why| ("folder".to_owned(), why));
        let parts = self.releases.images.problems().into_iter().chain(keys).chain(folder);
        Box::pin(ready(parts.map(|(part, why)| (format!("firmware {part}"), why)).collect()))
    }
}

impl Releases {
    fn date_ms(&self) -> u64 {
        self.data_thread.clock().date_ms()
    }

    async fn run(self: Arc<Self>) {
        tokio::join!(self.follow(), self.images.run(|| self.date_ms()), self.measure_mqtt());
    }

    async fn follow(self: &Arc<Self>) {
        let mut rows = self.registry.watch(ROWS);
        let mut live = self.live.clone();
        if !self.registry.scan(ROWS, None, 1).is_empty() {
            rows.mark_changed();
        }
        let mut keys = Follower::default();
        loop {
            let keys_file = Vec::from_iter(self.config().firmware.keys_file.clone());
            let has_failed = self.load_failure.lock().is_some();
            tokio::select! {
                Ok(()) = rows.changed() => self.reload().await,
                Ok(()) = live.changed() => {
                    self.configure();
                    self.follow_keys().await;
                }
                () = keys.changed(&keys_file) => self.follow_keys().await,
                () = sleep(LOAD_AGAIN_AFTER), if has_failed => self.reload().await,
            }
        }
    }

    async fn follow_keys(self: &Arc<Self>) {
        let new = self.config().firmware.trust();
        if new != *self.trust.lock() {
            *self.trust.lock() = new;
            self.reload().await;
        }
    }

    /// Runs only while firmware is being sent.
    async fn measure_mqtt(&self) {
        let sent =
            || self.data_thread.with(|shard, _| (shard.throughput().bytes_sent, Instant::now()));
        loop {
            self.images.sending().await;
            let before = sent().await;
            sleep(MEASURE_MQTT_FOR).await;
            if let (Ok((before, began)), Ok((after, ended))) = (before, sent().await) {
                self.images.set_mqtt_rate(
                    (after.saturating_sub(before) as f64 / (ended - began).as_secs_f64()) as u64,
                );
            }
        }
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.live.borrow())
    }

    fn configure(&self) {
        let config = self.config();
        self.images.configure(NodeId::from_name(&config.node.name), config::settings(&config));
    }

    async fn reload(self: &Arc<Self>) {
        let releases = Arc::clone(self);
        if let Err(why) = spawn_blocking(move || releases.load()).await {
            *self.load_failure.lock() = Some(why.to_string());
        }
    }

    fn load(&self) {
        let _loading = self.loading.lock();
        // Both sides of a cut can fill the limit.
        let mut rows = self.registry.scan(RELEASE_ROWS, None, 2 * RELEASES_MAX);
        rows.extend(self.registry.scan(TICKET_ROWS, None, usize::MAX));
        let trust = self.trust.lock().clone().unwrap_or_default();
        let failure = self.images.load(trust, &rows).err();
        *self.load_failure.lock() =
            failure.map(|why| format!("cannot use the folder `firmware` in node.data_dir: {why}"));
    }
}
