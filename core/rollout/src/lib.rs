//! Staged rollouts that stop by evidence.
