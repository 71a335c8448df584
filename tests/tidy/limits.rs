//! Writes `docs/reference/limits.md` from the doc comments in the sources, and checks that no limit lacks a line.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::reference::golden;
use super::{Broken, cargo_metadata, limit_name, read, root, shown, sources};

const HEAD: &str = "# Limits

Every queue, table, buffer and loop has a limit. Reaching one affects only the client or peer that reached it. Dropped messages
are counted with a reason (`outpost_messages_dropped_total`).

This page lists the fixed limits. Limits that can be configured are keys in [config.md](config.md), most of them below
`[limits]`. A line ends with the metrics that show the limit at work.

The page is written from the doc comments in the sources; `OUTPOST_BLESS=1 cargo tidy` writes it anew.
";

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
const MORE: [(&str, &str, &str); 23] = [
    ("actors", "MAILBOX_MAX", "`outpost_messages_dropped_total`"),
    ("actors", "NAME_BYTES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("actors", "SHARE_HOPS_MAX", "`outpost_messages_dropped_total`"),
    ("actors", "STALLED_BYTES_MAX", "(4 MiB.)"),
    ("actors", "channels_max", "`outpost_actors_channels`"),
    ("cluster", "DUPLICATES_MAX", "`outpost_cluster_twins`"),
    ("cluster", "events_queue_bytes_max", "`outpost_peers_dropped_total`"),
    ("core/flow", "ADDRESSES_MAX", "`outpost_listener_refused_total`"),
    ("core/flow", "INTENSITY_MAX", "`outpost_actors_panics_total`"),
    ("core/flow", "LIGHT_PACKETS_MAX", "`outpost_turns_waited_total`"),
    ("core/flow", "QUANTUM_PACKETS_MAX", "`outpost_turns_waited_total`"),
    ("core/flow", "RING_MAX", "`outpost_messages_dropped_total`"),
    ("core/flow", "TURN_PACKETS_MAX", "`outpost_turns_waited_total`, `outpost_turns_total`"),
    ("core/flow", "WAIT_MS_MAX", "`outpost_pacing_waits_total`"),
    ("core/security", "EVICTIONS_MAX", "`outpost_cluster_evicted`"),
    ("core/model", "TOPIC_LEVELS_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "FILTERS_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "PACKET_BYTES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/mqtt", "USER_PROPERTIES_MAX", "`outpost_mqtt_protocol_errors_total`"),
    ("core/shadow", "LOSSY_FRAME_BYTES_MAX", "A link is lossy above 3 %."),
    ("core/shadow", "PACE_BYTES_S_MAX", "`outpost_shadows_paced_total`"),
    ("core/shadow", "WINDOW_BYTES_MAX", "Half of it where a round trip takes more than 300 ms."),
    ("core/shadow", "forwards_max", "`outpost_shadows_rejected_total`"),
];

struct Limit {
    name: String,
    value: String,
    file: String,
    doc: String,
}

#[test]
fn the_page_of_limits_has_every_fixed_limit() {
    let (limits, mut broken) = (limits(), Broken::default());
    for limit in limits.iter().filter(|limit| limit.doc.is_empty()) {
        broken.add(format!("{}: `{}` has no doc comment", limit.file, limit.name));
    }
    for (folder, name, _) in MORE {
        if !limits.iter().any(|one| one.name == name && one.file.starts_with(folder)) {
            broken.add(format!("{folder}: `{name}` in tests/tidy/limits.rs is no limit"));
        }
    }
    broken.finish("each limit says what it bounds, and what goes wrong when it is lower or higher");
    golden("docs/reference/limits.md", &page(&limits));
}

#[test]
fn every_limit_has_a_line_in_the_reference() {
    let (fixed, keys) = (page(&limits()), read("docs/reference/config.md"));
    let has_line = |name: &str| {
        let is_key = |key: &str| keys.contains(&format!("| `{key}` |"));
        let configured = CONFIGURED.iter().find(|(field, _)| *field == name);
        fixed.contains(&format!("| `{name}` |"))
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
        "docs/reference has a line for every `pub const …_MAX` and every field `…_max`; \
         tests/tidy/limits.rs names the keys of configured fields",
    );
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
            // Constants of one module have a line when they are documented.
            let own = if doc.is_empty() { None } else { own_limit(line) };
            if let Some(name) = limit_name(line).or(own).filter(|name| is_fixed(name)) {
                found.push(Limit {
                    name: name.to_owned(),
                    value: value(&text, number, name),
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
fn value(text: &str, number: usize, name: &str) -> String {
    let value = if name.ends_with("_MAX") {
        let declared: Vec<&str> = text.lines().skip(number).map(str::trim).collect();
        let declared = declared.join(" ");
        let value = declared.split_once('=').map_or("", |(_, value)| value);
        value.split_once(';').map_or("", |(value, _)| value).trim().to_owned()
    } else {
        let given = |line: &str| {
            line.trim().strip_prefix(name)?.strip_prefix(": ")?.strip_suffix(',').map(str::to_owned)
        };
        text.lines().find_map(given).unwrap_or_default()
    };
    if value.is_empty() { "–".to_owned() } else { format!("`{value}`") }
}

/// Links of rustdoc lead nowhere on the page.
fn plain(doc: &str) -> String {
    doc.replace("[`", "`").replace("`]", "`").replace('|', "\\|")
}

fn page(limits: &[Limit]) -> String {
    let mut page = HEAD.to_owned();
    for (folder, about) in crates() {
        let of_crate: Vec<&Limit> = limits
            .iter()
            .filter(|limit| limit.file.starts_with(&format!("{folder}/src/")))
            .collect();
        if of_crate.is_empty() {
            continue;
        }
        let _ = writeln!(page, "\n## `{folder}`\n\n{about}.\n");
        let _ = writeln!(page, "| limit | value | file | meaning |\n|---|---|---|---|");
        for Limit { name, value, file, doc } in of_crate {
            let more = MORE.iter().filter(|(of, limit, _)| *of == folder && limit == name);
            let meaning: Vec<&str> = [&**doc].into_iter().chain(more.map(|more| more.2)).collect();
            let meaning = meaning.join(" ");
            let file = &file[folder.len() + "/src/".len()..];
            let _ = writeln!(page, "| `{name}` | {value} | `{file}` | {meaning} |");
        }
    }
    page
}

/// The folders of our crates with their descriptions.
fn crates() -> BTreeMap<String, String> {
    let metadata = cargo_metadata();
    let packages = metadata["packages"].as_array().expect("cargo lists the packages");
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let folder = |package: &serde_json::Value| {
        let manifest = text(&package["manifest_path"]);
        let path = std::path::Path::new(&manifest).parent()?.strip_prefix(root()).ok()?;
        Some(path.display().to_string())
    };
    packages
        .iter()
        .filter_map(|package| Some((folder(package)?, text(&package["description"]))))
        .collect()
}
