//! librdkafka's mock cluster with librdkafka's own client, in a Python process.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use crate::support::repository;
use crate::support::tls::Pki;
use crate::support::tools::python_with_kafka;
use crate::support::within;

pub struct Cluster {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
    /// The keys of a sink or a source that reach the cluster.
    pub keys: String,
}

impl Cluster {
    /// With `pki`, the brokers ask for TLS, for the certificate `edge` and for a login.
    pub async fn start(pki: Option<&Pki>) -> Self {
        let mut python = python_with_kafka();
        python.arg(repository().join("tests/sinks/kafka_cluster.py"));
        if let Some(pki) = pki {
            python.args(["server.pem", "server.key", "ca.pem"].map(|name| pki.path(name)));
        }
        let mut process =
            python.stdin(Stdio::piped()).stderr(Stdio::inherit()).spawn().expect("Python starts");
        let answers = BufReader::new(process.stdout.take().expect("piped")).lines();
        let mut cluster = Self { process, answers, keys: String::new() };
        let brokers = cluster.answer().await;
        let scheme = if pki.is_some() { "kafkas" } else { "kafka" };
        let brokers = brokers.as_str().expect("a text");
        cluster.keys = format!("kind = 'kafka'\nurl = '{scheme}://{brokers}'");
        cluster
    }

    /// Calls a method of `Cluster` in the script.
    pub async fn call(&mut self, method_and_arguments: Value) -> Value {
        let input = self.process.stdin.as_mut().expect("piped");
        input.write_all(format!("{method_and_arguments}\n").as_bytes()).await.expect("it runs");
        self.answer().await
    }

    pub async fn create(&mut self, topic: &str, partitions: u32) {
        self.call(json!(["mock", "topic_create", topic, partitions, 3])).await;
    }

    /// Each record is an object with `key` and `value`.
    pub async fn write(&mut self, topic: &str, records: Value) {
        self.call(json!(["write", topic, records, {}])).await;
    }

    pub async fn read(&mut self, topic: &str) -> Vec<Value> {
        serde_json::from_value(self.call(json!(["read", topic, {}])).await).expect("a list")
    }

    pub async fn values(&mut self, topic: &str) -> Vec<String> {
        let records = self.read(topic).await;
        records.iter().map(|record| record["value"].as_str().expect("a text").to_owned()).collect()
    }

    /// `state` is `up` or `down`.
    pub async fn set_brokers(&mut self, state: &str) {
        for broker in 1..=3 {
            self.call(json!(["mock", format!("broker_set_{state}"), broker])).await;
        }
    }

    /// Gives each of three partitions another leader than the round before.
    pub async fn move_leaders(&mut self, topic: &str, round: usize) {
        for partition in 0..3 {
            let leader = (partition + round) % 3 + 1;
            self.call(json!(["mock", "partition_set_leader", topic, partition, leader])).await;
        }
    }

    async fn answer(&mut self) -> Value {
        let line = within("an answer of the mock cluster", self.answers.next_line()).await;
        line.expect("text").expect("the script runs").parse().expect("JSON")
    }
}
