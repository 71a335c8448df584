//! Keeps this member's rows of [`outpost_pool`] up to date, and lists the problems that all rows show.

mod offer;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::{DrainPhase, Shard};
use outpost_actors::tree::ChildSpec;
use outpost_api::cluster::Waiting;
use outpost_model::NodeId;
use outpost_pool::{Count, Disks, Gone, Offer, Pool};
use outpost_problems::ListedProblem;
use outpost_system::beat;

use crate::config::{Config, LiveConfig};
use crate::feature::{Context, Feature};
use crate::http::BoxFuture;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::system::clock;

const SAMPLE_EVERY: Duration = Duration::from_secs(2);

/// Each write that a full disk refuses has a line in the log.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct PoolFeature {
    live: LiveConfig,
    leaves: Leaves,
    registry: Registry,
    data_thread: DataThreadHandle,
    /// The store from whose copy this member has started.
    fetched: Option<u64>,
}

impl PoolFeature {
    pub(crate) fn new(node: &Context<'_>) -> Self {
        Self {
            live: node.live.clone(),
            leaves: node.leaves.clone(),
            registry: node.registry.clone(),
            data_thread: node.data_thread.clone(),
            fetched: crate::cluster::fetched::read(node.store).map(|place| place.store),
        }
    }

    async fn run(mut self) {
        let mut count = Count::default();
        loop {
            let config = Arc::clone(&self.live.borrow_and_update());
            let offer = offer::of(&config);
            loop {
                self.review(&config, offer.as_ref(), &mut count).await;
                tokio::select! {
                    () = beat::sleep(SAMPLE_EVERY) => {}
                    Ok(()) = self.live.changed() => break,
                }
            }
        }
    }

    /// After a failure, the next turn finds the same changes.
    async fn review(&self, config: &Config, offer: Option<&Offer>, count: &mut Count) {
        let ask = |shard: &mut Shard, now| {
            let copies = shard.single_copies(now);
            let nodes = copies.outboxes + copies.held;
            let waiting = Waiting { sessions: copies.sessions, feeds: copies.feeds, nodes };
            let fate =
                |id| if shard.forgotten_by(id) == Some(id) { Gone::Left } else { Gone::Forgotten };
            let gone: Vec<_> =
                shard.forgotten_nodes().into_iter().map(|id| (id, fate(id))).collect();
            (shard.store_id(), shard.drain_phase(), waiting, gone)
        };
        let Ok((store_id, phase, waiting, gone)) = self.data_thread.with(ask).await else { return };
        // The other members remove the rows of a member that leaves.
        if phase >= DrainPhase::Parting {
            return;
        }
        let fate = |name: &str| {
            let id = NodeId::from_name(name);
            gone.iter().find_map(|(other, fate)| (*other == id).then_some(*fate))
        };
        let me = &*config.node.name;
        let now = clock::now();
        let waiting = count.handle_sample(waiting, now.mono_ms);
        let is_draining = phase != DrainPhase::Serving;
        let offer = offer.map(|offer| Offer { is_draining, ..offer.clone() });
        let (pool, disks) = self.registry.read(|table| (Pool::read(table), Disks::read(table)));
        let fetched = self.fetched;
        let mut changes = pool.review(me, offer.as_ref(), |name| fate(name).is_some());
        changes.extend(disks.review((me, store_id), fetched, waiting, fate, now.wall_ms));
        if !changes.is_empty() {
            let changes = changes.into_iter().map(|(key, value)| (key, value.map(Into::into)));
            if self.registry.write(changes.collect()).await.is_err() {
                beat::sleep(FAILURE_PAUSE).await;
            }
        }
    }
}

impl Feature for PoolFeature {
    fn name(&self) -> &'static str {
        "pool"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let is_member = self.live.borrow().cluster.is_some() && !self.leaves.is_leaf();
        let feature = self.clone();
        Vec::from_iter(is_member.then(|| ChildSpec::task("pool", move || feature.clone().run())))
    }

    fn fleet_problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        let (pool, disks) = self.registry.read(|table| (Pool::read(table), Disks::read(table)));
        Box::pin(ready([pool.differences(), disks.losses(clock::now().wall_ms)].concat()))
    }
}
