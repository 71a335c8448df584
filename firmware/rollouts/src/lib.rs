//! Runs rollouts on a node.
