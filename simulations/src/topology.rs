//! The nodes of a run, and the pairs that can dial each other.

use std::collections::BTreeSet;

use crate::Options;

#[derive(Debug)]
pub struct Topology {
    pub nodes: usize,
    /// The lower index first.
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
        Self { nodes, links: pairs.filter(can_dial).collect() }
    }

    pub fn has(&self, a: usize, b: usize) -> bool {
        self.links.contains(&(a.min(b), a.max(b)))
    }
}
