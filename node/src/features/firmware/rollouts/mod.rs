//! Rollouts as a feature of the node.

mod api;
mod connections;
mod host;
mod routes;
mod sites;

use std::future::ready;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::ChildSpec;
use outpost_devices::{Removal, Scope};
use outpost_model::{Meter, Observe};
use outpost_problems::ListedProblem;
use outpost_problems::features::{stopped_rollouts, unknown_outcomes};
use outpost_rollout_plan::{Phase, Standing, State};
use outpost_rollouts::Rollouts;
use serde_json::Value;
use tracing::warn;

pub(crate) use host::open;

use crate::feature::{Clearing, Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Writers;
use crate::things::Fact;
use connections::Watcher;

const ROLE: &str = "rollouts";

pub struct RolloutFeature {
    rollouts: Rollouts,
    watcher: Arc<Watcher>,
    sites: sites::Sites,
}

impl Configured for RolloutFeature {}

impl RolloutFeature {
    pub(crate) fn new(node: &Context<'_>, rollouts: &Rollouts) -> Self {
        node.registry.follow(
            outpost_rollout_plan::PREFIX,
            Writers::Peers,
            rollouts.peer_listener(),
        );
        let data_thread = node.data_thread.clone();
        rollouts.listen(Box::new(move |events| Box::pin(raise(data_thread.clone(), events))));
        let things = node.things.clone();
        rollouts.watch_standings(Box::new(move |device, Standing { version, failure }| {
            things.tell(device, Fact::Update { version, failure });
        }));
        let watcher = Arc::new(Watcher::new(node, rollouts));
        let sites = sites::Sites::new(node);
        Self { rollouts: rollouts.clone(), watcher, sites }
    }
}

impl Feature for RolloutFeature {
    fn name(&self) -> &'static str {
        "rollout"
    }

    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.rollouts.load())
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let rollouts = self.rollouts.clone();
        let watcher = Arc::clone(&self.watcher);
        let sites = self.sites.clone();
        let task = ChildSpec::task(ROLE, move || {
            let rollouts = rollouts.clone();
            let watcher = Arc::clone(&watcher);
            let sites = sites.clone().follow(rollouts.clone());
            async move {
                tokio::join!(
                    rollouts.run(),
                    sites,
                    watcher.follow_connections(),
                    watcher.follow_groups()
                );
            }
        });
        vec![task.with_role(ROLE)]
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::new(self.rollouts.clone())));
    }

    fn clear_names<'a>(&'a self, removals: &'a [Removal], scope: Scope) -> Clearing<'a> {
        Box::pin(async move {
            let until_ms = |it: &Removal| if scope == Scope::All { u64::MAX } else { it.at_ms };
            let devices: Vec<_> = removals.iter().map(|it| (&*it.name, until_ms(it))).collect();
            self.rollouts.handle_removals(&devices).await.map_err(|why| why.to_string())
        })
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        let all = self.rollouts.list();
        let stopped = all.iter().filter(|it| it.state == State::Stopped).count();
        let open = all.iter().filter(|it| !it.state.has_ended() && !it.state.is_canceled());
        let unknown = open.map(|it| (it.plan.name.clone(), it.tally.of(Phase::Unknown)));
        let mut problems = unknown_outcomes(unknown.filter(|(_, count)| *count > 0).collect());
        problems.extend(stopped_rollouts(stopped as u64));
        Box::pin(ready(problems))
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.rollouts.observe(meter);
        self.watcher.observe(meter);
        Box::pin(ready(()))
    }
}

/// Gives the events of jobs to the rules and sinks that read them.
async fn raise(data_thread: DataThreadHandle, events: Vec<(String, Value)>) {
    let raised = data_thread.with(move |shard, now| {
        events.into_iter().for_each(|(name, fields)| shard.raise_job(&name, fields, now));
    });
    if raised.await.is_err() {
        warn!("events of jobs do not reach the rules: the data thread restarts");
    }
}
