//! hawkBit's device API, request by request.

mod access;
mod swupdate;

use std::net::SocketAddr;

use outpost_api::features::hawkbit::{HawkbitGetCancellation, HawkbitGetDeployment, HawkbitPoll};
use serde_json::{Value, json};

use super::{ADD, Operator};
use crate::support::api::Caller;
use crate::support::described::described;
use crate::support::outpost::Dev;
use crate::support::{http, until};

const BASE: &str = "/DEFAULT/controller/v1/pump";
const START: &str = "outpost rollout start os@2.0 --name os --waves 100 --soak 1s";

/// The device `pump`.
struct Pump(Caller);

impl Pump {
    fn at(api: SocketAddr, key: &str) -> Self {
        Self(Caller::anonymous(api).with("Authorization", &format!("TargetToken {key}")))
    }

    async fn links(&self) -> Value {
        let mut answer = self.0.ask("GET", BASE, "").await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body["_links"].take()
    }

    /// Polls until the link is there. Returns its path.
    async fn link(&self, name: &str) -> String {
        until(name, async || self.links().await[name].is_object()).await;
        path_of(&self.links().await[name])
    }

    async fn state(&self, data: Value) {
        let body = json!({ "data": data }).to_string();
        assert_eq!(self.0.ask("PUT", &format!("{BASE}/configData"), &body).await.status, 200);
    }

    async fn feedback(&self, action: &str, execution: &str, finished: &str, text: &str) -> u16 {
        let status = json!({ "execution": execution, "result": { "finished": finished }, "details": [text] });
        let body = json!({ "status": status }).to_string();
        self.0.ask("POST", &format!("{action}/feedback"), &body).await.status
    }
}

impl Operator {
    async fn add_device(&self, api: SocketAddr, name: &str) -> String {
        self.ok(api, &format!("outpost device add '{name}' --key-only")).await.trim().to_owned()
    }
}

/// The first device of the rollout `os`.
pub async fn target(api: SocketAddr) -> Value {
    http::get(api, "/api/v1/rollouts/os/devices").await.1["devices"][0].clone()
}

pub async fn target_in(api: SocketAddr, phase: &str) -> Value {
    until(phase, async || target(api).await["phase"] == phase).await;
    target(api).await
}

fn path_of(link: &Value) -> String {
    let href = link["href"].as_str().expect("a link");
    href[href.find("/DEFAULT/").expect("the tenant")..].to_owned()
}

#[e2e]
async fn an_update_keeps_the_rules_of_all_clients() {
    let operator = Operator::new().await;
    let node = operator.node().await;
    let api = node.http();
    let key = operator.add_device(api, "pump").await;
    let pump = Pump::at(api, &key);
    operator.ok(api, &format!("{ADD} --for model=P3; {START}")).await;
    let href = format!("http://{api}{BASE}/configData");
    assert_eq!(pump.links().await, json!({ "configData": { "href": href } }));
    pump.state(json!({ "model": "P3", "version": "1.0" })).await;
    let action = pump.link("deploymentBase").await;
    let answer = pump.0.ask("GET", &action, "").await;
    assert_eq!(answer.header("Content-Length"), answer.body.to_string().len().to_string());
    let id: i32 = answer.body["id"].as_str().unwrap().parse().unwrap();
    assert!(id > 0 && id % 10 != 0 && action.ends_with(&format!("/{id}")), "{action}");
    let artifacts = &answer.body["deployment"]["chunks"][0]["artifacts"];
    let listed = pump.0.ask("GET", &format!("{BASE}/softwaremodules/{id}/artifacts"), "").await;
    assert_eq!(&listed.body, artifacts);

    // SWUpdate's `-c 2` from an earlier update.
    assert_eq!(pump.feedback(&action, "closed", "success", "Update Installed.").await, 200);
    assert_eq!(target(api).await["phase"], "offered");

    let file = path_of(&artifacts[0]["_links"]["download-http"]);
    let script = format!(
        r#"ask() {{ curl -s -o body -w '%{{http_code}} ' -H 'Authorization: TargetToken {key}' "$@"; }}
        url=$OUTPOST_URL{file}
        ask $url.MD5SUM; test "$(cat body)" = "$(md5sum os+1.img)"
        ask -r 0-999 $url; outpost rollout pause os >&2; ask -C - $url; cmp body os+1.img
        ask -r 3000000- -D head $url; grep -q '^Content-Range: bytes \*/3000000' head
        ask -I $url; ask ${{url}}x
        ask -H 'Transfer-Encoding: chunked' -d '{{"status":{{"execution":"downloaded"}}}}' $OUTPOST_URL{action}/feedback
        ask --data-binary @os+1.img $OUTPOST_URL{action}/feedback"#
    );
    assert_eq!(operator.ok(api, &script).await, "200 206 206 416 200 404 200 413 ");
    assert_eq!(pump.link("deploymentBase").await, action, "a pause leaves a started device alone");
    assert_eq!(pump.feedback(&action, "done", "none", "").await, 400);
    let cancellation = action.replace("deploymentBase", "cancelAction");
    assert_eq!(pump.feedback(&cancellation, "closed", "success", "").await, 404);
    for other in ["1", "x", "99999999999"].map(|id| format!("{BASE}/deploymentBase/{id}")) {
        assert_eq!(pump.0.status("GET", &other).await, 404);
        assert_eq!(pump.feedback(&other, "closed", "success", "").await, 404);
    }

    // RAUC reports success before its reboot.
    assert_eq!(pump.feedback(&action, "closed", "success", "").await, 200);
    assert_eq!(pump.0.status("GET", &action).await, 410);
    assert_eq!(pump.feedback(&action, "proceeding", "none", "").await, 410);
    assert_eq!(pump.0.status("HEAD", &file).await, 200);
    assert_eq!(pump.links().await, json!({ "configData": { "href": href } }));
    assert_eq!(target(api).await["phase"], "installed");
    pump.state(json!({ "version": "2.0" })).await;
    until("the device has stayed", async || {
        pump.links().await;
        target(api).await["phase"] == "succeeded"
    })
    .await;
    node.stop().await;
}

#[e2e]
async fn a_newer_release_follows_the_cancellation_of_a_running_one() {
    let operator = Operator::new().await;
    let node = operator.node().await;
    let api = node.http();
    let pump = Pump::at(api, &operator.add_device(api, "pump").await);
    operator.ok(api, &format!("{ADD}; {START}; {}", ADD.replace("2.0", "2.1"))).await;
    let old = pump.link("deploymentBase").await;
    described::<HawkbitPoll>(&pump.0, BASE, "").await;
    described::<HawkbitGetDeployment>(&pump.0, &old, "").await;
    assert_eq!(pump.feedback(&old, "proceeding", "none", "").await, 200);
    operator.ok(api, "outpost rollout start os@2.1 --waves 100").await;
    let cancellation = pump.link("cancelAction").await;
    assert!(pump.links().await["deploymentBase"].is_null());
    let answer = described::<HawkbitGetCancellation>(&pump.0, &cancellation, "").await;
    assert_eq!(answer.cancel_action.stop_id, old.rsplit('/').next().unwrap());
    assert_eq!(pump.feedback(&cancellation, "canceled", "none", "").await, 200);
    assert_eq!(pump.0.status("GET", &cancellation).await, 410);
    let new = pump.0.ask("GET", &pump.link("deploymentBase").await, "").await.body;
    assert_eq!(new["deployment"]["chunks"][0]["version"], "2.1");
    node.stop().await;
}

#[e2e]
async fn feedback_and_attributes_survive_kill_9() {
    let operator = Operator::new().await;
    let keys = format!("firmware.keys_file={}", operator.0.path("keys").display());
    let settings = ["--set", &keys, "--set", "firmware.free_bytes_min=0"];
    let data = operator.0.path("data");
    let dev = Dev::start_with(&data, &settings).await;
    let key = operator.add_device(dev.http, "pump").await;
    operator.ok(dev.http, &format!("{ADD}; {START}")).await;
    let pump = Pump::at(dev.http, &key);
    let action = pump.link("deploymentBase").await;
    pump.state(json!({ "version": "1.0" })).await;
    assert_eq!(pump.feedback(&action, "closed", "failure", "no room").await, 200);
    dev.process.kill_9().await;

    let dev = Dev::start_with(&data, &settings).await;
    let pump = Pump::at(dev.http, &key);
    assert!(pump.links().await["deploymentBase"].is_null());
    assert_eq!(pump.0.status("GET", &action).await, 410);
    let device = target_in(dev.http, "failed").await;
    assert_eq!(json!([device["version"], device["details"]["message"]]), json!(["1.0", "no room"]));
    dev.process.kill_9().await;
}
