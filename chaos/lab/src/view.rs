//! What clients and observers know of a run: its clock, the addresses of its nodes, and the faults so far.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_chaos::scenario::{NodeIndex, Scenario};
use outpost_chaos::timeline::{Micros, Timeline};
use parking_lot::Mutex;
use serde_json::Value;

/// Time for one answer of a node. A paused node gives none.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The one clock of a run.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn now(self) -> Micros {
        self.0.elapsed().as_micros() as Micros
    }
}

/// A node's addresses stay the same during the whole run.
#[derive(Debug, Clone)]
pub struct Address {
    pub mqtt: SocketAddr,
    pub http: SocketAddr,
    /// Has `outpost.toml` and `log`.
    pub folder: PathBuf,
}

#[derive(Debug, Clone)]
pub struct View {
    pub clock: Clock,
    pub scenario: Arc<Scenario>,
    /// In the order of the scenario's nodes.
    pub nodes: Arc<[Address]>,
    /// Grows while the run goes on.
    pub timeline: Arc<Mutex<Timeline>>,
    /// The configuration that each node has from `--config`. Empty without that flag.
    pub user_config: Arc<toml::Table>,
}

impl View {
    /// Returns the status and the body of the answer.
    pub async fn ask(
        &self,
        node: NodeIndex,
        method: &'static str,
        path: &str,
        body: Option<String>,
    ) -> Result<(u16, String), String> {
        ask(self.nodes[node].http, method, path, body).await
    }

    /// The JSON of an answer with the status 200.
    pub async fn get(&self, node: NodeIndex, path: &str) -> Result<Value, String> {
        get(self.nodes[node].http, path).await
    }
}

pub(crate) async fn get(http: SocketAddr, path: &str) -> Result<Value, String> {
    match ask(http, "GET", path, None).await? {
        (200, body) => serde_json::from_str(&body).map_err(|why| format!("GET {path}: {why}")),
        (status, body) => Err(format!("GET {path} gave the status {status}: {body}")),
    }
}

pub(crate) async fn ask(
    http: SocketAddr,
    method: &'static str,
    path: &str,
    body: Option<String>,
) -> Result<(u16, String), String> {
    let url = format!("http://{http}{path}");
    let asked = tokio::task::spawn_blocking(move || {
        let failed = |why: &dyn std::fmt::Display| format!("{method} {url}: {why}");
        let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None);
        let agent = config.timeout_global(Some(ANSWER_MAX)).build().new_agent();
        let request = ureq::http::Request::builder().method(method).uri(&url);
        let answer = match body {
            Some(body) => {
                let request = request.header("content-type", "application/json").body(body);
                agent.run(request.map_err(|why| failed(&why))?)
            }
            None => agent.run(request.body(()).map_err(|why| failed(&why))?),
        };
        let mut answer = answer.map_err(|why| failed(&why))?;
        let text = answer.body_mut().read_to_string().map_err(|why| failed(&why))?;
        Ok((answer.status().as_u16(), text))
    });
    asked.await.map_err(|why| format!("the request to {http} failed: {why}"))?
}
