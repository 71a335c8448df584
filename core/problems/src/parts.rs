//! The problems of a node's parts: what `/healthz` shows, the certificates and the peers.

use outpost_api::cluster::{ClusterStatus, Member};
use outpost_api::node::{ActiveMode, CauseKind, Health, Problem};

use crate::clock::of_clock;
use crate::paths::{path, waiting};
use crate::words::{DAY_S, duration};
use crate::{Level, ListedProblem, problem};

pub(crate) const CLUSTER: &str = "outpost cluster status";
pub(crate) const MAKE_ROOM: &str =
    "free disk space; `outpost client ls --queued` shows the queues that take it";

/// The name of that certificate in the metrics.
pub const CLUSTER_CA: &str = "cluster CA";

/// A certificate is listed from this time before its end. The node's log warns from the same day on.
const RENEW_BEFORE_S: u64 = 30 * DAY_S;
/// A new CA takes a change at each device.
const CA_RENEW_BEFORE_S: u64 = 365 * DAY_S;
/// From this time before its end, a certificate that no node renews needs a person.
const URGENT_BEFORE_S: u64 = 14 * DAY_S;

/// The entries of `/healthz`. `docs` is the address of the documentation.
pub fn of_health(health: &Health, docs: &str) -> Vec<ListedProblem> {
    let failed = health.problems.iter().map(|one| failed_part(one, docs));
    let modes = health.modes.iter().filter_map(mode);
    failed
        .chain(short_of_cpu(health))
        .chain(modes)
        .chain(store(health))
        .chain(departure(health))
        .chain(of_clock(health))
        .collect()
}

fn departure(health: &Health) -> Option<ListedProblem> {
    let cause = "this node has left the cluster, and serves no clients";
    let remedy = "remove the node; or run `outpost drain --stop` and restart it, to join again";
    (health.status == "left").then(|| problem(Level::Warning, "node", "cluster", cause, remedy))
}

/// Whether the node stores nothing because of this problem.
pub fn stops_writes(problem: &ListedProblem) -> bool {
    problem.subject == "disk" && problem.level == Level::Error
}

/// Whether anything stops working when this certificate ends. Nodes do not check the dates of the cluster's CA.
pub fn end_matters(name: &str) -> bool {
    name != CLUSTER_CA && !name.ends_with("(cluster.ca)")
}

/// `None` while the end of the certificate is far away.
pub fn certificate(name: &str, left_s: i64, docs: &str) -> Option<ListedProblem> {
    if !end_matters(name) {
        return None;
    }
    let (remedy, before_s) = if name == "CA of the listeners" {
        (format!("make a new CA: {docs}/guides/renewal.md"), CA_RENEW_BEFORE_S)
    } else {
        let remedy = "replace the files; `outpost cert server` issues them for listeners, `outpost ca issue` for nodes";
        (remedy.to_owned(), RENEW_BEFORE_S)
    };
    let time = duration(left_s.unsigned_abs());
    let (level, cause) = match u64::try_from(left_s) {
        Err(_) => (Level::Error, format!("expired {time} ago")),
        Ok(left_s) if left_s >= before_s => return None,
        // The cluster renews the certificate of a node, and a failed renewal is a problem of its own.
        Ok(left_s) if left_s >= URGENT_BEFORE_S || name == "cluster" => {
            (Level::Notice, format!("expires in {time}"))
        }
        Ok(_) => (Level::Warning, format!("expires in {time}")),
    };
    Some(problem(level, "certificates", format!("certificate of {name}"), cause, remedy))
}

pub(crate) fn of_peers(cluster: &ClusterStatus) -> impl Iterator<Item = ListedProblem> {
    cluster.members.iter().filter_map(|member| peer(member, cluster.leaf.is_some()))
}

fn peer(member: &Member, is_hub: bool) -> Option<ListedProblem> {
    let name = &member.name;
    let warning =
        |cause: String, remedy: &str| problem(Level::Warning, "peers", name, cause, remedy);
    Some(if !member.reachable {
        let state: Vec<_> = std::iter::once(path(&member.path())).chain(waiting(member)).collect();
        let forget = format!(
            "{CLUSTER}; if its disk is lost, start a node with its name; if it is permanently gone: outpost cluster forget {name}"
        );
        let away = warning(state.join("; "), if is_hub { CLUSTER } else { &forget });
        ListedProblem { since_wall_ms: member.path().since_wall_ms, ..away }
    } else if member.same_rules == Some(false) {
        warning("its access rules differ".into(), "compare `outpost config show` of both nodes")
    } else {
        let reason = &member.shadows_quarantined.as_ref()?.reason;
        warning(format!("its shadows are ignored: {reason}"), CLUSTER)
    })
}

/// All steps of this mode have one cause.
fn short_of_cpu(health: &Health) -> Option<ListedProblem> {
    let steps = health.modes.iter().filter(|one| one.mode == "short_of_cpu");
    let since_wall_ms = Some(steps.clone().map(|one| one.since_wall_ms).min()?);
    let shed: Vec<_> = steps.map(|one| one.part.as_str()).collect();
    let cause = format!("the node sheds optional work: {}", shed.join(", "));
    let remedy = "give the node more CPU, or less load; cpu.shed lists the work that it may shed";
    let found = problem(Level::Notice, "cpu", "short_of_cpu", cause, remedy);
    Some(ListedProblem { since_wall_ms, ..found })
}

/// The disk and absent peers have problems with more detail.
fn mode(one: &ActiveMode) -> Option<ListedProblem> {
    let (level, subject, remedy) = match one.mode.as_str() {
        "short_of_memory" => (Level::Warning, "memory", "raise limits.memory_bytes_max"),
        "failing_path" => (Level::Notice, "peers", CLUSTER),
        _ => return None,
    };
    let found = problem(level, subject, format!("{}, {}", one.mode, one.part), &one.cause, remedy);
    Some(ListedProblem { since_wall_ms: Some(one.since_wall_ms), ..found })
}

fn store(health: &Health) -> Option<ListedProblem> {
    let cause = Some(health.store.as_str()).filter(|state| !matches!(*state, "" | "ok"))?;
    let remedy = match health.status.as_str() {
        "disk_full" => MAKE_ROOM,
        "data_lost" => "stop the node, and run `outpost store salvage DIR`",
        _ => "check the disk, for example with `dmesg`",
    };
    Some(problem(Level::Error, "disk", "store", cause, remedy))
}

fn failed_part(failed: &Problem, docs: &str) -> ListedProblem {
    let Problem { part, cause, since_wall_ms, .. } = failed;
    let (kind, name) = part.split_once(' ').unwrap_or((part, ""));
    let (subject, remedy) = match kind {
        "renewal" => ("certificates", &*format!("the steps are in {docs}/guides/renewal.md")),
        "seed" if failed.kind == CauseKind::Proxy => {
            ("peers", "check [proxy], and cluster.tls_bind at the seed")
        }
        "seed" if failed.kind == CauseKind::Certificate => {
            ("peers", "both nodes need a valid certificate of one CA: outpost ca issue")
        }
        "seed" if failed.kind == CauseKind::Evicted => ("peers", CLUSTER),
        "seed" if failed.kind == CauseKind::Outage => {
            ("peers", "it has had a link before; check the line, and that the node there runs")
        }
        "seed" => {
            ("peers", "check cluster.seeds, and that the node there runs with its UDP port open")
        }
        "upgrade" => ("peers", &*format!("the steps are in {docs}/guides/upgrade.md")),
        "name" | "eviction" => ("peers", CLUSTER),
        "bridge" if failed.kind == CauseKind::NotConfigured => {
            ("bridges", "configure the bridge again, or drop its messages")
        }
        "bridge" => ("bridges", &*format!("outpost bridge show {name}")),
        "rule" => ("rules", &*format!("outpost rule show {name}")),
        "actor" => ("node", "outpost actors"),
        "device" => ("node", &*format!("remove the cause; then: outpost hardware retry {name}")),
        "certificate" => {
            ("certificates", "replace its files, or correct the clock; see `outpost doctor`")
        }
        _ => ("node", "remove the cause; `outpost doctor` checks configuration and files"),
    };
    // After a failed renewal the certificate still works. Its end is a problem of its own.
    let level = if kind == "renewal" { Level::Warning } else { Level::Error };
    let found = problem(level, subject, part, cause, remedy);
    ListedProblem { since_wall_ms: Some(*since_wall_ms), ..found }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_certificate_is_an_error_unless_no_node_checks_it() {
        let level = |name| certificate(name, -1, "").map(|found| found.level);
        assert_eq!(["cluster", "CA of the listeners"].map(level), [Some(Level::Error); 2]);
        assert_eq!([CLUSTER_CA, "ca.pem (cluster.ca)"].map(level), [None; 2]);
    }

    #[test]
    fn a_shortage_of_cpu_is_one_problem_from_its_first_step_on() {
        let step = |(part, since_wall_ms): (&str, u64)| ActiveMode {
            mode: "short_of_cpu".into(),
            part: part.into(),
            cause: String::new(),
            since_wall_ms,
        };
        let modes = [("spans", 5), ("history", 9)].map(step).into();
        let [one] = &of_health(&Health { modes, ..Health::default() }, "")[..] else {
            panic!("not one problem")
        };
        assert_eq!(one.cause, "the node sheds optional work: spans, history");
        assert_eq!(one.since_wall_ms, Some(5));
    }

    #[test]
    fn the_kind_of_a_cause_chooses_the_remedy_and_its_words_do_not() {
        let remedy = |part: &str, kind| {
            let cause = "cannot look up certificates.example:17447".to_owned();
            failed_part(&Problem { part: part.to_owned(), cause, since_wall_ms: 0, kind }, "")
                .remedy
        };
        assert!(remedy("seed a", CauseKind::Other).starts_with("check cluster.seeds"));
        assert!(remedy("seed a", CauseKind::Proxy).starts_with("check [proxy]"));
        assert!(remedy("seed a", CauseKind::Certificate).ends_with("outpost ca issue"));
        assert_eq!(remedy("seed a", CauseKind::Evicted), CLUSTER);
        assert!(!remedy("seed a", CauseKind::Outage).contains("cluster.seeds"));
        assert_eq!(remedy("bridge b", CauseKind::Other), "outpost bridge show b");
        assert!(remedy("bridge b", CauseKind::NotConfigured).starts_with("configure the bridge"));
    }
}
