//! Rules and settings that are addressed to sites, and the fleet as people see it.

use std::net::SocketAddr;

use outpost_node::config::{Board, Device};
use serde_json::{Value, json};

use crate::support::client::{Client, Options};
use crate::support::leaves::Fleet;
use crate::support::scratch::Scratch;
use crate::support::{http, until};

const HOT: &str =
    "outpost rule add hot --dialect aws --sql \"SELECT t FROM 'plant/+'\" --publish alarm";

async fn ok(folder: &Scratch, api: SocketAddr, script: &str) -> String {
    folder.ok(&format!("export OUTPOST_URL=http://{api} no_proxy='*'\n{{ {script}\n}} 2>&1")).await
}

async fn site(api: SocketAddr, name: &str) -> Value {
    http::get(api, &format!("/api/v1/sites/{name}")).await.1
}

pub async fn reaches(api: SocketAddr, name: &str, state: &str) -> Value {
    let mut last = Value::Null;
    until(&format!("{name} is {state}"), async || {
        let now = site(api, name).await;
        if now != last {
            // A failed test shows this.
            println!("waiting for {state}: {now}");
        }
        last = now;
        last["state"] == state
    })
    .await;
    last
}

async fn has_rule(api: SocketAddr, is_there: bool) {
    let status = if is_there { 200 } else { 404 };
    until("the rule comes or goes", async || http::get(api, "/api/v1/rules/hot").await.0 == status)
        .await;
}

fn region(name: &str) -> Value {
    json!({ "labels": { "region": name } })
}

#[e2e]
async fn a_rule_follows_the_labels_of_sites_and_runs_without_the_hub() {
    let fleet = Fleet::start().await;
    let folder = Scratch::with("true").await;
    let north = fleet.leaf_with("site-1", region("north"), |_| {}).await;
    let south = fleet.leaf_with("site-2", region("south"), |_| {}).await;
    let hub = fleet.hub.http();
    ok(&folder, hub, &HOT.replace("add hot", "add secret")).await;
    let added =
        ok(&folder, hub, &format!("{HOT} --once --site region=north --site region=west")).await;
    assert!(added.contains("warning: --site region=west matches no site"), "{added}");
    assert!(added.contains(": elsewhere") && !added.contains("north matches"), "{added}");
    let item = &reaches(hub, "site-1", "ok").await["report"]["items"][0];
    assert_eq!(
        *item,
        json!({ "kind": "rule", "name": "hot", "revision": "1", "state": "running" })
    );
    assert_eq!(http::get(north.http(), "/api/v1/rules/secret").await.0, 404);
    assert_eq!(http::get(south.http(), "/api/v1/rules").await.1["rules"], json!([]));
    let (status, refusal) = http::ask(north.http(), "DELETE", "/api/v1/rules/hot", "").await;
    assert!(status == 409 && refusal.to_string().contains("change it there"), "{refusal}");

    let north = north.stop().await;
    fleet.set("site-1", region("south")).await;
    fleet.set("site-2", region("north")).await;
    has_rule(south.http(), true).await;
    let north = north.start().await;
    has_rule(north.http(), false).await;

    ok(&folder, hub, "outpost rule set hot --publish alarm --sink archive").await;
    let cause = reaches(hub, "site-2", "failing").await["cause"].to_string();
    assert!(cause.contains("rule hot: this node has no [[sink]]"), "{cause}");
    ok(&folder, hub, "outpost rule rollback hot").await;
    until("the rollback", async || {
        site(hub, "site-2").await["report"]["items"][0]["revision"] == "3"
    })
    .await;

    let _hub = fleet.hub.stop().await;
    let south = south.stop().await.start().await;
    has_rule(south.http(), true).await;
    let mut panel = Client::connect(south.mqtt(), Options::v5("panel")).await;
    panel.subscribe("alarm", 1).await;
    panel.publish("plant/7", r#"{"t":40}"#, 1).await;
    assert_eq!(panel.next_text().await.1, r#"{"t":40}"#);
}

#[e2e]
async fn a_rule_of_the_members_takes_the_messages_of_leaves_and_its_window_awaits_no_absent_leaf() {
    let fleet = Fleet::start().await;
    let folder = Scratch::with("true").await;
    let here = fleet.leaf("site-1").await;
    let _absent = fleet.leaf("site-2").await.stop().await;
    let sql = "SELECT sum(payload.t) AS t FROM '+/temp' GROUP BY TUMBLINGWINDOW(ms, 500)";
    let add = format!("outpost rule add all --once --dialect emqx --sql \"{sql}\" --publish total");
    ok(&folder, fleet.hub.http(), &add).await;
    let mut panel = Client::connect(fleet.hub.mqtt(), Options::v5("panel")).await;
    panel.subscribe("total", 1).await;
    let sensor = Client::connect(here.mqtt(), Options::v5("sensor")).await;
    sensor.publish("site-1/temp", r#"{"t":21}"#, 1).await;
    assert_eq!(panel.next_text().await.1, r#"{"t":21}"#);
}

#[e2e]
async fn the_narrowest_push_gives_a_site_each_section_and_a_rejection_comes_back() {
    let files = r#"printf 'limits.sessions_max = 700\nshadows.strict = true\n' >all.toml
        echo 'limits.sessions_max = 70' >north.toml; echo 'limits.sessions_max = 7000' >members.toml
        printf '[[security.user]]\nname = "a"\npassword_file = "/missing"\n' >bad.toml"#;
    let fleet = Fleet::start().await;
    let folder = Scratch::with(files).await;
    let north = fleet.leaf_with("site-1", region("north"), |_| {}).await;
    let south = fleet.leaf("site-2").await;
    let hub = fleet.hub.http();
    let value = async |api, key: &str| {
        let keys = http::get(api, "/api/v1/config/keys").await.1;
        let mut keys = keys["keys"].as_array().expect("keys").iter();
        keys.find(|one| one["key"] == key).expect("a key")["value"].clone()
    };
    let sessions = async |api| value(api, "limits.sessions_max").await;
    let own = sessions(south.http()).await;
    let push =
        async |arguments| ok(&folder, hub, &format!("outpost config push {arguments}")).await;
    push("members.toml").await;
    assert!(push("north.toml --site region=north").await.contains("applied at 1 of 1 sites"));
    assert_eq!(sessions(south.http()).await, own);
    assert!(push("all.toml --site '*'").await.contains("applied at 2 of 2 sites"));
    assert_eq!(
        [sessions(hub).await, sessions(north.http()).await, sessions(south.http()).await],
        [7_000, 70, 700]
    );
    assert_eq!(value(north.http(), "shadows.strict").await, true);
    let digest = http::get(north.http(), "/api/v1/config").await.1["config_sha256"].clone();
    assert_eq!(site(hub, "site-1").await["report"]["config_sha256"], digest);

    let rejected = push("bad.toml --site site-2 || echo failed").await;
    assert!(
        rejected.contains("site-2: rejected: ") && rejected.ends_with("failed\n"),
        "{rejected}"
    );
    assert_eq!(sessions(south.http()).await, 700);
    assert!(push("north.toml --site '*' || true").await.contains("has shadows"));
    push("--withdraw --site site-2 --site '*'").await;
    until("the site's own files", async || sessions(south.http()).await == own).await;
    reaches(hub, "site-2", "ok").await;
}

#[e2e]
async fn a_push_that_locks_a_device_out_is_named_with_the_command_that_takes_it_back() {
    let files = "echo 'limits.sessions_max = 1' >closed.toml";
    let fleet = Fleet::start().await;
    let folder = Scratch::with(files).await;
    let site = fleet.leaf("site-1").await;
    let hub = fleet.hub.http();
    reaches(hub, "site-1", "ok").await;
    drop(Client::connect(site.mqtt(), Options::v5("pump")).await);
    let _valve = Client::connect(site.mqtt(), Options::v5("valve")).await;
    ok(&folder, hub, "outpost config push closed.toml --site site-1").await;
    let problem = async || http::get(hub, "/api/v1/problems").await.1["problems"][0].clone();
    let logs_in = async || Client::try_connect(site.mqtt(), Options::v5("pump")).await.is_ok();
    let is_listed = async || problem().await["cause"].to_string().contains("logins of");
    until("the hub lists the refused logins", async || !logs_in().await && is_listed().await).await;

    let problem = problem().await;
    let command = problem["remedy"].as_str().and_then(|remedy| remedy.split('`').nth(1));
    assert_eq!(problem["part"], "site site-1");
    let shown = http::get(hub, "/api/v1/sites/site-1").await.1;
    let mut items = shown["report"]["items"].as_array().expect("the site's items").iter();
    let settings = items.find(|item| item["kind"] == "settings").expect("the push");
    let push = settings["revision"].as_str().expect("the id of the push");
    assert_eq!(command, Some(&*format!("outpost config push --undo {push}")), "{problem}");
    ok(&folder, hub, command.expect("checked above")).await;
    until("the device logs in again", logs_in).await;
    reaches(hub, "site-1", "ok").await;
}

#[e2e]
async fn any_member_lists_the_worst_site_first_and_the_hub_shows_the_devices_of_a_site() {
    let fleet = Fleet::start().await;
    let folder = Scratch::with("true").await;
    let other = fleet.member("cloud-2").await;
    let lamp = Device {
        name: "lamp".into(),
        driver: "led".into(),
        board: Board::Simulated,
        line: 17,
        ..Device::default()
    };
    let _well = fleet
        .leaf_with("site-1", region("north"), |config| config.hardware.device = vec![lamp])
        .await;
    let gone = fleet.leaf("site-2").await;
    let hub = fleet.hub.http();
    let api = other.http();
    assert_eq!(http::post(hub, "/api/v1/leaves/site-3", "{}").await.0 / 100, 2);
    until("the lamp's health", async || {
        http::get(hub, "/api/v1/things/site-1:lamp").await.1["node"] == "site-1"
    })
    .await;
    let hardware = http::get(hub, "/api/v1/cluster/hardware?node=site-1").await.1;
    assert_eq!(hardware["devices"][0]["name"], "lamp");

    let valve = Client::connect(gone.mqtt(), Options::v5("valve").kept(600)).await;
    valve.subscribe("cmd/site-2/#", 1).await;
    until("the first report", async || site(api, "site-2").await["version"].is_string()).await;
    let _gone = gone.stop().await;
    reaches(api, "site-2", "away").await;
    let office = Client::connect(fleet.hub.mqtt(), Options::v5("office")).await;
    until("a backlog", async || {
        office.publish("cmd/site-2/valve", "open", 1).await;
        site(api, "site-2").await["backlog"].as_u64() > Some(0)
    })
    .await;
    reaches(api, "site-3", "new").await;

    let first = http::get(api, "/api/v1/sites?limit=2").await.1;
    let rest = format!("/api/v1/sites?after={}", first["next"].as_str().expect("a next page"));
    let rest = http::get(api, &rest).await.1;
    let names =
        [&first["sites"][0], &first["sites"][1], &rest["sites"][0]].map(|one| one["name"].clone());
    assert_eq!(names, ["site-2", "site-3", "site-1"]);
    assert!(rest["next"].is_null() && rest["sites"][0]["bytes_today"].is_u64(), "{rest}");
    let listed =
        ok(&folder, api, "outpost leaf ls; outpost leaf ls --site region=north --json").await;
    assert!(
        listed.contains("1 away, 1 new, 1 ok") && listed.matches("\"name\"").count() == 1,
        "{listed}"
    );

    let _hub = fleet.hub.stop().await;
    assert_eq!(reaches(api, "site-1", "unknown").await["backlog"], Value::Null);
}
