//! `outpost firmware`: signs, adds, lists and removes releases.

mod add;
pub mod signing;
mod upload;

use clap::{Args, Subcommand};
use outpost_node::system::clock::utc;
use serde_json::Value;

use super::api::{Api, Method, accepted, encoded};
use super::client::printable;
use super::failure::Failure;
use super::finding::size;
use super::output::{self, Paint};

/// Sign, add, list and remove firmware releases
#[derive(Debug, Args)]
pub struct Firmware {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Keygen(signing::Keygen),
    Add(Box<add::Add>),
    Sign(signing::Sign),
    Ls(Ls),
    Rm(Rm),
}

/// List the releases with their state on one node
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost firmware ls\n  outpost firmware ls pump-os@2.0 --urls")]
struct Ls {
    /// Only this name, or NAME@VERSION
    release: Option<String>,
    /// Print the download URLs, which need no credentials
    #[arg(long, conflicts_with = "json")]
    urls: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

/// Remove a release and its files from all nodes
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost firmware rm pump-os@1.0")]
struct Rm {
    /// The release, as NAME@VERSION
    release: String,
    #[command(flatten)]
    api: Api,
}

impl Firmware {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Keygen(verb) => verb.run(),
            Verb::Add(verb) => verb.run(),
            Verb::Sign(verb) => verb.run(),
            Verb::Ls(verb) => verb.run(),
            Verb::Rm(verb) => verb.run(),
        }
    }
}

impl Ls {
    fn run(&self) -> Result<(), Failure> {
        let mut answer = self.api.get("/api/v1/firmware")?;
        if let (Some(wanted), Some(Value::Array(releases))) =
            (&self.release, answer.get_mut("releases"))
        {
            releases.retain(|release| release["id"] == *wanted || release["name"] == *wanted);
            if releases.is_empty() {
                return Err(Failure::new(
                    outpost_images::Error::UnknownRelease(wanted.clone()).to_string(),
                ));
            }
        }
        if self.json {
            return output::print(&format!("{answer:#}\n"));
        }
        let releases = items(&answer["releases"]);
        if self.urls {
            let base = answer["url"].as_str().map_or(self.api.endpoint()?.url, printable);
            let mut files = releases.iter().flat_map(|release| items(&release["files"]));
            return files
                .try_for_each(|file| output::print(&format!("{base}{}\n", text(&file["path"]))));
        }
        let mut rows = vec![
            ["RELEASE", "STATE", "SIZE", "FOR", "FLOOR", "EXPIRES", "SIGNED BY"].map(str::to_owned),
        ];
        rows.extend(releases.iter().map(row));
        output::print(&output::columns(&rows, Paint::for_stdout()))?;
        let mut withheld = releases.iter().filter(|release| release["reason"].is_string());
        withheld.try_for_each(|release| {
            output::print(&format!("{}: {}\n", text(&release["id"]), text(&release["reason"])))
        })
    }
}

impl Rm {
    fn run(&self) -> Result<(), Failure> {
        if !self.release.contains('@') {
            return Err(Failure::usage("name the release with its version, like pump-os@1.0"));
        }
        accepted(self.api.ask(
            Method::Delete,
            &format!("/api/v1/firmware/releases/{}", encoded(&self.release)),
        )?)?;
        output::print(&format!("removed {}\n", self.release))
    }
}

fn row(release: &Value) -> [String; 7] {
    let [bytes, held] =
        ["bytes", "held_bytes"].map(|name| release[name].as_u64().unwrap_or_default());
    let state = match text(&release["state"]) {
        state if state == "incomplete" => {
            format!("{state} ({} %)", held.saturating_mul(100) / bytes.max(1))
        }
        state => state,
    };
    [
        text(&release["id"]),
        state,
        size(bytes),
        devices(&release["for"]),
        text(&release["floor"]),
        date(release["expires_s"].as_u64()),
        joined(&release["signers"]),
    ]
}

fn devices(requires: &Value) -> String {
    let attributes = requires.as_object().into_iter().flatten();
    let words: Vec<_> = attributes
        .map(|(name, values)| format!("{}={}", printable(name), joined(values)))
        .collect();
    if words.is_empty() { "any device".to_owned() } else { words.join(" ") }
}

fn date(seconds: Option<u64>) -> String {
    seconds.map_or("never".to_owned(), |seconds| {
        format!("{:.16}Z", utc(seconds.saturating_mul(1_000)))
    })
}

fn joined(list: &Value) -> String {
    items(list).iter().map(text).collect::<Vec<_>>().join(",")
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    printable(value.as_str().unwrap_or("-"))
}
