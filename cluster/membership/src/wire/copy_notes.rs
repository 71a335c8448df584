//! The bodies of [`CopyNote`].

use bytes::Bytes;
use outpost_model::NodeId;
use wincode::{SchemaRead, SchemaWrite};

use super::{FrameError, read, written};
use crate::leaf::{CopyNote, LeafCursors, NOTE_LEAVES, Passed};
use crate::{TOPIC_CURSORS_MAX, TopicId};

pub(super) const COPY_NOTE: u8 = 100;

#[derive(Default, SchemaWrite, SchemaRead)]
struct Body<'a> {
    /// A reader skips the kinds of later releases.
    kind: u8,
    number: u64,
    /// The second number of `Released`, or the one leaf of a note.
    other: u64,
    /// The senders of `Ask`, the leaves of `Complete`, the topics of `Cursors`, or the stores and numbers of `Passed`.
    senders: Vec<(u64, u64)>,
    /// In `Cursors`: the leaf's store, the released number, and then the members.
    leaves: Vec<u64>,
    messages: Vec<&'a [u8]>,
}

pub(super) fn encode(note: &CopyNote) -> Result<Bytes, FrameError> {
    let of = |kind, number, other| Body { kind, number, other, ..Body::default() };
    let ids = |all: &[NodeId]| all.iter().map(|id| id.0).collect();
    let pairs = |all: &[(NodeId, u64)]| all.iter().map(|(id, number)| (id.0, *number)).collect();
    let body = match note {
        CopyNote::KeepsQos0 => of(0, 0, 0),
        CopyNote::Released { seq, qos0 } => of(1, *seq, *qos0),
        CopyNote::Ask { upto, senders, leaves } => {
            Body { senders: pairs(senders), leaves: ids(leaves), ..of(2, *upto, 0) }
        }
        CopyNote::Cleared { upto, leaves } => Body { leaves: ids(leaves), ..of(3, *upto, 0) },
        CopyNote::Fetch { leaf, after } => of(4, *after, leaf.0),
        CopyNote::Copies { leaf, upto, is_last, messages } => {
            let messages = messages.iter().map(|message| &message[..]).collect();
            Body { messages, ..of(5 + u8::from(*is_last), *upto, leaf.0) }
        }
        CopyNote::Confirm(leaves) => Body { leaves: ids(leaves), ..of(7, 0, 0) },
        CopyNote::Complete(leaves) => Body { senders: pairs(leaves), ..of(8, 0, 0) },
        CopyNote::AskCursors(leaf) => of(9, 0, leaf.0),
        CopyNote::Cursors(leaf, LeafCursors { store, released, events, topics, owed }) => {
            let senders = topics.iter().map(|(topic, seq)| (topic.0, *seq)).collect();
            let leaves = [vec![*store, *released], ids(owed)].concat();
            Body { senders, leaves, ..of(10, *events, leaf.0) }
        }
        CopyNote::Passed(all) => {
            let (leaves, senders) = all.iter().map(|it| (it.leaf.0, (it.store, it.seq))).unzip();
            Body { senders, leaves, ..of(11, 0, 0) }
        }
    };
    written(COPY_NOTE, &body)
}

pub(super) fn decode(body: &Bytes) -> Result<Option<CopyNote>, FrameError> {
    let Body { kind, number, other, senders, leaves, messages } = read(COPY_NOTE, body)?;
    let senders_max = if kind == 10 { TOPIC_CURSORS_MAX } else { NOTE_LEAVES };
    if senders.len() > senders_max || leaves.len().max(messages.len()) > NOTE_LEAVES {
        return Err(FrameError::Body { kind: COPY_NOTE, why: "its lists are too long".to_owned() });
    }
    if let (10, &[store, released, ref owed @ ..]) = (kind, &leaves[..]) {
        let topics = senders.into_iter().map(|(topic, seq)| (TopicId(topic), seq)).collect();
        let owed = owed.iter().copied().map(NodeId).collect();
        let cursors = LeafCursors { store, released, events: number, topics, owed };
        return Ok(Some(CopyNote::Cursors(NodeId(other), cursors)));
    }
    if kind == 11 {
        let passed = |(leaf, (store, seq))| Passed { leaf: NodeId(leaf), store, seq };
        return Ok(Some(CopyNote::Passed(leaves.into_iter().zip(senders).map(passed).collect())));
    }
    let leaves = leaves.into_iter().map(NodeId).collect();
    let senders = senders.into_iter().map(|(id, seq)| (NodeId(id), seq)).collect();
    let leaf = NodeId(other);
    let messages = messages.into_iter().map(|it| body.slice_ref(it));
    Ok(match kind {
        0 => Some(CopyNote::KeepsQos0),
        1 => Some(CopyNote::Released { seq: number, qos0: other }),
        2 => Some(CopyNote::Ask { upto: number, senders, leaves }),
        3 => Some(CopyNote::Cleared { upto: number, leaves }),
        4 => Some(CopyNote::Fetch { leaf, after: number }),
        5 | 6 => {
            let is_last = kind == 6;
            let messages = messages.collect();
            Some(CopyNote::Copies { leaf, upto: number, is_last, messages })
        }
        7 => Some(CopyNote::Confirm(leaves)),
        8 => Some(CopyNote::Complete(senders)),
        9 => Some(CopyNote::AskCursors(leaf)),
        _ => None,
    })
}
