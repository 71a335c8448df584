//! hawkBit's device API as a feature of the node.

mod routes;

use std::future::ready;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::web::{Data, ServiceConfig};
use outpost_images::Images;
use outpost_model::{Meter, Observe};
use outpost_rollouts::Rollouts;
use outpost_update_clients::hawkbit;
use outpost_update_protocols::hawkbit::{ROOT, controller_in};
use parking_lot::Mutex;

use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, DeviceLogin, Feature, Shown};
use crate::http::policy::Policy;
use crate::http::{BoxFuture, TokenFile, authorization};
use crate::reload::LiveConfig;
use crate::system::clock::Clock;

const GATEWAY_TOKEN_KEY: &str = "hawkbit.gateway_token_file";

const NEEDED: &str = "this needs the header `Authorization: TargetToken <key>` with the key from `outpost device add`, a GatewayToken or a client certificate";

pub struct HawkbitFeature(Arc<Server>);

struct Server {
    api: hawkbit::Hawkbit,
    live: LiveConfig,
    clock: Clock,
    gateway_token: Mutex<TokenFile>,
}

impl Configured for HawkbitFeature {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        if let Some(file) = &config.hawkbit.gateway_token_file
            && let Err(why) = TokenFile::default().load(file)
        {
            checks.absent(GATEWAY_TOKEN_KEY, format!("cannot use {}: {why}", file.display()));
        }
    }
}

impl HawkbitFeature {
    pub(crate) fn new(node: &Context<'_>, rollouts: &Rollouts, images: &Images) -> Self {
        let api = hawkbit::Hawkbit::new(rollouts.clone(), images.clone());
        Self(Arc::new(Server {
            api,
            live: node.live.clone(),
            clock: node.data_thread.clock().clone(),
            gateway_token: Mutex::default(),
        }))
    }
}

impl Feature for HawkbitFeature {
    fn name(&self) -> &'static str {
        "hawkbit"
    }

    /// The first segment is any tenant, so the routes would hide topics like `/topics/controller/v1/a`.
    fn last_routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.0))));
    }

    /// The handler compares the caller with the device in the path.
    fn device_login(&self, policy: &Policy, request: &HttpRequest) -> Option<DeviceLogin> {
        if !policy.path.starts_with(ROOT) {
            return None;
        }
        let shown = if let Some(key) = authorization(request.head(), "TargetToken") {
            let if_wrong = "the TargetToken is not the key of an enabled device with this name";
            Shown::Key { key: key.to_owned(), if_wrong }
        } else if let Some(token) = authorization(request.head(), "GatewayToken") {
            self.0.check_gateway_token(token)
        } else {
            Shown::Nothing { needed: NEEDED }
        };
        let device = controller_in(request.match_info().as_str()).unwrap_or_default();
        Some(DeviceLogin { device, shown })
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.0.api.observe(meter);
        Box::pin(ready(()))
    }
}

impl Server {
    fn check_gateway_token(&self, token: &str) -> Shown {
        let Some(file) = self.live.borrow().hawkbit.gateway_token_file.clone() else {
            return Shown::Wrong("hawkbit.gateway_token_file is not set");
        };
        if self.gateway_token.lock().matches(GATEWAY_TOKEN_KEY, &file, token) {
            Shown::Vouched { how: "gateway_token" }
        } else {
            Shown::Wrong("the GatewayToken is wrong")
        }
    }
}
