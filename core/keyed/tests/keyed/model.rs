//! Nodes with one job, their disks and their links. The job's work appends the id of each message to a list in its state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use outpost_keyed::{
    Accepted, Change, Frame, Job, MemoryRows, Needs, Page, Rows, Standing, Start, View, decode,
    encode,
};
use outpost_model::NodeId;

pub const TAKEOVER_MS: u64 = 10_000;

/// Small, so that a few messages take several pages.
const PAGE_ENTRIES: usize = 2;

#[derive(Clone, Default)]
pub struct Disk {
    pub rows: MemoryRows,
    /// The id of each message, by its number.
    pub feed: BTreeMap<u64, u32>,
    pub next_seq: u64,
}

#[derive(Clone, Default)]
pub struct Node {
    pub disk: Disk,
    pub job: Option<Job>,
    pub keeps: bool,
    /// The node has had the code.
    pub is_retired: bool,
    pub side: u8,
    pub is_draining: bool,
    pub is_stopping: bool,
    pub is_forgotten: bool,
    pub is_feed_short: bool,
    /// The node's stamps minus the model's time.
    pub clock_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Output {
    pub id: u32,
    pub is_repeat: bool,
    pub is_done: bool,
    pub epoch: u64,
}

#[derive(Clone, Default)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub needs: Needs,
    /// The frames on their way, by sender and receiver. A link has an entry in each direction.
    pub wires: BTreeMap<(usize, usize), VecDeque<Frame>>,
    /// The ids that each node has accepted, in their order.
    pub accepted: BTreeMap<usize, Vec<u32>>,
    pub outputs: Vec<Output>,
    /// Bytes that each message adds to the state, beside its id.
    pub ballast: usize,
    pub now_ms: u64,
    starts: u64,
}

impl Cluster {
    /// All nodes have the code, are down, and have empty disks.
    pub fn new(count: usize) -> Self {
        let node = |place| Node { keeps: true, clock_ms: place * 777_000_000, ..Node::default() };
        Self { nodes: (0..count as u64).map(node).collect(), now_ms: 1_000, ..Self::default() }
    }

    /// The runner is node 0.
    pub fn running(count: usize, needs: Needs) -> Self {
        let mut cluster = Self { needs, ..Self::new(count) };
        cluster.nodes[1..].iter_mut().for_each(|node| node.is_draining = true);
        (0..count).for_each(|node| cluster.start(node));
        cluster.settle();
        cluster.nodes.iter_mut().for_each(|node| node.is_draining = false);
        cluster.settle();
        assert_eq!(cluster.runners(), [0]);
        assert_eq!(cluster.job(0).header().unwrap().keepers().count(), count);
        cluster
    }

    pub fn job(&self, node: usize) -> &Job {
        self.nodes[node].job.as_ref().unwrap()
    }

    pub fn runners(&self) -> Vec<usize> {
        let runs = |job: &Job| job.standing() == Standing::Runs;
        (0..self.nodes.len()).filter(|it| self.nodes[*it].job.as_ref().is_some_and(runs)).collect()
    }

    /// A node that is down accepts nothing.
    pub fn publish(&mut self, node: usize) {
        if self.nodes[node].job.is_some() {
            let id = self.accepted.values().map(Vec::len).sum::<usize>() as u32;
            self.accepted.entry(node).or_default().push(id);
            let disk = &mut self.nodes[node].disk;
            disk.feed.insert(disk.next_seq + 1, id);
            disk.next_seq += 2;
        }
    }

    pub fn start(&mut self, node: usize) {
        if self.nodes[node].job.is_none() {
            self.starts += 1;
            let Disk { rows, next_seq, .. } = &self.nodes[node].disk;
            let (now_ms, seed) = (self.now_ms, self.starts);
            let start = Start { me: id(node), next_seq: *next_seq, date_ms: now_ms, now_ms, seed };
            self.nodes[node].job = Some(Job::open("list", rows, start).unwrap());
            // The node writes the job's first turn before it lets a device in.
            self.turn(node);
            self.review_links();
        }
    }

    pub fn kill(&mut self, node: usize) {
        self.nodes[node].job = None;
        self.nodes[node].is_draining = false;
        self.review_links();
    }

    /// Starts the node again, with or without the code.
    pub fn deploy(&mut self, node: usize, keeps: bool) {
        self.kill(node);
        let own = &mut self.nodes[node];
        own.is_retired = !keeps && (own.keeps || own.is_retired);
        own.keeps = keeps;
        self.start(node);
    }

    pub fn cut(&mut self, node: usize) {
        self.nodes[node].side = 1 + node as u8;
        self.review_links();
    }

    pub fn heal(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.side = 0);
        self.review_links();
    }

    /// A new link replaces the present one, whose frames are lost.
    pub fn relink(&mut self, a: usize, b: usize) {
        self.wires.retain(|pair, _| ![(a, b), (b, a)].contains(pair));
        self.review_links();
    }

    pub fn deliver(&mut self, from: usize, to: usize) -> bool {
        let Some(frame) = self.wires.get_mut(&(from, to)).and_then(VecDeque::pop_front) else {
            return false;
        };
        let node = &mut self.nodes[to];
        let frame = decode("a frame", &encode(&frame)).unwrap();
        node.job.as_mut().unwrap().handle_frame(id(from), frame, self.now_ms + node.clock_ms);
        true
    }

    /// Each node has one turn, and then all frames arrive. Returns whether anything has happened.
    pub fn hop(&mut self) -> bool {
        let mut is_busy = false;
        for node in 0..self.nodes.len() {
            is_busy |= self.turn(node);
        }
        for (from, to) in self.wires.keys().copied().collect::<Vec<_>>() {
            while self.deliver(from, to) {
                is_busy = true;
            }
        }
        is_busy
    }

    pub fn settle(&mut self) {
        assert!((0..2_000).any(|_| !self.hop()), "the nodes never come to rest");
    }

    pub fn pass(&mut self, ms: u64) {
        self.settle();
        for _ in 0..ms.div_ceil(TAKEOVER_MS / 2) {
            self.now_ms += TAKEOVER_MS / 2 + 1;
            self.settle();
        }
    }

    /// Returns whether the turn has done anything.
    pub fn turn(&mut self, node: usize) -> bool {
        let view = self.view(node);
        let Node { disk, job: Some(job), .. } = &mut self.nodes[node] else { return false };
        let page = job.poll_read().map(|after| {
            let accepted = |(seq, id): (&u64, &u32)| Accepted {
                seq: *seq,
                age_ms: 0,
                body: id.to_be_bytes().into(),
            };
            let rest = disk.feed.range(after + 1..);
            let is_all = rest.clone().count() <= PAGE_ENTRIES;
            Page { after, entries: rest.take(PAGE_ENTRIES).map(accepted).collect(), is_all }
        });
        let read_before = job.poll_read();
        job.advance(&view, page, &disk.rows).unwrap();
        let mut changes = Vec::new();
        while let Some(waiting) = job.peek_entry() {
            let body = &waiting.entry.body;
            let place = (list(job, &disk.rows).len() + changes.len()) as u32;
            let value = [&body[..], &vec![0; self.ballast]].concat();
            changes.push(Change { key: place.to_be_bytes().into(), value: Some(value) });
            self.outputs.push(Output {
                id: u32::from_be_bytes(body[..].try_into().unwrap()),
                is_repeat: waiting.entry.is_repeat,
                is_done: waiting.entry.done.is_some(),
                epoch: job.header().unwrap().epoch(),
            });
            job.take_entry();
        }
        job.set_open_from(0);
        let turn = job.end_turn(&view, changes);
        let is_busy = !turn.is_empty() || job.poll_read() != read_before;
        disk.rows.apply(turn.writes);
        disk.feed.retain(|seq, _| turn.released.is_none_or(|upto| *seq > upto));
        for (to, frame) in turn.frames {
            self.wires.get_mut(&(node, to.0 as usize - 1)).unwrap().push_back(frame);
        }
        is_busy || job.poll_timeout(self.now_ms) == Some(self.now_ms)
    }

    /// The ids in the copy on a node's disk.
    pub fn list(&self, node: usize) -> Vec<u32> {
        let start = Start { me: id(node), next_seq: 0, date_ms: 0, now_ms: 0, seed: 0 };
        let rows = &self.nodes[node].disk.rows;
        list(&Job::open("list", rows, start).unwrap(), rows)
    }

    /// At any moment, a message is in the feed of its source or in every keeper's copy.
    pub fn check_release(&self) -> Result<(), String> {
        for keeper in self.keepers() {
            let list = self.list(keeper);
            for (source, ids) in &self.accepted {
                let feed = &self.nodes[*source].disk.feed;
                let is_safe = |id: &&u32| list.contains(id) || feed.values().any(|it| it == *id);
                if let Some(id) = ids.iter().find(|id| !is_safe(id)) {
                    return Err(format!("message {id} is released, and keeper {keeper} lacks it"));
                }
            }
        }
        Ok(())
    }

    /// Ends all faults, and compares the result with that of one calm node.
    pub fn check_end(&mut self) -> Result<(), String> {
        self.check_release()?;
        self.heal();
        for node in 0..self.nodes.len() {
            self.nodes[node].is_draining = false;
            if !self.nodes[node].is_forgotten {
                self.start(node);
            }
        }
        self.settle();
        if self.runners().len() != 1 {
            self.pass(3 * TAKEOVER_MS);
        }
        let [runner] = self.runners()[..] else {
            return Err(format!("the runners are {:?}", self.runners()));
        };
        let list = self.list(runner);
        let check = |holds: bool, what: &str| {
            holds.then_some(()).ok_or_else(|| format!("{what}: {list:?}, {:?}", self.outputs))
        };
        for ids in self.accepted.values() {
            check(list.iter().filter(|id| ids.contains(id)).eq(ids), "not once and in order")?;
        }
        check(self.keepers().all(|node| self.list(node) == list), "the copies differ")?;
        let mut living = self.nodes.iter().filter(|node| !node.is_forgotten);
        check(living.all(|node| node.disk.feed.is_empty()), "a feed is not released")?;
        let header = self.job(runner).header().unwrap();
        check(header.loss.is_none(), "a loss is reported")?;
        check(self.outputs.iter().all(|it| it.epoch <= header.epoch()), "a fence would hold")?;
        let mut sent = BTreeSet::new();
        let is_true = |output: &Output| !(sent.insert(output.id) && output.is_done);
        check(self.outputs.iter().all(is_true), "a message is done without an output")?;
        let mut first = BTreeSet::new();
        let mut unmarked = self.outputs.iter().filter(|output| !output.is_repeat);
        check(unmarked.all(|output| first.insert(output.id)), "a repeat is not marked")
    }

    fn keepers(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|it| self.nodes[*it].keeps && !self.nodes[*it].is_forgotten)
    }

    fn view(&self, node: usize) -> View {
        let others = |holds: &dyn Fn(&Node) -> bool| {
            let all =
                self.nodes.iter().enumerate().filter(|(it, other)| *it != node && holds(other));
            all.map(|(other, _)| id(other)).collect()
        };
        let own = &self.nodes[node];
        View {
            is_preferred: false,
            keeps: own.keeps,
            needs: self.needs,
            is_stateless: false,
            is_draining: own.is_draining,
            is_stopping: own.is_stopping,
            members: others(&|it| !it.is_forgotten),
            holders: others(&|it| it.keeps && !it.is_forgotten),
            retired: others(&|it| it.is_retired && !it.is_forgotten),
            gone: others(&|it| it.is_forgotten || it.is_retired),
            is_alone: false,
            is_joining: false,
            is_feed_short: own.is_feed_short,
            takeover_ms: TAKEOVER_MS,
            now_ms: self.now_ms,
            stamp_ms: self.now_ms + own.clock_ms,
        }
    }

    fn review_links(&mut self) {
        let count = self.nodes.len();
        for (from, to) in (0..count * count).map(|it| (it / count, it % count)) {
            let (a, b) = (&self.nodes[from], &self.nodes[to]);
            let is_up = from != to && a.job.is_some() && b.job.is_some() && a.side == b.side;
            if is_up == self.wires.contains_key(&(from, to)) {
                continue;
            }
            self.wires.remove(&(from, to));
            self.wires.extend(is_up.then(|| ((from, to), VecDeque::new())));
            self.nodes[from].job.iter_mut().for_each(|job| job.handle_link(id(to), is_up));
        }
    }
}

pub fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn list(job: &Job, rows: &dyn Rows) -> Vec<u32> {
    let rows = job.state(rows).scan(&[], &[], usize::MAX).unwrap();
    rows.iter().map(|(_, row)| u32::from_be_bytes(*row.first_chunk().unwrap())).collect()
}
