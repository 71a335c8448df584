//! `outpost status`: a running node at one glance.

mod without_list;

use std::fmt::Write;

use clap::Args;
use outpost_api::Route;
use outpost_api::clients::{Client, ClientsQuery, ListClients};
use outpost_api::cluster::ClusterStatus;
use outpost_api::features::things::{ListThings, ThingPage, ThingsQuery};
use outpost_api::node::{GetHealth, GetStats, Health};
use outpost_api::problems::ListProblems;
use serde_json::{Value, json};

use crate::api::{Api, SiteApi};
use crate::call::read;
use crate::cluster;
use crate::failure::Failure;
use crate::finding::{self, Finding, duration, size};
use crate::output::{self, Paint};

/// Show a running node at one glance, with everything that needs attention
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost status
  outpost status --site site-7
  outpost status --json | jq '.findings[].message'

Exit code 1 when the node does not answer or a finding is an error.")]
pub struct Status {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: SiteApi,
}

impl Status {
    pub fn run(self) -> Result<(), Failure> {
        let api = self.node.api();
        let node = Snapshot::fetch(&api).map_err(|why| why.and("see also `outpost doctor`"))?;
        let findings = node.findings();
        output::print(&if self.json {
            let Snapshot { stats, as_sent: [health, cluster], .. } = node;
            let level = finding::worst(&findings);
            let all = json!({
                "level": level, "findings": findings, "health": health, "stats": stats, "cluster": cluster,
            });
            format!("{all:#}\n")
        } else {
            let table = finding::table(&findings, Paint::for_stdout());
            let site = api.site.filter(|_| !findings.is_empty());
            let hint = site.map(|site| {
                format!("These remedies are for the site: add `--site {site}` to each command that takes it, and run the others there.\n")
            });
            format!("{}\n{table}{}", node.summary(), hint.unwrap_or_default())
        })?;
        finding::outcome(&findings)
    }
}

/// The answers of a running node.
pub struct Snapshot {
    health: Health,
    stats: Value,
    cluster: ClusterStatus,
    findings: Vec<Finding>,
    /// The worst devices. Empty for a caller without credentials.
    fleet: ThingPage,
    /// The first clients with queued messages.
    queues: Vec<Client>,
    /// The health and the cluster for `--json`.
    as_sent: [Value; 2],
}

impl Snapshot {
    pub fn fetch(api: &Api) -> Result<Self, Failure> {
        let stats = api.fetch(GetStats::call())?.json;
        let health = api.attempt(GetHealth::call())?.json;
        let limit = Some(outpost_problems::SINGLY_LISTED_MAX);
        let worst = ThingsQuery { fold: Some(true), limit, ..ThingsQuery::default() };
        let fleet = api.call(ListThings::call().query(&worst)).unwrap_or_default();
        let queued = ClientsQuery { queued: true, limit: Some(1_000), ..ClientsQuery::default() };
        let queues = api.call(ListClients::call().query(&queued)).unwrap_or_default().clients;
        let (cluster, cluster_json) = cluster::fetch(api)?;
        let as_sent = [health, cluster_json];
        let health = read(&as_sent[0])?;
        let mut node =
            Self { health, stats, cluster, findings: Vec::new(), fleet, queues, as_sent };
        node.findings = match api.call(ListProblems::call()) {
            Ok(list) => list.problems.iter().map(Finding::of).collect(),
            Err(why) => node.without_list(api, &why),
        };
        node.findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
        Ok(node)
    }

    /// Errors first.
    pub fn findings(&self) -> Vec<Finding> {
        self.findings.clone()
    }

    pub fn headline(&self) -> String {
        let Health { node, version, commit, status, uptime_s, .. } = &self.health;
        let version = outpost_node::this_build::with_commit(version, commit.as_deref());
        format!("{node}: {status}, version {version}, up {}", duration(*uptime_s))
    }

    pub fn has_problem(&self, part: &str) -> bool {
        self.health.problems.iter().any(|problem| problem.part == part)
    }

    fn summary(&self) -> String {
        let count = |path| self.count(path);
        let bytes = |path| size(self.count(path));
        let connected = count("/mqtt/sessions_connected");
        // A site of the previous release has only the count of all sessions.
        let away = self.stats["mqtt"]["sessions_away"].as_u64();
        let away = away.unwrap_or_else(|| count("/mqtt/sessions").saturating_sub(connected));
        let accepted = count("/messages/accepted_total");
        let delivered = count("/messages/delivered_total");
        let dropped: i64 = self.by_label("/messages/dropped_total/by_reason").map(|(_, n)| n).sum();
        let queue = |messages, sum| format!("{} ({})", count(messages), bytes(sum));
        let queued = queue("/mqtt/queued", "/mqtt/queued_bytes");
        let outbox = queue("/peers/outbox", "/peers/outbox_bytes");
        let rows = [
            ("node", self.headline()),
            ("devices", crate::fleet::tally(&self.fleet)),
            ("clients", format!("{connected} connected, {away} away")),
            (
                "listeners",
                self.joined("/listener/connections/by_listener", |n| format!("{n} connected")),
            ),
            ("messages", format!("{accepted} accepted, {delivered} delivered, {dropped} dropped")),
            ("queues", format!("{queued} for clients, {outbox} for peers")),
            ("single copy", single_copies(&self.stats["single_copy"], &self.stats["copy"])),
            (
                "stored",
                format!(
                    "{} retained, {} shadows",
                    count("/mqtt/retained"),
                    count("/shadows/stored")
                ),
            ),
            (
                "disk",
                format!(
                    "{} used, {} free{}",
                    bytes("/store/disk_bytes"),
                    bytes("/store/free_bytes"),
                    self.disk_users()
                ),
            ),
            (
                "memory",
                format!("{} resident{}", bytes("/process/resident_bytes"), self.memory_users()),
            ),
            ("peers", self.peers()),
            ("certificates", self.joined("/certificate_seconds_left/by_part", time_left)),
        ];
        let ClusterStatus { leaf, leaves, .. } = &self.cluster;
        let share = leaf.as_ref().map(|leaf| ("share", crate::leaf::describe(leaf)));
        let leaves =
            leaves.as_ref().map(|it| ("leaves", format!("{} of {} linked", it.linked, it.all)));
        let modes = self.modes().map(|modes| ("modes", modes));
        let clock = self.health.clock.as_ref().map(outpost_problems::describe_clock);
        rows.into_iter()
            .chain(clock.map(|it| ("clock", it)))
            .chain(self.backlog().map(|it| ("backlog", it)))
            .chain(share)
            .chain(leaves)
            .chain(modes)
            .fold(String::new(), |mut out, (subject, state)| {
                let _ = writeln!(out, "{subject:<14}{state}");
                out
            })
    }

    fn memory_users(&self) -> String {
        let classes = self.by_label("/memory/used_bytes/by_class");
        largest(classes.map(|(class, bytes)| (class.to_owned(), bytes as u64)).collect())
    }

    fn disk_users(&self) -> String {
        let parts = [
            ("history", "/history/bytes"),
            ("firmware", "/firmware/stored_bytes"),
            ("held messages", "/peers/held_bytes"),
            ("outboxes for leaves", "/peers/leaf_outboxes_bytes"),
        ];
        let mut users = Vec::from(parts.map(|(name, path)| (name.to_owned(), self.count(path))));
        users.extend(self.cluster.members.iter().filter_map(|member| {
            Some((format!("outbox for {}", member.name), member.owed.as_ref()?.bytes))
        }));
        let mut queued = self.count("/mqtt/queued_bytes");
        let mut rest = "queues";
        for (sink, bytes) in self.by_label("/sink/queued_bytes/by_sink") {
            users.push((format!("queue of sink {sink}"), bytes as u64));
            queued = queued.saturating_sub(bytes as u64);
            rest = "other queues";
        }
        if let Some(client) = self.queues.iter().max_by_key(|client| client.queued_bytes) {
            users.push((format!("queue of {:?}", client.client_id), client.queued_bytes));
            queued = queued.saturating_sub(client.queued_bytes);
            rest = "other queues";
        }
        users.push((rest.to_owned(), queued));
        largest(users)
    }

    /// For example `outbox full in 41 days, queue drained in 5 min`.
    fn backlog(&self) -> Option<String> {
        let part = |path, event| {
            let seconds = self.by_label(path);
            let (part, seconds) = match event {
                "full" => seconds.min_by_key(|(_, seconds)| *seconds)?,
                _ => seconds.max_by_key(|(_, seconds)| *seconds)?,
            };
            let when = if seconds == 0 {
                String::new()
            } else {
                format!(" in {}", outpost_problems::words::forecast(seconds as u64))
            };
            Some(format!("{} {event}{when}", part.replace('_', " ")))
        };
        let full = part("/backlog/full_in_seconds/by_part", "full");
        let drained = part("/backlog/drained_in_seconds/by_part", "drained");
        let all = full.into_iter().chain(drained).reduce(|one, other| format!("{one}, {other}"))?;
        Some(if all.contains(" in ") { format!("{all} at the present rate") } else { all })
    }

    /// For example `short_of_cpu (spans, history), cut_off (peer cloud)`.
    fn modes(&self) -> Option<String> {
        let groups = self.health.modes.chunk_by(|a, b| a.mode == b.mode).map(|group| {
            let parts: Vec<_> = group.iter().map(|one| one.part.as_str()).collect();
            format!("{} ({})", group[0].mode, parts.join(", "))
        });
        groups.reduce(|all, group| format!("{all}, {group}"))
    }

    fn peers(&self) -> String {
        let ClusterStatus { cluster, members, .. } = &self.cluster;
        if cluster.is_empty() {
            return "none, a single node".to_owned();
        }
        if let (Some(leaf), Some(hub)) = (&self.cluster.leaf, members.first()) {
            let state = if hub.linked { "linked" } else { "not linked" };
            return format!("a leaf of {} in cluster {cluster}, {state}", leaf.hub);
        }
        let reachable = members.iter().filter(|member| member.reachable).count();
        format!("{reachable} of {} reachable in cluster {cluster}", members.len())
    }

    fn joined(&self, path: &str, describe: fn(i64) -> String) -> String {
        let parts = self.by_label(path).map(|(label, n)| format!("{label} ({})", describe(n)));
        parts.reduce(|all, part| format!("{all}, {part}")).unwrap_or_else(|| "none".to_owned())
    }

    /// A flag counts as 0 or 1.
    fn count(&self, path: &str) -> u64 {
        self.stats
            .pointer(path)
            .and_then(|n| n.as_u64().or(n.as_bool().map(u64::from)))
            .unwrap_or_default()
    }

    fn by_label(&self, path: &str) -> impl Iterator<Item = (&str, i64)> {
        let figures = self.stats.pointer(path).and_then(Value::as_object).into_iter().flatten();
        figures.filter_map(|(label, n)| Some((label.as_str(), n.as_i64()?)))
    }
}

/// The messages that a lost disk would take with it, and the state of the second copy.
fn single_copies(figures: &Value, copy: &Value) -> String {
    let alone = on_this_disk_alone(figures);
    let holders = copy["current"]["by_holder"].as_object();
    match holders.and_then(|holders| holders.iter().next()) {
        Some((holder, is_current)) if is_current == true => {
            format!("none; {holder} has a current copy of this disk")
        }
        Some((holder, _)) => {
            let behind = duration(copy["behind_seconds"].as_u64().unwrap_or(0));
            format!("{alone}; the copy at {holder} has not been current for {behind}")
        }
        None if copy["on"] == true => format!("{alone}; no other member keeps copies"),
        None => alone,
    }
}

/// The figures are missing while the shard does not answer.
fn on_this_disk_alone(figures: &Value) -> String {
    let Some(parts) = figures["messages"]["by_part"].as_object() else {
        return "unknown".to_owned();
    };
    let messages = match parts.values().filter_map(Value::as_u64).sum() {
        0_u64 => return "no message on this disk alone".to_owned(),
        1 => "1 message".to_owned(),
        count => format!("{count} messages"),
    };
    let bound = if figures["upper_bound"] == true { "at most " } else { "" };
    let age = figures["oldest_seconds"].as_u64();
    let age = age.map_or("of unknown age".to_owned(), |s| format!("{} old", duration(s)));
    format!("{bound}{messages} on this disk alone, the oldest {age}")
}

/// The three largest users of a megabyte or more, for example `; retained 12 MB, sessions 3 MB`.
fn largest(mut users: Vec<(String, u64)>) -> String {
    users.retain(|(_, bytes)| *bytes >= 1 << 20);
    users.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let users: Vec<_> =
        users.iter().take(3).map(|(name, bytes)| format!("{name} {}", size(*bytes))).collect();
    if users.is_empty() { String::new() } else { format!("; {}", users.join(", ")) }
}

fn time_left(seconds: i64) -> String {
    u64::try_from(seconds)
        .map_or_else(|_| "expired".to_owned(), |s| format!("{} left", duration(s)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_copies_show_what_is_unknown() {
        assert_eq!(single_copies(&Value::Null, &Value::Null), "unknown");
        let parts = json!({ "by_part": { "sessions": 2, "held": 1 } });
        let figures = json!({ "messages": parts, "upper_bound": true, "oldest_seconds": null });
        assert_eq!(
            single_copies(&figures, &Value::Null),
            "at most 3 messages on this disk alone, the oldest of unknown age"
        );
    }
}
