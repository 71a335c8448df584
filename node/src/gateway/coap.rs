//! The feature that serves the listeners with the transports `coap` and `coaps`.

use std::future::ready;
use std::sync::Arc;

use outpost_gateway::Protocol;
use outpost_gateway_coap::{Figures, Gateway};
use outpost_model::{Meter, Observe};

use crate::config::{Listener, Transport};
use crate::feature::{Context, Feature};
use crate::http::BoxFuture;
use crate::system::random::random_u64;

pub struct Coap {
    body_limit: usize,
    figures: Arc<Figures>,
}

impl Coap {
    pub fn build(node: &Context<'_>) -> Arc<dyn Feature> {
        let body_limit = node.config.listen.mqtt.packet_max_bytes as usize;
        Arc::new(Self { body_limit, figures: Arc::default() })
    }
}

impl Feature for Coap {
    fn name(&self) -> &'static str {
        "coap"
    }

    fn protocol(&self, listener: &Listener) -> Option<Box<dyn Protocol>> {
        if !matches!(listener.transport, Transport::Coap | Transport::Coaps) {
            return None;
        }
        let secret = [random_u64(), random_u64()];
        Some(Box::new(Gateway::new(secret, self.body_limit, None, Arc::clone(&self.figures))))
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.figures.observe(meter);
        Box::pin(ready(()))
    }
}
