//! Drains: the requests, and the task that involves shadows, registry and links in a leave.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::{Drain, DrainPhase, Leave, Redirect, Remaining, Shard, Wait};
use outpost_api::drain::{DrainProgress, first_names};
use outpost_cluster::MemberStatus;
use outpost_model::{NodeId, Now};
use serde_json::Value;
use tokio::time::timeout;

use super::NodeBackend;
use crate::http::AdminError;
use crate::http::convert::IntoApi;
use crate::mqtt::data_thread::Unavailable;

/// Time for load balancers to notice that `/healthz` fails, while clients are still served.
const GRACE_S: u32 = 10;

/// Interval of the task during a leave, and while a part is down.
const STEP: Duration = Duration::from_millis(100);

/// The figures of data that no leave moves: path, kind, and the words after the count.
const LEFT_BEHIND: [(&str, &str, &str, &str); 5] = [
    ("/entities/local_keys", "entities", "key", "of entities that this node has for itself"),
    ("/rules/aside", "rules", "message", "that rules have failed on"),
    ("/rules/state_bytes", "rules", "byte", "of the state of rules, such as series"),
    ("/firmware/stored_bytes", "firmware", "byte", "of firmware, which other nodes may lack"),
    ("/history/bytes", "history", "byte", "of history, which no other node has"),
];

/// The parameters of `POST /api/v1/drain`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainRequest {
    pub to: Option<Redirect>,
    /// `None`: 10 seconds if clients are connected and get no server reference, else 0.
    pub grace_s: Option<u32>,
    pub rate: u32,
    pub leave: bool,
    /// Name of the node that takes the sessions.
    pub heir: Option<String>,
    pub force: bool,
}

impl NodeBackend {
    pub(super) async fn drain(&self, request: DrainRequest) -> Result<DrainProgress, AdminError> {
        let DrainRequest { to, grace_s, rate, leave, heir, force } = request;
        let heirs = if leave { Some(self.heirs(heir.as_deref()).await?) } else { None };
        let start = move |shard: &mut Shard, now| {
            let needs_grace = to.is_none() && shard.redirection().connected > 0;
            let grace_s = grace_s.unwrap_or(if needs_grace { GRACE_S } else { 0 });
            let leave = heirs.map(|heirs| Leave { heirs, force });
            shard.drain(Drain { to, grace_ms: u64::from(grace_s) * 1_000, rate, leave }, now);
        };
        self.change_drain(start).await
    }

    /// `None` ends a drain and a leave.
    pub(super) async fn redirect(&self, to: Option<Redirect>) -> Result<DrainProgress, AdminError> {
        let has_left = self.links.departures().phase() == DrainPhase::Left;
        if to.is_some() {
            return self.change_drain(move |shard, now| drop(shard.redirect(to, now))).await;
        }
        let answer = self.change_drain(Shard::stop_drain).await?;
        if has_left {
            self.problems.set("cluster", "this node has left it; restart the node to join again");
        }
        Ok(answer)
    }

    pub(super) async fn drain_progress(&self) -> Result<DrainProgress, AdminError> {
        self.change_drain(|_, _| ()).await
    }

    /// Follows the shard for as long as the node runs.
    pub(crate) async fn follow_departures(self: Arc<Self>) {
        let departures = self.links.departures();
        // The process may have ended between the shard's part and the hub's.
        let known = self.data_thread.with(|shard, _| shard.forgotten_nodes()).await;
        let mut forgotten = known.unwrap_or_default();
        loop {
            forgotten.append(&mut departures.take_forgotten());
            let is_idle = self.forget_all(&mut forgotten).await & self.follow_leave().await;
            if is_idle {
                departures.changed().await;
            } else {
                let _ = timeout(STEP, departures.changed()).await;
            }
        }
    }

    /// Copies the shard's phase for `/healthz`, and returns it with the heir.
    pub(crate) async fn read_drain(&self) -> Result<(DrainPhase, Option<NodeId>), Unavailable> {
        let departures = Arc::clone(self.links.departures());
        let read = move |shard: &mut Shard, _| {
            departures.set_phase(shard.drain_phase());
            (shard.drain_phase(), shard.heir())
        };
        self.data_thread.with(read).await
    }

    /// Whether this node refuses messages and changes of shadows, because its disk is about to be deleted.
    pub(super) fn is_read_only(&self) -> bool {
        self.links.departures().phase() >= DrainPhase::Moving
    }

    /// Makes a change and returns the progress. The steps of a leave are durable before they are shown.
    async fn change_drain(
        &self,
        change: impl FnOnce(&mut Shard, Now) + Send + 'static,
    ) -> Result<DrainProgress, AdminError> {
        let departures = Arc::clone(self.links.departures());
        let change = move |shard: &mut Shard, now| {
            let before = shard.drain_phase();
            let left_before = shard.leaves_cluster();
            change(shard, now);
            departures.set_phase(shard.drain_phase());
            let is_changed = left_before != shard.leaves_cluster() || before == DrainPhase::Left;
            (shard.remaining(), is_changed)
        };
        let unavailable = |why: Unavailable| AdminError::Unavailable(why.to_string());
        let (remaining, is_changed) = self.data_thread.with(change).await.map_err(unavailable)?;
        if is_changed {
            self.data_thread.with_durable(|_, _| ()).await.map_err(unavailable)?;
        }
        Ok(self.with_left_behind(remaining).await)
    }

    async fn with_left_behind(&self, mut remaining: Remaining) -> DrainProgress {
        let phase = self.links.departures().phase();
        if phase == DrainPhase::Draining {
            remaining.waits.extend(self.moving_leaves().await);
        }
        let mut progress = remaining.into_api();
        if phase != DrainPhase::Serving {
            progress.stranded = self.leaf_admin.stranded().await;
        }
        if progress.leave {
            let figures = self.figures().await;
            let rest = "in the copies of absent members and of earlier disks";
            let copied = count(&figures, "/copy/sole_messages");
            progress.holds.extend(Wait::counted("copies", copied, "message", rest).into_api());
            let unreadable = count(&figures, "/copy/unreadable");
            let rest = "of another member with an unknown number of messages";
            progress.holds.extend(Wait::counted("copies", unreadable, "disk", rest).into_api());
            progress.holds.retain(|hold| hold.kind != "entities");
            progress.holds.extend(sole_entities(&figures).into_api());
            progress.left_behind = Some(left_behind(&figures).into_api());
        }
        progress
    }

    /// A site that has no way to its new hub is cut off, although the registry names that hub.
    async fn moving_leaves(&self) -> Option<Wait> {
        let names = self.leaf_admin.on_their_way().await;
        let rest = format!("on the way to another hub: {}", first_names(&names));
        Wait::counted("moving_leaves", names.len() as u64, "site", &rest)
    }

    /// The nodes that may take the sessions, the best first.
    async fn heirs(&self, name: Option<&str>) -> Result<Vec<NodeId>, AdminError> {
        if !self.cluster.is_configured() {
            let text = "this node is not in a cluster, so no other node can take its sessions";
            return Err(AdminError::Refused(text.to_owned()));
        }
        let leaves = self.links.leaves();
        if leaves.is_leaf() {
            let text =
                "the sessions of a leaf do not move; remove the leaf at its hub (outpost leaf rm)";
            return Err(AdminError::Refused(text.to_owned()));
        }
        let bound = self.leaf_admin.bound();
        if !bound.is_empty() {
            let count = bound.len();
            let names = first_names(&bound);
            let text = format!(
                "this node is the hub of {count} leaves that cannot move by themselves ({names}): they have never linked, run release 0.1, or no other member takes leaves; move them first (outpost leaf set --hub)"
            );
            return Err(AdminError::Refused(text));
        }
        let unaware = self.leaf_admin.unaware().await;
        if !unaware.is_empty() {
            let names = first_names(&unaware);
            let text = format!(
                "these sites are away, and have the address of no other hub: {names}; wait for their next link, or remove them (outpost leaf rm). If another member takes over this node's address, stop this node and run `outpost cluster forget` there"
            );
            return Err(AdminError::Refused(text));
        }
        let members = self.cluster.running().map(|cluster| cluster.status().members);
        let mut members = members.unwrap_or_default();
        if let Some(name) = name {
            members.retain(|member| member.name == name);
            if members.is_empty() {
                return Err(AdminError::NotFound(format!("no other node {name:?} is known here")));
            }
        }
        // The sessions of a cloud node do not belong at a site behind NAT.
        let is_dialable = |member: &MemberStatus| {
            member.address.is_some_and(|address| !address.ip().is_unspecified())
        };
        if members.iter().any(is_dialable) {
            members.retain(is_dialable);
        }
        let rtt_ms = |member: &MemberStatus| member.rtt_ms.unwrap_or(f64::INFINITY);
        members.sort_by(|a, b| rtt_ms(a).total_cmp(&rtt_ms(b)));
        Ok(members.iter().map(|member| NodeId::from_name(&member.name)).collect())
    }

    /// Returns whether all nodes are forgotten. A node that has returned meanwhile is left out.
    async fn forget_all(&self, nodes: &mut BTreeSet<NodeId>) -> bool {
        for node in nodes.clone() {
            let Ok(is_back) = self.data_thread.with(move |shard, _| shard.is_peer(node)).await
            else {
                return false;
            };
            // The link, or a route through another node, may end a moment later than the shard's link.
            let is_gone = || self.cluster.running().is_none_or(|cluster| cluster.forget(node));
            if is_back || (is_gone() && self.forget_in_other_parts(node).await) {
                nodes.remove(&node);
            }
        }
        nodes.is_empty()
    }

    /// Takes one step of a leave. Returns whether nothing is left to do until the phase changes.
    async fn follow_leave(&self) -> bool {
        let Ok((phase, heir)) = self.read_drain().await else { return false };
        match phase {
            DrainPhase::Serving | DrainPhase::Draining => {
                self.waits_of_features(false).await;
                self.shadows.leave(None).await.is_some()
            }
            DrainPhase::Moving | DrainPhase::Closing | DrainPhase::Parting => {
                let mut waits = self.hand_over(heir).await;
                waits.extend(self.waits_of_features(true).await);
                let _ = self.data_thread.with(|shard, now| shard.hold_leave(waits, now)).await;
                false
            }
            DrainPhase::Left => {
                let is_durable = self.data_thread.with_durable(|_, _| ()).await.is_ok();
                if is_durable {
                    self.cluster.stop().await;
                }
                is_durable
            }
        }
    }

    async fn waits_of_features(&self, is_leaving: bool) -> Vec<Wait> {
        let mut waits = Vec::new();
        for feature in &*self.features {
            waits.extend(feature.follow_leave(is_leaving).await);
        }
        waits
    }

    /// Hands the shadow homes to the heir. Returns the data of hub and registry that only this node has.
    async fn hand_over(&self, heir: Option<NodeId>) -> Vec<Wait> {
        let figures = self.figures().await;
        let behind = count(&figures, "/registry/peers_behind");
        let registry = Wait::counted("registry", behind, "node", "without the last keys and rules");
        let shadows = match heir {
            None => {
                let stored = count(&figures, "/shadows/stored");
                [Wait::counted("shadows", stored, "shadow", "that other nodes may lack"), None]
            }
            Some(_) => match self.shadows.leave(heir).await {
                None => [Wait::counted("shadows", 1, "shadow service", "that restarts"), None],
                Some(left) => [
                    Wait::counted("shadows", left.homes as u64, "shadow home", "on this node"),
                    Wait::counted("shadows", left.unsynced as u64, "shadow", "with unsent changes"),
                ],
            },
        };
        let others = [registry, sole_entities(&figures), self.moving_leaves().await];
        shadows.into_iter().chain(others).flatten().collect()
    }
}

fn sole_entities(figures: &Value) -> Option<Wait> {
    let rest = "of entities that no other member keeps; start their program at another member";
    Wait::counted("entities", count(figures, "/entities/sole_keys"), "key", rest)
}

/// The data that stays on the disk of a node that leaves.
fn left_behind(figures: &Value) -> Vec<Wait> {
    let sinks = figures.pointer("/sink/dead_letters/by_sink").and_then(Value::as_object);
    let dead_letters = sinks.into_iter().flatten().filter_map(|(sink, letters)| {
        Wait::counted("dead_letters", letters.as_u64()?, "dead letter", &format!("of sink {sink}"))
    });
    let others = LEFT_BEHIND.into_iter().filter_map(|(path, kind, noun, rest)| {
        Wait::counted(kind, count(figures, path), noun, rest)
    });
    let audit = Wait { kind: "audit", count: 1, text: "the audit log of this node".to_owned() };
    dead_letters.chain(others).chain([audit]).collect()
}

fn count(figures: &Value, path: &str) -> u64 {
    figures.pointer(path).and_then(Value::as_u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dead_letters_and_the_state_of_rules_are_named() {
        let figures = json!({
            "sink": { "dead_letters": { "by_sink": { "archive": 2, "influx": 0 } } },
            "rules": { "aside": 0, "state_bytes": 80 },
        });
        let texts: Vec<_> = left_behind(&figures).into_iter().map(|wait| wait.text).collect();
        let expected = [
            "2 dead letters of sink archive",
            "80 bytes of the state of rules, such as series",
            "the audit log of this node",
        ];
        assert_eq!(texts, expected);
    }
}
