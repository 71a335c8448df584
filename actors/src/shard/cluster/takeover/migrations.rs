//! State of the sessions that migrate.

use std::collections::{BTreeMap, BTreeSet};

use outpost_membership::move_phase::MovePhase;
use outpost_membership::repeats::{Given, SeenMessages, Stay};
use outpost_model::{Hlc, MessageId, NodeId};
use outpost_mqtt::packet_id_range::PacketIdRange;

use crate::session::SessionId;
use crate::shard::cluster::takeover::notifications::CatchUp;
use crate::shard::cluster::takeover::pacing::Batch;
use crate::shard::cluster::takeover::rest::Rest;
use crate::shard::cluster::takeover::taken::Taken;

/// All sessions that migrate, by session.
#[derive(Debug, Default)]
pub(super) struct Migrations {
    pub(super) all: BTreeMap<SessionId, MigrationState>,
    /// The last number given to a step or a stay. A *step* is work on a session that waits until its rows can be read. Of a
    /// session's steps, only the last one counts.
    pub(super) last_step: u64,
    pub(super) arrived_total: u64,
    pub(super) left_total: u64,
    /// Messages that arrived sessions were sent since they arrived.
    pub(super) seen: SeenMessages,
    /// Messages of this turn that were forwarded under other ids, or parked. Their acknowledgements wait for these rows.
    pub(super) forwarded: BTreeSet<MessageId>,
    /// Sessions that have got deliveries from other nodes since their queues were sorted.
    pub(super) unsorted: BTreeSet<SessionId>,
    /// The deliveries of leaving sessions in the outbox of each peer.
    pub(super) batches: BTreeMap<NodeId, Batch>,
    /// Bytes of the events that full queues have taken for the sake of a move, since all queues last had room.
    pub(super) overfill_bytes: usize,
    /// Sessions from this one on are to be checked.
    pub(super) recheck_from: Option<SessionId>,
    /// See [`Takeover::packet_ids`](super::Takeover::packet_ids).
    pub(super) packet_ids: Option<PacketIdRange>,
}

/// The number of the barrier that was asked of each node.
pub(super) type Asked = BTreeMap<NodeId, u64>;

/// The state of a session in a move: `Leaving` at the earlier node, and `Arriving` and then `Arrived` at the new owner.
#[derive(Debug)]
pub(super) enum MigrationState {
    Leaving(Leaving),
    Arriving(Arriving),
    Arrived(Arrived),
}

/// A session that goes to another node. It stays here until no message can come for it any more.
#[derive(Debug)]
pub(super) struct Leaving {
    /// The new owner.
    pub(super) to: NodeId,
    /// Stamp of the new owner's claim: the node may have lost the session and got it back in between.
    pub(super) claimed_at: Option<Hlc>,
    /// The number of this stay, as in [`Arrived`]. A client that moves on at once leaves while copies are still coming.
    pub(super) stay: u64,
    /// The number of this attempt. Work that an earlier attempt has planned is void.
    pub(super) step: u64,
    /// Steps that have sent all readable deliveries, while newer ones waited for their sync.
    pub(super) laps: u8,
    /// The next step reads the rows from this key on, because the deleted rows of a long queue take time to pass.
    pub(super) from_key: Vec<u8>,
    pub(super) phase: MovePhase,
    /// The queue was full while events of a peer waited, so the remaining deliveries do not wait for room.
    pub(super) is_urgent: bool,
    /// The queue has left in an earlier move, so only the subscriptions are here. See `rest`.
    pub(super) is_rest: bool,
    /// Earlier nodes that may still forward messages to this node.
    pub(super) upstream: BTreeSet<NodeId>,
    /// Nodes that may still send messages for the session to this node only, with the barriers asked of them. The new owner is
    /// one of them, because it accepted messages before it had the subscriptions. Its entry also stands for this node.
    pub(super) senders: BTreeMap<NodeId, Option<u64>>,
    /// The cursors of the node before this one: the messages that the session has had there. See `given`.
    pub(super) given: Given,
    pub(super) catch_up: CatchUp,
    /// The number of `senders` in the last report to the new owner. `None`: the owner has not asked with `Parked`. `Some(0)`: it
    /// has asked, and has had no report yet.
    pub(super) reported: Option<usize>,
}

/// A session whose deliveries are coming in. Its client may not connect yet.
#[derive(Debug)]
pub(super) struct Arriving {
    /// The node whose `Begin` has opened the session. Its `End` ends this state, although other nodes may have parts too.
    pub(super) from: NodeId,
    /// A second node has sent a queue.
    pub(super) is_merged: bool,
    /// Sequence numbers in use so far.
    pub(super) taken: Taken,
    /// The number of this stay, as in [`Arrived`].
    pub(super) stay: u64,
}

/// A session that has arrived, or stayed, and may get more. The same message can come twice: from its publisher's node, and from
/// the session's earlier node.
#[derive(Debug, Default)]
pub(super) struct Arrived {
    /// Number of this stay, for [`SeenMessages`]: messages seen in an earlier stay have left with the session.
    pub(super) stay: u64,
    /// The session's rows are still to be read from disk.
    pub(super) step: Option<u64>,
    /// The session comes back. Its deliveries keep their sequence numbers if these are below the first value and not among
    /// the taken ones.
    pub(super) back: Option<(u64, Taken)>,
    /// The packet ids of open QoS 2 publishes have left with the session, and the client has not been here since.
    pub(super) lacks_ids: bool,
    /// Neither the queue nor the client has come yet.
    pub(super) rest: Option<Rest>,
    /// Barriers of the nodes that must learn of the session's subscriptions.
    pub(super) asked: Asked,
    /// The cursors of the earlier node: the messages that the session has had there. Empty when the session was at several nodes,
    /// which delivered different messages.
    pub(super) given: Given,
    /// The filters that the client has removed on its latest connection. Subscriptions that arrive during that connection are older.
    pub(super) unsubscribed: BTreeSet<String>,
}

/// Laps after which a busy session stops queuing at the node that it leaves. Fewer: more moves change the order of
/// messages; more: the CONNECT waits for more syncs.
const LAPS_MAX: u8 = 3;

impl Leaving {
    /// Whether new messages go straight to the new owner. Otherwise a session that gets a message with each sync would never
    /// have an empty queue, and its move would not end.
    pub(super) fn forwards(&self) -> bool {
        self.phase.has_sent_all() || self.laps >= LAPS_MAX
    }
}

impl MigrationState {
    /// The facts by which [`outpost_membership::repeats`] recognizes a repeat for this session.
    pub(super) fn stay(&self) -> Stay<'_> {
        static NONE: Given = Given::new();
        match self {
            Self::Leaving(Leaving { stay, given, .. }) => Stay::Leaving { number: *stay, given },
            Self::Arriving(Arriving { stay, .. }) => Stay::Arrived { number: *stay, given: &NONE },
            Self::Arrived(Arrived { stay, given, .. }) => Stay::Arrived { number: *stay, given },
        }
    }
}

impl Migrations {
    /// Has all sessions in a move checked, from the first one on.
    pub(super) fn recheck(&mut self) {
        if !self.all.is_empty() {
            self.recheck_from = Some(SessionId::FIRST);
        }
    }

    /// Whether sessions are still to be checked.
    pub(super) fn is_due(&self) -> bool {
        self.recheck_from.is_some()
    }

    /// Ends the move of a session. After the last move, no message id has to be remembered.
    pub(super) fn remove(&mut self, session: SessionId) {
        self.all.remove(&session);
        if self.all.is_empty() {
            self.seen = SeenMessages::default();
        }
    }

    /// The number of the present stay of a session that migrates.
    pub(super) fn stay(&self, session: SessionId) -> Option<u64> {
        let (MigrationState::Leaving(Leaving { stay, .. })
        | MigrationState::Arriving(Arriving { stay, .. })
        | MigrationState::Arrived(Arrived { stay, .. })) = self.all.get(&session)?;
        Some(*stay)
    }

    /// The messages that a session has got at its earlier node.
    pub(super) fn given(&self, session: SessionId) -> Given {
        match self.all.get(&session) {
            Some(
                MigrationState::Leaving(Leaving { given, .. })
                | MigrationState::Arrived(Arrived { given, .. }),
            ) => given.clone(),
            Some(MigrationState::Arriving(_)) | None => Given::new(),
        }
    }

    /// A new number for a step or a stay.
    pub(super) fn next_step(&mut self) -> u64 {
        self.last_step += 1;
        self.last_step
    }

    /// Marks the queue of a session that stays as to be read from the disk again. Returns the step.
    pub(super) fn reopen(&mut self, session: SessionId) -> u64 {
        let step = self.next_step();
        let new = || MigrationState::Arrived(Arrived { stay: step, ..Arrived::default() });
        if let MigrationState::Arrived(arrived) = self.all.entry(session).or_insert_with(new) {
            arrived.step = Some(step);
        }
        step
    }

    /// The state of a session, if it leaves.
    pub(super) fn leaving_mut(&mut self, session: SessionId) -> Option<&mut Leaving> {
        match self.all.get_mut(&session)? {
            MigrationState::Leaving(leaving) => Some(leaving),
            _ => None,
        }
    }

    /// The state of a session, if it has arrived and may get more.
    pub(super) fn arrived_mut(&mut self, session: SessionId) -> Option<&mut Arrived> {
        match self.all.get_mut(&session)? {
            MigrationState::Arrived(arrived) => Some(arrived),
            _ => None,
        }
    }
}
