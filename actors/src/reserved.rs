//! Topics that clients may not use, whatever the access rules say.

use std::collections::BTreeMap;

use outpost_shadow::parse_topic;

use crate::ports::{Action, Identity};
use crate::rules::INGEST_TOPICS;

const SYS: &str = "$SYS/";

/// The first level of the topics for administration (`mosquitto_ctrl`). Their requests carry passwords.
const CONTROL: &str = "$CONTROL";

/// The topic of requests to the dynamic security. The shard takes them before it asks [`refusal`].
pub const DYNSEC_REQUESTS: &str = "$CONTROL/dynamic-security/v1";
pub const DYNSEC_RESPONSES: &str = "$CONTROL/dynamic-security/v1/response";

/// Whether a topic name, or a filter without its share group, is below `$CONTROL`. No wildcard stands for a first level that
/// begins with `$` (MQTT 5, §4.7.2), so the text decides.
pub fn is_control(topic: &str) -> bool {
    topic.strip_prefix(CONTROL).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Why no client may do this; `None` when the access rules decide.
pub fn refusal(action: Action, topic: &str) -> Option<&'static str> {
    // Nearly all topics end here.
    if !topic.starts_with('$') {
        return None;
    }
    if is_control(topic) {
        return Some(
            "$CONTROL takes only requests of dynamic security, by MQTT and with an access rule that names it",
        );
    }
    let writes_sys = action == Action::Publish && topic.starts_with(SYS);
    writes_sys.then_some("only the node itself publishes below $SYS/")
}

/// The reason for refusing a publish on the topic of alarms.
pub const OF_ALARMS: &str = "only the node raises alarms";

/// The reason for refusing a publish on one of [`DeviceTopics`].
pub const OF_DEVICE: &str = "only the node's hardware device publishes there; commands end in /set";

/// The reason for refusing a publish on a topic for which [`is_from_jobs`] holds.
pub const OF_JOBS: &str =
    "only the node publishes answers and notifications of jobs, unless jobs.serve_mqtt is off";

/// Whether the topic carries answers or notifications of AWS IoT Jobs.
pub fn is_from_jobs(topic: &str) -> bool {
    let is_answer =
        |(_, rest): (_, &str)| rest.ends_with("/accepted") || rest.ends_with("/rejected");
    below_jobs(topic).is_some_and(is_answer) || is_job_notification(topic)
}

/// The reason for refusing a publish of a shadow's `accepted`, `rejected`, `delta` or `documents`.
///
/// `bridge` is the publisher, if it is a bridge that may bring these messages in from another broker. The shadow with the
/// bridge's own user name or client id stays closed.
pub fn shadow_refusal(topic: &str, bridge: Option<&Identity>) -> Option<&'static str> {
    let (request, last_level) = topic.starts_with('$').then(|| topic.rsplit_once('/'))??;
    let is_answer = matches!(last_level, "accepted" | "rejected" | "delta" | "documents");
    let (key, _) = is_answer.then(|| parse_topic(request))??;
    let is_of_another = |bridge: &Identity| {
        bridge.client_id != *key.thing && bridge.user.as_deref() != Some(&key.thing)
    };
    (!bridge.is_some_and(is_of_another)).then_some(
        "only the node and bridges publish a shadow's accepted, rejected, delta and documents; a bridge of another broker needs its user name in security.shadow_bridges, and another name than the thing",
    )
}

/// Every node publishes these to its own subscribers.
pub(crate) fn is_job_notification(topic: &str) -> bool {
    matches!(below_jobs(topic), Some((_, "notify" | "notify-next")))
}

/// Whether a filter outside share groups may match the `delta` or `documents` of a shadow.
pub(crate) fn may_match_notifications(filter: &str) -> bool {
    let last_level = filter.rsplit('/').next();
    filter.starts_with("$aws/")
        && !filter.starts_with(INGEST_TOPICS)
        && below_jobs(filter).is_none()
        && matches!(last_level, Some("#" | "+" | "delta" | "documents"))
}

/// The thing and the rest of `$aws/things/THING/jobs/REST`, in a topic name or filter.
pub(crate) fn below_jobs(topic: &str) -> Option<(&str, &str)> {
    let (thing, rest) = topic.strip_prefix("$aws/things/")?.split_once('/')?;
    Some((thing, rest.strip_prefix("jobs/")?))
}

/// The roots of the node's hardware devices, such as `hw/lamp`. A device owns the level below its root, except `set`.
/// A root has the name of the device's only writable value, if the configuration determines it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceTopics(pub BTreeMap<String, Option<String>>);

impl DeviceTopics {
    pub fn contains(&self, topic: &str) -> bool {
        let is_owned = |(root, level): (&str, &str)| level != "set" && self.0.contains_key(root);
        !self.0.is_empty() && topic.rsplit_once('/').is_some_and(is_owned)
    }

    /// Whether only a device publishes on a topic: a value, a status, or the outcomes of commands.
    pub fn is_owned(&self, topic: &str) -> bool {
        self.contains(topic) || topic.strip_suffix("/result").is_some_and(|of| self.contains(of))
    }

    pub fn is_command(&self, topic: &str) -> bool {
        topic.strip_suffix("/set").is_some_and(|to| self.0.contains_key(to) || self.contains(to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_shadows_are_open_only_to_bridges_with_another_name() {
        let bridge = |id: &str, user: &str| Identity {
            client_id: id.into(),
            user: Some(user.into()),
            roles: Vec::new(),
        };
        for rest in ["update/delta", "get/accepted", "delete/rejected", "name/n/update/documents"] {
            let topic = format!("$aws/things/lamp/shadow/{rest}");
            assert!(shadow_refusal(&topic, None).is_some(), "{topic}");
            assert!(shadow_refusal(&topic, Some(&bridge("lamp", "u"))).is_some(), "{topic}");
            assert!(shadow_refusal(&topic, Some(&bridge("c", "lamp"))).is_some(), "{topic}");
            assert_eq!(shadow_refusal(&topic, Some(&bridge("c", "u"))), None, "{topic}");
        }
        for rest in ["update", "name/delta/update", "name/accepted/get", "delta"] {
            assert_eq!(shadow_refusal(&format!("$aws/things/lamp/shadow/{rest}"), None), None);
        }
        assert_eq!(shadow_refusal("aws/things/lamp/shadow/update/delta", None), None);
    }

    #[test]
    fn control_is_closed_both_ways_and_sys_for_publishers() {
        let check = |topic: &str, publish: bool, subscribe: bool| {
            let closed = [Action::Publish, Action::Subscribe].map(|a| refusal(a, topic).is_some());
            assert_eq!(closed, [publish, subscribe], "{topic}");
        };
        check("$CONTROL/dynamic-security/v1", true, true);
        check("$CONTROL", true, true);
        check("$CONTROL/#", true, true);
        check("$CONTROL/+/v1/response", true, true);
        check("$SYS/broker/uptime", true, false);
        check("$CONTROLS/x", false, false);
        check("$control/x", false, false);
        check("a/$CONTROL/x", false, false);
        check("#", false, false);
    }
}
