//! The command `outpost`, with a file for each subcommand.
//!
//! Exit codes: 0 success, 1 failure, 2 wrong usage, 3 wrong configuration, 27 timeout (`sub -W`, as mosquitto_sub).
//! Results go to standard output, messages to standard error.

#[macro_use]
mod pipe;

mod actors;
mod api;
mod audit;
mod bridge;
mod ca;
mod cert;
mod client;
mod cluster;
mod completions;
mod config;
mod console;
mod dev;
mod device;
mod doctor;
mod drain;
mod driver;
mod endpoint;
mod failure;
mod finding;
mod firmware;
mod hardware;
mod https;
mod init;
mod input;
mod key;
mod lab;
mod ledger;
mod local;
mod local_login;
mod man;
mod module;
mod mqtt;
mod node;
mod output;
mod passwd;
mod publish;
mod queue;
mod rename;
mod retained;
mod rollout;
mod rule;
mod run;
mod service_user;
mod shadow;
mod shadow_diff;
mod shadow_input;
mod shadow_past;
mod sink;
mod status;
mod store;
mod subscribe;
mod trace;
mod why;
mod words;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

pub use failure::Failure;

/// MQTT broker and device shadows on a cluster of edge nodes
///
/// Without a subcommand: `outpost dev`.
#[derive(Debug, Parser)]
#[command(
    name = "outpost",
    version,
    disable_help_subcommand = true,
    after_help = "Example:
  outpost dev                                  start a node on this machine, with commands to try
  outpost init                                 create a secure node for the network
  outpost sub -t 'plant/#' -v                  print received messages
  outpost pub -t plant/7/temp -m 21.5 -q 1     publish a message
  outpost node -c /etc/outpost/outpost.toml    run a node
  outpost status                               see whether a node needs attention
  outpost console                              open the console in a browser
  outpost lab cut                              watch a cluster survive a cut link

Exit codes: 0 success, 1 failure, 2 wrong usage, 3 wrong configuration, 27 timeout (sub -W).
Colours are used only on a terminal, and never with NO_COLOR."
)]
pub struct Cli {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Dev(dev::Dev),
    Init(init::Init),
    Node(node::Node),
    Status(status::Status),
    Console(console::Console),
    Doctor(doctor::Doctor),
    #[command(name = "config")]
    Config(config::ConfigVerb),
    Ca(ca::Ca),
    Cert(cert::Cert),
    Passwd(passwd::Passwd),
    Device(device::Device),
    Driver(driver::Driver),
    Firmware(firmware::Firmware),
    Module(module::Module),
    #[command(name = "pub")]
    Publish(Box<publish::Publish>),
    #[command(name = "sub")]
    Subscribe(Box<subscribe::Subscribe>),
    Shadow(Box<shadow::Shadow>),
    Client(client::Client),
    Drain(drain::Drain),
    Retained(retained::Retained),
    Trace(trace::Trace),
    Why(why::Why),
    Rule(rule::Rule),
    Hardware(hardware::Hardware),
    Rollout(rollout::Rollout),
    Key(key::Key),
    Audit(audit::Audit),
    Actors(actors::Actors),
    Ledger(ledger::Ledger),
    Cluster(cluster::Cluster),
    Bridge(bridge::Bridge),
    Sink(sink::Sink),
    Store(store::Store),
    Lab(lab::Lab),
    Completions(completions::Completions),
    Man(man::Man),
}

pub fn main() -> ExitCode {
    let cli = words::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let quiet = matches!(&cli.verb, Some(Verb::Publish(verb)) if verb.is_quiet())
        || matches!(&cli.verb, Some(Verb::Subscribe(verb)) if verb.is_quiet());
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let text = failure.to_string();
            if !quiet && !text.is_empty() {
                eprintln!("outpost: {text}");
            }
            ExitCode::from(failure.code())
        }
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    match cli.verb {
        None => dev::Dev::default().run(),
        Some(Verb::Dev(verb)) => verb.run(),
        Some(Verb::Init(verb)) => verb.run(),
        Some(Verb::Node(verb)) => verb.run(),
        Some(Verb::Status(verb)) => verb.run(),
        Some(Verb::Console(verb)) => verb.run(),
        Some(Verb::Doctor(verb)) => verb.run(),
        Some(Verb::Config(verb)) => verb.run(),
        Some(Verb::Ca(verb)) => verb.run(),
        Some(Verb::Cert(verb)) => verb.run(),
        Some(Verb::Passwd(verb)) => verb.run(),
        Some(Verb::Publish(verb)) => tool(|| verb.run()),
        Some(Verb::Subscribe(verb)) => tool(|| verb.run()),
        Some(Verb::Device(verb)) => verb.run(),
        Some(Verb::Driver(verb)) => verb.run(),
        Some(Verb::Firmware(verb)) => verb.run(),
        Some(Verb::Module(verb)) => verb.run(),
        Some(Verb::Shadow(verb)) => verb.run(),
        Some(Verb::Client(verb)) => verb.run(),
        Some(Verb::Drain(verb)) => verb.run(),
        Some(Verb::Retained(verb)) => verb.run(),
        Some(Verb::Trace(verb)) => verb.run(),
        Some(Verb::Why(verb)) => verb.run(),
        Some(Verb::Rule(verb)) => verb.run(),
        Some(Verb::Hardware(verb)) => verb.run(),
        Some(Verb::Rollout(verb)) => verb.run(),
        Some(Verb::Key(verb)) => verb.run(),
        Some(Verb::Audit(verb)) => verb.run(),
        Some(Verb::Actors(verb)) => verb.run(),
        Some(Verb::Ledger(verb)) => verb.run(),
        Some(Verb::Cluster(verb)) => verb.run(),
        Some(Verb::Bridge(verb)) => verb.run(),
        Some(Verb::Sink(verb)) => verb.run(),
        Some(Verb::Store(verb)) => verb.run(),
        Some(Verb::Lab(verb)) => tool(|| verb.run()),
        Some(Verb::Completions(verb)) => tool(|| verb.run()),
        Some(Verb::Man(verb)) => tool(|| verb.run()),
    }
}

/// Runs a subcommand that the gateway build leaves out. The linker drops its code there.
fn tool(run: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    if cfg!(feature = "tools") {
        return run();
    }
    let page = outpost_node::docs::url("guides/install.md");
    Err(Failure::usage(format!(
        "the gateway build lacks this command; use the full build, see {page}"
    )))
}

#[cfg(test)]
mod tests;
