//! The access rules for requests of devices. Every handler of a route that admits devices applies them.

use std::future::{Ready, ready};

use actix_web::dev::Payload;
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use outpost_actors::ports::{Action, Identity};
use outpost_actors::shard::mounted_name;

use super::{Caller, Guard, site};
use crate::auth::stored;
use crate::http::error::ApiError;

/// Each check returns the topic below the device's mount point. An API role covers all topics.
pub struct TopicRules {
    guard: Data<Guard>,
    caller: Caller,
}

impl TopicRules {
    pub fn write(&self, topic: &str) -> Result<String, ApiError> {
        self.check(Action::Publish, "write", topic)
    }

    pub fn read(&self, topic: &str) -> Result<String, ApiError> {
        self.check(Action::Receive, "read", topic)
    }

    /// Refuses a device of another name. A caller with an API role has no identity, and acts for all devices.
    pub fn own_identity(&self, name: &str) -> Result<Option<&Identity>, ApiError> {
        let Self { guard, caller } = self;
        if caller.device.is_some() && caller.name != name {
            return Err(guard.forbid(caller, format!("{:?} may not act for {name:?}", caller.name)));
        }
        Ok(caller.device.as_ref())
    }

    fn check(&self, action: Action, verb: &str, topic: &str) -> Result<String, ApiError> {
        let Self { guard, caller } = self;
        let Some(device) = &caller.device else { return Ok(topic.to_owned()) };
        let (gate, config) = (&guard.node.gate, guard.config());
        let whole = mounted_name(gate.mount_point(device).as_deref().unwrap_or_default(), topic);
        let whole =
            whole.ok_or_else(|| ApiError::bad_request("the topic is too long or too deep"))?;
        // Without rules the gate allows everything, which is meant for this machine only.
        let is_exposed = config.security.acl.is_empty()
            && !site::is_local(&config.listen.http)
            && !stored::has_rules(&guard.node.registry);
        if !is_exposed && gate.allows(device, action, &whole) {
            return Ok(whole.to_string());
        }
        Err(guard.forbid(
            caller,
            format!("the access rules do not let {:?} {verb} {topic:?}", caller.name),
        ))
    }
}

impl FromRequest for TopicRules {
    type Error = actix_web::Error;
    type Future = Ready<Result<Self, Self::Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let parts = request.app_data().cloned().zip(request.extensions().get().cloned());
        let rules = parts.map(|(guard, caller)| Self { guard, caller });
        ready(
            rules.ok_or_else(|| ApiError::new(500, "the request has not passed the guard").into()),
        )
    }
}
