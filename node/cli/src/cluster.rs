//! `outpost cluster`: the members of the cluster as one node sees them, and the removal of a member.

mod evict;
mod graph;
mod usage;

use std::fmt::Write;

use clap::{Args, Subcommand};
use outpost_api::Route;
use outpost_api::cluster::{
    ClusterStatus, DiscardCopies, DiscardQuery, DiscardedCopies, ForgetMember, ForgetQuery,
    Forgotten, GetCluster, Lane, Seed,
};
use outpost_api::node::{GetHealth, Health};
use outpost_node::system::clock::utc;
use serde_json::{Value, json};

use super::api::Api;
use super::call::read;
use super::failure::Failure;
use super::output::{self, Paint};

/// Show the cluster, or remove a node
#[derive(Debug, Args)]
pub struct Cluster {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Status(Status),
    Graph(graph::Graph),
    Forget(Forget),
    DiscardCopies(Discard),
    Evict(evict::Evict),
}

/// Remove a node that is permanently gone; messages for it go to their receivers
///
/// Run this once, at any node. The other nodes follow, also those that are away now, unless they still have a link to
/// the node. Nodes of an earlier release need the command themselves. Messages that waited for the node are held for 24
/// hours, for its clients that connect again and for its share groups. The rest is dropped then and counted as drained.
/// Shadows and removed retained messages no longer wait for the node. If the node returns after all, messages that it
/// has retained since are accepted, and retained messages removed meanwhile are removed there. Deleted shadows and keys
/// come back with it. To prevent that, empty its disk first.
///
/// The copy of the node's store is deleted. So the command refuses while that copy has waiting messages: a node of the
/// same name with an empty disk would deliver them. Without a copy, the messages on the node's disk are lost, and the
/// command prints the last count that the node has told.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost cluster forget edge-7")]
struct Forget {
    /// Name of the node
    node: String,
    /// Give up the waiting messages in the copy of the node's store
    #[arg(long)]
    discard: bool,
    #[command(flatten)]
    api: Api,
}

/// Delete the copies of a member's earlier disks, with their waiting messages
///
/// Such a copy stays when its member has started empty or from a backup, and `outpost status` lists it. The copy of
/// the member's present disk is not deleted.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost cluster discard-copies cloud-2")]
struct Discard {
    /// Name of the member
    node: String,
    #[command(flatten)]
    api: Api,
}

/// Show the other nodes with their state, path, traffic and waiting messages
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost cluster status\n  outpost cluster status --json | jq '.members[].state'"
)]
struct Status {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

impl Cluster {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// [`Failure`] with the node's message.
    pub fn run(self) -> Result<(), Failure> {
        let status = match self.verb {
            Verb::Status(status) => status,
            Verb::Graph(graph) => return graph.run(),
            Verb::Forget(forget) => return forget.run(),
            Verb::DiscardCopies(discard) => return discard.run(),
            Verb::Evict(evict) => return evict.run(),
        };
        let (cluster, as_sent) = fetch(&status.api)?;
        let text = if status.json {
            format!("{as_sent:#}\n")
        } else {
            table(&cluster, Paint::for_stdout())
        };
        output::print(&text)
    }
}

impl Forget {
    fn run(self) -> Result<(), Failure> {
        let query = ForgetQuery { node: self.node.clone(), discard: self.discard };
        let call = ForgetMember::call().query(&query);
        let Forgotten { dropped, held, spreads, on_its_disk } = self.api.call(call)?;
        if !spreads {
            eprintln!("the other nodes are not told; run this command at each of them");
        }
        let held =
            if held > 0 { format!(", held for their receivers: {held}") } else { String::new() };
        output::print(&format!("{} is forgotten; messages dropped: {dropped}{held}\n", self.node))?;
        match on_its_disk {
            None => eprintln!("what waited on its disk is unknown, and is lost with that disk"),
            Some(none) if none.messages() == 0 => {
                eprintln!("at its last count, no message waited on its disk");
            }
            Some(lost) => {
                output::print(&format!("LOST with its disk, by its last count: {lost}\n"))?;
                if lost.feeds > 0 {
                    eprintln!(
                        "a shared rule or an entity may have counted some of these already, because a handled message waits until each keeper has its effect; look at the results before you send any again"
                    );
                }
            }
        }
        Ok(())
    }
}

impl Discard {
    fn run(self) -> Result<(), Failure> {
        let call = DiscardCopies::call().query(&DiscardQuery { node: self.node });
        let DiscardedCopies { copies, unanswered } = self.api.call(call)?;
        if !unanswered.is_empty() {
            eprintln!("no answer from {}; any copies there stay", unanswered.join(", "));
        }
        output::print(&format!("copies deleted: {copies}\n"))
    }
}

/// The cluster's status, and the JSON for `--json`. A single node has an empty `cluster` and no members.
pub(crate) fn fetch(api: &Api) -> Result<(ClusterStatus, Value), Failure> {
    let reply = api.attempt(GetCluster::call())?;
    if reply.status == 404 {
        let Health { node: name, problems, .. } = read(&api.attempt(GetHealth::call())?.json)?;
        if !name.is_empty() {
            let json = json!({ "cluster": null, "name": name, "members": [], "seeds": [], "problems": problems });
            return Ok((
                ClusterStatus {
                    name,
                    problems,
                    seeds: Some(Vec::new()),
                    ..ClusterStatus::default()
                },
                json,
            ));
        }
    }
    let reply = reply.accepted()?;
    Ok((reply.read()?, reply.json))
}

fn table(status: &ClusterStatus, paint: Paint) -> String {
    let ClusterStatus { cluster, name, members, .. } = status;
    let mut out = match &status.address {
        Some(address) => format!(
            "cluster {cluster}, this node {name} at {address} (incarnation {})\nCA {}\n",
            status.incarnation.unwrap_or_default(),
            status.ca_fingerprint.as_deref().unwrap_or("–"),
        ),
        None if cluster.is_empty() => {
            format!("{name} is a single node; [cluster] in its configuration makes it a member\n")
        }
        None => format!("cluster {cluster}, this node {name} is not part of it now\n"),
    };
    out.extend(status.seeds.iter().flatten().map(|seed| seed_line(seed, paint)));
    let is_shown = |part: &str| part.starts_with("seed ") && status.seeds.is_some();
    for problem in status.problems.iter().filter(|problem| !is_shown(&problem.part)) {
        let since = utc(problem.since_wall_ms);
        let said = format!("{}: {} (since {since})", problem.part, problem.cause);
        let _ = writeln!(out, "  {}", paint.bad(&said));
    }
    for evicted in status.evicted.iter().flatten() {
        let since = utc(evicted.since_wall_ms.try_into().unwrap_or_default());
        let replaced = if evicted.replaced { ", replaced since" } else { "" };
        let _ = writeln!(out, "evicted: {} at {since}{replaced}", evicted.name);
    }
    if members.is_empty() {
        out += "no other node yet\n";
        return out;
    }
    let _ = writeln!(
        out,
        "{:<20} {:<22} {:<8} {:<9} {:>8} {:>14} {:>14}",
        "NODE", "ADDRESS", "STATE", "LINK", "RTT ms", "BYTES OUT", "BYTES IN"
    );
    for member in members {
        let state = format!("{:<8}", member.state);
        let state = match member.state.as_str() {
            "alive" => paint.good(&state),
            _ => paint.bad(&state),
        };
        let link = if member.linked {
            paint.good("linked   ")
        } else if member.reachable {
            paint.good("relayed  ")
        } else {
            paint.bad("no link  ")
        };
        let rtt = member.rtt_ms.map_or("–".into(), |rtt| format!("{rtt:.1}"));
        let sum = |bytes: fn(&Lane) -> u64| member.lanes.iter().map(bytes).sum::<u64>();
        let name = &member.name;
        let address = member.address.as_deref().unwrap_or("–");
        let _ = writeln!(
            out,
            "{name:<20} {address:<22} {state} {link} {rtt:>8} {:>14} {:>14}",
            sum(|lane| lane.bytes_out),
            sum(|lane| lane.bytes_in)
        );
        for note in outpost_problems::paths::notes(member) {
            let _ = writeln!(out, "  {note}");
        }
        if member.same_rules == Some(false) {
            let _ = writeln!(out, "  {}", paint.fair("its access rules differ from this node's"));
        }
        if let Some(quarantine) = &member.shadows_quarantined {
            let left_s = quarantine.left_s;
            let reason = &quarantine.reason;
            let said = format!("its shadow frames are ignored for {left_s} s: {reason}");
            let _ = writeln!(out, "  {}", paint.bad(&said));
        }
    }
    out + &usage::table(members)
}

fn seed_line(seed: &Seed, paint: Paint) -> String {
    let state = match &seed.error {
        Some(error) => paint.bad(error),
        None if seed.linked => paint.good("linked"),
        None => "being dialled, or this node itself".to_owned(),
    };
    format!("seed {}: {state}\n", seed.seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_stand_above_the_members() {
        let problem = json!({ "part": "cluster", "cause": "no certificate", "since_wall_ms": 0 });
        let status = json!({
            "cluster": "plant", "name": "edge-1", "address": null, "members": [], "problems": [problem],
        });
        let expected = "\
cluster plant, this node edge-1 is not part of it now
  cluster: no certificate (since 1970-01-01 00:00:00.000Z)
no other node yet
";
        assert_eq!(table(&read(&status).unwrap(), Paint::off()), expected);
    }

    #[test]
    fn members_stand_in_a_table() {
        let status = json!({
            "cluster": "plant", "name": "edge-1", "address": "127.0.0.1:17447", "incarnation": 4, "ca_fingerprint": "SHA256:AA",
            "members": [
                { "name": "edge-2", "address": "127.0.0.1:17448", "state": "alive", "linked": true, "rtt_ms": 0.62,
                  "lanes": [{ "bytes_out": 10, "bytes_in": 1 }, { "bytes_out": 20, "bytes_in": 2 }] },
                { "name": "edge-3", "address": null, "state": "down", "linked": false, "rtt_ms": null, "lanes": [],
                  "same_rules": false,
                  "shadows_quarantined": { "reason": "a frame that is none", "left_s": 59 } },
            ],
        });
        let expected = "\
cluster plant, this node edge-1 at 127.0.0.1:17447 (incarnation 4)
CA SHA256:AA
NODE                 ADDRESS                STATE    LINK        RTT ms      BYTES OUT       BYTES IN
edge-2               127.0.0.1:17448        alive    linked         0.6             30              3
edge-3               –                      down     no link          –              0              0
  away
  its access rules differ from this node's
  its shadow frames are ignored for 59 s: a frame that is none
";
        assert_eq!(table(&read(&status).unwrap(), Paint::off()), expected);
    }
}
