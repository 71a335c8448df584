//! Fault injection. Each seed draws a subset of the kinds, because a mixture of all hides bugs.

use std::collections::{BTreeMap, BTreeSet};

use outpost_mqtt::packet::Version;

use crate::clock::{MS, Micros, SECOND};
use crate::links::IDLE_TIMEOUT;
use crate::node::Node;
use crate::random::Random;
use crate::world::{Happening, Undo, World};

/// Largest wall clock error. Two nodes then differ by less than the minute at which stamps are
/// refused.
pub(crate) const WALL_OFF_MS: u64 = 25_000;
/// Range by which a clock is ahead at boot.
const AHEAD_MS: (u64, u64) = (3 * 60_000, 100 * 3_600_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Crash,
    CrashAtAck,
    BreakLink,
    BlockOneWay,
    Partition,
    ClientCut,
    ClientLeaves,
    ClientStartsClean,
    SlowDisk,
    TightDisk,
    SlowClient,
    ClockJump,
    ClockAhead,
}

impl Kind {
    fn is_of_a_client(self) -> bool {
        matches!(
            self,
            Self::ClientCut | Self::ClientLeaves | Self::ClientStartsClean | Self::SlowClient
        )
    }
}

/// Kind and weight.
const KINDS: [(Kind, u64); 13] = [
    (Kind::Crash, 3),
    (Kind::CrashAtAck, 3),
    (Kind::BreakLink, 3),
    (Kind::BlockOneWay, 2),
    (Kind::Partition, 2),
    (Kind::ClientCut, 5),
    (Kind::ClientLeaves, 2),
    (Kind::ClientStartsClean, 1),
    (Kind::SlowDisk, 2),
    (Kind::TightDisk, 2),
    (Kind::SlowClient, 2),
    (Kind::ClockJump, 2),
    (Kind::ClockAhead, 2),
];

#[derive(Debug)]
pub struct Faults {
    random: Random,
    kinds: Vec<(Kind, u64)>,
    pub(crate) pause: Micros,
    /// When the last one strikes and everything is healed.
    pub ends: Micros,
    /// Nodes that crash as soon as they acknowledge something.
    pub crash_at_ack: BTreeSet<usize>,
    pub slow_disks: BTreeSet<usize>,
    pub tight_disks: BTreeSet<usize>,
    /// By node, with the offset that remains after correction.
    pub clocks_ahead: BTreeMap<usize, i64>,
    /// Nodes whose clock was ahead, until they have told a peer the right time.
    stamps_ahead: BTreeSet<usize>,
}

impl Faults {
    /// Draws which kinds there are, how often they strike and how long.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 3);
        let mut kinds: Vec<_> = KINDS.into_iter().filter(|_| random.permille(600)).collect();
        if kinds.is_empty() {
            kinds.push(KINDS[0]);
        }
        // Stamps are set back as exactly as the clock is set right: they may then lie before those of a clock that jumps.
        if kinds.iter().any(|(kind, _)| *kind == Kind::ClockAhead) {
            kinds.retain(|(kind, _)| *kind != Kind::ClockJump);
        }
        let pause = random.range(80, 1_500) * MS;
        let ends = random.range(4, 16) * SECOND;
        Self {
            random,
            kinds,
            pause,
            ends,
            crash_at_ack: BTreeSet::new(),
            slow_disks: BTreeSet::new(),
            tight_disks: BTreeSet::new(),
            clocks_ahead: BTreeMap::new(),
            stamps_ahead: BTreeSet::new(),
        }
    }

    /// Only clients fail in this run.
    pub fn spare_nodes(&mut self) {
        self.keep_kinds(Kind::is_of_a_client);
    }

    pub fn spare_clocks(&mut self) {
        self.keep_kinds(|kind| !matches!(kind, Kind::ClockJump | Kind::ClockAhead));
    }

    /// Leaves have faults of their own, and their judges need members with right clocks.
    pub fn make_room_for_leaves(&mut self) {
        self.spare_clocks();
        (self.pause, self.ends) = (2 * self.pause, self.ends + 2 * SECOND);
    }

    fn keep_kinds(&mut self, keeps: impl Fn(Kind) -> bool) {
        self.kinds.retain(|(kind, _)| keeps(*kind));
        if self.kinds.is_empty() {
            self.kinds.push((Kind::ClientCut, 1));
        }
    }

    pub fn draw_clocks(&mut self, nodes: &mut [Node]) {
        for node in nodes {
            node.wall_offset_ms = self.wall_offset();
        }
    }

    fn wall_offset(&mut self) -> i64 {
        self.random.range(0, 2 * WALL_OFF_MS) as i64 - WALL_OFF_MS as i64
    }

    fn draw(&mut self) -> Kind {
        let all: u64 = self.kinds.iter().map(|(_, weight)| weight).sum();
        let mut left = self.random.range(0, all);
        for (kind, weight) in &self.kinds {
            if left < *weight {
                return *kind;
            }
            left -= weight;
        }
        self.kinds[0].0
    }
}

impl World {
    pub(crate) fn plan_fault(&mut self) {
        let delay = self.faults.random.range(self.faults.pause / 4, self.faults.pause * 2);
        if self.clock.now() + delay < self.faults.ends {
            self.clock.after(delay, Happening::Fault);
        }
    }

    pub(crate) fn fault(&mut self) {
        let kind = self.faults.draw();
        let node = self.faults.random.index(self.topology.nodes);
        let peer =
            (node + 1 + self.faults.random.index(self.topology.nodes - 1)) % self.topology.nodes;
        let peer = self.neighbour_or(node, peer);
        let client = self.faults.random.index(self.clients.len());
        let lasts = self.faults.random.range(50 * MS, 4 * SECOND);
        let at = self.clock.now();
        if !kind.is_of_a_client() {
            self.history.calm.note_accident(at);
        }
        match kind {
            Kind::Crash => self.crash(node, "crash"),
            Kind::CrashAtAck => drop(self.faults.crash_at_ack.insert(node)),
            Kind::BreakLink if !self.topology.has(node, peer) && self.link(node, peer) == 0 => {
                self.history.fault(at, "extra link", || format!("{node} - {peer}"));
                self.dial(node, peer);
            }
            Kind::BreakLink => {
                self.history.fault(at, "break link", || format!("{node} - {peer}"));
                self.break_link(node, peer);
            }
            Kind::BlockOneWay => self.block(&[(node, peer)], lasts),
            Kind::Partition => {
                let both = |a: usize, b: usize| [(a, b), (b, a)];
                let others = (0..self.topology.nodes).filter(|other| *other != node);
                let ways: Vec<_> = others.flat_map(|other| both(node, other)).collect();
                self.block(&ways, lasts + SECOND);
            }
            Kind::ClientCut => self.cut_client(client),
            Kind::ClientLeaves => {
                let delay = self.faults.random.range(10 * MS, 3 * SECOND);
                self.client_leaves(client, delay);
            }
            Kind::ClientStartsClean => {
                self.history.fault(at, "clean start", || format!("client-{client}"));
                // In 3.1.1 a clean session would also end with this connection. Partitioned nodes
                // cannot detect the clean start.
                self.clients[client].roaming.roams = false;
                self.clients[client].start_clean =
                    self.clients[client].profile.version == Version::V5;
                self.cut_client(client);
            }
            Kind::SlowDisk => {
                self.history.fault(at, "slow disk", || format!("{node} for {lasts} us"));
                self.faults.slow_disks.insert(node);
                self.clock.after(lasts, Happening::Undo(Undo::SlowDisk, node));
            }
            Kind::TightDisk => {
                self.history.fault(at, "tight disk", || format!("{node} for {lasts} us"));
                self.nodes[node].disk.be_tight(true);
                self.faults.tight_disks.insert(node);
                self.clock.after(lasts, Happening::Undo(Undo::TightDisk, node));
            }
            Kind::SlowClient => {
                self.history.fault(at, "slow client", || format!("client-{client} for {lasts} us"));
                self.history.calm.disturb(at, at + lasts);
                let home = self.clients[client].profile.node;
                self.nodes[home].set_slow(client, true);
                self.clock.after(lasts, Happening::Undo(Undo::SlowClient, client));
            }
            Kind::ClockJump => {
                let offset = self.faults.wall_offset();
                self.history.fault(at, "clock jump", || format!("{node} to {offset} ms"));
                self.nodes[node].wall_offset_ms = offset;
            }
            Kind::ClockAhead => self.boot_ahead(node, lasts),
        }
        self.plan_fault();
    }

    /// Most pairs of a large cluster have no link to break, so half of the faults go to the first link towards `peer`.
    fn neighbour_or(&mut self, node: usize, peer: usize) -> usize {
        if self.options.relay && self.faults.random.permille(500) {
            self.path(node, peer)[1]
        } else {
            peer
        }
    }

    pub(crate) fn undo(&mut self, what: Undo, index: usize) {
        match what {
            Undo::SlowDisk => drop(self.faults.slow_disks.remove(&index)),
            Undo::TightDisk => {
                self.faults.tight_disks.remove(&index);
                self.nodes[index].disk.be_tight(false);
            }
            Undo::ClockAhead => self.set_clock_right(index),
            Undo::SlowClient => {
                self.nodes.iter_mut().for_each(|node| node.set_slow(index, false));
                (0..self.nodes.len()).for_each(|node| self.plan_turn(node));
            }
        }
    }

    /// The clock is hours ahead at boot, and is corrected while the node runs or is down again.
    fn boot_ahead(&mut self, node: usize, lasts: Micros) {
        let ahead_ms = self.faults.random.range(AHEAD_MS.0, AHEAD_MS.1);
        let is_right = |peer: usize| peer != node && !self.faults.stamps_ahead.contains(&peer);
        if !self.faults.clocks_ahead.is_empty() || !(0..self.topology.nodes).any(is_right) {
            return; // a node needs a peer whose clock and stamps are right
        }
        self.faults.stamps_ahead.insert(node);
        self.crash(node, "clock ahead at boot");
        let right_ms = self.nodes[node].wall_offset_ms;
        self.faults.clocks_ahead.insert(node, right_ms);
        self.nodes[node].wall_offset_ms = right_ms + ahead_ms as i64;
        self.clock.after(2 * lasts, Happening::Undo(Undo::ClockAhead, node));
    }

    /// A node has begun a link with this time, or with 0 for none.
    pub(crate) fn note_clock(&mut self, node: usize, ms: u64) {
        let is_right = (1..self.clock.seen_with(0).wall_ms + AHEAD_MS.0 / 2).contains(&ms);
        if is_right && !self.faults.clocks_ahead.contains_key(&node) {
            self.faults.stamps_ahead.remove(&node);
        }
    }

    fn set_clock_right(&mut self, node: usize) {
        if let Some(right_ms) = self.faults.clocks_ahead.remove(&node) {
            self.set_clock(node, right_ms);
        }
    }

    pub(crate) fn set_clock(&mut self, node: usize, right_ms: i64) {
        let at = self.clock.now();
        self.history.step(at, &[31, node as u64], || format!("clock of node {node} is set right"));
        self.nodes[node].wall_offset_ms = right_ms;
        let now = self.now_at(node);
        self.nodes[node].clock_set(now);
        self.plan_turn(node);
    }

    /// Ends all faults except small wall clock errors.
    pub(crate) fn heal(&mut self) {
        let at = self.clock.now();
        self.history.step(at, &[30], || "---- everything is healed".to_owned());
        self.faults.crash_at_ack.clear();
        self.faults.slow_disks.clear();
        self.faults.tight_disks.clear();
        self.heal_leaves();
        for node in 0..self.nodes.len() {
            self.nodes[node].disk.be_tight(false);
            self.set_clock_right(node);
            for other in self.topology.peers_of(node) {
                self.network.direction(node, other).blocked_until = at;
            }
            self.start(node);
        }
        for client in 0..self.clients.len() {
            self.undo(Undo::SlowClient, client);
            if !self.clients[client].is_connected() {
                self.plan_connect(client, 10 * MS);
            }
        }
    }

    fn block(&mut self, ways: &[(usize, usize)], lasts: Micros) {
        let at = self.clock.now();
        self.history.fault(at, "block", || format!("{ways:?} for {lasts} us"));
        self.history.calm.disturb(at, at + lasts); // healing does not speed up the frames that wait
        for (from, to) in ways {
            self.network.direction(*from, *to).blocked_until = at + lasts;
            let (a, b) = (*from.min(to), *from.max(to));
            if let (Some(number), true) = (self.pairs.get(&(a, b)).copied(), lasts > IDLE_TIMEOUT) {
                self.clock.after(IDLE_TIMEOUT, Happening::Silent(a, b, number));
            }
        }
    }

    pub(crate) fn crash(&mut self, node: usize, name: &'static str) {
        if !self.nodes[node].is_up() {
            return;
        }
        let at = self.clock.now();
        let torn = self.faults.random.permille(500).then(|| self.faults.random.bits());
        self.history.fault(at, name, || format!("node {node}, torn {}", torn.is_some()));
        if self.nodes[node].disk.waiting() > 0 {
            self.history.unsynced_crashes.push((node, at));
        }
        self.nodes[node].crash(torn);
        self.handle_process_end(node, true);
    }

    /// The process ends in order: its disk is synced, and its last bytes reach the clients.
    pub(crate) fn exit(&mut self, node: usize) {
        self.history.step(self.clock.now(), &[32, node as u64], || format!("node {node} exits"));
        let disk = &self.nodes[node].disk;
        disk.sync_to(disk.last());
        self.nodes[node].crash(None);
        self.handle_process_end(node, false);
    }

    pub(crate) fn handle_process_end(&mut self, node: usize, is_crash: bool) {
        let at = self.clock.now();
        if self.is_member(node) {
            self.history.calm.disturb(at, at);
            self.history.stable_since = at; // a waiting client may get its CONNACK before the next tick
        }
        self.note_process_ended(node);
        self.interest_pending.retain(|key| key.0 != node);
        for lost in self.wills_unsynced.extract_if(.., |will| will.node == node) {
            self.wills_off.remove(&lost.will);
        }
        for other in self.topology.peers_of(node) {
            self.break_link(node, other);
            self.network.direction(node, other).sender = crate::network::End::Down;
        }
        let bytes_are_lost = is_crash && self.faults.random.permille(500);
        for client in 0..self.clients.len() {
            let link = (client, self.clients[client].link_number);
            let is_here = self.wires.get(&link).is_some_and(|wire| wire.node == node);
            if is_here && self.clients[client].is_connected() {
                let after_bytes = self.wires.get(&link).map_or(at, |wire| wire.to_client);
                let delay = self.faults.random.range(0, 500 * MS);
                let due = if bytes_are_lost { at } else { after_bytes } + delay;
                if let Some(wire) = self.wires.get_mut(&link) {
                    (wire.cut_to_node, wire.cut_to_client) = (true, bytes_are_lost);
                }
                self.clock.at(due, Happening::LostAtClient(link));
            }
        }
        let delay = self.faults.random.range(10 * MS, 2 * SECOND);
        self.clock.after(delay, Happening::Start(node));
    }

    /// Breaks a client's connection; the node notices now, later, or never.
    pub(crate) fn cut_client(&mut self, client: usize) {
        if !self.clients[client].is_connected() {
            return;
        }
        let (at, link) = (self.clock.now(), (client, self.clients[client].link_number));
        let (loses_in, loses_out) =
            (self.faults.random.permille(500), self.faults.random.permille(700));
        let delay = self.faults.random.range(0, 2 * SECOND);
        self.history.fault(at, "client cut", || format!("client-{client}, heard after {delay} us"));
        let mut due = at + delay;
        if let Some(wire) = self.wires.get_mut(&link) {
            (wire.cut_to_node, wire.cut_to_client) = (loses_in, loses_out);
            due = due.max(wire.to_node);
        }
        self.clock.at(due, Happening::LostAtNode(link, !loses_in));
        self.lost_at_client(link);
    }

    pub(crate) fn client_leaves(&mut self, client: usize, delay: Micros) {
        if !self.clients[client].is_welcomed() {
            return;
        }
        let (at, link) = (self.clock.now(), (client, self.clients[client].link_number));
        self.history.fault(at, "client leaves", || format!("client-{client}"));
        self.note_ended(link, true);
        let will = self.clients[client].will();
        let bytes = self.clients[client].disconnect_bytes();
        self.send_to_node(link, bytes, will);
        let due = self.wires.get(&link).map_or(at, |wire| wire.to_node);
        self.clock.at(due, Happening::LostAtNode(link, true));
        self.plan_connect(client, delay);
    }
}
