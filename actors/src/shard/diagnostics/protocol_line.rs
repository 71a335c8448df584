//! One line of the debug log about the cluster protocol. `docs/reference/protocol_log.md` lists the steps.

use std::fmt;

/// Each subject has its own limit, so that a flood of verdicts hides no link and no move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProtocolSubject {
    #[default]
    Link,
    Claim,
    Move,
    Part,
    Parking,
    Verdict,
}

impl ProtocolSubject {
    pub fn name(self) -> &'static str {
        match self {
            Self::Link => "link",
            Self::Claim => "claim",
            Self::Move => "move",
            Self::Part => "part",
            Self::Parking => "parking",
            Self::Verdict => "verdict",
        }
    }
}

/// Ids and cursors are text, because readers of JSON round numbers of 64 bits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProtocolLine {
    pub subject: ProtocolSubject,
    pub step: &'static str,
    pub client: Option<String>,
    pub peer: Option<String>,
    /// The role of a linked peer, the kind of a claim or a part, or the evidence for a repeat.
    pub kind: Option<&'static str>,
    /// Names of nodes, with commas between them.
    pub nodes: Option<String>,
    pub stamp: Option<String>,
    /// The id of the peer's store.
    pub store: Option<String>,
    /// The last event of that store that this node has.
    pub cursor: Option<String>,
    /// The id of a message.
    pub id: Option<String>,
    pub topic: Option<String>,
    /// Messages in the peer's outbox, or in the session's queue.
    pub queued: Option<u64>,
    /// Lines of this subject that were left out before this line.
    pub suppressed: Option<u64>,
}

impl fmt::Display for ProtocolLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} step={:?}", self.subject.name(), self.step)?;
        let texts = [
            ("client", self.client.as_deref()),
            ("peer", self.peer.as_deref()),
            ("kind", self.kind),
            ("nodes", self.nodes.as_deref()),
            ("stamp", self.stamp.as_deref()),
            ("store", self.store.as_deref()),
            ("cursor", self.cursor.as_deref()),
            ("id", self.id.as_deref()),
            ("topic", self.topic.as_deref()),
        ];
        for (name, text) in texts {
            text.map_or(Ok(()), |text| write!(f, " {name}={text:?}"))?;
        }
        for (name, number) in [("queued", self.queued), ("suppressed", self.suppressed)] {
            number.map_or(Ok(()), |number| write!(f, " {name}={number}"))?;
        }
        Ok(())
    }
}
