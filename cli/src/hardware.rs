//! `outpost hardware`: shows the hardware devices of a running node, and retries a paused one.

use clap::{Args, Subcommand};
use outpost_api::Route as _;
use outpost_api::features::hardware::{HardwareResource, ListHardware, RetryHardware};
use serde_json::Value;

use super::api::Api;
use super::failure::Failure;
use super::output::{self, Paint, one_line};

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
    let reply = api.fetch(ListHardware::call())?;
    if json {
        return reply.print();
    }
    let mut rows = vec![["NAME", "DRIVER", "PORT", "STATE", "DETAIL"].map(str::to_owned)];
    let mut errors = String::new();
    for device in reply.read()?.devices {
        let cause = device.cause.filter(|cause| !cause.is_empty());
        let detail = cause.unwrap_or_else(|| values(&device.resources));
        for HardwareResource { name, error, .. } in &device.resources {
            errors.extend(
                error
                    .iter()
                    .map(|error| one_line(&format!("{}/{name}: {error}", device.name)) + "\n"),
            );
        }
        let cells = [device.name, device.driver, device.port, device.state, detail];
        rows.push(cells.map(|cell| one_line(&cell)));
    }
    let heading = if errors.is_empty() { "" } else { "\nWithout a value:\n" };
    output::print(&format!("{}{heading}{errors}", output::columns(&rows, Paint::for_stdout())))
}

fn values(resources: &[HardwareResource]) -> String {
    let words =
        resources.iter().filter_map(|HardwareResource { name, value, unit, .. }| match value {
            Value::Null => None,
            Value::String(text) => Some(format!("{name} {text} {unit}")),
            other => Some(format!("{name} {other} {unit}")),
        });
    words.map(|words| words.trim_end().to_owned()).collect::<Vec<_>>().join(", ")
}

fn retry(api: &Api, name: &str) -> Result<(), Failure> {
    let is_retried = api.call(RetryHardware::call().at(name))?.retried;
    let result = if is_retried { "is tried again" } else { "has no pause that can end" };
    output::print(&format!("{name} {result}; see `outpost hardware ls`\n"))
}
