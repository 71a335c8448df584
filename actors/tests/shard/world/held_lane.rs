//! An events lane that does not move, while the other lanes of its link do.

use outpost_membership::{Lane, PeerFrame};

use super::World;

#[derive(Debug)]
pub(super) struct HeldLane {
    way: (usize, usize),
    frames: Vec<PeerFrame>,
}

impl World {
    pub fn hold_events(&mut self, from: usize, to: usize) {
        self.links.held = Some(HeldLane { way: (from, to), frames: Vec::new() });
    }

    pub fn release_events(&mut self) {
        let HeldLane { way: (from, to), frames } = self.links.held.take().expect("a held lane");
        self.in_flight.extend(frames.into_iter().map(|frame| (from, to, frame)));
        self.sync();
    }

    pub(super) fn transmit(&mut self, from: usize, to: usize, frame: PeerFrame) {
        match &mut self.links.held {
            Some(held) if held.way == (from, to) && frame.lane() == Lane::Events => {
                held.frames.push(frame)
            }
            _ => self.in_flight.push_back((from, to, frame)),
        }
    }

    pub(super) fn lose_in_flight(&mut self) {
        self.in_flight.clear();
        self.links.held.iter_mut().for_each(|held| held.frames.clear());
    }
}
