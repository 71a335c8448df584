//! The nodes of a run, and the pairs that can dial each other.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::Options;

#[derive(Debug, Default)]
pub struct Topology {
    /// The number of members. The indexes of leaves follow theirs.
    pub nodes: usize,
    /// The hub of each leaf.
    pub hubs: Vec<usize>,
    /// Between members, the lower index first.
    pub links: BTreeSet<(usize, usize)>,
}

impl Topology {
    /// A full mesh of three nodes. With [`Options::relay`] seeds take turns: star, star with two centres, chain, ring, full mesh.
    pub fn new(seed: u64, options: Options) -> Self {
        let (shape, drawn) =
            if options.relay { (seed % 5, 3 + (seed / 5 % 5) as usize) } else { (4, 3) };
        let nodes = options.nodes.unwrap_or(drawn);
        let can_dial = |&(a, b): &(usize, usize)| match shape {
            0 => a == 0,
            1 => a <= 1,
            2 => b == a + 1,
            3 => b == a + 1 || b == a + nodes - 1,
            _ => true,
        };
        let pairs = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b)));
        let hubs = if options.leaves { crate::leaves::draw(seed).0 } else { Vec::new() };
        Self { nodes, hubs, links: pairs.filter(can_dial).collect() }
    }

    pub fn has(&self, a: usize, b: usize) -> bool {
        self.links.contains(&(a.min(b), a.max(b))) || self.hub_of(a.max(b)) == Some(a.min(b))
    }

    pub fn leaves(&self) -> Range<usize> {
        self.nodes..self.nodes + self.hubs.len()
    }

    /// `None`: the node is a member.
    pub fn hub_of(&self, node: usize) -> Option<usize> {
        self.hubs.get(node.checked_sub(self.nodes)?).copied()
    }

    pub fn is_hub(&self, node: usize) -> bool {
        self.hubs.contains(&node)
    }

    /// The nodes to which a node may have a link.
    pub fn peers_of(&self, node: usize) -> Vec<usize> {
        let own_leaves = self.leaves().filter(|leaf| self.hub_of(*leaf) == Some(node));
        let of_member =
            || (0..self.nodes).filter(|other| *other != node).chain(own_leaves).collect();
        self.hub_of(node).map_or_else(of_member, |hub| vec![hub])
    }
}
