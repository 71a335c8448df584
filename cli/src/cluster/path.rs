//! The path to a member and the messages that wait for it, in words.

use outpost_node::system::clock::utc;
use serde_json::Value;

use super::{list, text};

pub(crate) fn path(member: &Value) -> String {
    let relays: Vec<&str> = list(&member["via"]).map(text).collect();
    if !relays.is_empty() {
        format!("via {}", relays.join(" → "))
    } else if member["linked"] == true {
        "direct link".to_owned()
    } else if member["state"] != "alive" {
        format!("away{}", since(&member["since_wall_ms"]))
    } else if member["legacy"] == true {
        "GETS NO MESSAGES: a node of an earlier release needs a direct link".to_owned()
    } else {
        "GETS NO MESSAGES: alive, but no link or relay leads there".to_owned()
    }
}

/// One phrase for each queue towards the member that is not empty.
pub(crate) fn waiting(member: &Value) -> impl Iterator<Item = String> {
    let positive = |value: &Value| value.as_u64().filter(|count| *count > 0);
    let owed = &member["owed"];
    let own = positive(&owed["messages"]).map(|count| {
        let noun = if count == 1 { "message" } else { "messages" };
        format!(
            "{count} {noun} ({} B) waiting here{}",
            owed["bytes"],
            since(&owed["oldest_wall_ms"])
        )
    });
    let relayed = positive(&member["relay_queued_bytes"]);
    own.into_iter().chain(relayed.map(|bytes| format!("{bytes} B of other nodes waiting here")))
}

/// The path unless it is direct, and the queues.
pub(super) fn notes(member: &Value) -> impl Iterator<Item = String> {
    let is_direct = member["linked"] == true && list(&member["via"]).next().is_none();
    (!is_direct).then(|| path(member)).into_iter().chain(waiting(member))
}

fn since(wall_ms: &Value) -> String {
    wall_ms.as_u64().map(|ms| format!(" since {}", utc(ms))).unwrap_or_default()
}
