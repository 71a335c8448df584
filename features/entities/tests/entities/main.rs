//! The engine under a lone job, the topics of kinds, and the plans of nodes.

mod limits;
mod node;
mod plans;
mod runs;
