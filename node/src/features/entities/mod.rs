//! The entities of an embedding program. A member without the program keeps its messages for them, and forwards those.
//!
//! ```text
//!  program, registry ─▶ plans ─▶ one task for each kind ─▶ rounds ◀─▶ feed `entity/KIND`, rows, outputs
//!                                          ▲▼ frames
//!                                        links
//! ```

mod answers;
mod hangs;
mod outputs;
mod plans;
mod problems;
mod rounds;
mod routes;
mod slot;
mod store_rows;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use actix_web::web::{Data, ServiceConfig};
use bytes::Bytes;
use futures_util::future::join_all;
use outpost_actors::tree::{ChildSpec, TaskGroup, TreeMsg};
use outpost_entities::Program;
use outpost_model::{Meter, NodeId};
use outpost_problems::ListedProblem;
use outpost_store::disk::DiskStore;
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::sync::Notify;

pub use self::outputs::message_of;
use self::slot::{Event, Slot, Status};
use crate::cluster::jobs::{JobLinks, JobListener};
use crate::cluster::links::LinkPart;
use crate::cluster::peers::Peers;
use crate::config::LiveConfig;
use crate::feature::{Context, Feature};
use crate::http::BoxFuture;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::shadow::ShadowHandle;

/// The prefix of the feeds.
const FEEDS: &str = "entity/";

/// The user property of an entity's message with the epoch of its runner.
const EPOCH_PROPERTY: &str = "outpost-epoch";

/// The time that a stop waits for the kinds to move, and for the runners to take this node's messages.
const STOP_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct EntityFeature {
    shared: Arc<Shared>,
    tasks: TaskGroup,
}

struct Shared {
    name: String,
    programs: BTreeMap<String, Arc<Program>>,
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    links: Arc<JobLinks>,
    /// The plans have to be made again.
    review: Notify,
    /// An operator has deleted a kind, so this member's row changes.
    erased: Notify,
    /// The receivers of outputs have started, such as drivers and bridges.
    is_ready: AtomicBool,
    is_stopping: AtomicBool,
    live: LiveConfig,
    leaves: Leaves,
    peers: Peers,
    registry: Registry,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    store: std::sync::Weak<DiskStore>,
}

impl EntityFeature {
    pub(crate) fn new(
        node: &Context<'_>,
        programs: &[Arc<Program>],
        links: &Arc<JobLinks>,
    ) -> Self {
        let shared = Arc::new(Shared {
            name: node.config.node.name.clone(),
            programs: programs.iter().map(|it| (it.name.clone(), Arc::clone(it))).collect(),
            slots: Mutex::default(),
            links: Arc::clone(links),
            review: Notify::new(),
            erased: Notify::new(),
            is_ready: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            live: node.live.clone(),
            leaves: node.leaves.clone(),
            peers: node.peers.clone(),
            registry: node.registry.clone(),
            data_thread: node.data_thread.clone(),
            shadows: node.shadows.clone(),
            store: Arc::downgrade(node.store),
        });
        links.add_listener(Arc::<Shared>::downgrade(&shared));
        node.peers.serve(answers::SUBJECT, Arc::<Shared>::downgrade(&shared));
        Self { shared, tasks: TaskGroup::default() }
    }
}

impl Shared {
    fn slot(&self, kind: &str) -> Option<Arc<Slot>> {
        self.slots.lock().get(kind).cloned()
    }

    fn all_slots(&self) -> Vec<Arc<Slot>> {
        self.slots.lock().values().cloned().collect()
    }

    fn wake_all(&self) {
        self.all_slots().iter().for_each(|slot| slot.signal.notify_one());
    }
}

impl JobListener for Shared {
    fn handle_link(&self, peer: NodeId, is_up: bool) {
        self.all_slots().iter().for_each(|slot| slot.send(Event::Link(peer, is_up)));
    }

    /// A job that opens later greets its peers.
    fn handle_frame(&self, peer: NodeId, job: &str, frame: &Bytes) {
        match self.slot(job) {
            Some(slot) if frame.is_empty() => slot.send(Event::Link(peer, true)),
            Some(slot) => slot.send(Event::Frame(peer, frame.clone())),
            None => {}
        }
    }
}

impl Feature for EntityFeature {
    fn name(&self) -> &'static str {
        "entity"
    }

    /// The feeds open before devices and links bring messages.
    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shared.open_first_jobs())
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let shared = Arc::clone(&self.shared);
        vec![self.tasks.task("entities", move || Arc::clone(&shared).run())]
    }

    fn add_children(&self, _: &ActorRef<TreeMsg>) -> BoxFuture<'_, ()> {
        self.shared.is_ready.store(true, Relaxed);
        self.shared.wake_all();
        Box::pin(std::future::ready(()))
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.shared.is_stopping.store(true, Relaxed);
            self.shared.wake_all();
            let slots = self.shared.all_slots();
            let rest = join_all(slots.iter().map(|slot| slot.until_at_rest()));
            if tokio::time::timeout(STOP_WAIT, rest).await.is_err() {
                tracing::warn!(
                    "the entities have not moved within {STOP_WAIT:?}, so they may pause or repeat their last outputs"
                );
            }
            self.tasks.stop().await;
        })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.shared))));
    }

    fn link_part(&self) -> Option<Arc<dyn LinkPart>> {
        Some(self.shared.links.clone())
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        let meter: &mut dyn Meter = meter;
        let slots = self.shared.all_slots();
        let all: Vec<_> = slots.iter().map(|it| (&*it.kind, it.status.borrow().clone())).collect();
        let mut set = |name: &str, figure: fn(&Status) -> u64| {
            meter.set_by(name, "kind", all.iter().map(|(kind, status)| (*kind, figure(status))));
        };
        set("entities.runs", |it| it.summary.is_some().into());
        set("entities.keys", |it| it.summary.map_or(0, |it| it.keys));
        set("entities.parked", |it| it.summary.map_or(0, |it| it.parked));
        set("entities.steps_total", |it| it.tally.steps);
        set("entities.failed_total", |it| it.tally.failed);
        set("entities.set_aside_total", |it| it.tally.set_aside);
        set("entities.dropped_total", |it| it.tally.dropped);
        set("entities.expired_total", |it| it.tally.expired);
        set("entities.doubles_total", |it| it.tally.doubles);
        set("entities.refused_total", |it| it.refused);
        set("entities.takeovers_total", |it| it.counts.takeovers);
        set("entities.copies_total", |it| it.counts.copies);
        set("entities.early_releases_total", |it| it.counts.early_releases);
        meter.set("entities.local_keys", all.iter().map(|(_, it)| it.local_keys).sum::<u64>());
        meter.set("entities.sole_keys", all.iter().map(|(_, it)| it.sole_keys).sum::<u64>());
        Box::pin(std::future::ready(()))
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(async {
            let slots = self.shared.all_slots();
            join_all(slots.iter().map(|slot| self.shared.problems_of(slot))).await.concat()
        })
    }
}
