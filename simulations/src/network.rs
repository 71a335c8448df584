//! A model of QUIC links with one stream a lane.
//!
//! A live link keeps order within a lane and loses nothing; lanes overtake each other. A blocked
//! direction holds frames back. A break loses frames in transit, and all that a side sends until it
//! notices.

use std::collections::VecDeque;

use bytes::Bytes;
use outpost_membership::{Lane, PeerFrame};

use crate::clock::Micros;

#[derive(Debug)]
pub enum Carried {
    Frame(PeerFrame),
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
#[derive(Debug)]
pub struct Network {
    directions: Vec<Direction>,
    nodes: usize,
    links: u64,
}

impl Network {
    pub fn new(nodes: usize) -> Self {
        let directions = (0..nodes * nodes).map(|_| Direction::default()).collect();
        Self { directions, nodes, links: 0 }
    }

    pub fn direction(&mut self, from: usize, to: usize) -> &mut Direction {
        &mut self.directions[from * self.nodes + to]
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

    pub fn is_blocked(&self, at: Micros) -> bool {
        self.directions.iter().any(|direction| direction.blocked_until > at)
    }

    pub fn is_quiet(&self) -> bool {
        self.directions.iter().all(|d| d.lanes.iter().all(|lane| lane.frames.is_empty()))
    }
}
