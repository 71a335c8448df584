//! The command `outpost`, with a file for each subcommand.
//!
//! Exit codes: 0 success, 1 failure, 2 wrong usage, 3 wrong configuration, 27 timeout (`sub -W`, as mosquitto_sub).
//! Results go to standard output, messages to standard error.

#![cfg_attr(
    not(all(feature = "gateway", feature = "client")),
    allow(
        dead_code,
        reason = "the commands of missing features are not called; the full build checks them"
    )
)]

#[macro_use]
mod pipe;

mod actors;
mod api;
mod audit;
mod backup;
mod bridge;
mod ca;
mod call;
mod card;
mod cert;
mod client;
mod client_nodes;
mod cluster;
#[cfg(feature = "tools")]
mod completions;
mod config;
mod config_paths;
mod console;
mod dev;
mod device;
mod doctor;
mod drain;
#[cfg(feature = "hardware")]
mod driver;
mod duration;
mod endpoint;
mod entity;
mod failure;
mod finding;
#[cfg(feature = "firmware")]
mod firmware;
mod fleet;
mod hardware;
mod help;
mod history;
mod https;
mod import;
mod init;
mod input;
mod key;
#[cfg(any(feature = "firmware", feature = "rules"))]
mod key_files;
#[cfg(feature = "tools")]
mod lab;
mod leaf;
mod ledger;
mod local;
mod local_login;
mod lwm2m;
#[cfg(feature = "tools")]
mod man;
mod missing;
#[cfg(all(feature = "hardware", feature = "api-commands"))]
mod modbus;
#[cfg(feature = "rules")]
mod module;
#[cfg(feature = "tools")]
mod mqtt;
mod node;
mod output;
mod passwd;
mod process;
mod proxy;
mod prune;
#[cfg(feature = "tools")]
mod publish;
mod queue;
mod rename;
mod restore;
mod retained;
mod rollout;
#[cfg(feature = "rules")]
mod rule;
mod run;
mod service_user;
mod shadow;
mod shadow_diff;
mod shadow_fleet;
mod shadow_input;
mod shadow_past;
#[cfg(feature = "tools")]
mod shadow_watch;
mod sink;
mod sites;
mod source;
mod status;
mod store;
#[cfg(feature = "tools")]
mod subscribe;
mod trace;
mod why;
mod words;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use outpost_node::this_build;

pub use failure::Failure;

/// MQTT broker and device shadows on a cluster of edge nodes
///
/// Without a subcommand: `outpost dev`.
#[derive(Debug, Parser)]
#[command(
    name = "outpost",
    version = env!("CARGO_PKG_VERSION"),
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
Colours are used only on a terminal, and never with NO_COLOR.
Control characters in the text of devices are printed as escapes; only `sub` passes them on, to a pipe or a file."
)]
pub struct Cli {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Dev(dev::Dev),
    Init(init::Init),
    Import(import::Import),
    Node(node::Node),
    #[cfg(feature = "api-commands")]
    Status(status::Status),
    #[cfg(feature = "api-commands")]
    Console(console::Console),
    Doctor(doctor::Doctor),
    #[command(name = "config")]
    Config(config::ConfigVerb),
    Ca(ca::Ca),
    Cert(cert::Cert),
    Leaf(Box<leaf::Leaf>),
    Passwd(passwd::Passwd),
    Device(device::Device),
    #[cfg(feature = "api-commands")]
    Fleet(Box<fleet::Fleet>),
    #[cfg(feature = "hardware")]
    Driver(driver::Driver),
    #[cfg(all(feature = "firmware", feature = "api-commands"))]
    Firmware(firmware::Firmware),
    #[cfg(all(feature = "rules", feature = "api-commands"))]
    Module(module::Module),
    #[command(name = "pub")]
    #[cfg(feature = "tools")]
    Publish(Box<publish::Publish>),
    #[command(name = "sub")]
    #[cfg(feature = "tools")]
    Subscribe(Box<subscribe::Subscribe>),
    #[cfg(feature = "api-commands")]
    Shadow(Box<shadow::Shadow>),
    #[cfg(feature = "api-commands")]
    Client(client::Client),
    #[cfg(feature = "api-commands")]
    Drain(drain::Drain),
    #[cfg(feature = "api-commands")]
    Retained(retained::Retained),
    #[cfg(feature = "api-commands")]
    History(Box<history::History>),
    #[cfg(feature = "api-commands")]
    Trace(trace::Trace),
    #[cfg(feature = "api-commands")]
    Why(why::Why),
    #[cfg(feature = "api-commands")]
    Logs(process::Log),
    #[cfg(feature = "api-commands")]
    Restart(process::Restart),
    #[cfg(all(feature = "rules", feature = "api-commands"))]
    Rule(rule::Rule),
    #[cfg(all(feature = "hardware", feature = "api-commands"))]
    Hardware(hardware::Hardware),
    #[cfg(all(feature = "hardware", feature = "api-commands"))]
    Modbus(Box<modbus::Modbus>),
    #[cfg(all(feature = "firmware", feature = "api-commands"))]
    Rollout(rollout::Rollout),
    #[cfg(feature = "api-commands")]
    Key(key::Key),
    #[cfg(feature = "api-commands")]
    Audit(audit::Audit),
    #[cfg(feature = "api-commands")]
    Actors(actors::Actors),
    #[cfg(feature = "api-commands")]
    Entity(entity::Entity),
    #[cfg(feature = "api-commands")]
    Ledger(ledger::Ledger),
    #[cfg(feature = "api-commands")]
    Cluster(cluster::Cluster),
    #[cfg(feature = "api-commands")]
    Bridge(bridge::Bridge),
    #[cfg(all(feature = "sinks", feature = "api-commands"))]
    Sink(sink::Sink),
    #[cfg(all(feature = "sinks", feature = "api-commands"))]
    Source(source::Source),
    #[cfg(all(feature = "gateways", feature = "api-commands"))]
    Lwm2m(lwm2m::Lwm2m),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Store(store::Store),
    #[cfg(feature = "tools")]
    Lab(lab::Lab),
    #[cfg(feature = "tools")]
    Completions(completions::Completions),
    #[cfg(feature = "tools")]
    Man(man::Man),
}

/// The command line of this build, with the commands in groups in its help.
pub fn command() -> clap::Command {
    help::grouped(Cli::command())
}

/// Runs the command line. `commit` is the commit of the sources, or empty when the build does not know it.
pub fn main(commit: &'static str) -> ExitCode {
    this_build::set_commit(commit);
    let cli = words::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    #[cfg(not(feature = "tools"))]
    let quiet = false;
    #[cfg(feature = "tools")]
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
        Some(Verb::Import(verb)) => verb.run(),
        Some(Verb::Node(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Status(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Console(verb)) => verb.run(),
        Some(Verb::Doctor(verb)) => verb.run(),
        Some(Verb::Config(verb)) => verb.run(),
        Some(Verb::Ca(verb)) => verb.run(),
        Some(Verb::Cert(verb)) => verb.run(),
        Some(Verb::Leaf(verb)) => verb.run(),
        Some(Verb::Passwd(verb)) => verb.run(),
        #[cfg(feature = "tools")]
        Some(Verb::Publish(verb)) => verb.run(),
        #[cfg(feature = "tools")]
        Some(Verb::Subscribe(verb)) => verb.run(),
        Some(Verb::Device(verb)) => verb.run(),
        #[cfg(feature = "hardware")]
        Some(Verb::Driver(verb)) => verb.run(),
        #[cfg(all(feature = "firmware", feature = "api-commands"))]
        Some(Verb::Firmware(verb)) => verb.run(),
        #[cfg(all(feature = "rules", feature = "api-commands"))]
        Some(Verb::Module(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Shadow(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Client(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Drain(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Retained(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::History(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Trace(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Why(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Logs(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Restart(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Fleet(verb)) => verb.run(),
        #[cfg(all(feature = "rules", feature = "api-commands"))]
        Some(Verb::Rule(verb)) => verb.run(),
        #[cfg(all(feature = "hardware", feature = "api-commands"))]
        Some(Verb::Hardware(verb)) => verb.run(),
        #[cfg(all(feature = "hardware", feature = "api-commands"))]
        Some(Verb::Modbus(verb)) => verb.run(),
        #[cfg(all(feature = "firmware", feature = "api-commands"))]
        Some(Verb::Rollout(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Key(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Audit(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Actors(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Entity(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Ledger(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Cluster(verb)) => verb.run(),
        #[cfg(feature = "api-commands")]
        Some(Verb::Bridge(verb)) => verb.run(),
        #[cfg(all(feature = "sinks", feature = "api-commands"))]
        Some(Verb::Sink(verb)) => verb.run(),
        #[cfg(all(feature = "sinks", feature = "api-commands"))]
        Some(Verb::Source(verb)) => verb.run(),
        #[cfg(all(feature = "gateways", feature = "api-commands"))]
        Some(Verb::Lwm2m(verb)) => verb.run(),
        Some(Verb::Backup(verb)) => verb.run(),
        Some(Verb::Restore(verb)) => verb.run(),
        Some(Verb::Store(verb)) => verb.run(),
        #[cfg(feature = "tools")]
        Some(Verb::Lab(verb)) => verb.run(),
        #[cfg(feature = "tools")]
        Some(Verb::Completions(verb)) => verb.run(),
        #[cfg(feature = "tools")]
        Some(Verb::Man(verb)) => verb.run(),
    }
}

#[cfg(test)]
mod tests;
