//! Single nodes that stop, start and are forgotten, while the others keep their links.

use std::mem::replace;

use outpost_actors::shard::Forgotten;

use super::{World, node_id};

impl World {
    /// A node stops with everything synced. It has no links and no clients until [`World::relink`].
    pub fn take_down(&mut self, node: usize) {
        self.sync();
        self.restart_alone(node, |world| world.crash(node));
    }

    /// Ends the links of a node, and restarts it by `restart`.
    pub fn restart_alone(&mut self, node: usize, restart: impl FnOnce(&mut Self)) {
        let links = self.links.up.iter().filter(|(a, b)| *a == node || *b == node);
        for (a, b) in links.copied().collect::<Vec<_>>() {
            self.unlink(a, b);
        }
        self.sync();
        let link_up = std::mem::take(&mut self.link_up);
        restart(self);
        self.link_up = link_up;
    }

    pub fn link(&mut self, a: usize, b: usize) {
        self.reach(a, b, false);
    }

    /// Begins a link or a circuit, between members or between a leaf and its hub.
    pub fn reach(&mut self, a: usize, b: usize, relayed: bool) {
        self.link_up = true;
        self.links.up.insert((a.min(b), a.max(b)));
        for (node, peer) in [(a, b), (b, a)] {
            let shard = &mut self.nodes[node].shard;
            if !shard.leaf_link_up(node_id(peer), self.now) {
                shard.peer_reached(node_id(peer), relayed, self.now);
            }
        }
        self.pump();
    }

    /// Links a node with these others.
    pub fn relink(&mut self, node: usize, others: &[usize]) {
        others.iter().for_each(|other| self.link(node, *other));
        self.sync();
    }

    /// These nodes forget a node.
    pub fn forget_at(&mut self, nodes: &[usize], lost: usize) {
        for node in nodes {
            let forgotten = self.nodes[*node].shard.forget_peer(node_id(lost), self.now);
            assert_eq!(forgotten, Forgotten::Gone { dropped: 0 });
        }
        self.sync();
    }

    /// A node gets no call while `meanwhile` runs, and its peers close their links. The node has not noticed that afterwards.
    pub fn stall(&mut self, node: usize, meanwhile: impl FnOnce(&mut Self)) {
        self.sync();
        let store = std::sync::Arc::new(outpost_store::MemoryStore::new(1));
        let state = &mut self.nodes[node];
        let shard = super::open(&state.config, &store, state.gate.clone(), None, self.now);
        let own = (replace(&mut state.shard, shard), replace(&mut state.store, store));
        self.restart_alone(node, |_| {});
        meanwhile(self);
        (self.nodes[node].shard, self.nodes[node].store) = own;
    }

    /// Time passes in one step.
    pub fn skip(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.wall_ms += ms;
        self.pass(1);
        self.sync();
    }
}
