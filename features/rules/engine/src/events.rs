//! The events that a rule can read, and their columns.

use outpost_actors::rules::POLL_EVENTS;
use outpost_actors::shard::{EVENT_TOPICS, HealthEvent, is_event_topic};
use outpost_model::TopicFilter;
use outpost_rule_sql::is_column;

/// The columns of each event of EMQX.
const EVERY_EVENT: &str = "event timestamp time_uncertain node";

const CONNECT: &str = "clientid username peername proto_name proto_ver keepalive clean_start expiry_interval connected_at conn_props";
const CLIENT: &str = "clientid username peerhost peername client_attrs";
const MESSAGE: &str =
    "id clientid username peerhost peername topic qos payload flags pub_props publish_received_at";

const COLUMNS: [(&str, [&str; 2]); 18] = [
    ("client_connected", [CONNECT, "is_bridge mountpoint receive_maximum client_attrs repeated"]),
    ("client_connack", [CONNECT, "reason_code"]),
    (
        "client_disconnected",
        [
            "clientid username peername proto_name proto_ver client_attrs",
            "reason connected_at disconnected_at",
        ],
    ),
    (
        "client_check_authn_complete",
        ["clientid username peername client_attrs", "reason_code is_anonymous is_superuser"],
    ),
    ("client_check_authz_complete", [CLIENT, "topic action result authz_source"]),
    ("session_subscribed", [CLIENT, "topic qos"]),
    ("session_unsubscribed", [CLIENT, "topic qos"]),
    ("message_delivered", [MESSAGE, "from_clientid from_username"]),
    ("message_acked", [MESSAGE, "from_clientid from_username"]),
    ("message_dropped", [MESSAGE, "reason"]),
    ("delivery_dropped", [MESSAGE, "from_clientid from_username reason"]),
    ("device_quarantined", ["clientid username", "device kind cause"]),
    ("device_health", [HealthEvent::COLUMNS, ""]),
    ("device_alarm", [HealthEvent::COLUMNS, ""]),
    ("device_poll/+", ["device", "values labels units quality causes online_ms"]),
    ("node_up", ["name", ""]),
    ("node_down", ["name", ""]),
    ("node_forgotten", ["name", ""]),
];

/// Rejects a filter for events that do not exist here.
pub(crate) fn check_filter(filter: &str) -> Result<(), String> {
    if !is_event_topic(filter) || EVENT_TOPICS.iter().any(|event| reads(filter, event)) {
        return Ok(());
    }
    let root = if filter.starts_with("$aws/") { "$aws/" } else { "$events/" };
    let nearest = match filter.split(['/', '_']).nth(if root == "$aws/" { 2 } else { 1 }) {
        Some("certificates") => {
            "a device with a new certificate raises $aws/events/presence/connected/+, and "
        }
        Some("thing" | "thingGroup" | "thingGroupMembership" | "thingType") => {
            "the audit log has the changes of devices, and "
        }
        Some("sys") => "/healthz has the problems of a node, and ",
        _ => "",
    };
    let events: Vec<_> = EVENT_TOPICS.into_iter().filter(|event| event.starts_with(root)).collect();
    Err(format!("no such event; {nearest}there are {}", events.join(", ")))
}

/// Rejects the name of a hook, which EMQX 3 has after `FROM`. It would be an ordinary topic here.
pub(crate) fn check_hook(filter: &str) -> Result<(), String> {
    let event = filter.replace('.', "_").replace("client_subscribe", "session_subscribed");
    match filter {
        "message.publish" => {
            Err("this is the syntax of EMQX 3; name the topic filter after FROM".into())
        }
        _ if filter.contains('.') && COLUMNS.iter().any(|(name, _)| *name == event) => {
            Err(format!("this is the syntax of EMQX 3; write \"$events/{event}\""))
        }
        _ => Ok(()),
    }
}

/// Rejects a name that none of the rule's events and messages has.
pub(crate) fn check_column(filters: &[TopicFilter], name: &str) -> Result<(), String> {
    let is_read = |event: &str| {
        filters.iter().any(|filter| reads(filter.as_str(), &format!("$events/{event}")))
    };
    let lists = COLUMNS.iter().filter(|(event, _)| is_read(event)).flat_map(|(_, lists)| *lists);
    let mut columns: Vec<_> = lists.chain([EVERY_EVENT]).flat_map(str::split_whitespace).collect();
    let reads_messages = filters.iter().any(|filter| !filter.as_str().starts_with("$events/"));
    if columns.contains(&name) || reads_messages && is_column(name) {
        return Ok(());
    }
    columns.sort_unstable();
    columns.dedup();
    Err(format!("the event has no column {name}; its columns are {}", columns.join(", ")))
}

/// A filter gets polls only if it names that event.
fn reads(filter: &str, event: &str) -> bool {
    overlaps(filter, event) && (filter.starts_with(POLL_EVENTS) || !event.starts_with(POLL_EVENTS))
}

/// Whether a topic can match both filters. `event` has no `#`.
fn overlaps(filter: &str, event: &str) -> bool {
    let mut levels = event.split('/');
    for level in filter.split('/') {
        match (level, levels.next()) {
            ("#", _) => return true,
            ("+", Some(_)) | (_, Some("+")) => {}
            (level, other) if other == Some(level) => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_can_read_each_documented_column() {
        let page = include_str!("../../../../docs/reference/rule_events.md");
        let mut read = 0;
        for line in page.lines() {
            let [_, event, _, columns, _] = line.split('|').collect::<Vec<_>>()[..] else {
                continue;
            };
            let Some(event) = event.split('`').nth(1).filter(|it| it.starts_with("device_")) else {
                continue;
            };
            let filter = TopicFilter::new(format!("$events/{event}")).unwrap();
            for name in columns.split('`').skip(1).step_by(2).filter(|it| *it != "device_health") {
                assert_eq!(check_column(std::slice::from_ref(&filter), name), Ok(()));
                read += 1;
            }
        }
        assert!(read > 25, "{read}");
    }

    #[test]
    fn each_event_of_the_shard_has_its_columns_here() {
        let raised = EVENT_TOPICS.iter().filter_map(|topic| topic.strip_prefix("$events/"));
        let mut raised: Vec<_> = raised.collect();
        let mut listed: Vec<_> = COLUMNS.map(|(name, _)| name).into();
        raised.sort_unstable();
        listed.sort_unstable();
        assert_eq!(raised, listed);
    }
}
