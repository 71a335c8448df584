//! Leaves: the row that describes one, the role of a peer, and the frames that a link between a hub and a leaf carries.

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_model::{NodeId, Share};
use serde::{Deserialize, Serialize};

use crate::frame::{InterestSync, PeerFrame};

mod copy_notes;
pub mod enrolment;
mod gathering;
mod metering;
mod origins;
pub mod placement;
mod shadow_topics;
#[cfg(test)]
mod tests;

pub use copy_notes::{CopyNote, LeafCursors, NOTE_LEAVES, Passed};
pub use gathering::Gathering;
pub use metering::{GATHER_S_MAX, Metering, URGENT_FILTERS_MAX};
pub use origins::{ORIGIN_IDS_MAX, Origins};
pub use shadow_topics::{Added, ShadowTopics};

/// Prefix of the rows of leaves in the registry. Only members hold them.
pub const LEAF_PREFIX: &str = "leaf/";
/// Prefix of the rows that take effect when their line is pasted: for a member that becomes a leaf, and for a new hub.
pub const NEXT_LEAF_PREFIX: &str = "leaf-next/";
/// Prefix of the rows with the CA of a site's listeners, and its key. Only members hold them.
pub const SITE_CA_PREFIX: &str = "leaf-ca/";
/// Labels of one leaf. Higher: each member holds more bytes for each leaf.
pub const LEAF_LABELS_MAX: usize = 32;
/// Bytes of the row of a leaf. The largest share and all labels fit.
pub const LEAF_ROW_BYTES_MAX: usize = 1 << 20;
/// Longest name, label key and label value.
const WORD_BYTES: usize = 63;
/// The first topic levels that the default share of every leaf reads.
const COMMON_LEVELS: [&str; 2] = ["all", "cmd"];

/// A site that links to one hub and holds only its share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaf {
    pub name: String,
    /// The name of the member that the leaf links to.
    pub hub: String,
    pub share: Share,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub added_wall_ms: u64,
    /// The site's devices use the same topics as those of other sites, so its gateway puts `NAME/` before their topics.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alike: bool,
    #[serde(default, skip_serializing_if = "Metering::is_unset")]
    pub metering: Metering,
}

/// What a peer is to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Role {
    /// Both ends are members.
    #[default]
    Member,
    /// The peer is a leaf of this node.
    Leaf(Arc<Leaf>),
    /// The peer is the hub of this node. The row is this node's own.
    Hub(Arc<Leaf>),
}

/// A row that is no leaf. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeafError {
    #[error(
        "{0:.80?} cannot be the name of a leaf or a hub: use 1 to 63 of a-z, 0-9 and -, without wildcards"
    )]
    Name(String),
    #[error("{0} cannot be its own hub")]
    OwnHub(String),
    #[error("{0:.80?} cannot be the key or value of a label: use 1 to 63 of A-Z a-z 0-9 . _ -")]
    Label(String),
    #[error("a leaf has at most {LEAF_LABELS_MAX} labels (LEAF_LABELS_MAX)")]
    TooManyLabels,
    #[error("readings can gather for at most {GATHER_S_MAX} s (GATHER_S_MAX)")]
    LongGathering,
    #[error("a leaf has at most {URGENT_FILTERS_MAX} urgent filters (URGENT_FILTERS_MAX)")]
    TooManyUrgent,
    #[error("{0:.80?} is no filter of urgent topics; write one like site-7/+/alarm")]
    Urgent(String),
    #[error("the row of a leaf cannot be read: {0}")]
    Malformed(String),
}

impl Leaf {
    pub fn id(&self) -> NodeId {
        NodeId::from_name(&self.name)
    }

    pub fn hub_id(&self) -> NodeId {
        NodeId::from_name(&self.hub)
    }

    /// The key of its row in the registry.
    pub fn key(&self) -> String {
        format!("{LEAF_PREFIX}{}", self.name)
    }

    /// The value of its row, as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a leaf consists of texts and a number")
    }

    /// Reads and checks a row. Fields of later releases are skipped.
    ///
    /// # Errors
    /// [`LeafError`].
    pub fn decode(value: &[u8]) -> Result<Self, LeafError> {
        if value.len() > LEAF_ROW_BYTES_MAX {
            return Err(LeafError::Malformed(format!("it exceeds {LEAF_ROW_BYTES_MAX} bytes")));
        }
        let leaf: Self =
            serde_json::from_slice(value).map_err(|why| LeafError::Malformed(why.to_string()))?;
        leaf.check().map(|()| leaf)
    }

    /// Checks names, labels and the metering.
    ///
    /// # Errors
    /// [`LeafError`].
    pub fn check(&self) -> Result<(), LeafError> {
        check_name(&self.name)?;
        check_name(&self.hub)?;
        if self.name == self.hub {
            return Err(LeafError::OwnHub(self.name.clone()));
        }
        if self.labels.len() > LEAF_LABELS_MAX {
            return Err(LeafError::TooManyLabels);
        }
        self.metering.check()?;
        let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let mut words = self.labels.iter().flat_map(|(key, value)| [key, value]);
        words
            .find(|word| !is_word(word, is_label))
            .map_or(Ok(()), |word| Err(LeafError::Label(word.clone())))
    }

    /// The reason why both leaves cannot exist: they could write the same topic or thing.
    pub fn conflict(&self, other: &Self) -> Option<String> {
        let overlap = self.share.overlap(&other.share).filter(|_| self.name != other.name)?;
        let name = &other.name;
        let list = overlap.list;
        Some(format!(
            "{overlap} of leaf {name}, and two leaves must not write the same data; choose another name, or give one of them a narrower --{list}"
        ))
    }

    /// The entries of the share that reach beyond any single site, in words.
    pub fn wide_entries(&self) -> Vec<String> {
        let share = &self.share;
        let filters = [("up", share.up()), ("down", share.down())].into_iter();
        let filters = filters.flat_map(|(list, all)| all.iter().map(move |one| (list, one)));
        let filters = filters.filter(|(_, one)| *one == "#" || *one == "+/#");
        let things = share.things().iter().filter(|one| *one == "*").map(|one| ("things", one));
        filters.chain(things).map(|(list, one)| format!("{one:?} of `{list}`")).collect()
    }
}

impl Role {
    pub fn is_member(&self) -> bool {
        matches!(self, Self::Member)
    }

    /// The row of the leaf at either end of the link.
    pub fn leaf(&self) -> Option<&Arc<Leaf>> {
        match self {
            Self::Member => None,
            Self::Leaf(leaf) | Self::Hub(leaf) => Some(leaf),
        }
    }
}

/// Checks the name of a leaf or a hub.
///
/// # Errors
/// [`LeafError::Name`].
pub fn check_name(name: &str) -> Result<(), LeafError> {
    let is_valid = is_word(name, |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if is_valid { Ok(()) } else { Err(LeafError::Name(name.to_owned())) }
}

/// Whether the default `up` of this name would let the leaf write the commands of all other leaves.
pub fn widens_default_share(name: &str) -> bool {
    COMMON_LEVELS.contains(&name)
}

/// Whether a link between a hub and a leaf carries this kind of frame, in either direction. The receiving part checks
/// the content against the share.
pub fn crosses(frame: &PeerFrame) -> bool {
    match frame {
        PeerFrame::Event { target, .. } | PeerFrame::EventAhead { target, .. } => {
            target.as_ref().is_none_or(|target| target.session.is_none() && target.hops == 0)
        }
        PeerFrame::Clock { .. }
        | PeerFrame::PreviousStore(_)
        | PeerFrame::FormerStore { .. }
        | PeerFrame::TopicCursors(_)
        | PeerFrame::AheadAck { .. }
        | PeerFrame::Hello(_)
        | PeerFrame::InterestAll(_)
        | PeerFrame::InterestAdd(_)
        | PeerFrame::InterestRemove(_)
        | PeerFrame::InterestSync(
            InterestSync::Check { .. }
            | InterestSync::Stored { .. }
            | InterestSync::ShadowTopics(_),
        )
        | PeerFrame::EventAck { .. }
        | PeerFrame::CopyNote(CopyNote::KeepsQos0 | CopyNote::Released { .. })
        | PeerFrame::Retained { .. }
        | PeerFrame::RetainedSeen { .. }
        | PeerFrame::RetainedNote(_)
        | PeerFrame::Shadow(_)
        | PeerFrame::Registry(_)
        | PeerFrame::Query(_)
        | PeerFrame::Firmware(_)
        | PeerFrame::Health(_) => true,
        PeerFrame::InterestSync(InterestSync::Versions { .. } | InterestSync::Filters(_))
        | PeerFrame::StateHello { .. }
        | PeerFrame::State { .. }
        | PeerFrame::StateSeen { .. }
        | PeerFrame::StateComplete
        | PeerFrame::MoveDelayed
        | PeerFrame::Gaps(_)
        | PeerFrame::SharesSubscriptions
        | PeerFrame::SharesBacklogs { .. }
        | PeerFrame::Group(_)
        | PeerFrame::Barrier { .. }
        | PeerFrame::BarrierPassed { .. }
        | PeerFrame::CopyNote(_)
        | PeerFrame::Keyed(_)
        | PeerFrame::RuleRoles(_) => false,
    }
}

fn is_word(text: &str, is_allowed: impl Fn(u8) -> bool) -> bool {
    (1..=WORD_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
}
