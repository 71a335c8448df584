//! `outpost hardware`: shows the hardware devices of a running node, and retries a paused one.

use clap::{Args, Subcommand};
use serde_json::Value;

use super::api::{Api, Method, accepted, encoded};
use super::cluster::list;
use super::failure::Failure;
use super::output::{self, Paint};

/// Show the pins, sensors and field devices of a node
#[derive(Debug, Args)]
pub struct Hardware {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List devices with their values, or with the cause of their failure
    #[command(after_help = "Example:\n  outpost hardware ls")]
    Ls {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        api: Api,
    },
    /// End the pause or quarantine of a device
    #[command(after_help = "Example:\n  outpost hardware retry meter")]
    Retry {
        /// The device's name
        name: String,
        #[command(flatten)]
        api: Api,
    },
}

impl Hardware {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Ls { json, api } => ls(&api, json),
            Verb::Retry { name, api } => retry(&api, &name),
        }
    }
}

fn ls(api: &Api, json: bool) -> Result<(), Failure> {
    let answer = api.get("/api/v1/hardware")?;
    if json {
        return output::print(&format!("{answer:#}\n"));
    }
    let mut rows = vec![["NAME", "DRIVER", "PORT", "STATE", "DETAIL"].map(str::to_owned)];
    for device in list(&answer["devices"]) {
        let [name, driver, port, state, cause] =
            ["name", "driver", "port", "state", "cause"].map(|key| text(&device[key]));
        rows.push([
            name,
            driver,
            port,
            state,
            if cause.is_empty() { values(device) } else { cause },
        ]);
    }
    output::print(&output::columns(&rows, Paint::for_stdout()))
}

fn values(device: &Value) -> String {
    let read = list(&device["resources"]).filter(|resource| !resource["value"].is_null());
    let words =
        read.map(|resource| ["name", "value", "unit"].map(|key| text(&resource[key])).join(" "));
    words.map(|words| words.trim_end().to_owned()).collect::<Vec<_>>().join(", ")
}

/// Text from a serial line must not control the terminal.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.replace(char::is_control, " "),
        other => other.to_string(),
    }
}

fn retry(api: &Api, name: &str) -> Result<(), Failure> {
    let path = format!("/api/v1/hardware/{}/retry", encoded(name));
    let is_retried = accepted(api.ask(Method::Post(&[]), &path)?)?["retried"] == true;
    let result = if is_retried { "is tried again" } else { "has no pause that can end" };
    output::print(&format!("{name} {result}; see `outpost hardware ls`\n"))
}
