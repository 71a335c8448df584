//! Services of the node that answer requests on topics of their own.
//!
//! ```text
//!  PUBLISH $aws/things/…/update ──▶ shard ──Event::Request { id }──▶ service
//!  PUBACK ◀── shard ◀──Shard::ack_request(id)── service
//! ```
//! A service publishes its answers like any client. Subscribers receive requests too.

use crate::channel::Recipient;
use crate::ports::{Action, Gate};
use crate::reserved::{
    OF_ALARMS, OF_DEVICE, OF_JOBS, below_jobs, is_from_jobs, refusal, shadow_refusal,
};
use crate::session::SessionId;
use crate::shard::bridge::Kind;
use crate::shard::routing::publish::Audience;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{ALARM_EVENTS, Access, Sessions, Shard, ShardConfig};

/// Unanswered requests to one service. More are rejected with 0x97.
pub(crate) const SERVICE_REQUESTS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// Shadows, in the topics of AWS IoT.
    Shadows,
    /// AWS IoT Jobs.
    Jobs,
}

impl Service {
    /// All services, in the order of their counters.
    pub const ALL: [Self; 2] = [Self::Shadows, Self::Jobs];

    /// Index of the service's counters.
    pub fn index(self) -> usize {
        self as usize
    }
}

impl Access {
    /// The requester, if it may read the answer and no subscription brings it.
    pub(super) fn unsubscribed_requester(
        &self,
        audience: Audience,
        topic: &str,
        recipients: &[Recipient],
        sessions: &Sessions,
        gate: &dyn Gate,
    ) -> Option<SessionId> {
        let Audience::AndRequester(requester) = audience else { return None };
        let is_requester = |one: &Recipient| matches!(one, Recipient::Session { session, .. } if *session == requester);
        (!recipients.iter().any(is_requester) && self.may_receive(requester, topic, sessions, gate))
            .then_some(requester)
    }
}

impl Sessions {
    /// The reason why a session may not publish on a topic of the node.
    pub(crate) fn owner_refusal_for(
        &self,
        session: SessionId,
        topic: &str,
        config: &ShardConfig,
        gate: &dyn Gate,
    ) -> Option<&'static str> {
        owner_refusal(topic, config).or_else(|| {
            shadow_refusal(topic, None)?;
            let bridge = self.get(session).filter(|slot| slot.kind != Kind::Client);
            let is_trusted = |slot: &&SessionSlot| {
                slot.kind == Kind::Own || gate.is_shadow_bridge(&slot.identity())
            };
            shadow_refusal(topic, bridge.filter(is_trusted).map(SessionSlot::identity).as_ref())
        })
    }

    /// Whether a session may not publish on a topic, whatever the access rules say.
    #[inline]
    pub(crate) fn is_reserved_for(
        &self,
        session: SessionId,
        topic: &str,
        config: &ShardConfig,
        gate: &dyn Gate,
    ) -> bool {
        refusal(Action::Publish, topic).is_some()
            || self.owner_refusal_for(session, topic, config, gate).is_some()
    }
}

impl Shard {
    /// The reason why only the node publishes on this topic. It holds for wills, gateways, rules, sources and embedding programs.
    pub fn reservation(&self, topic: &str) -> Option<&'static str> {
        refusal(Action::Publish, topic)
            .or_else(|| owner_refusal(topic, &self.config))
            .or_else(|| shadow_refusal(topic, None))
    }
}

/// The service that takes a message on this topic. The service parses the rest of the topic.
pub(crate) fn service_of(topic: &str, config: &ShardConfig) -> Option<Service> {
    if !topic.starts_with("$aws/things/") {
        return None;
    }
    let action = topic.rsplit('/').next()?;
    if config.serves_jobs && below_jobs(topic).is_some() {
        return matches!(action, "get" | "update" | "start-next").then_some(Service::Jobs);
    }
    matches!(action, "get" | "update" | "delete").then_some(Service::Shadows)
}

/// Whether a message on this topic reads a shadow, which needs no write.
pub(crate) fn reads_shadow(topic: &str, config: &ShardConfig) -> bool {
    service_of(topic, config) == Some(Service::Shadows) && topic.ends_with("/get")
}

/// The reason why only this node publishes on the topic.
pub(crate) fn owner_refusal(topic: &str, config: &ShardConfig) -> Option<&'static str> {
    if config.serves_jobs && is_from_jobs(topic) {
        return Some(OF_JOBS);
    }
    if topic == ALARM_EVENTS {
        return Some(OF_ALARMS);
    }
    config.device_topics.is_owned(topic).then_some(OF_DEVICE)
}

#[cfg(test)]
mod tests {
    use outpost_model::NodeId;

    use super::*;

    #[test]
    fn requests_go_to_the_service_of_their_topic() {
        let check = |topic: &str, service: Option<Service>| {
            assert_eq!(service_of(topic, &config(true)), service, "{topic}");
        };
        check("$aws/things/lamp/shadow/update", Some(Service::Shadows));
        check("$aws/things/lamp/shadow/name/night/get", Some(Service::Shadows));
        check("$aws/things/lamp/shadow/update/accepted", None);
        check("$aws/things/lamp/shadow/name/jobs/get", Some(Service::Shadows));
        check("$aws/things/jobs/shadow/get", Some(Service::Shadows));
        check("$aws/things/lamp/jobs/start-next", Some(Service::Jobs));
        check("$aws/things/lamp/jobs/shadow/get", Some(Service::Jobs));
        check("$aws/things/lamp/jobs/get/accepted", None);
        check("$SYS/things/get", None);
        check("aws/things/lamp/shadow/get", None);
        check("", None);
    }

    #[test]
    fn only_the_node_publishes_answers_and_notifications_of_jobs() {
        let check = |rest: &str, is_owned: bool| {
            let topic = format!("$aws/things/{rest}");
            assert_eq!(owner_refusal(&topic, &config(true)).is_some(), is_owned, "{topic}");
            assert_eq!(owner_refusal(&topic, &config(false)), None, "{topic}");
        };
        check("lamp/jobs/notify", true);
        check("lamp/jobs/notify-next", true);
        check("lamp/jobs/get/accepted", true);
        check("lamp/jobs/j/update/rejected", true);
        check("lamp/jobs/notify/update", false);
        check("lamp/jobs/accepted/get", false);
        check("lamp/shadow/name/jobs/get/accepted", false);
    }

    fn config(serves_jobs: bool) -> ShardConfig {
        ShardConfig { serves_jobs, ..ShardConfig::new(NodeId::from_name("a"), 1) }
    }
}
