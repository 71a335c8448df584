//! Entities: in the test kit, at one node, in a cluster, and between cloud and site.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use outpost::{BoxError, Entity, Kind, Node, Reject, Step};
use outpost_node::config::Config;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::support::outpost::Running;
use crate::support::{http, until};

mod cluster;
mod kit;
mod node;
mod sites;

pub const COUNTER: Kind<Counter> = Kind::keyed("counter", "count/{key}");

/// The limit of an `ask` that must succeed.
const LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Counter {
    sum: u64,
    steps: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    Add(u64),
    /// Publishes the sum on `bell` after so many milliseconds.
    Ring(u64),
    Publish(String, String),
    Age,
    Fail,
    Panic,
    Reject,
    Abort,
    Hang,
    Delete,
}

impl Entity for Counter {
    type Message = Order;
    type Reply = u64;

    fn handle(&mut self, order: Order, step: &mut Step) -> Result<u64, BoxError> {
        self.steps += 1;
        match order {
            Order::Add(more) => self.sum += more,
            Order::Ring(ms) => step.remind("bell", Duration::from_millis(ms)),
            Order::Publish(topic, payload) => step.publish(&topic, payload),
            Order::Age => return Ok(step.age().as_millis() as u64),
            Order::Fail => {
                step.publish("bell", "of a step that has failed");
                return Err("a planted error".into());
            }
            Order::Panic => panic!("a planted panic"),
            Order::Reject => return Err(Reject::new("not today").into()),
            Order::Abort => std::process::abort(),
            Order::Hang => loop {
                std::thread::park();
            },
            Order::Delete => step.delete(),
        }
        Ok(self.sum)
    }

    fn remind(&mut self, _: &str, step: &mut Step) -> Result<(), BoxError> {
        step.send("bell", &self.sum);
        Ok(())
    }
}

/// A program with [`COUNTER`] in a process of its own.
struct Program {
    running: Running,
    mqtt: SocketAddr,
    http: SocketAddr,
}

#[test]
#[ignore = "this is the program with the entities; the tests here start it"]
fn program() {
    let Ok(file) = std::env::var("COUNTER_CONFIG") else { return };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let stop = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate());
        let node = Node::builder().file(file).entities(COUNTER).start().await.unwrap();
        println!("up {} {}", node.mqtt_address().unwrap(), node.http_address().unwrap());
        stop.unwrap().recv().await;
        node.stop().await;
    });
}

impl Program {
    fn spawn(config: &Config) -> Running {
        let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", "--nocapture", "embedding::entities::program"]);
        command.env("COUNTER_CONFIG", file_of(config)).kill_on_drop(true);
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
        Running::start(command)
    }

    async fn start(config: &Config) -> Self {
        let mut running = Self::spawn(config);
        let line = running.says("up 127").await;
        let mut addresses = line.rsplit(' ').map(|word| word.parse().unwrap());
        let (http, mqtt) = (addresses.next().unwrap(), addresses.next().unwrap());
        Self { running, mqtt, http }
    }
}

pub fn file_of(config: &Config) -> std::path::PathBuf {
    let file = Path::new(&config.node.data_dir).with_extension("toml");
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, config.to_toml()).unwrap();
    file
}

/// The first kind in the list. Null when there is none.
async fn kind_at(http: SocketAddr) -> Value {
    http::get(http, "/api/v1/entities").await.1["kinds"][0].take()
}

async fn state_at(http: SocketAddr, key: &str) -> Value {
    http::get(http, &format!("/api/v1/entities/counter/key?key={key}")).await.1["state"].take()
}

/// Waits until the nodes have no message left, and then compares the sums.
async fn assert_sums(nodes: &[SocketAddr], sums: &BTreeMap<String, u64>) {
    for http in nodes {
        until("the feed is released", async || kind_at(*http).await["queued"] == 0).await;
    }
    for (key, sum) in sums {
        // A member that has just started may replace its first link, and the question is lost with that link.
        let mut state = Value::Null;
        until("the runner answers", async || {
            state = state_at(nodes[0], key).await;
            !state.is_null()
        })
        .await;
        assert_eq!(state["sum"], *sum, "{key}");
    }
}

async fn problems_at(http: SocketAddr) -> String {
    let (_, answer) = http::get(http, "/api/v1/problems").await;
    let all =
        answer["problems"].as_array().unwrap().iter().filter(|it| it["subject"] == "entities");
    all.map(|it| format!("{} {}", it["part"], it["cause"])).collect::<Vec<_>>().join("\n")
}

async fn has_problem(http: SocketAddr, words: &str) {
    until(words, async || problems_at(http).await.contains(words)).await;
}
