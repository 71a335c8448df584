//! The registry of one running node: the shipped table and exchange, on the node's disk.

use std::collections::{BTreeSet, VecDeque};
use std::task::Poll;

use bytes::Bytes;
use outpost_membership::leaf::LEAF_PREFIX;
use outpost_membership::leaf::placement::{HUB_PREFIX, PLACEMENT_PREFIX};
use outpost_model::{NodeId, Now};
use outpost_registry::{Copied, Down, Frame, Peers, Row, Side, Table, Up, Update, WriteKind};
use outpost_store::{Lsn, Op, Space, Store};

use crate::disk::Disk;

const ROWS: &str = "registry/";
const COPIES: &str = "registry_copy/";

/// Rows that go up, like the heads of a leaf's audit log.
const REPORTS: Up = Up {
    start: |site| format!("audit/{}/", site.name),
    only_if: None,
    rows_max: 1_000,
    value_bytes_max: 512,
};

pub struct Registry {
    pub table: Table,
    /// A row of a leaf has changed.
    pub has_new_leaves: bool,
    peers: Peers,
    members: BTreeSet<NodeId>,
    /// Links between a leaf and its hub that may have something to send.
    woken: BTreeSet<NodeId>,
    /// Frames that are not acknowledged yet, each with the batch that it waits for.
    unsynced: VecDeque<(Lsn, NodeId)>,
}

impl Registry {
    pub fn open(disk: &Disk) -> Self {
        let below = |prefix: &'static str| {
            let rows = disk.scan(Space::Meta, prefix.as_bytes(), b"", usize::MAX);
            let rows = rows.expect("reads of a memory store do not fail").into_iter();
            rows.map(move |(key, value)| {
                (String::from_utf8_lossy(&key[prefix.len()..]).into_owned(), value)
            })
        };
        let rows =
            below(ROWS).map(|(key, body)| Row::from_parts(key.as_bytes(), &body).expect("a row"));
        let copies =
            below(COPIES).map(|(key, mark)| (key, Copied::from_bytes(&mark).expect("a mark")));
        let mut peers = Peers::default();
        outpost_devices::DOWN.into_iter().for_each(|down| peers.send_down(down));
        peers.send_down(Down::all(HUB_PREFIX));
        peers.take_up(REPORTS);
        Self {
            table: Table::new(rows.collect()).with_copies(copies.collect()),
            has_new_leaves: true,
            peers,
            members: BTreeSet::new(),
            woken: BTreeSet::new(),
            unsynced: VecDeque::new(),
        }
    }

    /// `None` removes the key.
    pub fn write(&mut self, disk: &Disk, key: &str, value: Option<&[u8]>, now: Now) {
        let row = Row::after(self.table.row(key), key, value, WriteKind::Replace, now.wall_ms);
        self.commit(disk, Update::of_rows(vec![row.expect("a short row")]), None);
    }

    pub fn peer_up(&mut self, peer: NodeId, side: Side) {
        let links = if side == Side::Member { &mut self.members } else { &mut self.woken };
        links.insert(peer);
        self.peers.handle_up_as(peer, side);
    }

    pub fn peer_down(&mut self, peer: NodeId) {
        self.members.remove(&peer);
        self.unsynced.retain(|(_, sender)| *sender != peer);
        self.peers.handle_down(peer);
    }

    /// Fails with the peer's mistake.
    pub fn frame(&mut self, disk: &Disk, peer: NodeId, frame: &[u8]) -> Result<(), String> {
        let frame = Frame::decode(frame).map_err(|error| error.to_string())?;
        self.woken.insert(peer);
        if let Some(received) = self.peers.receive(peer, frame, &self.table) {
            self.commit(disk, received.update(&self.table), Some(peer));
            self.unsynced.push_back((disk.last(), peer));
        }
        Ok(())
    }

    pub fn frames(&mut self, disk: &Disk) -> Vec<(NodeId, Frame)> {
        let mut frames = Vec::new();
        while let Some((_, peer)) = self.unsynced.pop_front_if(|(batch, _)| *batch <= disk.synced())
        {
            frames.push((peer, Frame::Ack));
        }
        let mut woken = std::mem::take(&mut self.woken);
        woken.extend(self.peers.take_woken().into_iter().chain(self.members.iter().copied()));
        for peer in woken {
            loop {
                match self.peers.poll_frame(peer, &self.table) {
                    Poll::Ready(Some(frame)) => frames.push((peer, frame)),
                    Poll::Ready(None) => break,
                    Poll::Pending => {}
                }
            }
        }
        frames
    }

    fn commit(&mut self, disk: &Disk, update: Update, source: Option<NodeId>) {
        if update.is_empty() {
            return;
        }
        let change = |prefix: &str, key: &str, value: Option<&[u8]>| {
            let key = Bytes::from([prefix, key].concat());
            match value {
                Some(value) => Op::Put(Space::Meta, key, Bytes::copy_from_slice(value)),
                None => Op::Delete(Space::Meta, key),
            }
        };
        let rows = update.rows.iter().map(|row| change(ROWS, row.key(), Some(row.body())));
        let dropped = update.dropped.iter().map(|key| change(ROWS, key, None));
        let marks = update.copies.iter().map(|(key, mark)| {
            change(COPIES, key, mark.map(Copied::to_bytes).as_ref().map(|mark| &mark[..]))
        });
        disk.submit_beyond_backlog(dropped.chain(rows).chain(marks).collect());
        let is_of_leaves = |key: &str| {
            [LEAF_PREFIX, PLACEMENT_PREFIX, HUB_PREFIX].iter().any(|it| key.starts_with(it))
        };
        self.has_new_leaves |= update.keys().any(is_of_leaves);
        self.peers.handle_changes(&update.rows, source);
        self.table.apply(update);
    }
}
