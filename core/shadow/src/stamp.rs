//! The stamp of a write, which chooses between rival values.

use outpost_model::{Hlc, NodeId};

/// Time and author of a write. Greater is later; two different writes never have equal stamps.
///
/// `term` is 0 in `desired`, where all clients may write and time decides. In `reported` it is the term of the home
/// node that received the report, so that reports to a newer home win against older ones, whatever the clocks say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Stamp {
    /// Term of the home node, 0 outside `reported`.
    pub term: u64,
    /// Hybrid logical time at the node that accepted the write.
    pub hlc: Hlc,
    /// Number of that node's [`NodeId`]; 0 in the default stamp, which means "never".
    pub node: u64,
}

impl Stamp {
    pub fn new(hlc: Hlc, node: NodeId) -> Self {
        Self { term: 0, hlc, node: node.0 }
    }

    pub fn with_term(self, term: u64) -> Self {
        Self { term, ..self }
    }

    /// Seconds since 1970, as AWS metadata shows them.
    pub fn seconds(&self) -> u64 {
        self.hlc.ms() / 1000
    }
}
