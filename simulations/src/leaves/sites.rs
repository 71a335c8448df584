//! Members and leaves under one clock: their turns, disks, timers and devices. A script drives them with [`Sites::run_for`].

use std::collections::BTreeMap;

use bytes::Bytes;
use outpost_model::{NodeId, Now, QoS};
use outpost_mqtt::packet::Version;
use outpost_store::Lsn;

use super::links::{Pair, Wire};
use super::meter;
use super::site::Site;
use super::thief::Thief;
use super::watch::Watch;
use crate::Mutant;
use crate::client::{Client, Operation, payload_of};
use crate::clock::{Clock, MS, Micros, SECOND};
use crate::history::{History, Published, Subscribed};
use crate::node::{Link, Wanted};
use crate::profile::{Profile, Role};
use crate::random::Random;

/// Between a device and its node. It is constant, so bytes keep their order.
const LOCAL_DELAY: Micros = 200;
/// How long rest must last before it counts. Some timers of the shard wait for a second.
const REST_LASTS: Micros = 1_500 * MS;
const REST_WITHIN: Micros = 300 * SECOND;

#[derive(Debug)]
pub enum Happening {
    /// A node's timers, with the time for which they were planned.
    Tick(usize, Micros),
    /// A node ends its turn, in this life of its process.
    Turn(usize, u64),
    Synced(usize, u64, Lsn),
    Start(usize),
    Dial(Pair),
    /// A node notices the end of a link: node, peer, number of the link.
    EndDown(usize, usize, u64),
    /// An encoded frame arrives: from, to, number of the link.
    Frame(usize, usize, u64, Bytes),
    Connect(usize),
    ToNode(Link, Vec<u8>),
}

#[expect(clippy::struct_field_names, reason = "the other fields exist for the sites")]
pub struct Sites {
    pub mutant: Option<Mutant>,
    pub clock: Clock<Happening>,
    /// The members come first.
    pub sites: Vec<Site>,
    pub members: usize,
    pub indexes: BTreeMap<NodeId, usize>,
    pub wires: BTreeMap<Pair, Wire>,
    pub clients: Vec<Client>,
    pub history: History,
    pub random: Random,
    pub watch: Option<Watch>,
    pub thief: Option<Thief>,
    /// Each node's CPU time is added up.
    pub is_timed: bool,
    /// When a frame was last sent or a disk last synced.
    pub last_work: Micros,
}

impl Sites {
    /// Stopped nodes. Members have links to each other, and each leaf has a link to its hub.
    pub fn new(seed: u64, sites: Vec<Site>, history: History) -> Self {
        let members = sites.iter().filter(|site| site.hub.is_none()).count();
        let of_members = (0..members).flat_map(|a| (a + 1..members).map(move |b| (a, b)));
        let of_leaves = sites.iter().filter_map(|site| Some((site.hub?, site.node.index)));
        Self {
            mutant: None,
            clock: Clock::default(),
            members,
            indexes: sites.iter().map(|site| (site.node.id, site.node.index)).collect(),
            wires: of_members.chain(of_leaves).map(|pair| (pair, Wire::default())).collect(),
            sites,
            clients: Vec::new(),
            history,
            random: Random::new(seed, 1),
            watch: None,
            thief: None,
            is_timed: false,
            last_work: 0,
        }
    }

    pub fn leaves(&self) -> std::ops::Range<usize> {
        self.members..self.sites.len()
    }

    pub fn name(&self, node: usize) -> &str {
        &self.sites[node].node.name
    }

    pub fn now_at(&self, node: usize) -> Now {
        self.clock.seen_with(self.sites[node].node.wall_offset_ms)
    }

    pub fn violation(&mut self, text: String) {
        self.history.violation(self.clock.now(), text);
    }

    pub fn run_for(&mut self, span: Micros) {
        let until = self.clock.now() + span;
        while let Some(happening) = self.clock.next(until) {
            self.happen(happening);
        }
    }

    /// Runs until all links that are not cut are up, and nothing moves. Returns whether that came about.
    pub fn settle(&mut self) -> bool {
        let began = self.clock.now();
        self.last_work = began;
        while self.clock.now() < self.last_work + REST_LASTS || self.unrest().is_some() {
            if self.clock.now() > began + REST_WITHIN {
                let why = self.unrest().unwrap_or_else(|| "frames or syncs do not end".to_owned());
                self.violation(format!("NO REST after {} s: {why}", REST_WITHIN / SECOND));
                return false;
            }
            self.run_for(250 * MS);
        }
        true
    }

    fn unrest(&self) -> Option<String> {
        // After a start, a node holds the PUBREL of an expired message until its time is certain.
        let is_busy = |client: &&Client| !client.is_welcomed() || !client.has_sent_all();
        if let Some(client) = self.clients.iter().find(is_busy) {
            return Some(format!("client-{}: {}", client.profile.index, client.waits_for()));
        }
        if let Some((pair, _)) = self.wires.iter().find(|(_, wire)| !wire.is_settled()) {
            return Some(format!("the link {pair:?}"));
        }
        let mut honest = self.sites.iter().filter(|site| !self.is_stolen(site.node.index));
        honest.find_map(|Site { node, .. }| {
            let Some(shard) = node.shard() else { return Some(format!("{} is down", node.name)) };
            let is_linked =
                |id| self.indexes.get(&id).is_some_and(|peer| self.is_linked(node.index, *peer));
            let of_members = shard.backlogs().into_iter().map(|it| (it.peer, it.messages));
            let mut backlogs =
                of_members.chain(shard.leaves().into_iter().map(|it| (it.id, it.messages)));
            let (peer, messages) =
                backlogs.find(|(peer, messages)| *messages > 0 && is_linked(*peer))?;
            Some(format!("{} owes {messages} messages to node {}", node.name, self.indexes[&peer]))
        })
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Tick(node, due) => self.tick(node, due),
            Happening::Turn(node, boot) => self.end_turn(node, boot),
            Happening::Synced(node, boot, upto) => self.synced(node, boot, upto),
            Happening::Start(node) => self.start(node),
            Happening::Dial(pair) => self.dial(pair),
            Happening::EndDown(node, peer, number) => self.end_down(node, peer, number),
            Happening::Frame(from, to, number, bytes) => self.arrive(from, to, number, &bytes),
            Happening::Connect(client) => self.connect(client),
            Happening::ToNode(link, bytes) => {
                let node = self.clients[link.0].profile.node;
                self.at(node, |site, now| site.node.receive(link, &bytes, now));
            }
        }
    }

    // ---- nodes ----

    /// Lets a running node do something, and plans the end of its turn. `None`: the node is down.
    pub fn at<T>(&mut self, node: usize, work: impl FnOnce(&mut Site, Now) -> T) -> Option<T> {
        let result = self.call(node, work)?;
        let this = &mut self.sites[node].node;
        if !std::mem::replace(&mut this.turn_planned, true) {
            self.clock.after(self.random.range(0, 400), Happening::Turn(node, this.boot));
        }
        Some(result)
    }

    /// The stolen leaf gets answers to frames that its own cores never sent. A panic there is only a crash.
    fn call<T>(&mut self, node: usize, work: impl FnOnce(&mut Site, Now) -> T) -> Option<T> {
        let (now, is_stolen) = (self.now_at(node), self.is_stolen(node));
        let site = Some(&mut self.sites[node]).filter(|site| site.node.is_up())?;
        if is_stolen {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(site, now)));
            return result.map_err(|_| self.crash(node, "the stolen leaf fails")).ok();
        }
        let began_ns = self.is_timed.then(meter::cpu_ns);
        let result = work(site, now);
        site.cpu_ns += began_ns.map_or(0, |began_ns| meter::cpu_ns() - began_ns);
        Some(result)
    }

    pub fn start(&mut self, node: usize) {
        if self.sites[node].node.is_up() {
            return;
        }
        let (now, random) = (self.now_at(node), self.random.bits());
        self.history.step(self.clock.now(), &[3, node as u64], || format!("node {node} starts"));
        self.sites[node].start(random, now);
        self.at(node, |_, _| ());
        self.pairs_of(node).into_iter().for_each(|pair| self.plan_dial(pair));
    }

    /// The power is cut, and comes back within two seconds.
    pub fn crash(&mut self, node: usize, name: &'static str) {
        if !self.sites[node].node.is_up() {
            return;
        }
        let torn = self.random.permille(500).then(|| self.random.bits());
        self.history.fault(self.clock.now(), name, || format!("node {node}"));
        self.sites[node].crash(torn);
        self.handle_process_end(node);
    }

    /// Kills a node, and returns the bytes that its process had allocated. The rows of its disk do not count.
    pub fn weigh(&mut self, node: usize) -> u64 {
        let bytes = meter::freed_by(|| self.sites[node].crash(None));
        self.handle_process_end(node);
        bytes
    }

    fn handle_process_end(&mut self, node: usize) {
        for pair in self.pairs_of(node) {
            self.break_link(pair);
            self.wire(pair).forget_end(pair.0 != node);
        }
        for client in 0..self.clients.len() {
            if self.clients[client].profile.node == node {
                self.disconnect(client, 0);
            }
        }
        self.clock.after(self.random.range(10 * MS, 2 * SECOND), Happening::Start(node));
    }

    fn tick(&mut self, node: usize, due: Micros) {
        if self.sites[node].tick_at == Some(due) {
            self.sites[node].tick_at = None;
            self.at(node, |site, now| site.node.tick(now));
        }
    }

    fn end_turn(&mut self, node: usize, boot: u64) {
        if self.sites[node].node.boot != boot {
            return;
        }
        let Some(turn) = self.call(node, Site::end_turn) else { return };
        self.note_shares(node);
        turn.frames
            .into_iter()
            .for_each(|(peer, frame, bytes)| self.send(node, peer, &frame, bytes));
        turn.wanted.into_iter().for_each(|wanted| self.carry_out(node, wanted));
        self.plan_sync(node);
        let due =
            turn.next_tick_ms.map(|due_ms| (due_ms.saturating_mul(MS)).max(self.clock.now() + MS));
        let planned = &mut self.sites[node].tick_at;
        if let Some(due) = due.filter(|due| planned.is_none_or(|planned| *due < planned)) {
            *planned = Some(due);
            self.clock.at(due, Happening::Tick(node, due));
        }
    }

    fn carry_out(&mut self, node: usize, wanted: Wanted) {
        match wanted {
            Wanted::Bytes(link, bytes) => self.arrive_at_client(link, &bytes),
            Wanted::Close((client, number)) if self.is_current((client, number)) => {
                self.violation(format!("DISCONNECTED client-{client} at node {node}"));
                self.disconnect(client, 0);
            }
            Wanted::CloseLink(peer, why) => self.accuse(node, self.indexes[&peer], &why),
            Wanted::Relink(peer) => self.relink(node, peer.map(|id| self.indexes[&id])),
            Wanted::Log(text) => {
                if node < self.members && text.contains("FeedRestarted") {
                    self.violation(format!("RENEWED the feed of shadows at node {node}"));
                }
                self.history.step(self.clock.now(), &[4], || format!("node {node} says: {text}"));
            }
            Wanted::Close(_) | Wanted::Documents(..) => {}
            Wanted::Violation(_) => unreachable!("runs with leaves have no I/O threads"),
            Wanted::Frame(..) => unreachable!("a turn has its frames apart"),
        }
    }

    fn plan_sync(&mut self, node: usize) {
        let Site { node: this, slow_until, .. } = &mut self.sites[node];
        if this.syncing || this.disk.waiting() == 0 {
            return;
        }
        this.syncing = true;
        let is_slow = self.clock.now() < *slow_until;
        let delay = if is_slow {
            self.random.range(20 * MS, 600 * MS)
        } else {
            self.random.range(300, 6 * MS)
        };
        self.clock.after(delay, Happening::Synced(node, this.boot, this.disk.last()));
    }

    fn synced(&mut self, node: usize, boot: u64, upto: Lsn) {
        if self.sites[node].node.boot != boot || !self.sites[node].node.is_up() {
            return;
        }
        self.last_work = self.clock.now();
        self.history
            .step(self.last_work, &[5, node as u64], || format!("node {node} synced {}", upto.0));
        self.sites[node].node.syncing = false;
        self.sites[node].node.disk.sync_to(upto);
        self.at(node, |site, now| site.node.synced(upto, now));
    }

    // ---- devices ----

    /// Adds a client with a kept session, which subscribes with QoS 2.
    pub fn add_client(&mut self, node: usize, filters: &[String]) -> usize {
        let index = self.clients.len();
        self.clients.push(Client::new(Profile {
            index,
            node,
            version: Version::V5,
            durable: true,
            keep_alive_s: 0,
            has_will: false,
            group: None,
            role: Role::Worker,
        }));
        for filter in filters {
            self.clients[index].enqueue(Operation::Subscribe(self.history.subscriptions.len()));
            self.history.subscriptions.push(Subscribed {
                client: index,
                filter: filter.clone(),
                qos: QoS::ExactlyOnce,
                durable: true,
                asked: Micros::MAX,
                granted: None,
                ended: None,
                end_confirmed: None,
                homes: BTreeMap::new(),
                stored_since: BTreeMap::new(),
            });
        }
        self.clock.after(MS, Happening::Connect(index));
        index
    }

    /// Returns the number of the message. Without a `payload`, the payload is that number.
    pub fn publish(&mut self, message: Published, payload: Option<Bytes>) -> usize {
        let (number, client) = (self.history.publishes.len(), message.client);
        self.history.step(self.clock.now(), &[7, client as u64], || {
            format!("client-{client} publishes m{number} on {} {payload:?}", message.topic)
        });
        self.history.publishes.push(message);
        let payload = payload.unwrap_or_else(|| payload_of(number));
        self.clients[client].enqueue(Operation::Publish { number, payload });
        self.let_send(client, Vec::new());
        number
    }

    /// Breaks the connection of a client, which stays away for at least this long.
    pub fn disconnect(&mut self, client: usize, away: Micros) {
        if !self.clients[client].is_connected() {
            return;
        }
        let link = (client, self.clients[client].link_number);
        self.clients[client].disconnected();
        self.at(self.clients[client].profile.node, |site, now| site.node.lost(link, false, now));
        self.clock.after(away + 10 * MS, Happening::Connect(client));
    }

    fn connect(&mut self, client: usize) {
        let (node, link) =
            (self.clients[client].profile.node, (client, self.clients[client].link_number + 1));
        if self.at(node, |site, now| site.node.accept(link, now)).is_none() {
            return self.clock.after(200 * MS, Happening::Connect(client));
        }
        let bytes = self.clients[client].connect(None, self.clock.now(), &mut self.history);
        self.clock.after(LOCAL_DELAY, Happening::ToNode(link, bytes));
    }

    fn is_current(&self, (client, number): Link) -> bool {
        self.clients.get(client).is_some_and(|it| it.is_connected() && it.link_number == number)
    }

    fn arrive_at_client(&mut self, link: Link, bytes: &[u8]) {
        if !self.is_current(link) {
            return;
        }
        let (client, at) = (link.0, self.clock.now());
        self.history.step(at, &[22, client as u64], || {
            format!("client-{client} <- {}", bytes.escape_ascii())
        });
        self.watch_client(client, bytes);
        let answer = self.clients[client].receive(bytes, at, &mut self.history);
        self.let_send(client, answer);
    }

    fn let_send(&mut self, client: usize, mut bytes: Vec<u8>) {
        bytes.extend(self.clients[client].send(self.clock.now(), &mut self.history));
        if !bytes.is_empty() {
            let link = (client, self.clients[client].link_number);
            self.clock.after(LOCAL_DELAY, Happening::ToNode(link, bytes));
        }
    }
}
