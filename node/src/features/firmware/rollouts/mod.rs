//! Rollouts as a feature of the node.

mod connections;
mod host;
mod json;
mod routes;

use std::future::ready;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::ChildSpec;
use outpost_model::{Meter, Observe};
use outpost_rollouts::Rollouts;

pub(crate) use host::NodeHost;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;
use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, Feature};
use crate::http::BoxFuture;
use connections::Watcher;

const ROLE: &str = "rollouts";

section! {
    /// Rollouts of firmware, and jobs.
    pub struct Rollout {
        /// Devices in the cluster that take updates or jobs. Further ones are refused
        /// (`outpost_rollout_refused_total`). Higher: more memory on every node.
        pub devices_max: usize = 1_000_000, if Range(1, 10_000_000), applies Now;
    }
}

pub struct RolloutFeature {
    rollouts: Rollouts,
    watcher: Arc<Watcher>,
}

impl Configured for RolloutFeature {
    type Section = Rollout;

    fn check(_: &Config, _: &mut Checks<'_>) {}

    fn new(node: &Context<'_>) -> Result<Self, String> {
        node.registry.follow(outpost_rollout_plan::PREFIX, node.rollouts.peer_listener());
        Ok(Self { rollouts: node.rollouts.clone(), watcher: Arc::new(Watcher::new(node)) })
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
        let (rollouts, watcher) = (self.rollouts.clone(), Arc::clone(&self.watcher));
        let task = ChildSpec::task(ROLE, move || {
            let (rollouts, watcher) = (rollouts.clone(), Arc::clone(&watcher));
            async move {
                tokio::join!(rollouts.run(), watcher.follow_connections(), watcher.follow_groups());
            }
        });
        vec![task.with_role(ROLE)]
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::new(self.rollouts.clone())));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.rollouts.observe(meter);
        self.watcher.observe(meter);
        Box::pin(ready(()))
    }
}
