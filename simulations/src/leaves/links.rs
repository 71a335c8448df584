//! The links between members, and between a hub and its leaves. They carry encoded frames.
//!
//! A link keeps the order within a lane, and lanes overtake each other. A break loses the frames in transit, and each side
//! notices it after a delay of its own. A link that is cut is not dialled again until it is mended.

use bytes::Bytes;
use outpost_membership::{Lane, PeerFrame, wire};
use outpost_model::NodeId;

use super::sites::{Happening, Sites};
use crate::Mutant;
use crate::clock::{MS, Micros};

/// The longest time until a node notices the end of a link.
const NOTICED_WITHIN: Micros = 300 * MS;

/// The two nodes of a link, the lower index first.
pub type Pair = (usize, usize);

#[derive(Debug, Default)]
pub struct Wire {
    /// Counts the links between the two nodes.
    number: u64,
    is_up: bool,
    is_cut: bool,
    is_dialling: bool,
    /// Whether each side takes the link for up.
    ends: [bool; 2],
    /// For each sender and lane, when the last frame arrives.
    last: [[Micros; Lane::ALL.len()]; 2],
    /// Of both directions.
    pub bytes: u64,
}

impl Wire {
    pub fn is_settled(&self) -> bool {
        if self.is_cut { self.ends == [false; 2] } else { self.is_up }
    }

    /// The process of the first node has ended, or that of the second.
    pub fn forget_end(&mut self, is_second: bool) {
        self.ends[usize::from(is_second)] = false;
    }
}

pub fn decode(bytes: &Bytes) -> Result<Option<PeerFrame>, wire::FrameError> {
    wire::split(bytes).and_then(|(header, body)| wire::decode_body(header, &body))
}

fn pair(a: usize, b: usize) -> Pair {
    (a.min(b), a.max(b))
}

impl Sites {
    pub fn wire(&mut self, pair: Pair) -> &mut Wire {
        self.wires.get_mut(&pair).expect("the nodes have a link")
    }

    pub fn pairs_of(&self, node: usize) -> Vec<Pair> {
        match self.sites[node].hub {
            Some(hub) => vec![(hub, node)],
            None => self.wires.keys().copied().filter(|(a, b)| *a == node || *b == node).collect(),
        }
    }

    pub fn uplink(&self, leaf: usize) -> Pair {
        (self.sites[leaf].hub.expect("a leaf"), leaf)
    }

    pub fn is_linked(&self, a: usize, b: usize) -> bool {
        self.wires.get(&pair(a, b)).is_some_and(|wire| wire.is_up)
    }

    pub fn cut(&mut self, pair: Pair) {
        self.wire(pair).is_cut = true;
        self.break_link(pair);
    }

    pub fn mend(&mut self, pair: Pair) {
        self.wire(pair).is_cut = false;
        self.plan_dial(pair);
    }

    /// Cuts all leaves but one. Its link comes up after the others have noticed the end of theirs.
    pub fn give_turn(&mut self, leaf: usize) {
        self.leaves().filter(|other| *other != leaf).for_each(|other| self.cut(self.uplink(other)));
        self.run_for(NOTICED_WITHIN);
        self.mend(self.uplink(leaf));
    }

    pub fn break_link(&mut self, (a, b): Pair) {
        let wire = self.wire((a, b));
        if !std::mem::take(&mut wire.is_up) {
            return;
        }
        let number = wire.number;
        for (node, peer) in [(a, b), (b, a)] {
            let delay = self.random.range(0, NOTICED_WITHIN);
            self.clock.after(delay, Happening::EndDown(node, peer, number));
        }
        self.plan_dial((a, b));
    }

    pub fn plan_dial(&mut self, pair: Pair) {
        let wire = self.wire(pair);
        if !wire.is_up && !wire.is_cut && !std::mem::replace(&mut wire.is_dialling, true) {
            self.clock.after(self.random.range(10 * MS, 500 * MS), Happening::Dial(pair));
        }
    }

    pub(super) fn dial(&mut self, (a, b): Pair) {
        let are_up = self.sites[a].node.is_up() && self.sites[b].node.is_up();
        let row = self.sites[a].leaf(self.sites[b].node.id);
        let is_admitted = b < self.members || row.is_some();
        let wire = self.wire((a, b));
        wire.is_dialling = false;
        if wire.is_cut || !are_up {
            return;
        }
        if wire.ends != [false; 2] || !is_admitted {
            return self.plan_dial((a, b));
        }
        (wire.number, wire.is_up, wire.ends) = (wire.number + 1, true, [true; 2]);
        wire.last = Default::default();
        self.history
            .step(self.clock.now(), &[10, a as u64, b as u64], || format!("link {a} - {b}"));
        for (node, peer) in [(a, b), (b, a)] {
            let id = self.sites[peer].node.id;
            self.at(node, |site, now| site.peer_up(id, row.as_deref(), now));
        }
    }

    pub(super) fn end_down(&mut self, node: usize, peer: usize, number: u64) {
        let wire = self.wire(pair(node, peer));
        if wire.number != number || !std::mem::take(&mut wire.ends[usize::from(node > peer)]) {
            return;
        }
        self.history.step(self.clock.now(), &[11, node as u64, peer as u64], || {
            format!("node {node} lost its link to {peer}")
        });
        let id = self.sites[peer].node.id;
        self.at(node, |site, now| site.peer_down(id, now));
    }

    /// A node closes a link, because the peer broke the protocol.
    pub(super) fn accuse(&mut self, node: usize, peer: usize, why: &str) {
        if self.is_stolen(node) || self.is_stolen(peer) {
            self.history
                .step(self.clock.now(), &[14], || format!("node {node} closes {peer}: {why}"));
        } else {
            self.violation(format!("ACCUSED node {peer} by node {node}: {why}"));
        }
        self.break_link(pair(node, peer));
    }

    /// A node opens one link again, or all. Members have right clocks and keep their disks, so they have no reason to do that
    /// with each other.
    pub(super) fn relink(&mut self, node: usize, peer: Option<usize>) {
        if node < self.members && peer.is_none_or(|peer| peer < self.members) {
            self.violation(format!("RENEWED the store or the stamps of node {node}"));
        }
        let pairs = peer.map_or_else(|| self.pairs_of(node), |peer| vec![pair(node, peer)]);
        pairs.into_iter().for_each(|pair| self.break_link(pair));
    }

    pub(super) fn send(&mut self, from: usize, peer: NodeId, frame: &PeerFrame, bytes: Bytes) {
        let Some(to) = self.indexes.get(&peer).copied().filter(|to| self.is_linked(from, *to))
        else {
            return;
        };
        self.watch_frame(from, to, frame, &bytes);
        if self.is_stolen(from) {
            return self.tamper(frame, bytes);
        }
        self.overhear(from, frame, &bytes);
        self.transmit(from, to, frame.lane(), bytes);
    }

    pub(super) fn transmit(&mut self, from: usize, to: usize, lane: Lane, bytes: Bytes) {
        let is_quick = self.random.permille(950);
        let due =
            self.clock.now() + self.random.range(200, if is_quick { 5 * MS } else { 120 * MS });
        let wire = self.wire(pair(from, to));
        let last = &mut wire.last[usize::from(from > to)][lane.index()];
        *last = due.max(*last);
        wire.bytes += bytes.len() as u64;
        let (due, number) = (*last, wire.number);
        self.last_work = self.last_work.max(due);
        self.clock.at(due, Happening::Frame(from, to, number, bytes));
    }

    pub(super) fn arrive(&mut self, from: usize, to: usize, number: u64, bytes: &Bytes) {
        let wire = self.wire(pair(from, to));
        if !wire.is_up || wire.number != number {
            return;
        }
        self.history.step(self.clock.now(), &[12, from as u64, to as u64], || {
            format!("{from} -> {to} {}", super::watch::describe(bytes))
        });
        let (id, mutant, is_up) = (self.sites[from].node.id, self.mutant, from >= self.members);
        let is_down = to >= self.members;
        let is_ack = self.at(to, |site, now| {
            let Some(mut frame) = decode(bytes)? else { return Ok(false) };
            let is_ack = matches!(frame, PeerFrame::EventAck { .. } | PeerFrame::AheadAck { .. });
            match (mutant, &mut frame) {
                (Some(Mutant::RemovalsVanish), PeerFrame::Retained { entry, .. })
                    if is_down && entry.message.is_none() =>
                {
                    return Ok(false);
                }
                (
                    Some(mutant),
                    PeerFrame::Event { message, .. } | PeerFrame::EventAhead { message, .. },
                ) if is_up => {
                    site.mishandle(mutant, message, now);
                }
                _ => {}
            }
            site.frame(id, frame, now);
            Ok::<bool, wire::FrameError>(is_ack)
        });
        match is_ack {
            Some(Err(error)) => self.accuse(to, from, &error.to_string()),
            Some(Ok(true)) if std::mem::take(&mut self.sites[from].crashes_at_ack) => {
                self.crash(from, "crash at an ack");
            }
            _ => {}
        }
    }
}
