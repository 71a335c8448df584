//! hawkBit's device API as a feature of the node.

mod routes;

use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_model::{Meter, Observe};
use outpost_update_clients::hawkbit;

pub(crate) use routes::all as routes;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;
use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, Feature};
use crate::http::{BoxFuture, TokenFile};
use crate::reload::LiveConfig;

pub(crate) const GATEWAY_TOKEN_KEY: &str = "hawkbit.gateway_token_file";

section! {
    /// hawkBit's device API, for SWUpdate, RAUC and Zephyr.
    pub struct Hawkbit {
        /// Seconds between the polls of a device; at most 30 during its download. Lower: more requests; higher: offers
        /// arrive later, and a rollout waits for three polls before a device counts as silent.
        pub poll_s: u32 = 300, if Range(1, 86_399), applies Now;
        /// File with a token in its first line, at least 16 characters, for `Authorization: GatewayToken …`. The token
        /// acts for every device, on this API only. Left out: each device needs credentials of its own.
        pub gateway_token_file: Option<PathBuf> = None, applies Now;
    }
}

pub struct HawkbitFeature(Arc<Server>);

struct Server {
    api: hawkbit::Hawkbit,
    live: LiveConfig,
}

impl Configured for HawkbitFeature {
    type Section = Hawkbit;

    fn check(config: &Config, checks: &mut Checks<'_>) {
        if let Some(file) = &config.hawkbit.gateway_token_file
            && let Err(why) = TokenFile::default().load(file)
        {
            checks.absent(GATEWAY_TOKEN_KEY, format!("cannot use {}: {why}", file.display()));
        }
    }

    fn new(node: &Context<'_>) -> Result<Self, String> {
        let api = hawkbit::Hawkbit::new(node.rollouts.clone(), node.images.clone());
        Ok(Self(Arc::new(Server { api, live: node.live.clone() })))
    }
}

impl Feature for HawkbitFeature {
    fn name(&self) -> &'static str {
        "hawkbit"
    }

    /// The server adds the routes behind all others.
    fn routes(&self, api: &mut ServiceConfig) {
        api.app_data(Data::from(Arc::clone(&self.0)));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.0.api.observe(meter);
        Box::pin(ready(()))
    }
}
