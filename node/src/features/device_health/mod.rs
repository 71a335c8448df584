//! The health of devices as a feature of the node. [`outpost_health`] decides, [`outpost_discovery`] finds the device of a
//! message, and this folder brings them the facts.
//!
//! ```text
//!  shard (signs) ─ rounds ───┐            ┌─ writer ─▶ shard: rows and `$events/device_health` in one batch
//!  shadow service ──── shadows ──┤            ├─ links ──▶ nodes with an overview
//!  registry ────── profiles ─┼─▶ Health ──┤
//!  other features ─ Things ──┘            └─ list, detail, acts, fleet_update, deltas ◀─ HTTP
//! ```

mod acts;
mod alarms;
mod cloud_watches;
mod deltas;
mod descriptions;
mod detail;
mod ended_alarms;
mod export;
mod fleet_update;
mod guards;
mod leaves;
mod links;
mod list;
mod listings;
mod messages;
mod order;
mod pauses;
mod profiles;
#[cfg_attr(not(feature = "rules"), path = "no_query.rs")]
mod query;
mod remote_times;
mod removals;
mod rounds;
mod routes;
mod shadows;
mod shared_descriptions;
mod stored_watches;
mod topics;
mod values;
mod watches;
mod writer;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::ports::Gate;
use outpost_actors::reserved::OF_ALARMS;
use outpost_actors::shard::{ALARM_EVENTS, Interest};
use outpost_actors::tree::{ChildSpec, TaskGroup};
use outpost_api::features::things::{AlarmEntry, AlarmsQuery, ThingsQuery};
use outpost_cluster::LinkHandle;
use outpost_devices::{Removal, Scope};
use outpost_discovery::Listener;
use outpost_health::{Health, Source, State};
use outpost_membership::leaf::placement::HUB_PREFIX;
use outpost_model::{Meter, NodeId, Observe, TopicTable};
use outpost_problems::{ListedProblem, fleet};
use outpost_sites::report;
use outpost_store::disk::DiskStore;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

use crate::auth::devices::Devices;
use crate::cluster::fetched;
use crate::cluster::links::LinkPart;
use crate::cluster::peers::Peers;
use crate::config::{Checks, Config};
use crate::feature::{Clearing, Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::shadow::ShadowHandle;
use crate::system::random;
use crate::things::{Fact, Judge, Things};
use watches::Watches;

pub(crate) struct DeviceHealthFeature {
    supervisor: Arc<Supervisor>,
    tasks: TaskGroup,
}

/// The table of health with its sources.
struct Supervisor {
    name: String,
    live: LiveConfig,
    devices: Devices,
    registry: Registry,
    shard: DataThreadHandle,
    shadows: ShadowHandle,
    peers: Peers,
    leaves: Leaves,
    things: Things,
    gate: Arc<dyn Gate>,
    /// Weak, because links and requests may outlive the node.
    store: Weak<DiskStore>,
    /// Locked before the registry, and never across an await.
    health: Mutex<Health>,
    /// Locked after `health`.
    listener: Mutex<Listener>,
    /// The watched and described topics.
    topics: Mutex<Arc<TopicTable<Interest>>>,
    watches: Mutex<Arc<Watches>>,
    links: Mutex<BTreeMap<NodeId, LinkHandle>>,
    /// Another node has dialled this one, or had done so before a restart.
    is_dialled: AtomicBool,
    profiles: profiles::Progress,
    unread_leaves: leaves::Unread,
    listings: listings::Listings,
    reading: shadows::Reading,
    sharing: shared_descriptions::Sharing,
    writer: writer::Writer,
    fleet_writes: Semaphore,
    round_ended: Notify,
    signs_lost: AtomicU64,
    signs_left_out: AtomicU64,
    frames_sent: AtomicU64,
    ended_alarms_dropped: AtomicU64,
}

impl Configured for DeviceHealthFeature {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        watches::check(config, checks);
    }
}

impl DeviceHealthFeature {
    pub fn new(node: &Context<'_>) -> Self {
        let name = node.config.node.name.clone();
        let watches =
            Watches::new(node.config, stored_watches::in_force(node.registry, node.leaves));
        let settings = watches::settings(node.config, &watches);
        let supervisor = Arc::new(Supervisor {
            health: Mutex::new(Health::new(
                &name,
                settings,
                random::random_u64(),
                node.data_thread.clock().time(),
            )),
            name,
            live: node.live.clone(),
            devices: node.devices.clone(),
            registry: node.registry.clone(),
            shard: node.data_thread.clone(),
            shadows: node.shadows.clone(),
            peers: node.peers.clone(),
            leaves: node.leaves.clone(),
            things: node.things.clone(),
            gate: Arc::clone(&node.gate),
            listener: Mutex::default(),
            topics: Mutex::default(),
            store: Arc::downgrade(node.store),
            watches: Mutex::new(Arc::new(watches)),
            links: Mutex::default(),
            is_dialled: AtomicBool::new(false),
            profiles: profiles::Progress::following(node.registry),
            unread_leaves: leaves::Unread::following(node.registry, node.things),
            listings: listings::Listings::default(),
            reading: shadows::Reading::default(),
            sharing: shared_descriptions::Sharing::default(),
            writer: writer::Writer::default(),
            fleet_writes: Semaphore::new(fleet_update::FLEET_WRITES_MAX),
            round_ended: Notify::new(),
            signs_lost: AtomicU64::new(0),
            signs_left_out: AtomicU64::new(0),
            frames_sent: AtomicU64::new(0),
            ended_alarms_dropped: AtomicU64::new(0),
        });
        for rows in [profiles::LABELS, profiles::PAUSE, pauses::CHECK_PAUSES, profiles::WATCH] {
            node.registry.send_down(outpost_registry::Down::of_things(rows));
        }
        node.registry.send_down(pauses::SITE_PAUSES_DOWN);
        node.registry.send_down(outpost_registry::Down::of_things(alarms::ACKNOWLEDGED[0]));
        node.things.set_judge(Arc::<Supervisor>::downgrade(&supervisor));
        node.peers.serve(links::SUBJECT, Arc::<Supervisor>::downgrade(&supervisor));
        Self { supervisor, tasks: TaskGroup::default() }
    }
}

impl Feature for DeviceHealthFeature {
    fn name(&self) -> &'static str {
        "things"
    }

    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.supervisor.restore();
            let wanted = self.supervisor.signs_wanted();
            // After a failure the first round asks again.
            let asked = self.supervisor.shard.with(move |shard, now| {
                shard.collect_signs(wanted, now);
                (shard.store_id(), shard.forgotten_nodes())
            });
            if let Ok((store, forgotten)) = asked.await {
                let disk = self.supervisor.store.upgrade();
                let mut health = self.supervisor.health();
                health.set_store(store, disk.and_then(|disk| fetched::continued_store(&disk)));
                // A crash may have come between the removal of a member and the end of its entry.
                health.forget_nodes(&|name| {
                    forgotten.contains(&NodeId::from_name(name))
                        && self.supervisor.leaves.get(name).is_none()
                });
            }
        })
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let supervisor = Arc::clone(&self.supervisor);
        vec![self.tasks.task("device-health", move || {
            let supervisor = Arc::clone(&supervisor);
            async move {
                tokio::join!(
                    supervisor.run_rounds(),
                    supervisor.follow_profiles(),
                    supervisor.follow_shadows(),
                    supervisor.write_batches(),
                    supervisor.follow_leaves(),
                    supervisor.follow_retained(),
                    supervisor.share_descriptions(),
                    supervisor.send_watches_down(),
                    supervisor.trim_ended_alarms(),
                );
            }
        })]
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.tasks.stop().await;
            self.supervisor.save_all().await;
        })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.supervisor))));
    }

    fn device_request(&self, device: &str, has_data: bool) {
        self.supervisor.things.tell(device, Fact::Request { has_data });
    }

    fn clear_names<'a>(&'a self, removals: &'a [Removal], scope: Scope) -> Clearing<'a> {
        Box::pin(self.supervisor.clear_names(removals, scope))
    }

    fn owns_topic(&self, topic: &str) -> Option<&'static str> {
        (topic == ALARM_EVENTS).then_some(OF_ALARMS)
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(ready(self.supervisor.failed_guards()))
    }

    fn fleet_problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(async {
            let limit = Some(outpost_problems::SINGLY_LISTED_MAX);
            let worst = ThingsQuery { fold: Some(true), limit, ..ThingsQuery::default() };
            let worst = match self.supervisor.page(worst).await {
                Ok(worst) => worst,
                Err(why) => return vec![outpost_problems::unknown("devices", &why.to_string())],
            };
            let mut all = fleet::devices(&worst, |name| self.supervisor.leaves.get(name).is_some());
            let health = self.supervisor.health();
            all.extend(fleet::overdue_devices(health.overdue().map(|it| (it.name(), it.title()))));
            all
        })
    }

    fn handle_problems(&self, all: &[ListedProblem], stop_alarms: bool) {
        // The hub raises the alarm of a leaf, by the leaf's report.
        let own = all.iter().filter(|_| !self.supervisor.leaves.is_leaf());
        let failures = report::failures(&own.filter_map(report::listed).collect::<Vec<_>>());
        if self.supervisor.health().handle_own_failures(failures, stop_alarms) {
            self.supervisor.things.wake();
        }
    }

    fn link_part(&self) -> Option<Arc<dyn LinkPart>> {
        Some(self.supervisor.clone())
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.supervisor.observe(meter);
        Box::pin(ready(()))
    }
}

impl Supervisor {
    /// The table at the present time.
    fn health(&self) -> MutexGuard<'_, Health> {
        let mut health = self.health.lock();
        health.set_time(self.shard.clock().time());
        health
    }

    /// Whether a member offers itself to leaves. Members of an earlier release never do.
    fn is_hub(&self, member: &str) -> bool {
        self.registry.get(&format!("{HUB_PREFIX}{member}")).is_some()
    }

    fn watches(&self) -> Arc<Watches> {
        Arc::clone(&self.watches.lock())
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.live.borrow())
    }
}

impl Judge for Supervisor {
    fn select(
        self: Arc<Self>,
        condition: String,
    ) -> BoxFuture<'static, Result<Vec<String>, String>> {
        Box::pin(async move {
            let names = self.names_by_own_table(&condition).await.map_err(|why| why.message)?;
            Ok(self.names_in_rollouts(&names))
        })
    }

    fn alarms(self: Arc<Self>) -> BoxFuture<'static, Vec<AlarmEntry>> {
        Box::pin(async move { self.open_alarms(&AlarmsQuery::default(), usize::MAX).await.0 })
    }

    fn topics_of(self: Arc<Self>, names: Vec<String>) -> BoxFuture<'static, Vec<Vec<String>>> {
        Box::pin(async move { self.topics_here_and_at_sites(&names).await })
    }

    fn replace_titles(&self, names: &mut [String]) -> Result<(), String> {
        Self::replace_titles(self, names)
    }

    fn is_unhealthy(&self, name: &str) -> Option<bool> {
        let health = self.health();
        Some(health.named(&self.name_in_health(&health, name))?.has_bad_values())
    }

    fn is_certified(&self, name: &str) -> bool {
        self.health().named(name).is_some_and(|thing| thing.has_source(Source::Certificate))
    }
}

impl Observe for Supervisor {
    fn observe(&self, meter: &mut dyn Meter) {
        let health = self.health();
        let census = list::Census::of(&health);
        meter.set_by("fleet.devices", "health", State::WORDS.iter().copied().zip(census.devices));
        meter.set("fleet.unsupervised", census.unsupervised);
        meter.set("fleet.parents_down", census.parents_down);
        meter.set("fleet.site_gaps_total", health.short_gaps());
        meter.set(
            "fleet.values_left_out_total",
            health.left_out() + self.signs_left_out.load(Relaxed),
        );
        let listener = self.listener.lock();
        meter.set("fleet.described", listener.described());
        meter.set("fleet.descriptions_refused_total", listener.refused());
        meter.set("fleet.removals_forgotten_total", listener.forgotten_removals());
        meter.set("fleet.refused_total", health.refused());
        meter.set("fleet.events_total", self.writer.events.load(Relaxed));
        meter.set("fleet.ended_alarms_dropped_total", self.ended_alarms_dropped.load(Relaxed));
        meter.set("fleet.signs_lost_total", self.signs_lost.load(Relaxed) + self.things.dropped());
        meter.set("fleet.frames_sent_total", self.frames_sent.load(Relaxed));
    }
}
