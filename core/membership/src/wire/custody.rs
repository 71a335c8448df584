//! The bodies of [`CustodyNote`].

use bytes::Bytes;
use outpost_model::NodeId;
use wincode::{SchemaRead, SchemaWrite};

use super::{FrameError, read, written};
use crate::leaf::{CustodyNote, NOTE_LEAVES};

pub(super) const CUSTODY: u8 = 100;

#[derive(SchemaWrite, SchemaRead)]
struct Body {
    /// A reader skips the kinds of later releases.
    kind: u8,
    number: u64,
    qos0: u64,
    senders: Vec<(u64, u64)>,
    leaves: Vec<u64>,
}

pub(super) fn encode(note: &CustodyNote) -> Result<Bytes, FrameError> {
    let empty = Body { kind: 0, number: 0, qos0: 0, senders: Vec::new(), leaves: Vec::new() };
    let ids = |all: &[NodeId]| all.iter().map(|id| id.0).collect();
    let body = match note {
        CustodyNote::KeepsQos0 => empty,
        CustodyNote::Released { seq, qos0 } => Body { kind: 1, number: *seq, qos0: *qos0, ..empty },
        CustodyNote::Ask { upto, senders, leaves } => {
            let senders = senders.iter().map(|(id, seq)| (id.0, *seq)).collect();
            Body { kind: 2, number: *upto, senders, leaves: ids(leaves), ..empty }
        }
        CustodyNote::Cleared { upto, leaves } => {
            Body { kind: 3, number: *upto, leaves: ids(leaves), ..empty }
        }
    };
    written(CUSTODY, &body)
}

pub(super) fn decode(body: &Bytes) -> Result<Option<CustodyNote>, FrameError> {
    let Body { kind, number, qos0, senders, leaves } = read(CUSTODY, body)?;
    if senders.len().max(leaves.len()) > NOTE_LEAVES {
        return Err(FrameError::Body { kind: CUSTODY, why: "it names too many nodes".to_owned() });
    }
    let leaves = leaves.into_iter().map(NodeId).collect();
    let senders = senders.into_iter().map(|(id, seq)| (NodeId(id), seq)).collect();
    Ok(match kind {
        0 => Some(CustodyNote::KeepsQos0),
        1 => Some(CustodyNote::Released { seq: number, qos0 }),
        2 => Some(CustodyNote::Ask { upto: number, senders, leaves }),
        3 => Some(CustodyNote::Cleared { upto: number, leaves }),
        _ => None,
    })
}
