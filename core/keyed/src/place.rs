//! Which nodes take part in a job.

/// The nodes that act as one for a kind of entities, or for a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Each node with the program has entities of its own, for the messages that it accepts.
    EachNode,
    /// The members with `cluster.advertise` share the entities. Any other node with the program has its own.
    Pool,
    /// Like `Pool`, and the other members send their messages to the pool too. A leaf still has its own entities.
    Cluster,
}

/// The part of a node in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seat {
    Lone,
    Leaf,
    /// A member without `cluster.advertise`.
    Site,
    Pool,
}
