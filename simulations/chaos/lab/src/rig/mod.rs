//! The nodes and the cable of a run of `outpost lab`.
//!
//! ```text
//!  start ─▶ run (faults by the plan) ─▶ settle         `guard` notices crashes meanwhile
//! ```
//! `outpost lab cut` only starts the rig, and then works the cable and the processes itself.
//! Everything here runs on the thread that has started the nodes.

mod faults;
mod guard;
mod health;
mod processes;

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use outpost_chaos::scenario::{Fault, NodeIndex, Role, Scenario};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};
use toml::Table;

use crate::cable::{Cable, End};
use crate::folder::Folder;
use crate::inject::{SlowDisk, SmallDisk, WrongClock};
use crate::ports::{Claim, Ports};
use crate::site::{self, NodeRole, Plan, Site};
use crate::view::{Clock, View};

/// Tries of `outpost leaf join`. The command waits only three seconds for the hub, and the machine may be busy.
const JOINS_MAX: usize = 10;

/// What differs from node to node.
#[derive(Debug)]
pub struct Outfit {
    pub program: PathBuf,
    pub settings: Table,
    /// For a leaf, the flags of `outpost leaf add`.
    pub share: Vec<String>,
}

/// Dropping it kills the nodes.
#[derive(Debug)]
pub struct Rig {
    pub view: View,
    /// The fingerprint of the CA that was made for this run.
    pub ca_fingerprint: String,
    nodes: Vec<Node>,
    cable: Cable,
    /// Faults that hold now. Each of them ends by itself, whatever the nodes do.
    holding: Cell<usize>,
    _ports: Option<Claim>,
}

#[derive(Debug)]
struct Node {
    site: Site,
    disk: Option<SmallDisk>,
    share: Vec<String>,
    /// Faults that exclude each other wait at the same lock.
    turns: [Mutex<()>; faults::TURNS],
    /// The guard watches the process.
    should_run: Cell<bool>,
    is_disk_full: Cell<bool>,
    /// Bytes of the log that the guard has read.
    log_read: Cell<u64>,
}

impl Rig {
    /// Writes the files of all nodes. Only a node that the plan hits gets a small disk, a filter or a preloaded library.
    pub fn new(
        folder: &Folder,
        scenario: Scenario,
        clock: Clock,
        outfits: Vec<Outfit>,
        user_config: Table,
    ) -> Result<Self, String> {
        let ca = site::authority(folder)?;
        let (ports, claim) = Ports::claimed(outfits.len())?;
        let end = |node: usize| End {
            bound: ports[node].cluster,
            behind_nat: !scenario.can_be_dialled(node),
        };
        let cable = Cable::open((0..ports.len()).map(end).collect(), scenario.seed)?;
        let mut nodes = Vec::new();
        for (node, Outfit { program, settings, share }) in outfits.into_iter().enumerate() {
            let is_seed =
                |it: &NodeIndex| scenario.are_linked(node, *it) && scenario.can_be_dialled(*it);
            let seeds = (0..ports.len()).filter(is_seed).map(|it| cable.door(it)).collect();
            let place = match scenario.nodes[node].role {
                Role::Leaf { hub } => NodeRole::Leaf { hub: scenario.name(hub).to_owned() },
                Role::Member if scenario.can_be_dialled(node) => NodeRole::Member {
                    advertise: cable.door(node),
                    is_hub: scenario.leaves_of(node) > 0,
                },
                // A node that is bound to all addresses advertises this, and is not dialled.
                Role::Member => {
                    let advertise =
                        SocketAddr::from((Ipv4Addr::UNSPECIFIED, ports[node].cluster.port()));
                    NodeRole::Member { advertise, is_hub: false }
                }
            };
            let name = scenario.name(node).to_owned();
            let plan = Plan { name, program, ports: ports[node], place, seeds, settings };
            let mut site = Site::prepare(folder, &ca, &plan)?;
            let mut disk = None;
            for step in scenario.steps.iter().filter(|step| step.fault.node() == node) {
                match step.fault {
                    Fault::FullDisk { .. } if disk.is_none() => {
                        disk = Some(SmallDisk::mount(&site.address.folder)?);
                    }
                    Fault::SlowDisk { .. } if site.slow_disk.is_none() => {
                        site.slow_disk = Some(SlowDisk::new()?);
                    }
                    Fault::Clock { .. } if site.clock.is_none() => {
                        site.clock = Some(WrongClock::new(&plan.program, site.file("clock"))?);
                    }
                    _ => {}
                }
            }
            if matches!(plan.place, NodeRole::Member { .. }) {
                // A member without the folder of a store would wait for its seeds, and a door does not show that its node is down.
                let store = site.file("data/data");
                std::fs::create_dir_all(&store)
                    .map_err(|why| format!("cannot make {}: {why}", store.display()))?;
            }
            let (should_run, is_disk_full, log_read, turns) = Default::default();
            nodes.push(Node { site, disk, share, turns, should_run, is_disk_full, log_read });
        }
        let view = View {
            clock,
            scenario: Arc::new(scenario),
            nodes: nodes.iter().map(|node| node.site.address.clone()).collect(),
            timeline: Arc::default(),
            listed: Arc::default(),
            user_config: Arc::new(user_config),
        };
        let ca_fingerprint = ca.fingerprint();
        Ok(Self { view, ca_fingerprint, nodes, cable, holding: Cell::new(0), _ports: claim })
    }

    /// The process and the files of a node.
    pub fn site(&self, node: NodeIndex) -> &Site {
        &self.nodes[node].site
    }

    pub fn cable(&self) -> &Cable {
        &self.cable
    }

    /// Starts the members, lets the leaves join, and waits for all links.
    pub async fn start(&self, note: &dyn Fn(&str)) -> Result<(), String> {
        let roles = self.view.scenario.nodes.iter().map(|node| node.role);
        let all: Vec<_> = self.nodes.iter().zip(roles).collect();
        let (members, leaves) = all.split_at(all.partition_point(|it| it.1 == Role::Member));
        for group in [members, leaves] {
            for (node, role) in group {
                if let Role::Leaf { hub } = role {
                    self.join(node, *hub).await?;
                }
                node.site.start()?;
            }
            for (node, _) in group {
                let site = &node.site;
                self.until_serving(node).await.map_err(|why| site.with_log(&why))?;
                let name = &site.name;
                let pid = site.pid().unwrap_or_default();
                let at = &site.address;
                note(&format!("{name} is up: process {pid}, mqtt {}, http {}", at.mqtt, at.http));
            }
        }
        self.until_healthy(health::LINK_TIME_MAX)
            .await
            .map_err(|why| format!("the cluster has not formed: {why}"))?;
        self.check_doors().await
    }

    /// The leaf joins as users let it join, except that the lab keeps its own addresses in the configuration.
    async fn join(&self, leaf: &Node, hub: NodeIndex) -> Result<(), String> {
        // The command has another address than the leaf, so the cable would ignore its packets.
        let at = self.cable.lock().real_address(hub).to_string();
        let mut add = vec!["leaf", "add", &leaf.site.name, "--at", &at];
        add.extend(leaf.share.iter().map(String::as_str));
        let line = self.nodes[hub].site.outpost(&add).await?;
        let words = line.split_whitespace().skip_while(|word| *word != "leaf");
        let join: Vec<&str> = words.chain(["--dir", ".", "--no-start"]).collect();
        let mut tries = 1;
        while let Err(why) = leaf.site.outpost(&join).await {
            if tries == JOINS_MAX {
                return Err(why);
            }
            tries += 1;
        }
        let written = leaf.site.file("conf.d");
        std::fs::remove_dir_all(&written)
            .map_err(|why| format!("cannot remove {}: {why}", written.display()))
    }

    /// Runs a command of `outpost` at the first member.
    pub async fn outpost(&self, words: &[&str]) -> Result<String, String> {
        self.nodes[0].site.outpost(words).await
    }

    /// Injects and heals all faults of the plan. Each node gets the `sends` once a second meanwhile.
    pub async fn run(self: &Rc<Self>, sends: &[(String, String)]) -> Result<(), String> {
        self.view.timeline.lock().began = self.view.clock.now();
        let tasks = LocalSet::new();
        for node in (0..self.nodes.len()).filter(|_| !sends.is_empty()) {
            tasks.spawn_local(keep_sending(self.view.clone(), node, sends.to_vec()));
        }
        tasks.run_until(self.follow_plan()).await?;
        self.view.timeline.lock().healed = Some(self.view.clock.now());
        Ok(())
    }

    /// A step waits for the steps that were planned to end before it. If those are late, the rest of the plan is late too.
    async fn follow_plan(self: &Rc<Self>) -> Result<(), String> {
        let scenario = &self.view.scenario;
        let mut zero = Instant::now();
        let mut running: Vec<(Duration, JoinHandle<Result<Instant, String>>)> = Vec::new();
        for step in scenario.steps.iter().map(Some).chain([None]) {
            let at = step.map_or(scenario.length, |step| step.at);
            while let Some(due) = running.iter().position(|(end, _)| *end <= at) {
                let (end, task) = running.swap_remove(due);
                let ended = task.await.map_err(|why| format!("a fault has failed: {why}"))??;
                let late = ended.saturating_duration_since(zero + end);
                zero += late;
                self.view.timeline.lock().late += late.as_micros() as u64;
            }
            sleep_until(zero + at).await;
            if let Some(step) = step {
                let rig = Rc::clone(self);
                let own = step.clone();
                let task =
                    spawn_local(async move { rig.inject(&own).await.map(|()| Instant::now()) });
                running.push((step.at + step.lasts, task));
            }
        }
        Ok(())
    }

    /// Kills the nodes. With `keep`, the stores on small disks are copied into the folder of the run.
    pub fn stop(&self, keep: bool) -> Result<(), String> {
        for node in &self.nodes {
            node.should_run.set(false);
            node.site.kill();
        }
        self.nodes
            .iter()
            .filter(|_| keep)
            .filter_map(|it| it.disk.as_ref())
            .try_for_each(SmallDisk::save)
    }
}

async fn keep_sending(view: View, node: NodeIndex, sends: Vec<(String, String)>) {
    loop {
        for (topic, payload) in &sends {
            let topic = utf8_percent_encode(topic, NON_ALPHANUMERIC);
            let path = format!("/api/v1/publish?qos=1&topic={topic}");
            // The node may be down. These messages are not part of the verdict.
            let _ = view.ask(node, "POST", &path, Some(payload.clone())).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
