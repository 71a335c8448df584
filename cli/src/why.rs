//! `outpost why`: the rule, limit, filter or drop behind a missing client or message.

use std::fmt::Write;

use clap::Args;
use outpost_node::system::clock::utc;
use serde_json::Value;

use super::api::{Api, encoded};
use super::client::{printable, recent, shown};
use super::cluster::path::{path, waiting};
use super::failure::Failure;
use super::output::{self, Paint};

/// Explain why a client is missing or a message does not arrive: the rule, limit, filter or drop
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost why sensor-7                       a client: connection, full queues, refusals\n  outpost why sensor-7 --topic plant/7/temp  its rights on a topic, with the rule\n  outpost why plant/7/temp                   a topic: receivers, refusals and drops\n  outpost why ann                            a user: clients and refused logins\n  outpost why 192.0.2.7                      an address: the same, and failed TLS handshakes"
)]
pub struct Why {
    /// A client id, a user name, an IP address or a topic name
    name: String,
    /// For a client: a topic or filter
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

impl Why {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// [`Failure`] with the node's message.
    pub fn run(self) -> Result<(), Failure> {
        let mut path = format!("/api/v1/why?name={}", encoded(&self.name));
        if let Some(topic) = &self.topic {
            path.extend(["&topic=", &encoded(topic)]);
        }
        let body = self.api.get(&path)?;
        if self.json {
            return output::print(&format!("{body:#}\n"));
        }
        output::print(&explained(&body, Paint::for_stdout()))
    }
}

fn has(list: &Value) -> bool {
    list.as_array().is_some_and(|list| !list.is_empty())
}

/// The explanation in words: the name as a client, a user, an address and a topic.
fn explained(body: &Value, paint: Paint) -> String {
    let name = body["name"].as_str().unwrap_or_default();
    let (client, topic) = (&body["client"], &body["topic"]);
    let is_client = client["session"].is_object()
        || client["login"].is_object()
        || client["node"].is_string()
        || client["publish"].is_string()
        || has(&client["recent"])
        || has(&client["rules"]);
    let topic_name = topic["name"].as_str().unwrap_or_default();
    let is_topic = has(&topic["receivers"])
        || topic["retained"].is_object()
        || has(&topic["recent"])
        || topic_name != name;
    let mut out = String::new();
    let sources = ["user", "address"].map(|kind| source(kind, name, &body[kind], paint)).concat();
    if is_client || (!is_topic && sources.is_empty()) {
        let _ = writeln!(out, "{}", paint.strong(&format!("client {name}: {}", verdict(client))));
        if client["session"].is_object() {
            out.push_str(&shown(&client["session"], paint));
        } else {
            out.push_str(&recent(&client["recent"], paint));
        }
        out.push_str(&login(client));
        for rule in client["rules"].as_array().into_iter().flatten() {
            let _ = writeln!(out, "{}", rule.as_str().unwrap_or_default());
        }
        let asked = client["topic"].as_str().unwrap_or(topic_name);
        for way in ["publish", "subscribe", "receive"] {
            if let Some(text) = client[way].as_str() {
                let _ = writeln!(out, "{way} {asked}: {text}");
            }
        }
    }
    out.push_str(&sources);
    if topic.is_object() && (is_topic || (!is_client && sources.is_empty())) {
        let count = topic["receivers_count"].as_u64().unwrap_or_default();
        let what = match count {
            0 => "no receivers".to_owned(),
            1 => "1 receiver".to_owned(),
            count => format!("{count} receivers"),
        };
        let _ = writeln!(out, "{}", paint.strong(&format!("topic {topic_name}: {what}")));
        out.push_str(&receivers(topic));
        out.push_str(&recent(&topic["recent"], paint));
    }
    out
}

/// The login by which the client is judged, and the nodes that could not be asked.
fn login(client: &Value) -> String {
    let (mut out, login) = (String::new(), &client["login"]);
    let names = |list: &Value| {
        let names = list.as_array().into_iter().flatten().filter_map(Value::as_str);
        names.map(printable).collect::<Vec<_>>().join(", ")
    };
    if login.is_object() {
        let user = login["user"].as_str().map(|user| format!("user {}", printable(user)));
        let roles = if has(&login["roles"]) { names(&login["roles"]) } else { "none".to_owned() };
        let ended = login["ended_wall_ms"].as_u64().map(|ms| format!(", until {}", utc(ms)));
        let (user, ended) = (user.as_deref().unwrap_or("anonymous"), ended.unwrap_or_default());
        let _ = writeln!(out, "login: {user}, roles: {roles}{ended}");
    }
    if has(&client["unanswered"]) {
        let _ = writeln!(out, "nodes without an answer: {}", names(&client["unanswered"]));
    }
    out
}

/// The clients and refusals of a user or an address, unless they all belong to the client of that name.
fn source(kind: &str, name: &str, found: &Value, paint: Paint) -> String {
    let list = |key: &str| found[key].as_array().into_iter().flatten();
    let mut out = String::new();
    if list("clients").chain(list("recent")).all(|one| one["client_id"] == name) {
        return out;
    }
    let count = &found["clients_count"];
    let noun = if count == 1 { "client" } else { "clients" };
    let _ = writeln!(out, "{}", paint.strong(&format!("{kind} {name}: {count} {noun}")));
    for client in list("clients") {
        let id = printable(client["client_id"].as_str().unwrap_or_default());
        let _ = match client["connection"]["address"].as_str() {
            Some(address) => writeln!(out, "  client {id}: connected from {address}"),
            None => writeln!(out, "  client {id}: away"),
        };
    }
    out + &recent(&found["recent"], paint)
}

/// Whether a client is connected, and if not, the last decision about it.
fn verdict(client: &Value) -> String {
    let session = &client["session"];
    let at = client["node"].as_str().map(|node| format!(" at node {node}")).unwrap_or_default();
    if session["connection"].is_object() {
        let full = if session["full"] == true { ", its queue is FULL" } else { "" };
        return format!("connected{at}{full}");
    }
    let last = client["recent"].as_array().into_iter().flatten().find(|decision| {
        matches!(decision["kind"].as_str(), Some("connect_refused" | "disconnected"))
    });
    let state = match session {
        Value::Object(_) => format!("away{at}"),
        _ if at.is_empty() => "no session here".to_owned(),
        _ => format!("no session here, last seen{at}"),
    };
    match last {
        Some(last) => format!(
            "{state}; last {}: {} at {}",
            last["kind"].as_str().unwrap_or_default().replace('_', " "),
            last["reason"].as_str().unwrap_or_default(),
            utc(last["wall_ms"].as_u64().unwrap_or_default())
        ),
        None => format!("{state}; no recent refusals, drops or disconnects"),
    }
}

fn receivers(topic: &Value) -> String {
    let mut out = String::new();
    for receiver in topic["receivers"].as_array().into_iter().flatten() {
        let text = |key: &str| receiver[key].as_str().unwrap_or_default();
        let qos = receiver["qos"].as_u64().map(|qos| format!(" QoS {qos}")).unwrap_or_default();
        let node = &receiver["node"];
        let name = node["name"].as_str().unwrap_or(text("name"));
        let _ = writeln!(out, "  {} {name}{qos}: {}", text("kind"), text("fate"));
        for note in node.is_object().then(|| path(node)).into_iter().chain(waiting(node)) {
            let _ = writeln!(out, "    {note}");
        }
    }
    for node in topic["unreachable"].as_array().into_iter().flatten() {
        let _ =
            writeln!(out, "  peer {} {}", node["name"].as_str().unwrap_or_default(), path(node));
    }
    if topic["retained"].is_object() {
        let retained = &topic["retained"];
        let since = utc(retained["accepted_wall_ms"].as_u64().unwrap_or_default());
        let _ = writeln!(out, "  retained: {} B since {since}", retained["payload_bytes"]);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn who_was_refused_is_told_so_first() {
        let body = json!({
            "name": "dev",
            "client": { "session": null, "recent": [{
                "wall_ms": 0, "kind": "connect_refused", "client_id": "dev", "topic": "",
                "reason": "NotAuthorized", "detail": "from 10.0.0.7:4", "count": 2,
            }] },
            "topic": { "name": "dev", "receivers": [], "receivers_count": 0, "retained": null, "recent": [] },
        });
        let expected = "\
client dev: no session here; last connect refused: NotAuthorized at 1970-01-01 00:00:00.000Z
1970-01-01 00:00:00.000Z connect refused: NotAuthorized client dev, from 10.0.0.7:4 (2 times)
";
        assert_eq!(explained(&body, Paint::off()), expected);
    }

    #[test]
    fn a_topic_says_what_becomes_of_a_message() {
        let body = json!({
            "name": "plant/1",
            "client": { "session": null, "recent": [] },
            "topic": { "name": "plant/1", "receivers_count": 1, "retained": null, "recent": [],
                "receivers": [{ "kind": "client", "name": "a", "qos": 1, "fate": "delivered" }] },
        });
        let expected = "topic plant/1: 1 receiver\n  client a QoS 1: delivered\n";
        assert_eq!(explained(&body, Paint::off()), expected);
    }
}
