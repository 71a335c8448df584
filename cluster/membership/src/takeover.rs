//! Session takeover: which node owns the session of a client id, and how the session gets there.
//!
//! ```text
//!   the client connects to B ─▶ B claims the client id ─▶ replicated ─▶ A has a session of that client
//!      A: 0x8E to its client ─▶ queue, then subscriptions, through the outbox ─▶ B
//!      B: subscribes ─▶ lists the nodes that know it ─▶ A still accepts messages from the other nodes and forwards them
//!      every node knows ─▶ A deletes the session
//! ```
//! The claims are an [`LwwMap`](outpost_model::LwwMap). In a partition two nodes may both have a session of one
//! client id; afterwards the later CONNECT wins, the other node's messages go there, and none is lost.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use outpost_model::NodeId;

/// The claim on a client id. The node that wrote it is the owner.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionClaim {
    pub user: Option<String>,
    /// Distinguishes the devices that have had the name of this user.
    pub tenure: Option<NonZeroU64>,
    /// The client discards earlier sessions (Clean Start).
    pub discards: bool,
    /// Nodes that may have had parts of the session when it was claimed: each sends its part or reports that it has
    /// none.
    pub from: BTreeSet<NodeId>,
    /// The client id is reserved for this user: sessions of other users end.
    pub replaces: bool,
    /// Sequence numbers of earlier deliveries are below this. Other nodes continue above, because packet ids follow
    /// from sequence numbers.
    pub seq_below: u64,
    /// The time of the CONNECT by the owner's [`AgeClock`](outpost_model::age_clock::AgeClock). `None`: no client has
    /// connected for this claim, or an earlier release has stored the claim.
    pub connected_ms: Option<u64>,
    /// No CONNECT waits for this claim, so the client may have published its new status already.
    pub is_after_connack: bool,
    pub discarded: Discarded,
}

/// The session that the client's last clean start has discarded. Each later claim repeats the nodes that have not answered, because
/// such a node sees only the last claim.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Discarded {
    /// Nodes that may have had parts of that session.
    pub nodes: BTreeSet<NodeId>,
    /// The time of the clean start, by the owner's clock.
    pub at_ms: u64,
}

impl Discarded {
    /// Whether a node may still have parts of the discarded session.
    pub fn is_at(&self, node: NodeId, migration: Option<&Migration>) -> bool {
        let has_had =
            self.nodes.contains(&node) || migration.is_some_and(|it| it.discarded.contains(&node));
        has_had && migration.is_none_or(|it| !it.gone.contains(&node))
    }

    /// All such nodes except the owner, which has the present session.
    pub fn unanswered(&self, owner: NodeId, migration: Option<&Migration>) -> BTreeSet<NodeId> {
        let nodes =
            self.nodes.iter().chain(migration.into_iter().flat_map(|it| &it.discarded)).copied();
        nodes.filter(|node| *node != owner && self.is_at(*node, migration)).collect()
    }
}

/// The difference between the clock of a peer and this node's, as measured at the beginning of their last link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockLead {
    /// Too low by the time that the peer's frame has travelled.
    pub ahead_ms: i64,
    /// This node's time of the measurement.
    pub measured_ms: u64,
}

impl ClockLead {
    /// This node's time for a time of the peer.
    pub fn to_ours(self, theirs_ms: u64) -> u64 {
        theirs_ms.saturating_add_signed(self.ahead_ms.saturating_neg())
    }

    /// Whether a time of the peer is certainly before a time of this node. Two nodes never both say so of two CONNECTs.
    pub fn is_before(self, theirs_ms: u64, ours_ms: u64) -> bool {
        // Two crystals drift apart by less than a millisecond in five seconds.
        let drift_ms = ours_ms.abs_diff(self.measured_ms) / 5_000;
        self.to_ours(theirs_ms).saturating_add(drift_ms) < ours_ms
    }
}

/// Whether `to` may take over a session of `user`: the same user, or any user for an anonymous session.
pub fn may_take_over(user: Option<&str>, to: Option<&str>) -> bool {
    user.is_none() || user == to
}

/// Progress of a session's move to its owner. A separate entry, because rewriting the claim would look like another
/// CONNECT.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Migration {
    /// Nodes that have sent all of their part and still forward new messages.
    pub received_from: BTreeSet<NodeId>,
    /// Nodes that have the interest of the moved session, the owner included.
    pub known_by: BTreeSet<NodeId>,
    /// Nodes without any part of the session.
    pub gone: BTreeSet<NodeId>,
    /// Those of `gone` that have forwarded messages until all nodes knew of the move. A later loss of their stores does not concern the session.
    pub finished: BTreeSet<NodeId>,
    /// Nodes that turned out to have the [`Discarded`] session, although the claim does not list them.
    pub discarded: BTreeSet<NodeId>,
    /// See [`SessionClaim::seq_below`].
    pub seq_below: u64,
}

/// Nodes that may have parts of a session claimed by `me`: the owner so far, and those whose parts had not all
/// arrived there.
pub fn sources(
    me: NodeId,
    (owner, claim): (NodeId, &SessionClaim),
    migration: Option<&Migration>,
) -> BTreeSet<NodeId> {
    let mut sources = expected_from(claim, migration);
    sources.extend(claim.discarded.unanswered(owner, migration));
    sources.insert(owner);
    sources.remove(&me);
    sources
}

/// Nodes that may still forward parts of a session to its owner.
pub fn expected_from(claim: &SessionClaim, migration: Option<&Migration>) -> BTreeSet<NodeId> {
    let Some(migration) = migration else { return claim.from.clone() };
    let silent = claim.from.difference(&migration.gone);
    silent.chain(&migration.received_from).copied().collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverAction {
    /// Keep the session: this node is the owner.
    Keep,
    /// Claim the client id: no node has.
    Claim,
    /// Move the session to its new owner.
    MoveTo(NodeId),
    /// End the session: the client started a new one at this node.
    End(NodeId),
    /// Keep the session: the client id belongs to another user at that node, with a session of its own.
    OtherUser(NodeId),
}

/// The action for a session of `user` at `me`. `entry`: the owner and its claim, if any.
pub fn action_for(
    me: NodeId,
    user: Option<&str>,
    entry: Option<(NodeId, &SessionClaim)>,
) -> TakeoverAction {
    match entry {
        None => TakeoverAction::Claim,
        Some((owner, _)) if owner == me => TakeoverAction::Keep,
        Some((owner, SessionClaim { replaces: true, .. })) => TakeoverAction::End(owner),
        Some((owner, claim)) if !may_take_over(user, claim.user.as_deref()) => {
            // An earlier claim of that user has replaced the session.
            if claim.discarded.nodes.contains(&me) {
                TakeoverAction::End(owner)
            } else {
                TakeoverAction::OtherUser(owner)
            }
        }
        Some((owner, SessionClaim { discards: true, .. })) => TakeoverAction::End(owner),
        Some((owner, _)) => TakeoverAction::MoveTo(owner),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);

    #[test]
    fn a_time_of_a_peer_is_earlier_only_beyond_the_lead_and_the_drift() {
        let lead = ClockLead { ahead_ms: 8_000, measured_ms: 10_000 };
        assert!(lead.is_before(18_999, 11_000) && !lead.is_before(19_000, 11_000));
        let day_ms = 86_400_000;
        assert!(!lead.is_before(day_ms + 8_000, day_ms + 17_000));
        assert!(lead.is_before(day_ms + 8_000, day_ms + 18_000));
        assert!(!ClockLead { ahead_ms: i64::MIN, ..lead }.is_before(u64::MAX, u64::MAX));
    }

    fn of(user: Option<&str>, discards: bool) -> SessionClaim {
        SessionClaim { user: user.map(Into::into), discards, ..SessionClaim::default() }
    }

    #[test]
    fn the_owner_stays_and_everybody_else_makes_way() {
        let plain = of(None, false);
        assert_eq!(action_for(ME, None, None), TakeoverAction::Claim);
        assert_eq!(action_for(ME, None, Some((ME, &plain))), TakeoverAction::Keep);
        assert_eq!(action_for(ME, None, Some((OTHER, &plain))), TakeoverAction::MoveTo(OTHER));
        assert_eq!(
            action_for(ME, None, Some((OTHER, &of(None, true)))),
            TakeoverAction::End(OTHER)
        );
    }

    #[test]
    fn a_client_never_gets_the_session_of_another_user() {
        for (mine, theirs) in [(Some("a"), None), (Some("a"), Some("b"))] {
            for discards in [false, true] {
                let claim = of(theirs, discards);
                assert_eq!(
                    action_for(ME, mine, Some((OTHER, &claim))),
                    TakeoverAction::OtherUser(OTHER),
                    "{mine:?} {theirs:?}"
                );
            }
        }
        let listed = SessionClaim { replaces: true, ..of(Some("b"), true) };
        assert_eq!(action_for(ME, Some("a"), Some((OTHER, &listed))), TakeoverAction::End(OTHER));
        let first_login = of(Some("a"), false);
        assert_eq!(
            action_for(ME, None, Some((OTHER, &first_login))),
            TakeoverAction::MoveTo(OTHER)
        );
        let same = of(Some("a"), false);
        assert_eq!(action_for(ME, Some("a"), Some((OTHER, &same))), TakeoverAction::MoveTo(OTHER));
    }

    #[test]
    fn it_is_expected_from_everybody_who_had_it_until_each_has_none_any_more() {
        let theirs = SessionClaim { from: [ME, THIRD].into(), ..SessionClaim::default() };
        assert_eq!(sources(ME, (OTHER, &theirs), None), [OTHER, THIRD].into());
        let mut migration = Migration { gone: [THIRD].into(), ..Migration::default() };
        assert_eq!(sources(ME, (OTHER, &theirs), Some(&migration)), [OTHER].into());
        assert_eq!(expected_from(&theirs, Some(&migration)), [ME].into());
        // It had none and has received something since.
        migration.received_from.insert(THIRD);
        assert_eq!(expected_from(&theirs, Some(&migration)), [ME, THIRD].into());
        migration.received_from = [].into();
        migration.gone = [ME, THIRD].into();
        assert!(expected_from(&theirs, Some(&migration)).is_empty());
    }
}
