//! A model of QUIC links with one stream a lane.
//!
//! A live link keeps order within a lane and loses nothing; lanes overtake each other. A blocked
//! direction holds frames back. A break loses frames in transit, and all that a side sends until it
//! notices.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use outpost_membership::{Lane, PeerFrame};

use crate::clock::Micros;

#[derive(Debug)]
pub enum Carried {
    Frame(PeerFrame),
    /// One frame, in runs with leaves.
    Encoded(Bytes),
    /// One write, in runs with relays.
    Bytes(Bytes),
}

/// One lane in one direction.
#[derive(Debug, Default)]
pub struct LaneQueue {
    /// With their earliest arrival.
    pub frames: VecDeque<(Micros, Carried)>,
    /// When the last one was to arrive: nothing overtakes it.
    pub last: Micros,
}

/// A node's view of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum End {
    #[default]
    Down,
    /// With the link's number.
    Up(u64),
}

#[derive(Debug, Default)]
pub struct Direction {
    pub sender: End,
    pub lanes: [LaneQueue; Lane::ALL.len()],
    /// Nothing passes until then.
    pub blocked_until: Micros,
}

/// All directions, by sender and receiver.
#[derive(Debug, Default)]
pub struct Network {
    directions: BTreeMap<(usize, usize), Direction>,
    links: u64,
}

impl Network {
    pub fn direction(&mut self, from: usize, to: usize) -> &mut Direction {
        self.directions.entry((from, to)).or_default()
    }

    pub fn new_link(&mut self) -> u64 {
        self.links += 1;
        self.links
    }

    /// Drops the frames in transit.
    pub fn lose(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            self.direction(from, to).lanes = Default::default();
        }
    }

    pub fn is_quiet(&self) -> bool {
        self.directions.values().all(|d| d.lanes.iter().all(|lane| lane.frames.is_empty()))
    }
}
