//! The feature that serves the listeners with the transports `coap` and `coaps`.

use std::future::ready;
use std::sync::Arc;

use actix_web::web::ServiceConfig;
use outpost_actors::tree::ChildSpec;
use outpost_gateway::Protocol;
use outpost_gateway_coap::{Figures, Gateway};
use outpost_model::{Meter, Observe};

use super::ProtocolSource;
use super::lwm2m::Lwm2mServers;
use crate::config::{Checks, Config, Listener, Transport};
use crate::feature::{Configured, Context, Feature, ShadowForm};
use crate::http::BoxFuture;
use crate::system::random::random_u64;

pub struct Coap {
    body_limit: usize,
    figures: Arc<Figures>,
    lwm2m: Lwm2mServers,
}

impl Configured for Coap {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        config.lwm2m.check(checks);
    }
}

impl Coap {
    pub(crate) fn new(node: &Context<'_>) -> Self {
        let body_limit = node.config.listen.mqtt.packet_max_bytes as usize;
        Self { lwm2m: Lwm2mServers::new(node), body_limit, figures: Arc::default() }
    }
}

#[cfg(feature = "firmware")]
impl Coap {
    /// Lets rollouts update the LwM2M devices.
    pub(crate) fn with_updates(
        mut self,
        rollouts: &outpost_rollouts::Rollouts,
        images: &outpost_images::Images,
    ) -> Self {
        self.lwm2m.update_with(rollouts, images);
        self
    }
}

impl Feature for Coap {
    fn name(&self) -> &'static str {
        "coap"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        self.lwm2m.child().into_iter().collect()
    }

    fn routes(&self, api: &mut ServiceConfig) {
        self.lwm2m.routes(api);
    }

    fn shadow_form(&self, name: &str, form: &str) -> Option<ShadowForm> {
        ((name, form) == ("lwm2m", "nordic")).then_some(outpost_lwm2m::nordic_form as ShadowForm)
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        let problem =
            self.lwm2m.fault.clone().map(|why| ("coap lwm2m.objects_dir".to_owned(), why));
        let update = self.lwm2m.update_problem().map(|why| ("coap lwm2m updates".to_owned(), why));
        Box::pin(ready(problem.into_iter().chain(update).collect()))
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.figures.observe(meter);
        self.lwm2m.observe(meter);
        Box::pin(ready(()))
    }
}

impl ProtocolSource for Coap {
    fn protocol(&self, listener: &Listener) -> Option<Box<dyn Protocol>> {
        if !matches!(listener.transport, Transport::Coap | Transport::Coaps) {
            return None;
        }
        let secret = [random_u64(), random_u64()];
        Some(Box::new(Gateway::new(
            secret,
            self.body_limit,
            Some(self.lwm2m.guest(listener)),
            Arc::clone(&self.figures),
        )))
    }
}
