//! `outpost hardware`: shows the hardware devices of a running node, retries a paused one, and gives outputs back to their rules.

use clap::{Args, Subcommand};
use outpost_api::Route as _;
use outpost_api::features::hardware::{
    AutoOutput, AutoOutputQuery, HardwareList, HardwareResource, ListHardware, ListNodeHardware,
    NodeHardwareQuery, RetryHardware, RetryNodeHardware, RetryNodeHardwareQuery,
};
use serde_json::Value;

use super::api::Api;
use super::failure::Failure;
use super::output::{self, Paint, one_line};

/// Values, and causes of missing values, that the table has for one device.
const SHOWN_FOR_A_DEVICE: usize = 24;

/// Show the pins, sensors and field devices of a node
#[derive(Debug, Args)]
pub struct Hardware {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List devices with their values, or with the cause of their failure, and the outputs that rules hold
    #[command(after_help = "Example:\n  outpost hardware ls\n  outpost hardware ls --site hall")]
    Ls {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        node: Node,
    },
    /// End the pause or quarantine of a device, and forget its failed commands
    #[command(after_help = "Example:\n  outpost hardware retry meter")]
    Retry {
        /// The device's name
        name: String,
        #[command(flatten)]
        node: Node,
    },
    /// Give an output that is in hand back to its rule, which may start the machine at once
    #[command(after_help = "Example:\n  outpost hardware auto pump/run")]
    Auto {
        /// The output
        #[arg(value_name = "DEVICE/RESOURCE")]
        output: String,
        #[command(flatten)]
        node: Node,
    },
}

#[derive(Debug, Args)]
struct Node {
    /// The site, or the other member, that has the devices
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    #[command(flatten)]
    api: Api,
}

impl Hardware {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Ls { json, node } => ls(node, json),
            Verb::Retry { name, node } => retry(node, &name),
            Verb::Auto { output, node } => auto(node, &output),
        }
    }
}

fn ls(Node { site, api }: Node, json: bool) -> Result<(), Failure> {
    let list = match site {
        Some(node) => api.call(ListNodeHardware::call().query(&NodeHardwareQuery { node }))?,
        None if json => return api.fetch(ListHardware::call())?.print(),
        None => api.call(ListHardware::call())?,
    };
    let text = if json { format!("{:#}\n", outpost_api::to_json(&list)) } else { table(list) };
    output::print(&text)
}

fn table(list: HardwareList) -> String {
    let mut rows = vec![["NAME", "DRIVER", "PORT", "STATE", "DETAIL"].map(str::to_owned)];
    let mut errors = String::new();
    let mut outputs = String::new();
    for device in list.devices {
        let cause = device.cause.filter(|cause| !cause.is_empty());
        let detail = cause.unwrap_or_else(|| values(&device.resources));
        errors += &failures(&device.name, &device.resources);
        outputs.extend(device.resources.iter().filter_map(|it| output_line(&device.name, it)));
        let cells = [device.name, device.driver, device.port, device.state, detail];
        rows.push(cells.map(|cell| one_line(&cell)));
    }
    let mut text = output::columns(&rows, Paint::for_stdout());
    for (heading, lines) in [("Outputs", outputs), ("Without a value", errors)] {
        text.extend((!lines.is_empty()).then(|| format!("\n{heading}:\n{lines}")));
    }
    text
}

/// For an output that a rule holds, or whose last command has failed.
fn output_line(device: &str, resource: &HardwareResource) -> Option<String> {
    let HardwareResource { name, value, holder, problem, .. } = resource;
    let state = problem.clone().or_else(|| Some(format!("held by {}", holder.as_ref()?)))?;
    let value = match value {
        Value::Null => "unknown".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    Some(one_line(&format!("{device}/{name} {value}, {state}")) + "\n")
}

/// One line for each cause, because all registers of a large map often fail together.
fn failures(device: &str, resources: &[HardwareResource]) -> String {
    let mut by_cause: Vec<(&str, &str, usize)> = Vec::new();
    let mut others = 0;
    for HardwareResource { name, error, .. } in resources {
        let Some(error) = error else { continue };
        match by_cause.iter().position(|(cause, ..)| cause == error) {
            Some(known) => by_cause[known].2 += 1,
            None if by_cause.len() < SHOWN_FOR_A_DEVICE => by_cause.push((error, name, 0)),
            None => others += 1,
        }
    }
    let line = |(cause, first, more): (&str, &str, usize)| {
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        one_line(&format!("{device}/{first}{more}: {cause}")) + "\n"
    };
    let rest = (others > 0)
        .then(|| one_line(&format!("{device}: {others} more; --json lists all")) + "\n");
    by_cause.into_iter().map(line).chain(rest).collect()
}

fn values(resources: &[HardwareResource]) -> String {
    let words =
        resources.iter().filter_map(|HardwareResource { name, value, unit, .. }| match value {
            Value::Null => None,
            Value::String(text) => Some(format!("{name} {text} {unit}")),
            other => Some(format!("{name} {other} {unit}")),
        });
    let mut words: Vec<_> = words.map(|words| words.trim_end().to_owned()).collect();
    if words.len() > SHOWN_FOR_A_DEVICE {
        let more = words.drain(SHOWN_FOR_A_DEVICE..).count();
        words.push(format!("and {more} more; --json lists all"));
    }
    words.join(", ")
}

fn retry(Node { site, api }: Node, name: &str) -> Result<(), Failure> {
    let answer = match site {
        Some(node) => {
            let query = RetryNodeHardwareQuery { node, name: name.to_owned() };
            api.call(RetryNodeHardware::call().query(&query))?
        }
        None => api.call(RetryHardware::call().at(name))?,
    };
    let result = if answer.retried { "is tried again" } else { "has no pause that can end" };
    output::print(&format!("{name} {result}; see `outpost hardware ls`\n"))
}

fn auto(Node { site, api }: Node, name: &str) -> Result<(), Failure> {
    let query = AutoOutputQuery { node: site, output: name.to_owned() };
    let was_in_hand = api.call(AutoOutput::call().query(&query))?.was_in_hand;
    let result = if was_in_hand { "follows its rule again" } else { "was not in hand" };
    output::print(&format!("{name} {result}\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_large_map_takes_few_lines() {
        let resource = |number: usize| {
            let error =
                if number < 900 { "no answer".to_owned() } else { format!("fault {number}") };
            let fields = json!({ "name": format!("r{number}"), "type": "number", "value": 1, "unit": "", "topic": "", "writable": false, "error": error });
            serde_json::from_value(fields).expect("a resource")
        };
        let resources: Vec<HardwareResource> = (0..1_000).map(resource).collect();
        let text = failures("pump", &resources);
        assert!(
            text.starts_with("pump/r0 and 899 more: no answer\npump/r900: fault 900\n"),
            "{text}"
        );
        assert!(
            text.ends_with("pump/r922: fault 922\npump: 77 more; --json lists all\n"),
            "{text}"
        );
        assert!(values(&resources).ends_with("r23 1, and 976 more; --json lists all"));
    }
}
