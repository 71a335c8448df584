//! What members tell each other about their settings and their disks, in rows of the registry.
//!
//! ```text
//!  configuration ─▶ Offer ─▶ pool/NAME ───────▶ Pool ──▶ sinks to forward to, differences
//!  queues ────────▶ Count ─▶ disk/NAME/STORE ─▶ Disks ─▶ what a lost disk held
//!  store ─────────▶ Keeper ▶ copy/NAME ───────▶ Copies ▶ the holder of each copy
//! ```
//! The *pool* is the members with `cluster.advertise`. They act as one node, so that any of them can take a client.

mod copies;
mod disks;
mod offers;

pub use copies::{Copies, Fate, Keeper, Place};
pub use disks::{Count, DISK_ROWS, Disks};
pub use offers::{OFFER_ROWS, Offer, OfferedSink, Pool, SharedSink, WATCHES};

/// A key of the registry with its new value. `None` removes the key.
pub type Change = (String, Option<Vec<u8>>);

/// How a member has gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gone {
    /// It has moved its queues to another member.
    Left,
    Forgotten,
}

/// The readable rows with a prefix, by the rest of their keys.
fn rows<T: serde::de::DeserializeOwned>(
    table: &outpost_registry::Table,
    prefix: &str,
) -> std::collections::BTreeMap<String, T> {
    let read = |(key, value): (&str, &[u8])| {
        Some((key[prefix.len()..].to_owned(), serde_json::from_slice(value).ok()?))
    };
    table.scan(prefix, None).filter_map(read).collect()
}

fn put(prefix: &str, name: &str, value: &impl serde::Serialize) -> Change {
    (format!("{prefix}{name}"), Some(serde_json::to_vec(value).expect("texts and numbers")))
}
