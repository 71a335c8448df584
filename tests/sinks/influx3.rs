//! A mock of InfluxDB 3, which rejects whole requests and confirms one request a second.

use std::collections::BTreeSet;

use serde_json::json;
use tempfile::TempDir;

use super::site::Site;
use crate::support::burst::burst;
use crate::support::outpost::Running;
use crate::support::port::free_port;
use crate::support::tools::tool;

#[e2e(current_thread)]
async fn a_shared_field_gets_its_type_in_the_name_whatever_the_error_says() {
    for wording in ["own", "other"] {
        let (influx, site) = Mock::with_site(wording).await;
        site.publish(&[
            ("plant/door", b"true"),
            ("plant/lamp", br#"{"state":"ON"}"#),
            ("plant/door", b"false"),
            ("plant/lamp", br#"{"state":"OFF"}"#),
        ])
        .await;
        assert_eq!(site.reaches("idle").await["dead_letters"], 0);
        let expected = ["state=false", "state=true", "state_text=\"OFF\"", "state_text=\"ON\""];
        assert_eq!(Vec::from_iter(influx.fields()), expected);
    }
}

#[e2e(current_thread)]
async fn many_conflicts_cost_only_their_messages_and_few_flushes() {
    let (influx, mut site) = Mock::with_site("other").await;
    influx.set_broken(true);
    publish_conflicts(&site, 0).await;
    // A server that recovers during the search for a witness may see any message first, and that one would decide the type.
    site.process.take().expect("it runs").kill_9().await;
    influx.set_broken(false);
    site.restart().await;
    assert_eq!(site.reaches("idle").await["dead_letters"], 30);
    assert_eq!(influx.fields().len(), 270);
    assert!(influx.flushes() <= 15, "{} flushes", influx.flushes());

    let flushes = influx.flushes();
    influx.set_broken(true);
    publish_conflicts(&site, 30).await;
    influx.set_broken(false);
    let sink = site.reaches("idle").await;
    assert_eq!(json!([sink["delivered"], sink["dead_letters"]]), json!([540, 60]));
    assert_eq!(influx.fields().len(), 540);
    assert!(influx.flushes() - flushes <= 15, "{} flushes", influx.flushes() - flushes);
}

/// Publishes 300 messages to a broken server, of which each tenth has a text for a number. They make no further dead letter.
async fn publish_conflicts(site: &Site, dead_letters: usize) {
    let temp = |n: usize| if n % 10 == 9 { json!("off") } else { json!(21) };
    let numbers = dead_letters * 10..dead_letters * 10 + 300;
    let payloads: Vec<_> =
        numbers.map(|n| json!({ "n": n, "temp": temp(n) }).to_string()).collect();
    let messages: Vec<_> = payloads.iter().map(|it| ("plant/1", it.as_bytes())).collect();
    site.publish(&messages).await;
    assert_eq!(site.fails_with("HTTP 400").await["dead_letters"], dead_letters);
}

#[e2e(current_thread)]
async fn a_request_has_more_than_500_messages() {
    let (influx, mut site) = Mock::with_site("own").await;
    influx.set_broken(true);
    burst(site.mqtt, "backlog", "plant/1", 4_000).await;
    site.process.take().expect("it runs").kill_9().await;
    influx.set_broken(false);
    site.restart().await;
    site.reaches("idle").await;
    assert_eq!(influx.fields().len(), 4_000);
    assert!(influx.flushes() <= 2, "{} flushes", influx.flushes());
}

struct Mock {
    folder: TempDir,
    _process: Running,
}

impl Mock {
    async fn with_site(wording: &str) -> (Self, Site) {
        let folder = tempfile::tempdir().expect("a folder");
        let addr = free_port();
        let mut python = tool("python3");
        python.args(["-c", include_str!("influx3.py"), &addr.port().to_string()]);
        python.arg(folder.path()).arg(wording);
        let mut process = Running::start(python);
        process.says("listening").await;
        let keys = format!("kind = 'influxdb'\nurl = 'http://{addr}/api/v2/write?bucket=plant'");
        (Self { folder, _process: process }, Site::start(&keys).await)
    }

    fn set_broken(&self, is_broken: bool) {
        let file = self.folder.path().join("broken");
        let done = if is_broken { std::fs::write(file, "") } else { std::fs::remove_file(file) };
        done.expect("writable");
    }

    fn points(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("points")).expect("readable")
    }

    /// The fields of each point.
    fn fields(&self) -> BTreeSet<String> {
        self.points().lines().filter_map(|line| Some(line.split(' ').nth(1)?.to_owned())).collect()
    }

    fn flushes(&self) -> usize {
        self.points().matches("\n\n").count()
    }
}
