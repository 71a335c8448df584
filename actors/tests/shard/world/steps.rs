//! Single steps of a world whose frames are all held, for a search through its schedules.

use outpost_membership::{Lane, PeerFrame};

use super::{Client, World};

/// One lane from a node to another.
pub type Way = (usize, usize, Lane);

impl World {
    /// The way of the oldest frame that may pass.
    pub fn next_way(&self, may_pass: impl Fn(Way) -> bool) -> Option<Way> {
        let ways =
            self.links.delayed.iter().flatten().map(|(from, to, frame)| (*from, *to, frame.lane()));
        ways.into_iter().find(|way| may_pass(*way))
    }

    /// Delivers the frames that wait on one way. No store syncs.
    pub fn pass_way(&mut self, way: Way, change: impl Fn(&mut PeerFrame)) {
        let frames = self.links.delayed.as_mut().expect("held frames");
        let due = frames.extract_if(.., |(from, to, frame)| (*from, *to, frame.lane()) == way);
        self.in_flight.extend(due);
        self.in_flight.iter_mut().for_each(|(.., frame)| change(frame));
        self.pump();
    }

    /// A node loses its unsynced rows and its links, and starts again.
    pub fn kill(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.lose_link(node, other);
        }
        let link_up = std::mem::take(&mut self.link_up);
        self.reopen(node);
        self.link_up = link_up;
        self.sync(); // the links between the other nodes lose no frame
    }

    /// Begins the links that are missing.
    pub fn mend_links(&mut self) -> bool {
        let pairs = (0..self.nodes.len()).flat_map(|b| (0..b).map(move |a| (a, b)));
        let missing: Vec<_> = pairs.filter(|pair| !self.links.up.contains(pair)).collect();
        missing.iter().for_each(|(a, b)| self.link(*a, *b));
        !missing.is_empty()
    }

    pub fn has_packets(&self, client: Client) -> bool {
        !self.wires[client.0].packets.is_empty()
    }
}
