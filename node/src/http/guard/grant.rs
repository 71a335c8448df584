//! Admission without the router, and the time for which a device's admission holds.

use std::sync::Arc;

use actix_web::dev::RequestHead;
use actix_web::web::Data;
use outpost_security::api::Policy;

use super::credentials::DEVICE_KEY;
use super::{Guard, TopicRules, site};
use crate::config::Config;
use crate::http::error::ApiError;
use crate::system::clock;

/// The inputs of a decision about a device with a key. While they stay, an equal request gets an equal decision.
pub(in crate::http) struct Grant {
    config: Arc<Config>,
    versions: [u64; 2],
    until_ms: Option<u64>,
}

impl Guard {
    /// Admits a request for a route that needs a role. Only a device with a key gets a grant.
    pub(in crate::http) async fn admit_head(
        self: &Arc<Self>,
        head: &RequestHead,
        policy: &'static Policy,
    ) -> Result<(TopicRules, Option<Grant>), ApiError> {
        // Read first, so that a change during the decision ends the grant.
        let (config, versions) = (self.config(), self.versions());
        let is_open = site::check_open(head, &config.listen.http)? && policy.loopback;
        let caller = self.identify(head, &config, is_open).await?;
        let (caller, _) = self.authorize(caller, Ok(policy))?;
        let device = self.node.devices.get(&caller.name).filter(|_| caller.how == DEVICE_KEY);
        let grant = device.map(|device| Grant { config, versions, until_ms: device.until_ms });
        Ok((TopicRules { guard: Data::from(Arc::clone(self)), caller }, grant))
    }

    pub(in crate::http) fn holds(&self, grant: &Grant) -> bool {
        Arc::ptr_eq(&grant.config, &self.node.live.borrow())
            && grant.versions == self.versions()
            && grant.until_ms.is_none_or(|until_ms| clock::now().wall_ms < until_ms)
    }

    /// The gate's version follows a change of devices a moment later.
    fn versions(&self) -> [u64; 2] {
        [self.node.gate.version(), self.node.devices.version()]
    }
}
