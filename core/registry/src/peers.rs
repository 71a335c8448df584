//! Decides which rows each linked peer is sent. Both directions of a link work alike and independently.
//!
//! ```text
//!  Compare ─▶            at the start of a link, and after more changes than the queue holds
//!          ◀─ Digests    or Same
//!  Rows    ─▶            changed keys first, then a sweep over the buckets that differ
//!          ◀─ Ack
//! ```
//! Frames of a link arrive in order, or the link ends. No timer is needed, and equal tables cause no frames.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::task::Poll;

use outpost_model::NodeId;

use crate::frame::Frame;
use crate::row::Row;
use crate::table::{Cursor, Table, bucket};

/// Changed registry keys that wait for one peer. Beyond it the tables are compared instead, which
/// `outpost_registry_overflows_total` counts. Lower: more comparisons; higher: more memory for each peer.
pub const CHANGED_KEYS_MAX: usize = 4_096;

/// Unacknowledged frames of registry rows towards one peer. Lower: a series of changes takes more round trips; higher:
/// a longer queue at the receiver.
pub const WINDOW_FRAMES_MAX: usize = 64;

/// Unacknowledged bytes of registry rows towards one peer. Lower: a new node fills slowly; higher: a revocation waits
/// longer behind an import.
pub const WINDOW_BYTES_MAX: usize = 256 << 10;

/// A frame takes no further row beyond this size.
const FRAME_BYTES: usize = 32 << 10;

/// Rows that a sweep examines in one call, during which the table cannot change.
const SWEEP_ROWS: usize = 2_048;

/// A larger batch may fill only half of the queue, so that single revocations overtake an import.
const SMALL_BATCH_ROWS: usize = 16;

#[derive(Default)]
pub struct Peers {
    links: BTreeMap<NodeId, Link>,
    overflows: u64,
}

#[derive(Default)]
struct Link {
    /// The peer has sent a frame, so it has a registry.
    has_answered: bool,
    must_compare: bool,
    phase: Phase,
    /// The digest in the peer's unanswered [`Frame::Compare`].
    asked: Option<u64>,
    changed: BTreeSet<String>,
    /// Sizes of the unacknowledged frames.
    in_flight: VecDeque<usize>,
}

#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Comparing,
    /// A bucket differs where `differences` is not 0.
    Sweeping {
        differences: Vec<u64>,
        cursor: Cursor,
    },
}

#[derive(Default)]
struct Outgoing {
    rows: Vec<Row>,
    bytes: usize,
}

impl Peers {
    pub fn handle_up(&mut self, peer: NodeId) {
        self.links.insert(peer, Link { must_compare: true, ..Link::default() });
    }

    pub fn handle_down(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    /// Queues rows that enter the table for all peers but their source.
    pub fn handle_changes(&mut self, rows: &[Row], source: Option<NodeId>) {
        let room = CHANGED_KEYS_MAX / if rows.len() > SMALL_BATCH_ROWS { 2 } else { 1 };
        for (_, link) in self.links.iter_mut().filter(|(peer, _)| Some(**peer) != source) {
            if link.changed.len() + rows.len() <= room {
                link.changed.extend(rows.iter().map(|row| row.key().to_owned()));
            } else if !std::mem::replace(&mut link.must_compare, true) {
                self.overflows += 1;
            }
        }
    }

    /// Returns the rows of a [`Frame::Rows`]. The caller merges and stores them, and then sends [`Frame::Ack`].
    pub fn handle_frame(&mut self, peer: NodeId, frame: Frame, table: &Table) -> Option<Vec<Row>> {
        let link = self.links.get_mut(&peer)?;
        link.has_answered = true;
        match frame {
            Frame::Compare(digest) => link.asked = Some(digest),
            Frame::Same => link.phase = Phase::Idle,
            Frame::Digests(theirs) => link.begin_sweep(&theirs, table),
            Frame::Rows(rows) => return Some(rows),
            Frame::Ack => _ = link.in_flight.pop_front(),
        }
        None
    }

    /// The next frame for a peer. `Pending`: a sweep has used its budget, and the caller polls again after other work.
    pub fn poll_frame(&mut self, peer: NodeId, table: &Table) -> Poll<Option<Frame>> {
        let Some(link) = self.links.get_mut(&peer) else { return Poll::Ready(None) };
        if let Some(digest) = link.asked.take() {
            return Poll::Ready(Some(answer(digest, table)));
        }
        if link.must_compare && matches!(link.phase, Phase::Idle) && link.in_flight.is_empty() {
            (link.must_compare, link.phase) = (false, Phase::Comparing);
            return Poll::Ready(Some(Frame::Compare(table.digest())));
        }
        if link.has_answered && link.has_window() {
            link.poll_rows(table)
        } else {
            Poll::Ready(None)
        }
    }

    /// Linked peers with a registry that may lack rows of this node.
    pub fn behind(&self) -> usize {
        self.links.values().filter(|link| link.has_answered && !link.is_settled()).count()
    }

    /// Times that `CHANGED_KEYS_MAX` caused a comparison.
    pub fn overflows(&self) -> u64 {
        self.overflows
    }
}

impl Link {
    fn begin_sweep(&mut self, theirs: &[(u16, u64)], table: &Table) {
        let mut differences = table.digests().to_vec();
        theirs.iter().for_each(|(bucket, digest)| differences[usize::from(*bucket)] ^= digest);
        self.phase = Phase::Sweeping { differences, cursor: Cursor::default() };
    }

    fn has_window(&self) -> bool {
        self.in_flight.len() < WINDOW_FRAMES_MAX
            && self.in_flight.iter().sum::<usize>() < WINDOW_BYTES_MAX
    }

    fn is_settled(&self) -> bool {
        let is_idle = matches!(self.phase, Phase::Idle) && !self.must_compare;
        is_idle && self.changed.is_empty() && self.in_flight.is_empty()
    }

    fn poll_rows(&mut self, table: &Table) -> Poll<Option<Frame>> {
        let mut out = Outgoing::default();
        while out.bytes < FRAME_BYTES
            && let Some(key) = self.changed.pop_first()
        {
            table.row(&key).into_iter().for_each(|row| out.push(row));
        }
        let has_swept = out.rows.is_empty() && self.sweep(table, &mut out);
        if out.rows.is_empty() {
            return if has_swept { Poll::Pending } else { Poll::Ready(None) };
        }
        self.in_flight.push_back(out.bytes);
        Poll::Ready(Some(Frame::Rows(out.rows)))
    }

    /// Takes one step of the sweep. `false`: no sweep runs.
    fn sweep(&mut self, table: &Table, out: &mut Outgoing) -> bool {
        let Phase::Sweeping { differences, cursor } = &mut self.phase else { return false };
        for (examined, row) in (1..).zip(table.rows_after(cursor)) {
            if differences[bucket(row)] != 0 {
                out.push(row);
            }
            if examined == SWEEP_ROWS || out.bytes >= FRAME_BYTES {
                *cursor = Cursor::at(row);
                return true;
            }
        }
        self.phase = Phase::Idle;
        true
    }
}

impl Outgoing {
    fn push(&mut self, row: &Row) {
        self.bytes += row.bytes();
        self.rows.push(row.clone());
    }
}

fn answer(digest: u64, table: &Table) -> Frame {
    if digest == table.digest() {
        return Frame::Same;
    }
    let buckets = (0..).zip(table.digests().iter().copied());
    Frame::Digests(buckets.filter(|(_, digest)| *digest != 0).collect())
}
