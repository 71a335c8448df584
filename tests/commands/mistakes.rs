//! Mistakes of a new user, and the messages that explain them.

use crate::support::client::{Client, Options};
use crate::support::outpost::{Dev, outpost};
use crate::support::scratch::Scratch;
use crate::support::wire::{Wire, connect};

#[e2e]
async fn config_check_warns_of_settings_that_would_be_ignored() {
    let files =
        Scratch::with("outpost init --dir .; mkdir -p conf.d; touch conf.d/a.toml.txt").await;
    let checked = files.ok("sed -i 's/role:device/role:devcie/; s,dev/%u,dev/%U,' outpost.toml; outpost config check 2>&1").await;
    for words in
        ["did you mean \"role:device\"", "the placeholders are %u and %c", "a.toml.txt is not read"]
    {
        assert!(checked.contains(words), "{words} in {checked}");
    }
}

#[e2e]
async fn the_data_moves_with_the_folder_of_init() {
    let files = Scratch::with("outpost init --dir old; mv old new; mkdir -p data/data").await;
    let shown = files.ok("outpost config show -c new/outpost.toml").await;
    assert!(shown.contains("/new/data\""), "{shown}");
}

#[e2e]
async fn why_has_the_details_of_the_log_and_mqtt_at_the_http_port_fills_no_log() {
    let data = tempfile::tempdir().expect("a folder");
    let mut node = Dev::start(data.path()).await;
    for _ in 0..20 {
        let mut wire = Wire::open(node.http).await;
        wire.send(&connect(4, "lost")).await;
        while wire.packet().await.is_some() {}
    }
    let _first = Client::connect(node.mqtt, Options::v5("cam")).await;
    Wire::connected(node.mqtt, "cam").await.send(&[0x30, 0xff, 0xff, 0xff, 0x7f]).await;
    node.process.logs("PacketTooLarge").await;
    assert_eq!(node.process.err.with("ERROR"), [""; 0]);
    let why = outpost(&["why", "cam", "--topic", "t", "--url", &format!("http://{}", node.http)])
        .await
        .stdout;
    for words in
        ["client id, from 127.0.0.1:", "(listen.mqtt.packet_max_bytes)", "publish t: allowed"]
    {
        assert!(why.contains(words), "{words} in {why}");
    }
}
