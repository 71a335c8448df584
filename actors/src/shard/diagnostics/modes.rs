//! The shard's part in the degraded modes of a node.

use outpost_flow::shedding::{Step, Steps};

use crate::shard::{Diagnostics, Peers};

impl Diagnostics {
    /// Sets the optional work that is left out, and counted, while the node is short of CPU.
    pub(crate) fn set_shed(&mut self, steps: Steps) {
        self.shed = steps;
        self.recorder.set_shedding(steps.has(Step::Spans));
    }

    pub(crate) fn sheds(&self, step: Step) -> bool {
        self.shed.has(step)
    }
}

impl Peers {
    /// The names of the members that this node does not reach, or that of the absent hub of a leaf.
    pub(crate) fn absent_peers(&self) -> Vec<String> {
        let absent = self.with_our_interest().filter(|(_, peer)| !peer.is_up());
        absent.map(|(id, _)| self.peer_name(id)).collect()
    }
}
