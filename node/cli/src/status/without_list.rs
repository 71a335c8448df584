//! The findings for a caller without credentials, who does not get the node's list of problems.

use outpost_actors::ledger::{DropKind, DropReason};
use outpost_api::Route;
use outpost_api::features::rules::ListRules;
use outpost_api::node::{CauseKind, Problem};
use outpost_model::{Now, Time};
use outpost_problems::{Drops, Facts, Figures, Level, OwnList, features, fleet, problem};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Snapshot;
use crate::api::Api;
use crate::failure::Failure;
use crate::finding::{Finding, UNKNOWN};

impl Snapshot {
    /// Applies the node's own rules to the answers that there are. Counts are those since the start of the node.
    pub(super) fn without_list(&self, api: &Api, why: &Failure) -> Vec<Finding> {
        let mut further = features::rules(&api.call(ListRules::call()).unwrap_or_default().rules);
        further.extend(fleet::devices(&self.fleet, |_| false));
        further
            .extend(features::stopped_rollouts(self.count("/rollout/rollouts/by_state/stopped")));
        let away = self.cluster.leaves.as_ref().map_or(0, |it| it.all.saturating_sub(it.linked));
        if away > 0 {
            let remedy = "`outpost leaf ls` lists the worst first";
            further.push(problem(Level::Warning, "leaves", "not linked", away.to_string(), remedy));
        }
        let figures = figures(&self.stats);
        if let Err(why) = &figures {
            further.push(outpost_problems::unknown("queues and clients", why));
        }
        let mut health = self.health.clone();
        for one in &mut health.problems {
            one.kind = kind_by_words(one);
        }
        let facts = Facts {
            health: &health,
            cluster: Some(&self.cluster),
            figures: figures.as_ref().ok(),
            certificates: &self.by_label("/certificate_seconds_left/by_part").collect::<Vec<_>>(),
            further,
            docs: outpost_node::docs::BASE.trim_end_matches('/'),
        };
        let mut list = OwnList::default();
        // A start that only the node knows becomes 0 here, and is left out.
        list.update(facts, Now::default(), Time::default());
        let dated = |finding: Finding| Finding {
            since_wall_ms: finding.since_wall_ms.filter(|ms| *ms > 0),
            ..finding
        };
        let unknown =
            format!("the problems of other members, of sites and from effects are unknown: {why}");
        let found = list.problems().iter().map(Finding::of).map(dated);
        found.chain([Finding::ok(UNKNOWN, unknown)]).collect()
    }
}

/// Reads the answer of `/api/v1/stats`. `Err` names a figure that the answer lacks.
fn figures(stats: &Value) -> Result<Figures, String> {
    let drops = |why: DropReason| {
        let total = figure(stats, &format!("/messages/dropped_total/by_reason/{}", why.name()))?;
        Ok(Drops { reason: why.name(), level: Level::Warning, total })
    };
    let unasked = DropReason::ALL.into_iter().filter(|why| why.kind() != DropKind::Asked);
    Ok(Figures {
        disk_free_bytes: figure(stats, "/store/free_bytes")?,
        memory_idle_bytes: figure(stats, "/memory/idle_bytes")?,
        memory_limit_bytes: figure(stats, "/memory/limit_bytes")?,
        deliveries_missing: figure(stats, "/messages/missing")?,
        drops: unasked.map(drops).collect::<Result<_, String>>()?,
        queues_full: figure(stats, "/mqtt/queues_full")?,
        queues_high: figure(stats, "/mqtt/queues_high")?,
        is_node_queue_full: figure(stats, "/mqtt/node_queue_full")?,
        queue_indexes_dropped_total: figure(stats, "/mqtt/queue_indexes_dropped_total")?,
        outboxes_full: figure(stats, "/peers/outboxes_full")?,
        outboxes_high: figure(stats, "/peers/outboxes_high")?,
        held_awaited: figure(stats, "/peers/held_awaited")?,
        logins_refused_total: figure(stats, "/mqtt/connects_refused_total")?,
        connections_refused_total: figure(stats, "/mqtt/connections_refused_total")?,
        messages_refused_total: figure(stats, "/messages/refused_total")?,
        outside_share_total: figure(stats, "/cluster/leaves_outside_share_total")?,
        panics_total: figure(stats, "/actors/panics_total")?,
    })
}

/// A missing figure is an error, because a 0 in its place would hide a problem.
fn figure<T: DeserializeOwned>(stats: &Value, path: &str) -> Result<T, String> {
    let found = stats.pointer(path).and_then(|value| T::deserialize(value).ok());
    found.ok_or_else(|| format!("the node's figures lack {path}"))
}

/// The kind of a problem's cause. `/healthz` has only the text of the cause, so its words decide here.
fn kind_by_words(problem: &Problem) -> CauseKind {
    let kinds = [
        ("the proxy ", CauseKind::Proxy),
        ("certificate", CauseKind::Certificate),
        ("evicted", CauseKind::Evicted),
        ("no longer configured", CauseKind::NotConfigured),
    ];
    let found = kinds.into_iter().find(|(words, _)| problem.cause.contains(words));
    found.map_or(CauseKind::Other, |(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_missing_figure_is_named_and_not_taken_for_zero() {
        let stats = json!({ "store": { "free_bytes": null }, "memory": { "idle": 7 } });
        assert_eq!(figures(&stats).unwrap_err(), "the node's figures lack /memory/idle_bytes");
    }
}
