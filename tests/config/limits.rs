//! The reference of limits, the guides and a node agree: each metric they name is there to be scraped.

use std::collections::BTreeSet;

use outpost_node::config::Config;
use outpost_node::config::sections::sink::Sink;
use outpost_node::config::sections::source::Source;

use crate::clusters::messages::{Site, start};
use crate::embedding::entities::{COUNTER, file_of};
use crate::support::client::{Client, Options, Properties};
use crate::support::http;
use crate::support::outpost::{Running, command};
use crate::support::port::free_port;
use crate::support::repository;

/// Keys without a countable effect: they always apply to all clients, or set the length of a
/// history.
const UNSEEN: [&str; 7] = [
    "audit_bytes_max",
    "inflight_max",
    "keep_alive_s_max",
    "rate_bytes_max",
    "shadow_history_each_max",
    "shadow_history_max",
    "topic_alias_out_max",
];

fn page(file: &str) -> String {
    let path = repository().join("docs").join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Metric names in code spans, without labels.
fn metrics(text: &str) -> BTreeSet<&str> {
    let code = text.split('`').skip(1).step_by(2);
    let code = code.filter(|code| code.starts_with("outpost_") && !code.contains("::"));
    code.map(|code| {
        code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or(code)
    })
    .filter(|name| !name.ends_with('_'))
    .collect()
}

#[e2e]
async fn each_metric_that_is_named_is_there() {
    // Metrics with a label appear with their first sink, source, kind, request or limit. Those of renewals need a cluster.
    let name = "out".to_owned();
    let url = format!("http://{}", free_port());
    let sink = Sink { name, url, ..Sink::default() };
    let source = Source {
        name: "in".to_owned(),
        url: format!("kafka://{}", free_port()),
        kafka_topics: vec!["orders".to_owned()],
        node: Some("a".to_owned()),
        ..Source::default()
    };
    let site = Site::new();
    let mut config = Config { sink: vec![sink], source: vec![source], ..site.config("a", &[]) };
    config.limits.io_threads = Some(1); // its name is a label too
    config.limits.retained_max = 1;
    let program = outpost::Node::builder().file(file_of(&config)).entities(COUNTER);
    program.start().await.expect("it starts").stop().await;
    let node = start(config).await;
    let client = Client::connect(node.mqtt(), Options::v5("sensor")).await;
    for topic in ["kept", "refused", "refused"] {
        _ = client.publish_with(topic, "x".to_owned(), 1, true, Properties::default()).await.await;
    }
    http::get(node.http(), "/api/v1/stats").await;
    let (status, scraped) = http::get(node.http(), "/metrics").await;
    let scraped = scraped.as_str().expect("a text");
    assert_eq!(status, 200);
    let reached = r#"outpost_mqtt_limits_reached_total{limit="limits.retained_max"} 2"#;
    assert!(scraped.lines().any(|line| line == reached), "{scraped}");
    let there: BTreeSet<&str> = scraped
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    let mut missing = Vec::new();
    let files = [
        "reference/limits.md",
        "reference/config.md",
        "guides/overload.md",
        "guides/durability.md",
    ];
    for file in files {
        let text = page(file);
        let named = metrics(&text);
        assert!(named.len() > 3, "{file} names some");
        let not_there = named.iter().filter(|name| !there.contains(**name));
        missing.extend(not_there.map(|name| format!("{file}: {name}")));
    }
    assert!(missing.is_empty(), "no such metric: {missing:#?}");
}

#[test]
fn each_limit_of_the_configuration_that_can_bite_names_its_metric() {
    let text = page("reference/config.md");
    let limits = |row: &&str| row.split('`').nth(1).is_some_and(|key| key.ends_with("_max"));
    // No metric counts connections to the HTTP API.
    let sections = text.split("\n## ").filter(|section| !section.starts_with("`[listen.http]`"));
    let rows = sections.flat_map(str::lines).filter(|line| line.starts_with("| `"));
    let rows: Vec<&str> = rows.filter(limits).collect();
    assert!(rows.len() > 20, "{} rows", rows.len());
    let is_unseen = |row: &&&str| UNSEEN.iter().any(|name| row.starts_with(&format!("| `{name}`")));
    let silent: Vec<&&str> = rows
        .iter()
        .filter(|row| !row.contains("`outpost_"))
        .filter(|row| !is_unseen(row))
        .collect();
    assert!(silent.is_empty(), "no metric named: {silent:#?}");
}

#[e2e]
async fn limits_that_make_connections_wait_name_their_keys() {
    let data = tempfile::tempdir().expect("a folder");
    let mut node = command();
    let mqtt = free_port();
    let api = free_port();
    let text = format!(
        "listen.mqtt.bind = '{mqtt}'\nlisten.http.bind = '{api}'\nlisten.http.connections_max = 3\nlimits.connect_rate_max = 1\n"
    );
    std::fs::write(data.path().join("o.toml"), text).expect("written");
    node.current_dir(data.path()).args(["node", "-c", "o.toml"]);
    let mut node = Running::start(node);
    node.logs("the node is up").await;
    let _open = [mqtt, mqtt, mqtt, api, api, api].map(std::net::TcpStream::connect);
    node.logs("limits.connect_rate_max is reached").await;
    node.logs("listen.http.connections_max is reached").await;
}
