//! An operator with two releases, and pumps that take them over hawkBit's device API.

use std::net::SocketAddr;

use outpost_node::config::Config;
use serde_json::{Value, json};

use crate::firmware::Operator;
use crate::support::api::Caller;
use crate::support::{http, until};

pub const TOKEN: &str = "a-gateway-for-all-pumps";

pub struct Plant(pub(super) Operator);

pub struct Pump {
    pub name: String,
    caller: Caller,
    base: String,
}

impl Plant {
    pub async fn new() -> Self {
        let operator = Operator::new().await;
        operator.0.ok(&format!("echo {TOKEN} >token; seq 100 >1.0; seq 200 >2.0")).await;
        Self(operator)
    }

    pub fn configure(&self, config: &mut Config) {
        self.0.trust(config);
        config.hawkbit.gateway_token_file = Some(self.0.0.path("token"));
    }

    /// Adds `os@1.0` and `os@2.0` for the model P3.
    pub async fn add_releases(&self, api: SocketAddr) {
        let add = "outpost firmware add $v --name os --version $v --for model=P3 --sign alice.key";
        self.0.ok(api, &format!("for v in 1.0 2.0; do {add}; done")).await;
    }

    pub async fn rollout(&self, api: SocketAddr, arguments: &str) -> String {
        self.0.ok(api, &format!("outpost rollout {arguments}")).await
    }
}

impl Pump {
    /// A pump of the model P3 that runs version 1.0.
    pub async fn new(api: SocketAddr, name: &str) -> Self {
        let path: Vec<_> = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let base = format!("/DEFAULT/controller/v1/{}", path.concat());
        let pump = Self { name: name.to_owned(), caller: gateway(api), base };
        pump.state(json!({ "model": "P3", "version": "1.0" })).await;
        pump
    }

    pub async fn many(api: SocketAddr, names: &[&str]) -> Vec<Self> {
        let mut pumps = Vec::new();
        for name in names {
            pumps.push(Self::new(api, name).await);
        }
        pumps
    }

    pub fn move_to(&mut self, api: SocketAddr) {
        self.caller = gateway(api);
    }

    pub async fn state(&self, data: Value) {
        self.ask("PUT", "/configData", &json!({ "data": data })).await;
    }

    /// Polls, answers a question for its attributes, and returns the id of the offered action.
    pub async fn poll(&self) -> Option<String> {
        let mut answer = self.ask("GET", "", &Value::Null).await;
        if answer["_links"]["configData"].is_object() {
            self.state(json!({})).await;
            answer = self.ask("GET", "", &Value::Null).await;
        }
        let link = answer["_links"]["deploymentBase"]["href"].as_str()?;
        link.rsplit('/').next().map(str::to_owned)
    }

    /// Reports success for an offer of this version.
    pub async fn install(&self, version: &str) {
        let action = self.start().await;
        let offer = self.ask("GET", &action, &Value::Null).await;
        assert_eq!(offer["deployment"]["chunks"][0]["version"], version);
        self.feedback(&action, "closed", "success", "").await;
    }

    pub async fn update(&self, version: &str) {
        self.install(version).await;
        self.state(json!({ "version": version })).await;
    }

    pub async fn fail(&self, details: &str) {
        self.feedback(&self.start().await, "closed", "failure", details).await;
    }

    async fn start(&self) -> String {
        until("an offer", async || self.poll().await.is_some()).await;
        let action = format!("/deploymentBase/{}", self.poll().await.expect("the offer stays"));
        self.feedback(&action, "proceeding", "none", "").await;
        action
    }

    async fn feedback(&self, action: &str, execution: &str, finished: &str, details: &str) {
        let status = json!({ "execution": execution, "result": { "finished": finished }, "details": [details] });
        self.ask("POST", &format!("{action}/feedback"), &json!({ "status": status })).await;
    }

    async fn ask(&self, method: &str, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.caller.ask(method, &format!("{}{path}", self.base), &body).await;
        assert_eq!(answer.status, 200, "{} {path}: {answer:?}", self.name);
        answer.body
    }
}

/// Polls with each pump, and returns the names of those with an offer.
pub async fn offered(pumps: &[Pump]) -> Vec<&str> {
    let mut names = Vec::new();
    for pump in pumps {
        names.extend(pump.poll().await.map(|_| &*pump.name));
    }
    names
}

pub async fn status(api: SocketAddr, rollout: &str) -> Value {
    http::get(api, &format!("/api/v1/rollouts/{rollout}")).await.1
}

/// Waits for the state of a rollout, while the pumps poll. Returns its sentence.
pub async fn reaches(api: SocketAddr, rollout: &str, state: &str, pumps: &[Pump]) -> String {
    until(state, async || {
        offered(pumps).await;
        status(api, rollout).await["state"] == state
    })
    .await;
    status(api, rollout).await["sentence"].as_str().expect("a text").to_owned()
}

fn gateway(api: SocketAddr) -> Caller {
    Caller::anonymous(api).with("Authorization", &format!("GatewayToken {TOKEN}"))
}
