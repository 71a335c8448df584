//! Converts a node's stats to Prometheus metrics (text format 0.0.4).
//!
//! The path of a value is the name of its metric: `{"messages": {"received_total": 7}}` becomes
//! `outpost_messages_received_total 7`. Names that end in `_total` are counters, objects with `buckets` are histograms,
//! and all others are gauges; `true` is 1.
//!
//! An object under a key `by_<label>` becomes one line an entry with that label: `{"dropped_total": {"by_reason":
//! {"queue_full": 2}}}` is `outpost_dropped_total{reason="queue_full"} 2`. Such objects can be nested for a second
//! label. Texts and lists are left out. Label values come from the program or the configuration. Client ids are never
//! labels, because their number has no limit.

use std::collections::BTreeMap;
use std::fmt::Write;

use outpost_api::node::Health;
use outpost_flow::Histogram;
use serde_json::{Value, json};

/// Values of one label. Further ones are left out. Lower: routes, devices or bridges are missing; higher: a mistake can
/// flood the scraper.
pub const LABEL_VALUES_MAX: usize = 1_024;

/// Its tables are the HELP texts.
const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

/// The lines of each metric, by its name and type.
type Families = BTreeMap<(String, &'static str), String>;

pub fn render(health: &Health, stats: &Value) -> String {
    let of_process = json!({
        "healthy": health.is_ok(),
        "uptime_seconds": health.uptime_s,
        "build_info": { "by_version": { health.version.as_str(): 1 } },
    });
    let mut families = Families::new();
    collect("outpost", "", stats, &mut families);
    collect("outpost", "", &of_process, &mut families);
    let helps: BTreeMap<_, _> = REFERENCE.lines().filter_map(name_and_help).collect();
    let mut page = String::new();
    for ((name, kind), lines) in families {
        if let Some(help) = helps.get(name.as_str()) {
            let _ = writeln!(page, "# HELP {name} {}", help.replace('`', ""));
        }
        let _ = write!(page, "# TYPE {name} {kind}\n{lines}");
    }
    page
}

/// The form of a histogram in the stats. It cannot stand under a label.
pub fn histogram(histogram: &Histogram) -> Value {
    let buckets: Vec<_> = histogram.cumulative().collect();
    json!({ "buckets": buckets, "sum": histogram.sum_seconds(), "count": histogram.count() })
}

fn name_and_help(row: &str) -> Option<(&str, &str)> {
    row.strip_prefix("| `")?.strip_suffix(" |")?.split_once("` | ")
}

/// `labels` are the labels of the enclosing objects, in their written form.
fn collect(name: &str, labels: &str, value: &Value, families: &mut Families) {
    if let Some(number) = number(value) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let lines = families.entry((name.to_owned(), kind)).or_default();
        let _ = writeln!(lines, "{name}{labels} {number}");
        return;
    }
    if let Some(lines) = histogram_lines(name, value) {
        families.insert((name.to_owned(), "histogram"), lines);
        return;
    }
    let Value::Object(entries) = value else { return };
    for (key, value) in entries {
        match (key.strip_prefix("by_"), value) {
            (Some(label), Value::Object(entries)) => {
                let comma = if labels.is_empty() { "" } else { "," };
                for (at, value) in entries.iter().take(LABEL_VALUES_MAX) {
                    let labels = format!("{labels}{comma}{}={}", word(label), quoted(at));
                    collect(name, &labels, value, families);
                }
            }
            _ => collect(&format!("{name}_{}", word(key)), labels, value, families),
        }
    }
}

fn histogram_lines(name: &str, value: &Value) -> Option<String> {
    let mut lines = String::new();
    for bucket in value["buckets"].as_array()? {
        let _ = writeln!(lines, "{name}_bucket{{le=\"{}\"}} {}", bucket[0], bucket[1]);
    }
    let sum = &value["sum"];
    let count = &value["count"];
    let _ = writeln!(lines, "{name}_bucket{{le=\"+Inf\"}} {count}");
    let _ = writeln!(lines, "{name}_sum {sum}\n{name}_count {count}");
    Some(lines)
}

fn number(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(is) => Some(u8::from(*is).to_string()),
        _ => None,
    }
}

/// Metric and label names have letters, digits and underscores only.
fn word(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_is_the_name_and_by_is_a_label() {
        let health = Health {
            status: "ok".into(),
            node: "edge-1".into(),
            version: "0.1.0".into(),
            commit: None,
            clock: None,
            config_disk: outpost_api::config::DiskStatus::default(),
            config_sha256: String::new(),
            uptime_s: 9,
            store: "ok".into(),
            problems: Vec::new(),
            modes: Vec::new(),
        };
        let stats = json!({
            "connections": 2,
            "messages": { "received_total": 7, "dropped_total": { "by_reason": { "queue_full": 2, "a\"b": 1 } } },
            "shard-0": { "busy": true },
            "refused_total": { "by_listener": { "tls": { "by_reason": { "tls": 4 } } } },
            "text": "left out", "list": [1],
        });
        let expected = "\
# TYPE outpost_build_info gauge
outpost_build_info{version=\"0.1.0\"} 1
# TYPE outpost_connections gauge
outpost_connections 2
# TYPE outpost_healthy gauge
outpost_healthy 1
# TYPE outpost_messages_dropped_total counter
outpost_messages_dropped_total{reason=\"a\\\"b\"} 1
outpost_messages_dropped_total{reason=\"queue_full\"} 2
# TYPE outpost_messages_received_total counter
outpost_messages_received_total 7
# TYPE outpost_refused_total counter
outpost_refused_total{listener=\"tls\",reason=\"tls\"} 4
# TYPE outpost_shard_0_busy gauge
outpost_shard_0_busy 1
# TYPE outpost_uptime_seconds gauge
outpost_uptime_seconds 9
";
        let page = render(&health, &stats);
        let (helps, samples): (Vec<_>, Vec<_>) =
            page.lines().partition(|line| line.starts_with("# HELP"));
        assert_eq!(samples.join("\n"), expected.trim_end());
        assert!(helps.contains(&"# HELP outpost_uptime_seconds Time since the node started."));
    }
}
