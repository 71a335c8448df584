//! `outpost status`, `outpost cluster status` and `outpost doctor`, on healthy nodes and with planted faults.

use std::fs::{File, Permissions};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use outpost_node::Hooks;
use outpost_node::config::{Config, Transport};
use serde_json::{Value, json};

use crate::clusters::messages::{Site, linked, start};
use crate::commands::command_line::{at, expect};
use crate::support::client::{Client, Options};
use crate::support::node::{TestNode, config};
use crate::support::outpost::{Finished, outpost};
use crate::support::port::free_port;
use crate::support::tls::Pki;
use crate::support::{http, until};

#[e2e]
async fn a_single_node_is_fine_until_a_queue_overflows() {
    let node = TestNode::start_with(
        |config| config.limits.queue_messages_max = Some(10),
        Hooks::default(),
    )
    .await;
    let http = node.http();
    expect(
        &at(http, &["status"]).await,
        0,
        &["outpost: ok", "a single node", "nothing needs attention"],
    );
    expect(&at(http, &["cluster", "status"]).await, 0, &["outpost is a single node"]);
    expect(&at(http, &["cluster", "graph"]).await, 0, &["outpost (this node)"]);

    let logger = Client::connect(node.mqtt(), Options::v5("logger").kept(3_600)).await;
    logger.subscribe("t", 1).await;
    logger.disconnect().await;
    until("it is away", async || at(http, &["status"]).await.stdout.contains("1 away")).await;
    let publisher = Client::connect(node.mqtt(), Options::v5("publisher")).await;
    for _ in 0..13 {
        publisher.publish("t", "x", 1).await;
    }
    let words = [
        "1 connected, 1 away",
        "13 accepted",
        "single copy   10 messages on this disk alone, the oldest ",
        "full queues of clients: 1",
        "→ outpost client ls --queued",
        "(queue_full): 3",
    ];
    expect(&at(http, &["status"]).await, 0, &words);
    let json: Value =
        serde_json::from_str(&at(http, &["status", "--json"]).await.stdout).expect("JSON");
    assert_eq!((&json["level"], &json["stats"]["mqtt"]["queued"]), (&json!("warning"), &json!(10)));
    let single = &json["stats"]["single_copy"];
    assert_eq!(single["messages"]["by_part"]["sessions"], 10);
    assert!(single["oldest_seconds"].is_u64(), "{single}");
    node.stop().await;
}

#[e2e]
async fn without_credentials_the_verdict_names_what_is_unknown() {
    let node = TestNode::start().await;
    let refusal = http::exchange(node.http(), "GET", "/api/v1/problems", "", "").await;
    std::fs::remove_file(refusal.body["token_file"].as_str().expect("a file")).expect("removed");
    let status = at(node.http(), &["status"]).await;
    expect(
        &status,
        0,
        &["of sites and from effects are unknown", "no problem is visible from here"],
    );
    assert!(!status.stdout.contains("nothing needs attention"), "{}", status.stdout);
    assert!(!status.stdout.contains("figures lack"), "a figure was renamed: {}", status.stdout);
    node.stop().await;
}

#[e2e]
async fn each_seed_shows_its_last_error_also_after_it_was_linked() {
    let site = Site::new();
    let a = site.start("a", &[]).await;
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let silent = socket.local_addr().expect("bound");
    let mut config = site.config("b", &[&a]);
    let seeds = &mut config.cluster.as_mut().expect("a member").seeds;
    let first = seeds[0].clone();
    seeds.push(silent.to_string());
    let b = start(config).await;
    linked(&[&a, &b]).await;
    let error = format!("seed {silent}: no node of this cluster answers");
    until_shown(b.http(), &error).await;
    assert_eq!(http::get(b.http(), "/healthz").await.1["status"], "degraded");
    expect(&at(b.http(), &["status"]).await, 1, &[&error, "1 of 1 reachable", "cluster.seeds"]);
    until_shown(b.http(), &format!("seed {first}: linked")).await;

    a.stop().await;
    until_shown(b.http(), &format!("seed {first}: no node")).await;
    expect(&at(b.http(), &["status"]).await, 1, &["0 of 1 reachable", "outpost cluster forget a"]);
    b.stop().await;
}

#[e2e]
async fn a_seed_of_another_ca_has_the_remedy_for_certificates() {
    let site = Site::new();
    let strangers = Site::new();
    let a = site.start("a", &[]).await;
    let b = strangers.start("b", &[&a]).await;
    let has_remedy =
        async || at(b.http(), &["status"]).await.stdout.contains("a valid certificate of one CA");
    until("the remedy names the certificates", has_remedy).await;
    let refusal = http::exchange(b.http(), "GET", "/api/v1/problems", "", "").await;
    std::fs::remove_file(refusal.body["token_file"].as_str().expect("a file")).expect("removed");
    assert!(has_remedy().await, "a caller without credentials gets it too");
    b.stop().await;
    a.stop().await;
}

#[e2e]
async fn doctor_passes_a_sound_installation_stopped_and_running() {
    let (pki, config) = installation();
    let words = [
        "is valid",
        "is free",
        "secrets are private",
        "cert) expires in",
        "not running",
        "→ outpost node -c",
    ];
    expect(&doctor(&pki, &config, &[]).await, 0, &words);
    assert!(!config.node.data_dir.exists(), "doctor changes nothing");
    let node = start(config.clone()).await;
    let running = doctor(&pki, &config, &["config", "ports", "node"]).await;
    expect(&running, 0, &["/tcp is open", "outpost: ok", "nothing needs attention"]);
    node.stop().await;
}

#[e2e]
async fn doctor_finds_planted_faults() {
    let (pki, mut config) = installation();
    let _taken = TcpListener::bind(config.listen.mqtt.bind).expect("free");
    let taken = format!("{}/tcp is used by another program", config.listen.mqtt.bind);
    expect(&doctor(&pki, &config, &["ports"]).await, 1, &[&taken]);
    let node = start(config.clone()).await;
    expect(&doctor(&pki, &config, &["ports"]).await, 1, &[&taken]);
    node.stop().await;

    std::fs::set_permissions(pki.path("server.key"), Permissions::from_mode(0o644)).expect("ours");
    expect(
        &doctor(&pki, &config, &["permissions"]).await,
        0,
        &["every user can read", "chmod o-rw"],
    );

    let lock = File::create(config.node.data_dir.join("LOCK")).expect("writable");
    lock.set_modified(outpost_system::clock::machine_time() + Duration::from_hours(84))
        .expect("ours");
    expect(&doctor(&pki, &config, &["clock"]).await, 0, &["warning", "3 days before"]);

    std::fs::copy(Pki::new().path("server.pem"), pki.path("server.pem")).expect("copied");
    expect(&doctor(&pki, &config, &["certificates"]).await, 1, &["error", "listener[0]."]);

    config.node.data_dir = pki.path("ca.pem");
    let both = doctor(&pki, &config, &["--set", "log.levle=info"]).await;
    expect(&both, 1, &["log.levle", "ca.pem is not a usable folder"]);
}

#[e2e]
async fn doctor_finds_readable_pre_shared_keys_and_collector_headers() {
    let (pki, mut config) = installation();
    let secrets =
        [("keys", "lamp:73656372657450534b73656372657450"), ("headers", "Authorization: x")];
    for (name, text) in secrets {
        std::fs::write(pki.path(name), text).expect("writable");
        std::fs::set_permissions(pki.path(name), Permissions::from_mode(0o644)).expect("ours");
    }
    config.listener[0].transport = Transport::Coaps;
    config.listener[0].psk_file = Some(pki.path("keys"));
    config.telemetry.headers_file = Some(pki.path("headers"));
    let words = ["every user can read", "(listener[0].psk_file)", "(telemetry.headers_file)"];
    expect(&doctor(&pki, &config, &["permissions"]).await, 0, &words);
}

async fn until_shown(http: SocketAddr, words: &str) {
    until(words, async || at(http, &["cluster", "status"]).await.stdout.contains(words)).await;
}

fn installation() -> (Pki, Config) {
    let pki = Pki::new();
    std::fs::set_permissions(pki.path("server.key"), Permissions::from_mode(0o600)).expect("ours");
    let mut config = config(&pki.path("data"));
    config.listen.mqtt.bind = free_port();
    config.listen.http.bind = free_port();
    config.listener.push(pki.listener("tls", Transport::Tls));
    (pki, config)
}

async fn doctor(pki: &Pki, config: &Config, more: &[&str]) -> Finished {
    let file = pki.path("outpost.toml").display().to_string();
    std::fs::write(&file, config.to_toml()).expect("written");
    outpost(&[&["doctor", "-c", &file], more].concat()).await
}

#[e2e]
async fn the_status_names_the_largest_queue_among_the_users_of_the_disk() {
    let node = TestNode::start().await;
    for (name, filter) in [("phone", "pictures"), ("logger", "t")] {
        let client = Client::connect(node.mqtt(), Options::v5(name).kept(3_600)).await;
        client.subscribe(filter, 1).await;
        client.disconnect().await;
    }
    let camera = Client::connect(node.mqtt(), Options::v5("camera")).await;
    camera.publish("t", "x", 1).await;
    for _ in 0..30 {
        camera.publish("pictures", &"x".repeat(100_000), 1).await;
    }
    expect(&at(node.http(), &["status"]).await, 0, &["free; queue of \"phone\" "]);
    until("the console has it too", async || {
        let nodes = http::get(node.http(), "/api/v1/cluster/nodes").await.1;
        nodes["nodes"][0]["figures"]["largest_queue"]["phone"].as_u64() > Some(3_000_000)
    })
    .await;
    node.stop().await;
}
