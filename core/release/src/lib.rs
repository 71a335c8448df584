//! Signed firmware releases, their pieces and byte ranges.
//!
//! An operator signs a [`Release`] into an [`Envelope`], which each node opens with its own [`Trust`].

pub mod catalog;
mod digest;
mod envelope;
pub mod fetch;
pub mod format;
mod installed;
mod keys;
pub mod pace;
pub mod range;
mod release;
mod tasmota;
mod version;

pub use digest::Digest;
pub use envelope::{Envelope, Trust, TrustError};
pub use keys::{PublicKey, SigningKey};
pub use release::{File, PIECE_BYTES, Release, Unsuited};
pub use version::{compare_versions, is_unordered, without_build};

#[cfg(test)]
mod tests;
