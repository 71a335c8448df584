//! Paths and backlogs of other nodes, for the cluster's status and for `why`.

use outpost_actors::shard::{PeerBacklog, Shard};
use outpost_cluster::MemberStatus;
use serde_json::{Map, Value, json};

use super::NodeBackend;
use crate::http::Backend;
use crate::system::clock;

/// The fields of a member that `why` repeats.
const PATH_FIELDS: [&str; 8] =
    ["name", "state", "linked", "reachable", "via", "legacy", "since_wall_ms", "owed"];

impl NodeBackend {
    /// Adds `owed` to the members, and lists the stored peers that have been away since the start.
    pub(super) async fn add_backlogs(&self, status: &mut Value) {
        let Some(members) = status["members"].as_array_mut() else { return };
        let backlogs = self.data_thread.with(|shard, _| named_backlogs(shard)).await;
        let uptime_ms = self.started.elapsed().as_millis() as u64;
        let started_wall_ms = clock::now().wall_ms.saturating_sub(uptime_ms);
        for (name, backlog) in backlogs.unwrap_or_default() {
            let id = backlog.peer.to_string();
            let index = members.iter().position(|member| member["id"] == id).unwrap_or_else(|| {
                members.push(json!(MemberStatus::away(name, id, started_wall_ms)));
                members.len() - 1
            });
            members[index]["owed"] = json!({
                "messages": backlog.messages,
                "bytes": backlog.bytes,
                "oldest_wall_ms": backlog.oldest_wall_ms,
            });
        }
        members.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    }

    /// Adds `node` to the peers among a topic's receivers, and lists the live nodes that no message reaches.
    pub(super) async fn add_paths(&self, topic: &mut Value) {
        let Some(status) = self.cluster().await else { return };
        let members = || status["members"].as_array().into_iter().flatten();
        let receivers = topic["receivers"].as_array_mut().into_iter().flatten();
        for peer in receivers.filter(|receiver| receiver["kind"] == "peer") {
            if let Some(member) = members().find(|member| member["id"] == peer["name"]) {
                peer["node"] = path(member);
            }
        }
        let alive = members().filter(|member| member["state"] == "alive");
        topic["unreachable"] =
            alive.filter(|member| member["reachable"] == false).map(path).collect();
    }
}

fn named_backlogs(shard: &Shard) -> Vec<(String, PeerBacklog)> {
    shard.backlogs().into_iter().map(|backlog| (shard.peer_name(backlog.peer), backlog)).collect()
}

fn path(member: &Value) -> Value {
    Map::from_iter(PATH_FIELDS.map(|field| (field.to_owned(), member[field].clone()))).into()
}
