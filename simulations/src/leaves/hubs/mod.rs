//! Runs with `--hubs`: three leaves change between three members, by order and because a hub is out of reach, down or rebuilt.
//!
//! The last member has the clients of the cloud and keeps its disk. `admission` plays the part of a node that takes a leaf.

mod admission;

use std::collections::BTreeMap;

pub(super) use admission::Admissions;
use outpost_model::QoS;

use super::rights::Rights;
use crate::clock::{MS, Micros, SECOND};
use crate::history::Published;
use crate::maintain::COPY_LAG_MAX;
use crate::random::Random;
use crate::restoring::Backup;
use crate::rules::Rules;
use crate::schedule::cut;
use crate::world::World;
use crate::{Options, Outcome};

const MEMBERS: usize = 3;
const LEAVES: usize = 3;
const CLOUD: usize = MEMBERS - 1;
const STEP: Micros = 50 * MS;
const FAULTS: usize = 8;
/// Longer than the wait of a standby.
const LONG: Micros = 45 * SECOND;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A new hub does not ask the last hub for its cursors.
    CursorsUnasked,
    /// A leaf keeps no copy of a message that the hub has acknowledged.
    ReleasedEarly,
    /// Members keep no messages for the leaves of other hubs.
    NoStandby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The operator names another hub, at any member.
    Order,
    /// A leaf cannot reach its hub.
    CutFromHub,
    /// A leaf reaches no member.
    Offline,
    CrashOfMember,
    CrashOfLeaf,
    /// A member is down for long, and returns with its disk.
    Outage,
    /// Two members cannot reach each other.
    Partition,
    /// A member is down, and returns with an empty disk. That happens once in a run, to a cluster that was whole.
    LostDisk,
    /// The same, but the member starts from its copy.
    Recovery,
}

const KINDS: [Fault; 8] = [
    Fault::Order,
    Fault::CutFromHub,
    Fault::Offline,
    Fault::CrashOfMember,
    Fault::CrashOfLeaf,
    Fault::Outage,
    Fault::Partition,
    Fault::LostDisk,
];

struct Run {
    world: World,
    random: Random,
    /// The members that are down, with the time of their return.
    down: BTreeMap<usize, Micros>,
    /// The copy of a member that is down without its disk.
    copies: BTreeMap<usize, Backup>,
    /// Since when all members have been linked, if they are now.
    whole_since: Option<Micros>,
}

pub fn run(seed: u64, is_traced: bool, bug: Option<Bug>) -> Outcome {
    let mut run = Run::new(seed, is_traced, bug);
    let kinds: Vec<Fault> = KINDS
        .into_iter()
        .filter(|kind| *kind == Fault::Order || run.random.permille(600))
        .collect();
    for _ in 0..FAULTS {
        let fault = kinds[run.random.index(kinds.len())];
        run.strike(fault);
        let most = if run.random.permille(400) { 2 * SECOND } else { LONG };
        let pause = run.random.range(0, most);
        run.work(pause);
    }
    run.work(3 * LONG);
    run.end()
}

/// Line 7 of the contract: a leaf loses its hub. In a third of the seeds, a second fault follows.
pub fn run_line(seed: u64, is_traced: bool) -> Outcome {
    run_loss(seed, is_traced, [Fault::CutFromHub, Fault::Outage, Fault::LostDisk, Fault::LostDisk])
}

/// Line 5 at a hub, which loses its disk and starts from its copy.
pub fn run_recovery(seed: u64, is_traced: bool) -> Outcome {
    run_loss(seed, is_traced, [Fault::Recovery; 4])
}

fn run_loss(seed: u64, is_traced: bool, losses: [Fault; 4]) -> Outcome {
    let mut run = Run::new(seed, is_traced, None);
    if run.random.permille(500) {
        run.strike(Fault::Order);
    }
    run.work(5 * SECOND);
    let loss = losses[run.random.index(losses.len())];
    run.strike(loss);
    if run.random.permille(330) {
        let pause = run.random.range(0, LONG);
        let second = KINDS[run.random.index(KINDS.len())];
        run.work(pause);
        run.strike(second);
    }
    while !run.down.is_empty() || run.world.clock.now() < run.world.history.faults_last_until() {
        run.work(SECOND);
    }
    run.work(3 * SECOND);
    run.end()
}

/// Readings go up too.
pub(super) fn rights(site: &str) -> Rights {
    let mut rights = Rights::of(site, false);
    rights.up.push(format!("plant/{site}/#"));
    rights
}

impl Run {
    fn new(seed: u64, is_traced: bool, bug: Option<Bug>) -> Self {
        let options = Options { trace: is_traced, ..Options::default() };
        let mut world = World::of_members(seed, options, MEMBERS, LEAVES, super::small_windows);
        world.leaves.admissions = Some(Admissions::new(bug));
        for member in &mut world.nodes[..MEMBERS] {
            member.rules = Some(Rules::default());
            member
                .site
                .iter_mut()
                .for_each(|site| site.is_no_standby = bug == Some(Bug::NoStandby));
        }
        world.start_all();
        let mut run = Self {
            world,
            random: Random::new(seed, 13),
            down: BTreeMap::new(),
            copies: BTreeMap::new(),
            whole_since: None,
        };
        run.set_up();
        run
    }

    fn set_up(&mut self) {
        let world = &mut self.world;
        world.add_device(CLOUD, &["plant/#".to_owned()]);
        for leaf in world.topology.leaves() {
            let name = world.name(leaf).to_owned();
            world.add_device(leaf, &[format!("cmd/{name}/#"), format!("mail/{name}/#")]);
            world.set_share(0, leaf, &rights(&name));
        }
        self.wait(10 * SECOND);
        self.world.history.warm_since = self.world.clock.now();
    }

    fn strike(&mut self, fault: Fault) {
        let leaf = MEMBERS + self.random.index(LEAVES);
        let hub = self.world.uplink(leaf).0;
        let member = self.random.index(MEMBERS);
        let other = (hub + 1 + self.random.index(MEMBERS - 1)) % MEMBERS;
        let now = self.world.clock.now();
        let until = now + self.random.range(SECOND, LONG);
        // Messages are under way when the fault strikes.
        (0..self.random.index(12)).for_each(|_| self.publish());
        self.world.run_for(self.random.range(0, 30 * MS));
        let world = &mut self.world;
        match fault {
            Fault::Order => {
                world.history.fault(now, "order", || format!("node {leaf} to {other}"));
                world.write_placement(member, leaf, other);
            }
            Fault::CutFromHub => world.separate(hub, leaf, now + LONG, "cut from the hub"),
            Fault::Offline => {
                (0..MEMBERS).for_each(|it| world.separate(it, leaf, until, "offline"))
            }
            Fault::Partition => world.separate(hub, other, until, "partition"),
            Fault::CrashOfLeaf => world.crash(leaf, "crash of a leaf"),
            Fault::CrashOfMember => self.stop(hub, now, "crash of a member"),
            Fault::Outage => self.stop(hub, now + LONG, "outage"),
            Fault::LostDisk | Fault::Recovery => {
                let is_whole = self.whole_since.is_some_and(|since| since + 5 * SECOND < now);
                if is_whole && hub != CLOUD && !world.history.has_lost_disk() {
                    if self.random.permille(500) {
                        // Readings then wait on the disk that is lost.
                        self.world.separate(hub, CLOUD, now + 5 * SECOND, "partition");
                        self.work(4 * SECOND);
                    }
                    self.lose_disk(hub, until + 4 * SECOND, fault == Fault::Recovery);
                }
            }
        }
    }

    fn lose_disk(&mut self, hub: usize, until: Micros, has_copy: bool) {
        if has_copy {
            let copy = self.world.backup_of(hub);
            let lag = self.random.range(0, COPY_LAG_MAX);
            self.work(lag);
            self.world.lose_disk_with_copy(&copy);
            self.copies.insert(hub, copy);
            self.down.insert(hub, until + lag);
        } else {
            self.stop(hub, until, "lost disk");
            self.world.begin_loss(hub, None);
            self.world.nodes[hub].put_back(self.random.bits(), &BTreeMap::new());
        }
        if let Some(rules) = &mut self.world.nodes[hub].rules {
            rules.earlier = std::mem::take(&mut rules.archive).into_values().collect();
        }
    }

    fn stop(&mut self, member: usize, until: Micros, name: &'static str) {
        self.world.crash(member, name);
        self.world.nodes[member].is_retired = true;
        self.down.entry(member).or_insert(until);
    }

    /// A reading, a command, or a message between two sites. Client 0 is in the cloud, and each leaf has one client.
    fn publish(&mut self) {
        let [from, to] = [0; 2].map(|_| self.random.index(LEAVES));
        let [sender, receiver] = [from, to].map(|leaf| self.world.name(MEMBERS + leaf));
        let part = self.random.index(3);
        let (client, topic) = match self.random.index(5) {
            0 | 1 => (0, format!("cmd/{receiver}/{part}")),
            2 if from != to => (1 + from, format!("mail/{receiver}/{sender}/{part}")),
            _ => (1 + from, format!("plant/{sender}/{part}")),
        };
        if self.world.clients[client].is_welcomed() {
            self.world.publish(Published::new(client, &topic, QoS::ExactlyOnce), None);
        }
    }

    fn work(&mut self, span: Micros) {
        for _ in 0..span / STEP {
            if self.random.permille(150) {
                self.publish();
            }
            self.wait(STEP);
        }
    }

    fn wait(&mut self, span: Micros) {
        for _ in 0..span / STEP {
            let now = self.world.clock.now();
            for (member, _) in self.down.extract_if(.., |_, until| *until <= now) {
                if let Some(copy) = self.copies.remove(&member) {
                    self.world.start_from_copy(copy);
                } else {
                    self.world.nodes[member].is_retired = false;
                    self.world.start(member);
                }
            }
            self.world.offer_and_knock();
            if self.random.permille(50) {
                (0..MEMBERS).for_each(|member| self.world.plan_turn(member)); // for the rules
            }
            self.world.run_for(STEP);
            let is_whole = (0..MEMBERS).all(|it| self.world.link(it, (it + 1) % MEMBERS) > 0);
            self.whole_since = is_whole.then(|| self.whole_since.unwrap_or(now));
        }
    }

    fn end(mut self) -> Outcome {
        // A leaf links only while the members take knocks.
        for _ in 0..LONG / SECOND {
            if self.world.unrest_of_leaves().is_some() {
                self.wait(SECOND);
            }
        }
        self.wait(SECOND);
        self.world.nodes.iter_mut().flat_map(|node| &mut node.rules).for_each(Rules::flush);
        (0..MEMBERS).for_each(|member| self.world.plan_turn(member));
        if self.world.settle() {
            self.world.judge(|_, _| ());
        }
        Outcome::of(self.world)
    }
}

impl World {
    fn separate(&mut self, a: usize, b: usize, until: Micros, name: &'static str) {
        self.history.fault(self.clock.now(), name, || format!("nodes {a} and {b} until {until}"));
        self.begin_fault(cut(a, Some(b)), Some(until.saturating_sub(self.clock.now())));
        for (from, to) in [(a, b), (b, a)] {
            let way = self.network.direction(from, to);
            way.blocked_until = way.blocked_until.max(until);
        }
        self.break_link(a, b);
    }
}
