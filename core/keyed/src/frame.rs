//! The frames between the nodes of one job. They end with their link, and each new link begins with a [`Stand`].

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use outpost_model::NodeId;

use crate::choice::Part;
use crate::marks::Marks;
use crate::rows::Change;

/// A frame of a job. Its bytes are CBOR.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Frame(#[n(0)] pub(crate) Body);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Body {
    /// From each node, at each change.
    #[n(0)]
    Stand {
        #[n(0)]
        stand: Stand,
        /// The entries that the sender has deleted from its feed.
        #[n(1)]
        released: Marks,
        /// The sender has forgotten all earlier frames, and needs a `Stand` in return.
        #[n(2)]
        is_new: bool,
        /// The sender's copy has the receiver among its keepers.
        #[n(3)]
        lists_you: bool,
    },
    /// From the runner to a source.
    #[n(1)]
    Pull(#[n(0)] Pull),
    /// The one answer to a `Pull`.
    #[n(2)]
    Entries {
        #[n(0)]
        term: u64,
        #[n(1)]
        entries: Vec<Entry>,
        /// The feed has no further entry.
        #[n(2)]
        is_all: bool,
        /// Of the `Pull`.
        #[n(3)]
        number: u64,
    },
    /// From the runner: every keeper has these entries, so the source may delete them.
    #[n(3)]
    Release(#[n(0)] Marks),
    /// From a keeper to the runner. The session ends when either changes its role or loses the link.
    #[n(4)]
    Follow {
        #[n(0)]
        session: u64,
        #[n(1)]
        copy: Option<Position>,
    },
    /// From the runner to a keeper.
    #[n(5)]
    Update(#[n(0)] Box<Update>),
    /// The keeper has synced the last `Update`.
    #[n(6)]
    Confirm {
        #[n(0)]
        session: u64,
    },
    /// From the runner to a source, if the work wants no repeated outputs: those of these entries are on the runner's disk.
    #[n(7)]
    Done {
        #[n(0)]
        handled: Marks,
        #[n(1)]
        open_from: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Stand {
    #[n(0)]
    pub part: Part,
    #[n(1)]
    pub is_draining: bool,
    /// The node has the job's code.
    #[n(2)]
    pub keeps: bool,
    /// The node has the code, and a copy that lists it.
    #[n(3)]
    pub is_keeper: bool,
    /// The term of its copy. 0 while the node follows a runner.
    #[n(4)]
    pub term: u64,
    /// Released entries that its copy lacks.
    #[n(5)]
    pub lacks: u64,
    #[n(6)]
    pub is_preferred: bool,
    #[n(7)]
    pub is_stopping: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Pull {
    #[n(0)]
    pub term: u64,
    /// The earlier term, if the runner has all of its commits.
    #[n(1)]
    pub continues: Option<u64>,
    #[n(2)]
    pub handled: Marks,
    /// The source answers also when it has no entry.
    #[n(3)]
    pub needs_answer: bool,
    /// A keeper is away or slow, so no release comes.
    #[n(4)]
    pub is_held: bool,
    /// A later pull replaces an earlier one, whose answer then counts for nothing.
    #[n(5)]
    pub number: u64,
}

/// A message on its way to the runner.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    #[n(0)]
    pub(crate) life: u64,
    #[n(1)]
    pub(crate) seq: u64,
    #[n(2)]
    pub(crate) age_ms: u64,
    /// A branch that was dropped may have handled the entry.
    #[n(3)]
    pub is_repeat: bool,
    #[cbor(n(4), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// A branch that was dropped has stored the entry's outputs. This is its last [`open_from`](crate::Job::set_open_from).
    #[n(5)]
    pub done: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Update {
    #[n(0)]
    pub session: u64,
    /// A new copy begins with this header. It replaces the present one after its last rows.
    #[n(1)]
    pub base: Option<Header>,
    /// Each is an encoded [`Commit`].
    #[n(2)]
    pub commits: Vec<minicbor::bytes::ByteVec>,
    /// Rows of the new copy, as of the last commit.
    #[n(3)]
    pub rows: Vec<Change>,
    #[n(4)]
    pub has_last_rows: bool,
    /// No keeper needs the commits up to this number any more.
    #[n(5)]
    pub trimmed: u64,
    #[n(6)]
    pub time_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Commit {
    /// The term of the commit before.
    #[n(0)]
    pub after_term: u64,
    #[n(1)]
    pub header: Header,
    #[n(2)]
    pub changes: Vec<Change>,
}

/// The last commit of a state. Its term and number stand for all commits before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Position {
    /// Rises with each takeover, so receivers can fence. Two sides of a cut may reach the same epoch.
    #[n(0)]
    pub epoch: u64,
    /// A random number for one run of one runner.
    #[n(1)]
    pub term: u64,
    #[n(2)]
    pub number: u64,
}

/// The part of a state that is not the job's own rows. Nodes stand in it as the numbers of their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Header {
    #[n(0)]
    pub(crate) position: Position,
    #[n(1)]
    pub(crate) runner: u64,
    #[n(2)]
    pub(crate) keepers: BTreeSet<u64>,
    #[n(3)]
    pub(crate) marks: BTreeMap<u64, Marks>,
    /// The job's time at the last commit.
    #[n(4)]
    pub(crate) time_ms: u64,
    /// The number of released entries that the state went on without, and the job's time then.
    #[n(5)]
    pub loss: Option<(u64, u64)>,
}

impl Header {
    pub fn epoch(&self) -> u64 {
        self.position.epoch
    }

    /// The node that has made the last commit.
    pub fn runner(&self) -> NodeId {
        NodeId(self.runner)
    }

    pub fn keepers(&self) -> impl Iterator<Item = NodeId> {
        self.keepers.iter().copied().map(NodeId)
    }

    pub(crate) fn marks_of(&self, source: NodeId) -> &Marks {
        self.marks.get(&source.0).unwrap_or(Marks::NONE)
    }
}
