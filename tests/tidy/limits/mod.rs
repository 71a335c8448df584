//! Writes `docs/reference/limits.md` from the doc comments in the sources, and checks that no limit is forgotten.

mod value;

use std::fmt::Write;

use super::reference::golden;
use super::{Broken, limit_name, read, shown, sources};

const HEAD: &str = "# Limits

This page lists the fixed limits that a user can reach. Limits that can be configured are keys in [config.md](config.md), most of
them below `[limits]`. Reaching a limit affects only the client or peer that reached it. Dropped messages are counted with a reason
(`outpost_messages_dropped_total`), and a row names the metrics that show its limit at work.

Each name leads to the source, where a comment has the reasons for the value. Internal buffers, batches and caches are bounded too,
and are documented only there. `OUTPOST_BLESS=1 cargo tidy` writes this page from those comments.
";

/// The limits that the page leaves out.
const INTERNAL: &str = "tests/tidy/limits/internal.txt";

/// Code that no node runs.
const TRIALS: [&str; 4] = ["simulations/", "tests/", "node/cli/src/lab/", "/tests"];

/// The sections of the page. A limit belongs to the section with the longest matching beginning of its path.
const SECTIONS: [(&str, &[&str]); 17] = [
    (
        "MQTT, sessions and listeners",
        &["core/mqtt/", "core/model/src/topic", "core/flow/", "actors/", "node/src/mqtt/"],
    ),
    ("Shadows", &["core/shadow/", "node/src/shadow"]),
    (
        "Cluster",
        &[
            "cluster/",
            "node/src/features/sites/",
            "core/flow/src/liveness",
            "actors/src/shard/cluster/peers/",
            "actors/src/shard/cluster/takeover/",
            "actors/src/shard/cluster/leave",
            "actors/src/shard/cluster/presence/",
            "actors/src/shard/cluster/retained/",
            "actors/src/shard/retained/",
            "node/src/cluster/",
            "node/src/registry/",
        ],
    ),
    (
        "Logins, access rules and the audit log",
        &[
            "core/security/",
            "features/dynsec/",
            "features/login/",
            "actors/src/shard/access/",
            "node/src/auth/",
            "node/src/audit/",
        ],
    ),
    (
        "HTTP API, console and diagnostics",
        &[
            "core/api/",
            "core/problems/",
            "node/src/http/",
            "actors/src/shard/diagnostics/",
            "node/src/health/",
            "node/src/telemetry/",
        ],
    ),
    (
        "Heartbeats and the health of devices",
        &[
            "core/devices/",
            "features/health/",
            "actors/src/shard/signs",
            "node/src/things",
            "node/src/features/device_health/",
            "node/src/features/heartbeat/",
        ],
    ),
    ("Bridges", &["features/bridge/", "actors/src/shard/bridge/", "node/src/features/bridge/"]),
    ("Rules and modules", &["features/rules/", "node/src/features/rules/"]),
    (
        "Entities",
        &[
            "core/keyed/",
            "features/entities/",
            "node/src/features/entities/",
            "node/embed/src/entity/",
        ],
    ),
    ("Sinks", &["rules/sink", "node/src/features/sinks/"]),
    (
        "History",
        &["features/history/", "actors/src/shard/routing/recording", "node/src/features/history/"],
    ),
    (
        "Firmware, rollouts and jobs",
        &["core/release/", "features/firmware/", "node/src/features/firmware/"],
    ),
    ("CoAP, LwM2M and MQTT-SN", &["features/gateways/", "node/src/features/gateways/"]),
    ("Hardware", &["hardware/", "node/src/features/hardware/"]),
    ("Tracing", &["core/telemetry/", "node/src/features/tracing/"]),
    ("Command line", &["node/cli/"]),
    ("Configuration, files, clock and store", &[""]),
];

/// A comment weighs other values from one of these words on. A user cannot choose the value, so the page stops there.
const ALTERNATIVES: [&str; 7] =
    ["Lower:", "Higher:", "Fewer:", "More:", "Shorter:", "Longer:", "Too high:"];

/// Fields with a limit that the configuration sets, with their keys.
const CONFIGURED: [(&str, &str); 17] = [
    ("backlog_bytes_max", "store_backlog_bytes_max"),
    ("bytes_max", "connect_bytes_max"),
    ("depth_max", "shadow_depth_max"),
    ("history_each_max", "shadow_history_each_max"),
    ("history_max", "shadow_history_max"),
    ("hot_shadows_max", "shadows_hot_max"),
    ("in_flight_max", "inflight_max"),
    ("journal_bytes_max", "disk_reserve_bytes"),
    ("message_bytes_max", "packet_max_bytes"),
    ("out_bytes_max", "write_buffer_bytes_max"),
    ("packet_bytes_max", "packet_max_bytes"),
    ("packet_max", "packet_max_bytes"),
    ("pending_max", "pending_connect_max"),
    ("qos_max", "qos"),
    ("state_bytes_max", "shadow_bytes_max"),
    ("time_max", "connect_timeout_s"),
    ("window_max", "inflight_max"),
];

/// Fields that repeat a limit for display.
const SHOWN: [&str; 1] = ["mailbox_max"];

/// Metrics and other facts for the page, by crate and limit.
const MORE: &[(&str, &str, &str)] = &[
    ("actors", "NAME_BYTES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("actors", "SHARE_HOPS_MAX", "`outpost_messages_dropped_total`"),
    ("core/flow", "ADDRESSES_MAX", "`outpost_listener_refused_total`"),
    ("core/flow", "INTENSITY_MAX", "`outpost_actors_panics_total`"),
    ("core/flow", "RING_MAX", "`outpost_messages_dropped_total`"),
    ("core/security", "EVICTIONS_MAX", "`outpost_cluster_evicted`"),
    ("core/model", "TOPIC_LEVELS_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "DISCARDED_BYTES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "FILTERS_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "PACKET_BYTES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "USER_PROPERTIES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/shadow", "PACE_BYTES_S_MAX", "`outpost_shadows_paced_total`"),
    ("core/shadow", "forwards_max", "`outpost_shadows_rejected_total`"),
];

struct Limit {
    name: String,
    /// The expression in the source.
    value: String,
    file: String,
    doc: String,
}

impl Limit {
    fn is(&self, folder: &str, name: &str) -> bool {
        self.name == name && self.file.starts_with(&format!("{folder}/src/"))
    }

    fn section(&self) -> &'static str {
        let paths = SECTIONS
            .iter()
            .flat_map(|(title, paths)| paths.iter().map(move |path| (*title, *path)));
        let matching = paths.filter(|(_, path)| self.file.starts_with(path));
        matching.max_by_key(|(_, path)| path.len()).expect("the last section takes every path").0
    }
}

#[test]
fn the_page_of_limits_has_every_fixed_limit_that_a_user_can_reach() {
    let limits = limits();
    let mut broken = Broken::default();
    for limit in limits.iter().filter(|limit| limit.doc.is_empty()) {
        broken.add(format!("{}: `{}` has no doc comment", limit.file, limit.name));
    }
    let list = read(INTERNAL);
    let internal = internal(&list);
    for (folder, name) in
        MORE.iter().map(|(folder, name, _)| (*folder, *name)).chain(internal.clone())
    {
        if !limits.iter().any(|one| one.is(folder, name)) {
            broken
                .add(format!("{folder}: `{name}` is no limit; remove it from tests/tidy/limits/"));
        }
    }
    broken.finish("each limit says what it bounds, and what goes wrong when it is lower or higher");
    let is_reachable = |limit: &&Limit| {
        !TRIALS.iter().any(|path| limit.file.contains(path))
            && !internal.iter().any(|(folder, name)| limit.is(folder, name))
    };
    let reachable: Vec<_> = limits.iter().filter(is_reachable).collect();
    golden("docs/reference/limits.md", &page(&reachable, &limits));
}

#[test]
fn every_limit_is_a_documented_constant_or_a_key_of_the_configuration() {
    let fixed = limits();
    let keys = read("docs/reference/config.md");
    let has_line = |name: &str| {
        let is_key = |key: &str| keys.contains(&format!("| `{key}` |"));
        let configured = CONFIGURED.iter().find(|(field, _)| *field == name);
        fixed.iter().any(|limit| limit.name == name)
            || is_key(name)
            || configured.is_some_and(|(_, key)| is_key(key))
            || SHOWN.contains(&name)
    };
    let mut broken = Broken::default();
    for (path, text) in sources().filter(|(path, _)| shown(path).contains("src/")) {
        for name in text.lines().filter_map(limit_name).filter(|name| !has_line(name)) {
            broken.add(format!("{}: `{name}`", shown(&path)));
        }
    }
    broken.finish(
        "every `pub const …_MAX` and every field `…_max` is a fixed limit or has a line in config.md; \
         tests/tidy/limits/mod.rs names the keys of configured fields",
    );
}

/// The folders and names in the text of [`INTERNAL`].
fn internal(list: &str) -> Vec<(&str, &str)> {
    let lines =
        list.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    lines.flat_map(|(folder, names)| names.split(' ').map(move |name| (folder, name))).collect()
}

/// All fixed limits, ordered by file.
fn limits() -> Vec<Limit> {
    let keys = read("docs/reference/config.md");
    let is_fixed = |name: &str| {
        let is_configured = CONFIGURED.iter().any(|(field, _)| *field == name);
        !is_configured && !SHOWN.contains(&name) && !keys.contains(&format!("| `{name}` |"))
    };
    let mut found = Vec::new();
    for (path, text) in sources().filter(|(path, _)| shown(path).contains("/src/")) {
        let mut doc = Vec::new();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if let Some(words) = line.strip_prefix("///") {
                doc.push(words.trim());
                continue;
            }
            if line.starts_with("#[") {
                continue;
            }
            // Constants of one module count when they are documented.
            let own = if doc.is_empty() { None } else { own_limit(line) };
            if let Some(name) = limit_name(line).or(own).filter(|name| is_fixed(name)) {
                found.push(Limit {
                    name: name.to_owned(),
                    value: expression(&text, number, name),
                    file: shown(&path),
                    doc: plain(&doc.join(" ")),
                });
            }
            doc.clear();
        }
    }
    found
}

/// The name of a constant `…_MAX` that other crates do not see.
fn own_limit(line: &str) -> Option<&str> {
    let (visibility, rest) = line.split_once("const ")?;
    let is_own = visibility.is_empty() || visibility.starts_with("pub(");
    rest.split_once(':').map(|(name, _)| name).filter(|name| is_own && name.ends_with("_MAX"))
}

/// The value of a constant, or the value that the file gives a field.
fn expression(text: &str, number: usize, name: &str) -> String {
    if name.ends_with("_MAX") {
        let declared: Vec<&str> = text.lines().skip(number).map(str::trim).collect();
        let declared = declared.join(" ");
        let value = declared.split_once('=').map_or("", |(_, value)| value);
        value.split_once(';').map_or("", |(value, _)| value).trim().to_owned()
    } else {
        let given = |line: &str| {
            line.trim().strip_prefix(name)?.strip_prefix(": ")?.strip_suffix(',').map(str::to_owned)
        };
        text.lines().find_map(given).unwrap_or_default()
    }
}

/// Links of rustdoc lead nowhere on the page.
fn plain(doc: &str) -> String {
    doc.replace("[`", "`").replace("`]", "`").replace('|', "\\|")
}

fn page(reachable: &[&Limit], all: &[Limit]) -> String {
    let mut page = HEAD.to_owned();
    for (title, _) in SECTIONS {
        let _ = writeln!(page, "\n## {title}\n\n| limit | value | meaning |\n|---|---|---|");
        for limit in reachable.iter().filter(|limit| limit.section() == title) {
            let Limit { name, file, .. } = limit;
            let folder = file.split("/src/").next().unwrap_or_default();
            let source = read(file);
            // A constant of the same file, else a limit of the same crate, else one that the file imports from a pure crate.
            let constant = |other: &str| {
                let declared = source.split_once(&format!("const {other}:"));
                let own = declared.and_then(|(_, rest)| rest.split_once('=')?.1.split_once(';'));
                let near = all.iter().find(|one| one.is(folder, other));
                let far = all.iter().find(|one| one.name == other && one.file.starts_with("core/"));
                own.map(|(value, _)| value.to_owned()).or(near.or(far).map(|one| one.value.clone()))
            };
            let value = value::readable(name, &limit.value, &constant);
            assert!(
                !value.starts_with('`'),
                "{file}: the page needs a number for `{name}`, not {value}"
            );
            let _ = writeln!(page, "| [`{name}`](../../{file}) | {value} | {} |", meaning(limit));
        }
    }
    page
}

/// The doc comment without its [`ALTERNATIVES`], but with all its metrics.
fn meaning(limit: &Limit) -> String {
    let end = ALTERNATIVES.iter().filter_map(|word| limit.doc.find(word)).min();
    let (kept, rest) = limit.doc.split_at(end.unwrap_or(limit.doc.len()));
    let metrics =
        rest.split('`').filter(|code| code.starts_with("outpost_") && !code.contains("::"));
    let more = MORE.iter().filter(|(folder, name, _)| limit.is(folder, name));
    let mut parts = vec![kept.trim_end().to_owned()];
    parts.extend(metrics.map(|metric| format!("`{metric}`")));
    parts.extend(more.map(|more| more.2.to_owned()));
    parts.join(" ")
}
