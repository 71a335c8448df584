//! A site as the cloud sees it and looks after it. Each question goes to a member that is not the site's hub.

use std::fs;

use outpost_node::config::{Config, Sources};
use serde_json::{Value, json};

use super::sites::reaches;
use crate::fleet::alarms;
use crate::sinks::webhook::Hook;
use crate::support::api::{Caller, add_key, run};
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Stopped, cluster};
use crate::support::outpost::{Running, command};
use crate::support::port::free_port;
use crate::support::{http, until};

pub fn add_sections(config: &mut Config, text: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("written");
    let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
    let more = Config::load_and_warn(&sources).unwrap_or_else(|why| panic!("{why}")).0;
    config.hardware = more.hardware;
    config.history = more.history;
    config.sink = more.sink;
    config.watch = more.watch;
}

async fn ok(api: std::net::SocketAddr, line: &str) -> String {
    let done = run(api, line).await;
    assert_eq!(done.code, Some(0), "{line}: {done:?}");
    done.stdout
}

#[e2e]
async fn health_events_history_and_sinks_have_a_device_of_a_site_once() {
    let hook = Hook::new().await;
    let sections = format!(
        "history.topics = ['site-7/#']\n[[sink]]\nname = 'out'\nkind = 'webhook'\ntopics = ['site-7/#']\nurl = '{}'",
        hook.secret_url()
    );
    let fleet = Fleet::start_with(|hub| add_sections(hub, &sections)).await;
    let mut other = fleet.member_config("cloud-2");
    add_sections(&mut other, &sections);
    let other = Stopped(other).start().await;
    let watch = "[[watch]]\ntopic = 'site-7/{name}'\nchecks.warm = 'reported.t < 8'";
    let site = fleet.leaf_with("site-7", json!({}), |site| add_sections(site, watch)).await;
    fleet.has_standby(&site, &other).await;
    let api = other.http();
    let mut on_call = alarms(fleet.hub.http(), other.mqtt()).await;
    let fridge = Client::connect(site.mqtt(), Options::v5("fridge")).await;
    let health = async || http::get(api, "/api/v1/things/site-7-fridge").await.1;

    fridge.publish("site-7/site-7-fridge", r#"{"t":9}"#, 1).await;
    assert!(on_call.next().await.payload.starts_with("site-7-fridge degraded 0"));
    let listed = async || http::get(api, "/api/v1/things").await.1["things"].to_string();
    until("the other member lists it", async || listed().await.contains("degraded")).await;
    let page = health().await;
    assert!(page["node"] == "site-7" && page["readings"].to_string().contains('9'), "{page}");
    fridge.publish("site-7/site-7-fridge", r#"{"t":4}"#, 1).await;
    assert!(on_call.next().await.payload.starts_with("site-7-fridge ok 0"));

    let recorded = ok(api, "history site-7/#").await;
    assert_eq!(recorded.lines().count(), 2, "{recorded}");
    until("the sink has both", async || hook.requests().len() >= 2).await;
    let requests = Value::from(hook.requests());
    assert!(hook.requests().len() == 2 && requests.to_string().contains("site-7:"), "{requests}");
    let why = ok(api, "why fridge --site site-7").await;
    assert!(why.starts_with("client fridge: connected"), "{why}");
}

#[e2e]
async fn a_site_applies_the_role_of_the_caller_and_serves_only_its_list_of_routes() {
    let fleet = Fleet::start().await;
    let other = fleet.member("cloud-2").await;
    let site = fleet.leaf("site-7").await;
    reaches(other.http(), "site-7", "ok").await;
    let key = async |role: &str| add_key(other.http(), &format!("{role} --role {role}")).await;
    let viewer = Caller::bearer(other.http(), &key("viewer").await);
    let operator = Caller::bearer(other.http(), &key("operator").await);
    let admin = Caller::bearer(other.http(), &key("admin").await);
    for (caller, method, target, status) in [
        (&viewer, "GET", "/api/v1/stats", 200),
        (&viewer, "GET", "/api/v1/log", 403),
        (&operator, "GET", "/api/v1/log", 200),
        (&operator, "POST", "/api/v1/traces%3Fclient=pump", 200),
        (&operator, "POST", "/api/v1/restart", 403),
        (&admin, "POST", "/api/v1/restart", 409),
        (&admin, "GET", "/api/v1/keys", 403),
        (&admin, "POST", "/api/v1/keys%3Fname=a%26role=admin", 403),
        (&admin, "GET", "/api/v1/stats/../keys", 403),
        (&admin, "GET", "no%20path", 400),
    ] {
        let path = format!("/api/v1/sites/site-7/request?target={target}");
        let answer = caller.ask(method, &path, "").await;
        assert_eq!(answer.body["status"], status, "{method} {target}: {answer:?}");
    }
    let smuggled = "/api/v1/sites/site-7/request?target=/api/v1/traces&method=POST";
    assert_eq!(admin.status("GET", smuggled).await, 400);

    let at_site = ok(site.http(), "audit ls").await;
    assert!(at_site.contains("operator") && at_site.contains("POST /api/v1/traces"), "{at_site}");
    let events = async || http::get(other.http(), "/api/v1/audit?chain=events").await.1.to_string();
    until("reads are noted", async || events().await.contains("site-7 /api/v1/stats")).await;
    let _away = site.stop().await;
    reaches(other.http(), "site-7", "away").await;
    let refused = run(other.http(), "status --site site-7").await;
    assert!(refused.stderr.contains("site site-7 is away"), "{refused:?}");
}

#[e2e]
async fn a_site_is_examined_restarted_and_set_up_from_the_cloud_and_takes_back_a_push_without_a_link()
 {
    let fleet = Fleet::start().await;
    let other = fleet.member("cloud-2").await;
    let line = fleet.add("site-7", json!({})).await;
    let mut config = fleet.paste(&line, "site-7").await.expect("a valid line");
    config.listen.http.bind = free_port();
    cluster(&mut config).allow_push = vec!["hardware".into()];
    cluster(&mut config).push_trial_s = 5;
    let file = fleet.path("site-7/outpost.toml");
    fs::write(&file, config.to_toml()).expect("written");
    let mut node = command();
    node.args(["node", "-c"]).arg(&file);
    let mut running = Running::start(node);
    let api = other.http();
    running.logs("the node is up").await;
    reaches(api, "site-7", "ok").await;

    assert!(ok(api, "status --site site-7").await.contains("a leaf of cloud-1"));
    assert!(ok(api, "logs --site site-7").await.contains("the node is up"));
    let found = ok(api, "doctor config --site site-7").await;
    assert!(found.contains("site-7/outpost.toml is valid"), "{found}");

    fs::write(fleet.path("all.toml"), "shadows.strict = false").expect("written");
    ok(api, &format!("config push {} --site *", fleet.path("all.toml").display())).await;
    let push = async |text: &str| {
        fs::write(fleet.path("push.toml"), text).expect("written");
        run(
            api,
            &format!("config push {} --site site-7 --force", fleet.path("push.toml").display()),
        )
        .await
    };
    let refused = push("history.topics = ['#']").await;
    assert!(refused.stdout.contains("cluster.allow_push"), "{refused:?}");
    let lamp =
        "[[hardware.device]]\nname = 'lamp'\ndriver = 'led'\nboard = 'simulated'\nline = 17\n";
    let pushed = push(&format!("shadows.strict = true\nlimits.retained_max = 777\n{lamp}")).await;
    assert_eq!(pushed.code, Some(0), "{pushed:?}");
    assert_eq!(ok(api, "restart --site site-7").await, "site-7 restarts\n");
    let has_lamp = async || {
        let listed = http::get(api, "/api/v1/cluster/hardware?node=site-7").await.1;
        listed["devices"][0]["name"] == "lamp"
    };
    until("a second start", async || running.err.with("the node is up").len() == 2).await;
    until("the lamp is there", async || has_lamp().await).await;

    let members = [other.stop().await, fleet.hub.stop().await];
    running.logs("takes the last push back").await;
    let [_other, hub] = members;
    let hub = hub.start().await;
    let cause = reaches(hub.http(), "site-7", "failing").await["cause"].to_string();
    assert!(cause.contains("the site has taken it back"), "{cause}");
    let shown = ok(hub.http(), "leaf show site-7").await;
    let states = ["applied", "rejected"].map(|state| shown.matches(state).count());
    assert!(states[0] == 1 && states[1] > 0, "the other push has no fault: {shown}");
    let hardware = async || http::get(hub.http(), "/api/v1/cluster/hardware?node=site-7").await;
    until("the lamp stays", async || hardware().await.1["devices"][0]["name"] == "lamp").await;
    let kept = fs::read_to_string(config.node.data_dir.join("pushed.toml")).expect("a copy");
    assert!(kept.contains("strict = true") && !kept.contains("retained_max"), "{kept}");
    running.terminate().await;
}

#[e2e]
async fn a_site_has_its_own_history_and_sink_and_a_rule_of_the_cloud_names_its_clients() {
    let hook = Hook::new().await;
    let sections = format!(
        "history.topics = ['#']\n[[sink]]\nname = 'out'\nkind = 'webhook'\ntopics = ['local/#']\nurl = '{}'",
        hook.secret_url()
    );
    let fleet = Fleet::start().await;
    let other = fleet.member("cloud-2").await;
    let site = fleet.leaf_with("site-7", json!({}), |site| add_sections(site, &sections)).await;
    let mut cloud = Client::connect(other.mqtt(), Options::v5("cloud")).await;
    cloud.subscribe("named", 1).await;
    let rule = json!({
        "sql": r#"SELECT clientid FROM "site-7/#""#,
        "dialect": "emqx",
        "actions": [{ "publish": { "topic": "named", "payload": "${clientid}" } }],
    });
    let added = http::ask(fleet.hub.http(), "PUT", "/api/v1/rules/name", &rule.to_string()).await;
    assert_eq!(added.0, 200, "{added:?}");
    reaches(other.http(), "site-7", "ok").await;

    // An id outside the share could be that of another site's device.
    for (id, named) in [("site-7-pump", "site-7-pump"), ("site-8-pump", "site-7:site-8-pump")] {
        let client = Client::connect(site.mqtt(), Options::v5(id)).await;
        client.publish(&format!("local/{id}"), "stays", 1).await;
        client.retain("site-7/last", id, 1).await;
        assert_eq!(cloud.next().await.payload, named);
    }
    let retained = async || http::get(other.http(), "/retainedMessage/site-7%2Flast").await.0;
    until("the other member retains it", async || retained().await == 200).await;
    until("the site's sink has both", async || hook.requests().len() == 2).await;
    let recorded = ok(other.http(), "history local/# --site site-7").await;
    assert_eq!(recorded.matches("stays").count(), 2, "{recorded}");
}

#[e2e]
async fn a_site_that_is_killed_without_a_link_still_reports_its_dropped_messages() {
    let fleet = Fleet::start().await;
    let site = fleet.leaf("site-7").await;
    reaches(fleet.hub.http(), "site-7", "ok").await;
    let site = site.stop().await;
    let file = fleet.path("site-7/outpost.toml");
    let hub = fleet.hub.stop().await;

    let mut config = site.0.clone();
    config.listen.mqtt.bind = free_port();
    config.limits.outbox_messages_max = Some(10);
    fs::write(&file, config.to_toml()).expect("written");
    let mut node = command();
    node.args(["node", "-c"]).arg(&file);
    let mut running = Running::start(node);
    running.logs("the node is up").await;
    let pump = Client::connect(config.listen.mqtt.bind, Options::v5("site-7-pump")).await;
    for level in 0..25 {
        pump.publish("site-7/level", &level.to_string(), 1).await;
    }
    running.kill_9().await;

    let _site = site.start().await;
    let hub = hub.start().await;
    let cause = async || reaches(hub.http(), "site-7", "failing").await["cause"].to_string();
    until("the hub shows the drops", async || {
        cause().await.contains("outbox: 15 messages for the hub were dropped")
    })
    .await;
}

#[e2e]
async fn the_dead_letters_and_the_devices_of_a_site_are_handled_from_the_cloud() {
    let hook = Hook::new().await;
    let fleet = Fleet::start().await;
    let token = fleet.path("token");
    fs::write(&token, "pass word").expect("written");
    let keys = hook.sink_keys().replace("'secret'", &format!("'{}'", token.display()));
    let sections = format!(
        "[[watch]]\ntopic = 'local/{{name}}'\n[[sink]]\nname = 'out'\ntopics = ['local/#']\n{keys}"
    );
    let site = fleet.leaf_with("site-7", json!({}), |site| add_sections(site, &sections)).await;
    let api = fleet.hub.http();
    let radio = Client::connect(site.mqtt(), Options::v5("radio")).await;
    for payload in ["1", "bad", "2"] {
        radio.publish("local/tank", payload, 1).await;
    }
    let cause = async || reaches(api, "site-7", "failing").await["cause"].to_string();
    until("the hub shows the letter", async || cause().await.contains("dead letters: 1")).await;
    let status = run(api, "status --site site-7").await.stdout;
    assert!(status.contains("add `--site site-7` to each command"), "{status}");
    assert!(ok(api, "client ls --site site-7").await.contains("radio"));
    assert!(ok(api, "actors --site site-7").await.contains("radio"));
    let away = Client::connect(site.mqtt(), Options::v5("away").kept(3600)).await;
    away.subscribe("cmd/site-7/away", 1).await;
    away.disconnect().await;
    radio.publish("cmd/site-7/away", "stale order", 1).await;
    assert!(ok(api, "client queue dump away --site site-7").await.contains("stale order"));
    let drained = ok(api, "client queue drain away --yes --site site-7").await;
    assert_eq!(drained, "away: 1 dropped, 0 queued\n");
    let ledger = async |line| ok(api, line).await;
    assert_ne!(ledger("ledger --site site-7").await, ledger("ledger").await);
    assert!(ok(api, "sink dead out --site site-7").await.contains("bad"));
    assert_eq!(ok(api, "sink drop out --all --site site-7").await, "dead letters deleted: 1\n");
    reaches(api, "site-7", "ok").await;
    assert!(ok(api, "fleet --site site-7").await.contains("tank"));
    assert!(!ok(api, "fleet").await.contains("tank"), "its name is outside the share");
}
