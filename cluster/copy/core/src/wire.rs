//! The messages of a side connection. It begins with a [`Request`], and frames follow an accepted offer or fetch.
//!
//! Requests and answers are JSON. A frame is one byte, which says whether the copy is complete with this frame, and then changes of
//! rows. The holder applies a frame as one batch.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PARTIAL: u8 = 0;
const COMPLETE: u8 = 1;

/// The store that a copy is made of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id by which peers know the store. Each restore gives it a new one.
    pub store: u64,
    /// The id in the store's own row, which a restore keeps.
    pub disk: u64,
    pub format: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Offer(Offer),
    /// Where is the copy of the caller? With a member: how is that member reached?
    Locate {
        member: Option<String>,
    },
    /// The caller wants its copy of this store, or its only copy.
    Fetch {
        store: Option<u64>,
    },
}

/// The owner wants to begin a copy, or to go on with one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub origin: Origin,
    /// A random number for each copy that is filled.
    pub fill: u64,
    /// No frame of this fill was confirmed yet.
    pub is_new: bool,
    /// The size of the owner's store on its disk.
    pub bytes: u64,
    /// The store from whose copy the owner has started.
    pub fetched: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The holder has so many frames on its disk. This accepts an offer, and follows each sync.
    Synced {
        frames: u64,
    },
    /// The holder no longer has the offered fill.
    UnknownFill,
    /// `evicted` names the members from which no copy may be taken.
    Located {
        found: Found,
        evicted: Vec<String>,
    },
    /// The frames of the copy follow.
    Rows(Origin),
    /// The same request may succeed in a moment.
    Later(String),
    Refused(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Found {
    Nothing,
    /// Without `store`, this is the answer about a member.
    At {
        holder: String,
        address: Option<String>,
        store: Option<u64>,
    },
    Stale {
        holder: String,
    },
}

pub fn write(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("texts and numbers").into()
}

pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|why| format!("a message is not understood: {why}"))
}

/// The beginning of a frame, to which changes are appended.
pub fn new_frame() -> Vec<u8> {
    vec![PARTIAL]
}

pub fn seal(mut frame: Vec<u8>, is_complete: bool) -> Bytes {
    frame[0] = if is_complete { COMPLETE } else { PARTIAL };
    frame.shrink_to_fit();
    frame.into()
}

/// Whether the copy is complete with this frame, and the changes.
pub fn open(frame: &Bytes) -> Result<(bool, Bytes), String> {
    match frame.first().copied() {
        Some(flag @ (PARTIAL | COMPLETE)) => Ok((flag == COMPLETE, frame.slice(1..))),
        _ => Err("a frame is not understood".to_owned()),
    }
}
