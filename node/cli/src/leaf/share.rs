//! `outpost leaf add|show|set|assign|line|rm`: the shares of leaves, through the API of a member.
//!
//! Standard output has only the join command for the gateway, so that a script can pass it on.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use outpost_api::Route;
use outpost_api::features::sites::ShowSite;
use outpost_api::leaves::{
    AddLeaf, AssignDevice, AssignDevices, DevicesToAssign, LeafChange, LeafChanged, LeafInfo,
    NewLeafLine, NewLine, RemoveLeaf, RemoveLeafQuery, SetLeaf, ShowLeaf,
};
use outpost_model::share::FEW_THINGS;
use outpost_node::system::clock::utc;

use crate::api::Api;
use crate::call::Reply;
use crate::duration::{Times, validity};
use crate::failure::Failure;
use crate::{input, output, sites};

/// Add a leaf, and print the join command that sets up its gateway
///
/// A member with this name becomes a leaf when it runs the join command.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost leaf add site-7
  outpost leaf add ship-2 --up 'ships/2/#' --down 'weather/#' --things 'ship-2-*' --label sea=north")]
pub(super) struct Add {
    /// Name of the site: a-z, 0-9 and -
    name: String,
    /// The devices use the same topics as those of other sites; the cloud sees those topics below NAME/
    #[arg(long)]
    alike: bool,
    #[command(flatten)]
    change: Change,
}

/// Change the share, the labels, the metering or the hub of a leaf
///
/// A given list replaces the present one. Another hub takes effect at once. If the leaf cannot move by itself, and with --at or --valid, the change waits for a printed join command.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost leaf set site-7 --down 'cmd/site-7/#' --down 'prices/#'
  outpost leaf set site-7 --label region=north --unlabel pilot
  outpost leaf set site-7 --gather 60s --urgent 'site-7/+/alarm' --budget 50
  outpost leaf set site-7 --hub cloud-2")]
pub(super) struct Set {
    /// Name of the leaf
    name: String,
    /// Remove the label with this key; may be repeated
    #[arg(long, value_name = "KEY")]
    unlabel: Vec<String>,
    #[command(flatten)]
    change: Change,
}

/// Assign a device, or a list of devices, to a site
///
/// The key, the shadows and the updates of the device then go to that site. The former site refuses the key after its next link.
#[derive(Debug, Args)]
#[command(
    allow_missing_positional = true,
    after_help = "Example:
  outpost leaf assign site-7-pump site-8
  outpost leaf assign --file meters.txt site-8"
)]
pub(super) struct Assign {
    /// Name of the device, as the cloud lists it
    #[arg(conflicts_with = "file")]
    device: Option<String>,
    /// Name of its new leaf
    site: String,
    /// File with the name of a device on each line, or - for standard input; all of them are assigned, or none
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    api: Api,
}

/// Print a new join command for a leaf, such as for a gateway that replaces a broken one
///
/// The hub accepts the present gateway until the new gateway has run the join command, and never afterwards. Messages that
/// wait at the hub go to the new gateway. An earlier join command is no longer valid.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost leaf line site-7 --valid 72")]
pub(super) struct Line {
    /// Name of the leaf
    name: String,
    #[command(flatten)]
    options: LineOptions,
}

/// Show the share of a leaf, its state, and the rules, settings and releases that it runs
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost leaf show site-7")]
pub(super) struct Show {
    /// Name of the leaf
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

/// Remove a leaf, and revoke its certificates
///
/// The site goes on serving its own devices. Its shadows and retained messages stay in the cluster.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost leaf rm site-7")]
pub(super) struct Rm {
    /// Name of the leaf
    name: String,
    /// Cut off a gateway that is linked, and drop the messages that wait for the leaf
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    api: Api,
}

// The options of `add` and `set`.
#[derive(Debug, Args)]
struct Change {
    /// The member that the leaf links to; for a new leaf, left out: the asked node
    #[arg(long, value_name = "NODE")]
    hub: Option<String>,
    /// Topics that go to the hub; may be repeated, '' for none; for a new leaf, left out: NAME/#
    #[arg(long, value_name = "FILTER")]
    up: Vec<String>,
    /// Topics that the leaf may subscribe to; may be repeated, '' for none; for a new leaf, left out: cmd/NAME/# and all/#
    #[arg(long, value_name = "FILTER")]
    down: Vec<String>,
    /// Names of its things, with an optional final *, or !NAME for an exception; may be repeated, '' for none; for a new leaf, left out: NAME-* and NAME:*
    #[arg(long, value_name = "PATTERN")]
    things: Vec<String>,
    /// A label, by which rules, settings and releases address sites; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Let readings wait for this time and travel together, which saves bytes; at most 30m, 0 for none
    #[arg(long, value_name = "TIME", value_parser = Times::new("s", "0s", "30m").in_s::<u32>())]
    gather: Option<u32>,
    /// Topics that never wait, as the cloud has them; may be repeated, '' for none
    #[arg(long, value_name = "FILTER")]
    urgent: Vec<String>,
    /// Megabytes that the link may carry in a month, 0 for no budget; a higher forecast is a problem
    #[arg(long, value_name = "MB", value_parser = megabytes)]
    budget: Option<u64>,
    /// Take effect at once, although members are away or messages wait; those messages may be lost
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    options: LineOptions,
}

// The options of each command that may print a join command.
#[derive(Debug, Args)]
struct LineOptions {
    /// The hub's address in the join command; left out: its cluster.leaf_address or cluster.advertise
    #[arg(long, value_name = "HOST:PORT")]
    at: Option<String>,
    /// Time until the join command expires, at most 7d; a number alone counts hours; left out: 24h
    #[arg(long, value_name = "TIME", value_parser = Times::new("h", "1s", "168h").in_s::<u32>())]
    valid: Option<u32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

impl Add {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut request, options) = self.change.into_request();
        request.alike = self.alike;
        options.print(&options.api.fetch(AddLeaf::call().at(&self.name).json(&request))?)
    }
}

impl Set {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut request, options) = self.change.into_request();
        request.labels.extend(self.unlabel.into_iter().map(|key| (key, None)));
        if request == LeafChange::default() {
            let text = "nothing to change; pass --up, --down, --things, --label, --unlabel, --gather, --urgent, --budget or --hub";
            return Err(Failure::usage(text));
        }
        options.print(&options.api.fetch(SetLeaf::call().at(&self.name).json(&request))?)
    }
}

impl Assign {
    pub(super) fn run(self) -> Result<(), Failure> {
        match (&self.device, &self.file) {
            (Some(device), _) => self.assign_one(device),
            (None, Some(file)) => self.assign_all(file),
            (None, None) => {
                Err(Failure::usage("name a device and its site, or pass --file and a site"))
            }
        }
    }

    fn assign_all(&self, file: &Path) -> Result<(), Failure> {
        let text =
            if file == Path::new("-") { input::stdin_text() } else { input::file_text(file) }?;
        let names = text.lines().map(str::trim).filter(|name| !name.is_empty());
        let request = DevicesToAssign { devices: names.map(str::to_owned).collect() };
        let done = self.api.call(AssignDevices::call().at(&self.site).json(&request))?;
        warn(&done.warnings);
        let mut out = format!("devices assigned to {}: {}\n", done.to, done.assigned);
        for (site, count) in &done.from {
            let _ = writeln!(out, "  {count} from {site}");
        }
        output::print(&out)
    }

    fn assign_one(&self, device: &str) -> Result<(), Failure> {
        let assigned = self.api.call(AssignDevice::call().at(&self.site).at(device))?;
        warn(&assigned.warnings);
        let was = assigned
            .from
            .filter(|from| *from != assigned.to)
            .map_or_default(|from| format!(", and was at {from}"));
        output::print(&format!("{} is a device of {}{was}\n", assigned.device, assigned.to))
    }
}

impl Line {
    pub(super) fn run(self) -> Result<(), Failure> {
        let options = self.options;
        let (valid_h, valid_s) = validity(options.valid);
        let request = NewLine { at: options.at.clone(), valid_h, valid_s };
        options.print(&options.api.fetch(NewLeafLine::call().at(&self.name).json(&request))?)
    }
}

impl Show {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut reply = self.api.fetch(ShowLeaf::call().at(&self.name))?;
        // Only members have the reports, and only of nodes that are leaves already.
        let site = self.api.attempt(ShowSite::call().at(&self.name))?;
        let site = (site.status != 404).then(|| site.accepted()).transpose()?;
        if self.json {
            reply.json["site"] = site.map_or_default(|site| site.json);
            return reply.print();
        }
        let running = site.map(|site| site.read()).transpose()?.as_ref().map(sites::running);
        output::print(&(table(&reply.read()?) + &running.unwrap_or_default()))
    }
}

impl Rm {
    pub(super) fn run(self) -> Result<(), Failure> {
        let query = RemoveLeafQuery { force: self.force };
        let removed = self.api.call(RemoveLeaf::call().at(&self.name).query(&query))?;
        warn(&removed.warnings);
        output::print(&format!("leaf {} is removed\n", removed.removed))
    }
}

impl Change {
    fn into_request(self) -> (LeafChange, LineOptions) {
        let list = |given: Vec<String>| {
            (!given.is_empty()).then(|| given.into_iter().filter(|one| !one.is_empty()).collect())
        };
        let (valid_h, valid_s) = validity(self.options.valid);
        let mut request = LeafChange {
            hub: self.hub,
            up: list(self.up),
            down: list(self.down),
            things: list(self.things),
            gather_s: self.gather,
            urgent: list(self.urgent),
            budget_bytes: self.budget,
            force: self.force,
            at: self.options.at.clone(),
            valid_h,
            valid_s,
            ..LeafChange::default()
        };
        request.labels.extend(self.label.into_iter().map(|(key, value)| (key, Some(value))));
        (request, self.options)
    }
}

impl LineOptions {
    fn print(&self, reply: &Reply<LeafChanged>) -> Result<(), Failure> {
        let LeafChanged { leaf, line, line_until_wall_ms, warnings } = reply.read()?;
        warn(&warnings);
        match line {
            _ if self.json => reply.print(),
            None => output::print(&table(&leaf)),
            Some(line) => {
                let until = utc(line_until_wall_ms.unwrap_or_default());
                eprintln!(
                    "{}\nRun this join command at the gateway, as root for the service. It works once, until {until}.\n",
                    table(&leaf)
                );
                output::print(&format!("{line}\n"))
            }
        }
    }
}

/// The share of a leaf on one line.
pub(crate) fn describe(leaf: &LeafInfo) -> String {
    let up = words(&leaf.up);
    let down = words(&leaf.down);
    let things = things(&leaf.name, &leaf.things, leaf.things_left_out);
    format!("up {up}; down {down}; things {things}")
}

fn table(leaf: &LeafInfo) -> String {
    let labels: Vec<_> = leaf.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let next = leaf.next_hub.as_ref().map(|hub| {
        let now = if leaf.is_member { "a member" } else { "at its present hub" };
        format!("{now} until it runs its join command, then a leaf of {hub}")
    });
    let link = leaf.linked.map(|linked| if linked { "linked" } else { "not linked" }.to_owned());
    let outside = leaf.outside_share.filter(|count| *count > 0);
    let budget_mb = leaf.budget_bytes as f64 / 1e6;
    let rows = [
        ("leaf", Some(leaf.name.clone())),
        ("hub", Some(leaf.hub.clone())),
        ("state", next.or(link)),
        ("up", Some(words(&leaf.up))),
        ("down", Some(words(&leaf.down))),
        ("things", Some(things(&leaf.name, &leaf.things, leaf.things_left_out))),
        ("alike", leaf.alike.then(|| format!("the topics of devices lie below {}/", leaf.name))),
        ("gather", (leaf.gather_s > 0).then(|| format!("readings wait for {} s", leaf.gather_s))),
        ("urgent", (!leaf.urgent.is_empty()).then(|| words(&leaf.urgent))),
        ("budget", (budget_mb > 0.0).then(|| format!("{budget_mb} MB a month"))),
        ("labels", Some(words(&labels))),
        ("dropped", outside.map(|count| format!("{count} outside the share; see `outpost audit`"))),
    ];
    let mut out = String::new();
    for (subject, text) in rows {
        if let Some(text) = text {
            let _ = writeln!(out, "{subject:<9}{}", output::one_line(&text));
        }
    }
    out
}

/// Of a large share, only three entries and the number of the others.
pub(super) fn things(site: &str, listed: &[String], left_out: usize) -> String {
    match listed.split_at_checked(3).filter(|_| listed.len() + left_out > FEW_THINGS) {
        Some((first, others)) => {
            let first = words(first);
            let more = others.len() + left_out;
            format!("{first} and {more} more (outpost leaf show {site} --json)")
        }
        None => words(listed),
    }
}

fn words(list: &[String]) -> String {
    if list.is_empty() { "none".to_owned() } else { list.join(" ") }
}

pub(super) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
}

pub(super) fn label(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or("expected a key and a value, like region=north")
}

/// Returns bytes. Carriers count a megabyte as a million bytes.
fn megabytes(text: &str) -> Result<u64, &'static str> {
    let number = text.strip_suffix("MB").unwrap_or(text).trim().parse::<f64>().ok();
    let bytes = number.filter(|mb| (0.0..1e9).contains(mb)).map(|mb| (mb * 1e6).ceil() as u64);
    bytes.ok_or("expected a number of megabytes, like 50, or 2000 for 2 GB")
}
