//! A node inside a program, through the crate `outpost`.

use std::path::Path;

use outpost::{Actor, BoxError, Builder, Context, Node, Reject};
use serde_json::Value;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::support::outpost::command;
use crate::support::{http, until, within};

mod deltas;
pub mod entities;
mod jobs;
mod mailboxes;
mod node;
mod supervision;

pub fn builder(folder: &Path) -> Builder {
    Node::builder()
        .set("node.data_dir", &folder.join("data").display().to_string())
        .set("listen.mqtt.bind", "127.0.0.1:0")
        .set("listen.http.bind", "127.0.0.1:0")
}

async fn ask(node: &Node, words: &[&str]) -> String {
    let url = format!("http://{}", node.http_address().unwrap());
    let output = command().args(words).args(["--url", &url]).output().await.unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// The problems with the subject `actors`, each as its part and its cause.
async fn problems(node: &Node) -> Vec<String> {
    let (_, answer) = http::get(node.http_address().unwrap(), "/api/v1/problems").await;
    let all = answer["problems"].as_array().unwrap().iter().filter(|it| it["subject"] == "actors");
    all.map(|it| format!("{} {}", it["part"].as_str().unwrap(), it["cause"].as_str().unwrap()))
        .collect()
}

async fn has_problem(node: &Node, words: &str) {
    until(words, async || problems(node).await.iter().any(|it| it.contains(words))).await;
}

/// The entry of an actor in `outpost actors`. Null when there is none.
async fn listed(node: &Node, name: &str) -> Value {
    let (_, answer) =
        http::get(node.http_address().unwrap(), "/api/v1/actors?role=application").await;
    answer["actors"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// The lines that actors have written, in their order.
struct Diary(Receiver<String>);

type Pen = Sender<String>;

fn diary() -> (Pen, Diary) {
    let (pen, lines) = channel(100_000);
    (pen, Diary(lines))
}

impl Diary {
    async fn next(&mut self) -> String {
        within("a line of an actor", self.0.recv()).await.unwrap()
    }

    async fn expect(&mut self, lines: &[&str]) {
        for line in lines {
            assert_eq!(self.next().await, *line);
        }
    }

    fn rest(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.0.try_recv().ok()).collect()
    }
}

/// Writes each order into the diary, and then obeys it.
struct Clerk(Pen);

fn clerk(pen: &Pen) -> impl Fn() -> Clerk + Send + Sync + 'static {
    let pen = pen.clone();
    move || Clerk(pen.clone())
}

impl Actor for Clerk {
    type Message = String;

    async fn handle(&mut self, order: String, context: &Context) -> Result<(), BoxError> {
        self.0.try_send(order.clone())?;
        match &*order {
            "panic" => panic!("a planted fault"),
            "error" => Err("the valve is stuck".into()),
            "reject" => Err(Reject::new("no such\nvalve").into()),
            "hang" => std::future::pending().await,
            _ => Ok(context.reply(&order.to_uppercase()).await?),
        }
    }
}
