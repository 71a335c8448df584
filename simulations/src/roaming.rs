//! Clients that reconnect at other nodes, and their guarantees (decision 0011).
//!
//! Nothing acknowledged is lost, and in the end one node has the session. While a session moves (a
//! [`Span`] of `moves`), messages may be reordered. While a client is at two nodes (`ambiguous_spans`), QoS 2
//! may arrive twice.

use std::collections::BTreeSet;

use outpost_actors::record::{MigrationRecord, StateRecord, decode};
use outpost_store::{Space, Store as _};

use crate::client::{Client, Operation};
use crate::clock::{MS, Micros, SECOND};
use crate::history::History;
use crate::network::End;
use crate::random::Random;
use crate::tally::{Kind, Promise};
use crate::world::{Happening, Stage, World};

/// After this long without faults, a session arrives before its client's CONNACK.
const STABLE_AFTER: Micros = 3 * SECOND;

/// Inclusive; without `to`, until now.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    pub from: Micros,
    pub to: Option<Micros>,
    /// The client moved on before it was over.
    pub moved_again: bool,
}

impl Span {
    pub fn touches(&self, from: Micros, to: Micros) -> bool {
        self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

/// A client's history across nodes.
#[derive(Debug, Default)]
pub struct Roaming {
    pub roams: bool,
    /// While more than one node had something of its session.
    pub moves: Vec<Span>,
    /// While it may have been at two nodes at once.
    pub ambiguous_spans: Vec<Span>,
    /// The nodes at which it has asked for its session since its last move ended, and the node before them.
    visited: BTreeSet<usize>,
    /// Like these, each up to its last connect or crash. One node at a time has the messages that are sent afterwards.
    repeating_spans: Vec<Span>,
    /// Its node's disk was restored, so its session may be gone.
    pub(crate) is_lost: bool,
    /// CONNACKs without a session although the client had one.
    pub sessions_restarted: u64,
    /// Where its last CONNECT went, when, and whether that was answered.
    asked: Option<(usize, Micros, bool)>,
}

impl Roaming {
    pub fn connecting(&mut self, node: usize, at: Micros) {
        if let Some((.., answered)) = self.asked.filter(|(before, ..)| *before != node) {
            if let Some(span) = self.moves.last_mut().filter(|span| span.to.is_none()) {
                span.moved_again = true;
                self.begin_ambiguous_span(at); // what it had before it went on is not remembered where it is now
            } else {
                self.moves.push(Span { from: at, to: None, moved_again: false });
            }
            if !answered {
                self.begin_ambiguous_span(at);
            }
        }
        self.asked = Some((node, at, false));
        self.visited.insert(node);
    }

    pub fn has_answer(&self) -> bool {
        self.asked.is_none_or(|(.., answered)| answered)
    }

    /// A drain moves the session without its client, to any of so many nodes.
    pub fn begin_move(&mut self, nodes: usize, at: Micros) {
        self.visited.extend(0..nodes);
        if !is_open(&self.moves) {
            self.moves.push(Span { from: at, to: None, moved_again: false });
        }
    }

    /// Its node's disk has lost everything since `from`. `to`: a backup of the disk was put back then.
    pub fn lose(&mut self, from: Micros, to: Option<Micros>) {
        self.ambiguous_spans.push(Span { from, to: None, moved_again: false });
        // The backup brings back what waited at its time, and peers repeat what was on its way at the end.
        let spans = to.map_or(vec![(from, None)], |to| vec![(from, Some(from)), (to, Some(to))]);
        self.repeating_spans.extend(spans.into_iter().map(|(from, to)| Span {
            from,
            to,
            moved_again: false,
        }));
        self.is_lost = true;
    }

    /// Whether two nodes may each have given it a message that was on its way in this period.
    pub fn may_repeat(&self, from: Micros, to: Micros) -> bool {
        self.repeating_spans.iter().any(|span| span.touches(from, to))
    }

    fn answered(&mut self, at: Micros) {
        // A client that only returns to its restored node has been at no other.
        if self.is_ambiguous() && (self.roams || !self.is_lost) {
            self.begin_ambiguous_span(at);
        }
        if let Some((.., answered)) = &mut self.asked {
            *answered = true;
        }
    }

    fn begin_ambiguous_span(&mut self, at: Micros) {
        if !self.is_ambiguous() {
            self.ambiguous_spans.push(Span { from: at, to: None, moved_again: false });
            self.repeating_spans.push(Span { from: at, to: Some(at), moved_again: false });
        } else if let Some(Span { to: Some(to), .. }) = self.repeating_spans.last_mut() {
            *to = at;
        }
    }

    /// The kind of a promise to this client.
    pub fn kind(&self, promise: Promise) -> Kind {
        Kind { promise, has_moved: !self.moves.is_empty() }
    }

    /// Whether it may be at two nodes at once.
    pub fn is_ambiguous(&self) -> bool {
        is_open(&self.ambiguous_spans)
    }

    /// Whether the session may be missing because a fault delays its move.
    fn may_find_none(&self, history: &History) -> bool {
        let asked_at = self.asked.map_or(0, |(_, at, _)| at);
        self.is_lost || is_open(&self.moves) && asked_at < history.stable_since + STABLE_AFTER
    }
}

fn is_open(spans: &[Span]) -> bool {
    spans.last().is_some_and(|span| span.to.is_none())
}

fn close(spans: &mut [Span], at: Micros) {
    if let Some(span) = spans.last_mut() {
        span.to.get_or_insert(at);
    }
}

impl Client {
    /// Compares the CONNACK's session flag with the client's state.
    pub(crate) fn welcomed(
        &mut self,
        (is_there, is_expected): (bool, bool),
        at: Micros,
        history: &mut History,
    ) {
        self.roaming.answered(at);
        if is_there || !is_expected {
            return;
        }
        if self.roaming.may_find_none(history) {
            self.restart_session(at, history);
        } else {
            let text = format!("client-{}: its session is lost", self.profile.index);
            history.violation(at, text);
        }
    }

    /// Starts a new session (MQTT-3.2.2-5): publishes in flight become uncertain, and the client
    /// subscribes again. The old session is merged later.
    fn restart_session(&mut self, at: Micros, history: &mut History) {
        self.roaming.begin_ambiguous_span(at);
        self.roaming.sessions_restarted += 1;
        self.received.clear();
        for outgoing in std::mem::take(&mut self.outgoing) {
            match outgoing.operation {
                Operation::Publish { number, .. } => {
                    let publish = &mut history.publishes[number];
                    publish.uncertain |= publish.acked.is_none();
                }
                Operation::Subscribe(_) | Operation::Unsubscribe(_) => {}
            }
        }
        for (index, subscription) in history.subscriptions.iter_mut().enumerate() {
            let is_mine = subscription.client == self.profile.index && subscription.asked <= at;
            if is_mine && subscription.ended.is_none() {
                self.enqueue_first(Operation::Subscribe(index));
            }
        }
    }
}

#[derive(Debug)]
pub struct Roams {
    random: Random,
    /// Permille of durable clients.
    roamers: u64,
    pause: Micros,
    /// Permille of moves that do not wait for the previous node's answer.
    early_move_permille: u64,
}

impl Roams {
    pub fn new(seed: u64, roam: bool) -> Self {
        let mut random = Random::new(seed, 5);
        let roamers = if roam { random.range(200, 1_000) } else { 0 };
        let pause = random.range(50, 2_000) * MS;
        let early_move_permille = if random.permille(300) { 300 } else { 0 };
        Self { random, roamers, pause, early_move_permille }
    }
}

impl World {
    pub(crate) fn prepare_roaming(&mut self) {
        if self.roams.roamers == 0 {
            return;
        }
        for client in self.clients.iter_mut().filter(|client| client.profile.durable) {
            client.roaming.roams = self.roams.random.permille(self.roams.roamers);
        }
        self.clock.after(self.roams.pause, Happening::Roam);
    }

    pub(crate) fn roam(&mut self) {
        if self.stage > Stage::Break {
            return;
        }
        let client = self.roams.random.index(self.clients.len());
        let patient = !self.roams.random.permille(self.roams.early_move_permille);
        let waits = patient && !self.clients[client].has_answer();
        if self.clients[client].roaming.roams && !waits {
            self.turn_up_elsewhere(client);
        }
        let delay = self.roams.random.range(self.roams.pause / 8, self.roams.pause * 2);
        self.clock.after(delay, Happening::Roam);
    }

    pub(crate) fn turn_up_elsewhere(&mut self, client: usize) {
        let (at, this) = (self.clock.now(), &mut self.clients[client]);
        let from = this.profile.node;
        let to =
            (from + 1 + self.roams.random.index(self.topology.nodes - 1)) % self.topology.nodes;
        this.profile.node = to;
        self.history.fault(at, "roam", || format!("client-{client} from node {from} to {to}"));
        if !self.clients[client].is_connected() {
            return; // its next CONNECT goes there
        }
        let delay = self.roams.random.range(MS, 200 * MS);
        if self.clients[client].is_welcomed() && self.roams.random.permille(300) {
            self.client_leaves(client, delay);
        } else if self.roams.random.permille(500) {
            self.plan_connect(client, delay);
            self.cut_client(client);
        } else {
            // The node never notices.
            let link = (client, self.clients[client].link_number);
            if let Some(wire) = self.wires.get_mut(&link) {
                (wire.cut_to_node, wire.cut_to_client) = (true, true);
            }
            self.plan_connect(client, delay);
            self.lost_at_client(link);
        }
    }

    /// A client's connection broke: it may look for another node.
    pub(crate) fn look_elsewhere(&mut self, client: usize) {
        let is_due = self.clients[client].roaming.roams && self.stage == Stage::Break;
        if is_due && self.clients[client].has_answer() && self.roams.random.permille(300) {
            let node = self.roams.random.index(self.topology.nodes);
            self.clients[client].profile.node = node;
        }
    }

    /// Called when each client is at one node with an intact disk.
    pub(crate) fn close_ambiguous_spans(&mut self) {
        let at = self.clock.now();
        for client in &mut self.clients {
            let Roaming { ambiguous_spans, repeating_spans, .. } = &mut client.roaming;
            for span in ambiguous_spans.iter_mut().chain(repeating_spans) {
                span.to.get_or_insert(at);
            }
            client.roaming.is_lost = false;
        }
    }

    /// Without faults, every roaming client moves once more while all publish.
    pub(crate) fn roam_without_faults(&mut self) {
        self.close_ambiguous_spans();
        for client in 0..self.workload.workers {
            self.enqueue_roaming_bursts(client);
        }
        for client in 0..self.clients.len() {
            if self.clients[client].roaming.roams {
                self.turn_up_elsewhere(client);
            }
        }
    }

    pub(crate) fn has_roamers(&self) -> bool {
        self.clients.iter().any(|client| client.roaming.roams)
    }

    pub(crate) fn record_stability(&mut self) {
        let at = self.clock.now();
        let is_broken = self.faults.slow_disks.iter().any(|node| self.is_member(*node))
            || self.network.is_blocked(at)
            || !self.is_connected()
            || !self.faults.tight_disks.is_empty()
            || self.members().iter().any(|node| !node.is_up());
        // A node whose clock is far ahead gets no directory.
        if is_broken || !self.faults.clocks_ahead.is_empty() {
            self.history.stable_since = at;
            self.history.calm.disturb(at, at);
        }
    }

    /// Records clients admitted by a node that cannot reach their session, and completed moves.
    pub(crate) fn note_moves(&mut self) {
        let at = self.clock.now();
        for client in 0..self.clients.len() {
            let roaming = &self.clients[client].roaming;
            if is_open(&roaming.moves) && !roaming.has_answer() {
                self.note_sides(client);
            }
        }
        if self.members().iter().any(|node| !node.is_up()) {
            // A killed process loses its record of deliveries made before the session arrived.
            for client in &mut self.clients {
                let is_down = |node: &usize| !self.nodes[*node].is_up();
                if is_open(&client.roaming.moves) && client.roaming.visited.iter().any(is_down) {
                    client.roaming.begin_ambiguous_span(at);
                }
            }
            return;
        }
        for client in 0..self.clients.len() {
            let this = &self.clients[client];
            let is_on_its_way = is_open(&this.roaming.moves);
            let is_due = is_on_its_way || this.roaming.is_ambiguous();
            if is_due && this.is_welcomed() && self.is_home(client) && self.is_all(client) {
                let roaming = &mut self.clients[client].roaming;
                close(&mut roaming.moves, at);
                roaming.visited = roaming.asked.iter().map(|(node, ..)| *node).collect();
                if !roaming.is_lost {
                    close(&mut roaming.ambiguous_spans, at);
                }
            }
        }
    }

    /// A connecting or connected client may be on both sides of a partition.
    pub(crate) fn note_sides(&mut self, client: usize) {
        let (at, home) = (self.clock.now(), self.clients[client].profile.node);
        let name = self.clients[client].name();
        let is_partitioned = (0..self.topology.nodes).filter(|node| *node != home).any(|other| {
            let node = &self.nodes[other];
            let was_there = self.clients[client].roaming.visited.contains(&other);
            (was_there && !node.is_up())
                || (node.has_session(&name) && !self.is_linked(home, other))
        });
        if is_partitioned {
            self.clients[client].roaming.begin_ambiguous_span(at);
        }
    }

    pub(crate) fn is_linked(&mut self, a: usize, b: usize) -> bool {
        let at = self.clock.now();
        self.path(a, b).windows(2).flat_map(|hop| [(hop[0], hop[1]), (hop[1], hop[0])]).all(
            |(from, to)| {
                let way = self.network.direction(from, to);
                way.sender != End::Down && way.blocked_until <= at
            },
        )
    }

    /// Whether the node a client is at is the only one that has its session.
    fn is_home(&self, client: usize) -> bool {
        let (home, name) = (self.clients[client].profile.node, self.clients[client].name());
        self.members().iter().all(|node| node.has_session(&name) == (node.index == home))
    }

    /// Whether the whole session has reached the client's node.
    fn is_all(&self, client: usize) -> bool {
        let home = &self.nodes[self.clients[client].profile.node];
        let key = format!("state/arrival/{}/{}", home.id.0, self.clients[client].name());
        let row = home.disk.get(Space::Meta, key.as_bytes());
        let row = row.expect("reads of a memory store do not fail");
        let record = row.and_then(|row| decode::<StateRecord>("state", &row).ok());
        let value = record.and_then(|record| record.value);
        let migration = value.and_then(|row| decode::<MigrationRecord>("migration", &row).ok());
        migration.is_none_or(|migration| migration.received_from.is_empty())
    }

    /// Sessions that are not where their clients are, or not there alone, or not all there.
    pub(crate) fn on_their_way(&self) -> Vec<String> {
        let clients = self.kept_clients();
        let indexes = clients.map(|client| client.profile.index);
        let moving = indexes.filter(|index| !self.is_home(*index) || !self.is_all(*index));
        moving
            .map(|index| {
                let name = self.clients[index].name();
                let at = self.members().iter().filter(|node| node.has_session(&name));
                let at: Vec<usize> = at.map(|node| node.index).collect();
                let home = self.clients[index].profile.node;
                format!("{name} is at node {home}, of its session nodes {at:?} have something")
            })
            .collect()
    }

    /// The clients whose sessions the members keep.
    fn kept_clients(&self) -> impl Iterator<Item = &Client> {
        self.clients
            .iter()
            .filter(|it| it.profile.durable && !it.is_off && self.is_member(it.profile.node))
    }

    pub(crate) fn are_all_home(&self) -> bool {
        self.kept_clients().all(|client| self.is_home(client.profile.index))
            && self.members().iter().all(|n| n.stats().is_some_and(|s| s.sessions_moving == 0))
    }
}
