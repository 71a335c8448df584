//! `outpost module`: signs, adds, lists and removes WebAssembly modules.

mod add;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::api::{Api, Method, accepted, encoded};
use super::client::printable;
use super::cluster::list;
use super::failure::Failure;
use super::finding::size;
use super::output::{self, Paint};

/// Sign, add, list and remove the WebAssembly modules of rules
#[derive(Debug, Args)]
pub struct Module {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Add(add::Add),
    Ls(Ls),
    Rm(Rm),
}

/// List the modules with their state on one node
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost module ls")]
struct Ls {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

/// Remove a module and its state from all nodes
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost module rm vibration")]
struct Rm {
    /// Name of the module
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Module {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Add(verb) => verb.run(),
            Verb::Ls(verb) => verb.run(),
            Verb::Rm(verb) => verb.run(),
        }
    }
}

impl Ls {
    fn run(&self) -> Result<(), Failure> {
        let answer = self.api.get("/api/v1/modules")?;
        if self.json {
            return output::print(&format!("{answer:#}\n"));
        }
        let head = ["NAME", "STATE", "VERSION", "ABI", "SIZE", "CALLS", "FAILURES", "SIGNED BY"];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(list(&answer["modules"]).map(row));
        output::print(&output::columns(&rows, Paint::for_stdout()))?;
        list(&answer["modules"]).filter(|one| one["reason"].is_string()).try_for_each(|one| {
            let [name, latest, reason] = ["name", "latest", "reason"].map(|key| cell(&one[key]));
            output::print(&format!("{name}, version {latest}: {reason}\n"))
        })
    }
}

impl Rm {
    fn run(&self) -> Result<(), Failure> {
        accepted(self.api.ask(Method::Delete, &path(&self.name))?)?;
        output::print(&format!("removed {}\n", self.name))
    }
}

fn path(name: &str) -> String {
    format!("/api/v1/modules/{}", encoded(name))
}

fn row(module: &Value) -> [String; 8] {
    let running = &module["running"];
    [
        cell(&module["name"]),
        cell(&module["state"]),
        cell(&running["version"]),
        cell(&running["abi"]),
        running["code_bytes"].as_u64().map_or("-".to_owned(), size),
        cell(&running["calls"]),
        cell(&running["failures"]),
        cell(&running["signer"]),
    ]
}

fn cell(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        other => printable(other.as_str().unwrap_or("-")),
    }
}
