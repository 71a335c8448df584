//! The states of a running node that need attention, each with the command that helps.

use outpost_api::features::things::Thing;
use outpost_flow::idle_memory::RATIONED_PERCENT;

use super::Snapshot;
use crate::cluster::path::{path, waiting};
use crate::finding::{Finding, Level, size};
use crate::fleet;

/// Below this the store soon refuses messages: twice the default of `limits.disk_reserve_bytes`.
const FREE_BYTES_MIN: u64 = 32 << 20;
const QUEUED: &str = "outpost client ls --queued";
const CLUSTER: &str = "outpost cluster status";

/// Figures that should be 0: path, subject, meaning and remedy.
const FIGURES: [[&str; 4]; 14] = [
    ["/mqtt/queues_full", "queues", "full queues of clients", QUEUED],
    ["/mqtt/queues_high", "queues", "queues of clients above 70 %", QUEUED],
    ["/mqtt/node_queue_full", "queues", "limit of all queues together reached", QUEUED],
    [
        "/mqtt/queue_indexes_dropped_total",
        "queues",
        "backlogs with too many topics for an alarm to overtake, since the start",
        QUEUED,
    ],
    ["/peers/outboxes_full", "queues", "full outboxes of peers", CLUSTER],
    ["/peers/outboxes_high", "queues", "outboxes of peers above 70 %", CLUSTER],
    ["/peers/held_awaited", "queues", "messages wait for the clients of a lost store", CLUSTER],
    ["/memory/pressure", "memory", "pressure, from 0 to 4", "raise limits.memory_bytes_max"],
    [
        "/mqtt/connects_refused_total",
        "clients",
        "logins refused since the start",
        "outpost why CLIENT",
    ],
    [
        "/mqtt/connections_refused_total",
        "clients",
        "connections refused since the start",
        "outpost why ADDRESS",
    ],
    ["/messages/refused_total", "messages", "refused since the start", "outpost why TOPIC"],
    ["/rollout/rollouts/by_state/stopped", "firmware", "stopped rollouts", "outpost rollout ls"],
    ["/rules/aside", "rules", "messages that rules have failed on", "outpost rule ls"],
    ["/actors/panics_total", "node", "crashes of actors since the start", "outpost actors"],
];

/// Drops that a client or an operator has asked for.
const INTENDED_DROPS: [&str; 6] =
    ["denied", "drained", "expired", "looped", "offline", "session_ended"];

impl Snapshot {
    /// Errors first.
    pub fn findings(&self) -> Vec<Finding> {
        let problems = self.health.problems.iter();
        let mut all: Vec<_> = problems.map(|one| problem(&one.part, &one.cause)).collect();
        all.extend(self.degraded());
        all.extend(self.store());
        all.extend(self.rationed_memory());
        all.extend(self.members());
        all.extend(self.leaves());
        all.extend(self.devices());
        all.extend(self.rules());
        // An expired certificate is among the problems.
        let certificates = self.by_label("/certificate_seconds_left/by_part");
        let certificates = certificates.map(|(part, left_s)| Finding::certificate(part, left_s));
        all.extend(certificates.filter(|finding| finding.level == Level::Warning));
        all.extend(self.figures());
        all.extend(self.drops());
        all.sort_by_key(|finding| std::cmp::Reverse(finding.level));
        all
    }

    /// Disk, memory and absent peers have findings with more detail.
    fn degraded(&self) -> impl Iterator<Item = Finding> {
        self.health.modes.iter().filter_map(|one| {
            let (subject, remedy) = match one.mode.as_str() {
                "short_of_cpu" => ("cpu", "give the node more CPU, or less load"),
                "failing_path" => ("peers", CLUSTER),
                _ => return None,
            };
            Some(Finding::warning(subject, format!("{}: {}", one.part, one.cause), remedy))
        })
    }

    fn store(&self) -> Option<Finding> {
        let make_room = format!("free disk space; `{QUEUED}` shows the queues that take it");
        let cause = Some(self.health.store.as_str()).filter(|state| !matches!(*state, "" | "ok"));
        let Some(cause) = cause else {
            let free =
                self.stats["store"]["free_bytes"].as_u64().filter(|free| *free < FREE_BYTES_MIN)?;
            return Some(Finding::warning("disk", format!("only {} free", size(free)), make_room));
        };
        let remedy = match self.health.status.as_str() {
            "disk_full" => &make_room,
            "data_lost" => "stop the node, and run `outpost store salvage DIR`",
            _ => "check the disk, for example with `dmesg`",
        };
        Some(Finding::error("disk", cause, remedy))
    }

    fn rationed_memory(&self) -> Option<Finding> {
        let (idle, limit) = (self.count("/memory/idle_bytes"), self.count("/memory/limit_bytes"));
        (limit > 0 && idle >= limit / 100 * RATIONED_PERCENT).then(|| {
            let text = format!(
                "retained messages, subscriptions and absent clients take {} of {}; new ones are rationed",
                size(idle),
                size(limit)
            );
            Finding::warning("memory", text, "`outpost client prune` ends old sessions; or raise limits.memory_bytes_max")
        })
    }

    fn members(&self) -> impl Iterator<Item = Finding> {
        // To a node that has left, all members only seem to be away.
        let members = self.cluster.members.iter().filter(|_| self.health.status != "left");
        members.filter_map(|member| {
            let name = &member.name;
            let (state, remedy) = if !member.is_reachable() {
                let state: Vec<_> =
                    std::iter::once(path(&member.path())).chain(waiting(member)).collect();
                let remedy = if self.cluster.leaf.is_some() {
                    CLUSTER.to_owned()
                } else {
                    format!("{CLUSTER}; if it is gone for good: outpost cluster forget {name}")
                };
                (state.join("; "), remedy)
            } else if member.same_rules == Some(false) {
                (
                    "its access rules differ".into(),
                    "compare `outpost config show` of both nodes".into(),
                )
            } else {
                let reason = &member.shadows_quarantined.as_ref()?.reason;
                (format!("its shadows are ignored: {reason}"), CLUSTER.into())
            };
            Some(Finding::warning("peers", format!("{name}: {state}"), remedy))
        })
    }

    fn leaves(&self) -> Vec<Finding> {
        let away = self.cluster.leaves.as_ref().map_or(0, |it| it.all.saturating_sub(it.linked));
        let outside = self.count("/cluster/leaves_outside_share_total");
        let counts = [
            (away as u64, "not linked", "`outpost leaf ls` lists the worst first"),
            (outside, "dropped outside the share of a leaf", "`outpost audit` names the leaf"),
        ];
        let found = counts.into_iter().filter(|(count, ..)| *count > 0);
        found
            .map(|(count, what, remedy)| {
                Finding::warning("leaves", format!("{count} {what}"), remedy)
            })
            .collect()
    }

    /// A failing device is only a warning, because the node works.
    fn devices(&self) -> Vec<Finding> {
        let failing =
            self.fleet.things.iter().filter(|thing| matches!(&*thing.health, "down" | "degraded"));
        let line = |thing: &Thing| {
            let Thing { name, health, text, .. } = thing;
            let cause = thing.cause.as_deref().unwrap_or_default();
            let remedy = format!("outpost fleet show {}", fleet::quoted(name));
            Finding::warning("devices", format!("{name}: {health} ({cause}). {text}"), remedy)
        };
        let mut all: Vec<_> = failing.clone().map(line).collect();
        let shown = failing.filter(|thing| thing.kind == "device").count() as u64;
        let more = (self.fleet.counts.down + self.fleet.counts.degraded).saturating_sub(shown);
        let others = format!("further devices that are down or degraded: {more}");
        all.extend((more > 0).then(|| Finding::warning("devices", others, "outpost fleet")));
        all
    }

    /// The node reports a problem instead if a rule's node is forgotten, or serves the whole cluster.
    fn rules(&self) -> impl Iterator<Item = Finding> {
        self.rules.iter().filter_map(|rule| {
            let part = format!("rule {}", rule.name);
            let absent = &rule.absent_nodes;
            let is_news = !absent.is_empty() && !self.has_problem(&part);
            let state = format!("{part}: its node {} is not reachable", absent.join(", "));
            let remedy = "if the node is gone for good: outpost rule set NAME --on NODE";
            is_news.then(|| Finding::warning("rules", state, remedy))
        })
    }

    fn figures(&self) -> impl Iterator<Item = Finding> {
        FIGURES.into_iter().filter_map(|[path, subject, meaning, remedy]| {
            let count = self.count(path);
            (count > 0).then(|| Finding::warning(subject, format!("{meaning}: {count}"), remedy))
        })
    }

    fn drops(&self) -> impl Iterator<Item = Finding> {
        let drops = self.by_label("/messages/dropped_total/by_reason");
        drops.filter(|(reason, count)| *count > 0 && !INTENDED_DROPS.contains(reason)).map(
            |(reason, count)| {
                Finding::warning(
                    "messages",
                    format!("dropped since the start ({reason}): {count}"),
                    "outpost ledger",
                )
            },
        )
    }
}

fn problem(part: &str, cause: &str) -> Finding {
    let (kind, name) = part.split_once(' ').unwrap_or((part, ""));
    if kind == "renewal" {
        // The certificate still works. Its end is a problem of its own.
        let remedy = format!("the steps are in {}", outpost_node::docs::url("guides/renewal.md"));
        return Finding::warning("certificates", cause, remedy);
    }
    let (subject, remedy) = match kind {
        "seed" if cause.contains("the proxy ") => {
            ("peers", "check [proxy], and cluster.tls_bind at the seed")
        }
        "seed" if cause.contains("certificate") => {
            ("peers", "both nodes need a valid certificate of one CA: outpost ca issue")
        }
        "seed" if cause.contains("evicted") => ("peers", CLUSTER),
        "seed" => {
            ("peers", "check cluster.seeds, and that the node there runs with its UDP port open")
        }
        "name" | "eviction" => ("peers", CLUSTER),
        "bridge" if cause.contains("no longer configured") => {
            ("bridges", "configure the bridge again, or drop its messages")
        }
        "bridge" => ("bridges", &*format!("outpost bridge show {name}")),
        "rule" => ("rules", &*format!("outpost rule show {name}")),
        "actor" | "device" => ("node", "outpost actors"),
        "certificate" => {
            ("certificates", "replace its files, or correct the clock; see `outpost doctor`")
        }
        _ => ("node", "remove the cause; `outpost doctor` checks configuration and files"),
    };
    Finding::error(subject, format!("{part}: {cause}"), remedy)
}
