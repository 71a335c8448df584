//! Parts of the node that do not work: their list, retries, and the validity of certificates.

pub mod certificates;
pub(crate) mod clock;
pub mod modes;
pub mod problems;
pub mod retry;

/// Roles of actors without which devices are not served as promised.
pub(crate) const VITAL: [&str; 2] = ["shard", "shadows"];
