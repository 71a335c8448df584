//! Claims that arrive after their client has come back to the earlier owner.
//!
//! ```text
//!  A: owner ─────────────── cut ─── CONNECT 2: resumes, and writes no claim ─── link ─── claims again
//!  B:         CONNECT 1: claims ─── the client gives up ─────────────────────── link
//! ```
//! B's claim is the latest one in the directory, so A would close the connection and send the session to a node that has no
//! client. The stamps cannot show the order, because the clocks of A and B may differ. So a claim has the time of its CONNECT,
//! and A compares that time through the lead of B's clock. If the claim comes through a third node after a start of A, that lead
//! is unknown. The client then stays until A has a link to B, which the session would need anyway.

use outpost_membership::{SessionClaim, takeover};
use outpost_model::NodeId;

use crate::shard::Shard;

impl Shard {
    /// Claims a session again whose client has connected here after the CONNECT of `claim`, or puts that decision off. False: the claim holds.
    pub(super) fn overrule_late_claim(
        &mut self,
        client_id: &str,
        owner: NodeId,
        claim: &SessionClaim,
    ) -> bool {
        let Some(session) = self.sessions.of_client(client_id) else { return false };
        let slot = &self.sessions[session];
        let is_same_session =
            slot.durable && !claim.discards && claim.user.as_deref() == slot.user.as_deref();
        let Some(connection) = slot.conn.and_then(|conn| self.connections.get(conn)) else {
            return false;
        };
        let is_unmeasured =
            self.peers.get(owner).is_some_and(|peer| peer.lead().is_none() && !peer.shares_state());
        if is_same_session && is_unmeasured && claim.connected_ms.is_some() {
            return true;
        }
        let open_ms = self.now.mono_ms.saturating_sub(connection.traffic().moments_ms().0);
        let ours_ms = self.now.wall_ms.saturating_sub(open_ms);
        let theirs = self.peers.get(owner).and_then(|peer| peer.lead().zip(claim.connected_ms));
        if !is_same_session || !theirs.is_some_and(|(lead, ms)| lead.is_before(ms, ours_ms)) {
            return false;
        }
        let me = self.config.node;
        let migration = self.cluster_state.migration(owner, client_id);
        let mut from = takeover::sources(me, (owner, claim), migration.as_ref());
        // These nodes still forward messages for an earlier move.
        from.extend(
            self.cluster_state.migration(me, client_id).into_iter().flat_map(|it| it.received_from),
        );
        let seq_below = migration.map_or(0, |it| it.seq_below).max(claim.seq_below);
        let again = SessionClaim {
            from,
            seq_below: seq_below.max(slot.next_seq),
            connected_ms: Some(ours_ms),
            is_after_connack: true,
            ..claim.clone()
        };
        self.directory().remove_arrival(client_id);
        let is_claimed = self.directory().write_session_claim(client_id, &again);
        if is_claimed {
            self.arrivals().expect_more(session);
            let Self { takeover, peers, cluster_state, sessions, config, .. } = self;
            takeover.begin_parking(session, peers, cluster_state, sessions, config);
        }
        is_claimed
    }
}
