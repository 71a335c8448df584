//! Whether a load balancer should send clients to this member. The member serves the clients that reach it in any case.
//!
//! ```text
//!  a start ─▶ the first member has answered ─▶ all linked members have answered ─▶ the sessions are back ─▶ ready
//!             (only a new member waits)
//! ```
//! Each step happens once after a start and is not taken back. So neither a cut nor its end makes a member unready.

use crate::shard::Shard;
use crate::shard::cluster::leave::DrainPhase;

/// The reason why a member is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unready {
    /// The member has met no other member, so it knows neither the subscribers nor the sessions of the cluster.
    New,
    /// The links of a start are still coming up.
    Linking,
    /// The sessions that the member has handed over at its stop are on their way back.
    SessionsReturn,
    /// The member has left the cluster, and has no links until its next start.
    Left,
}

impl Shard {
    /// `None`: this member is ready.
    pub fn unready(&mut self) -> Option<Unready> {
        self.follow_readiness();
        self.departures.unready
    }

    /// The reason at a start. `rejoins`: the store has left the cluster before.
    pub(super) fn begin_readiness(&mut self, rejoins: bool) {
        let config = &self.config;
        let is_new = (rejoins || self.peers.is_new_member(config)) && !config.is_founder;
        let reason = if is_new { Unready::New } else { Unready::Linking };
        let is_member = config.expects_peers && !config.is_site && self.peers.hub().is_none();
        self.departures.unready = is_member.then_some(reason);
    }

    pub(super) fn follow_readiness(&mut self) {
        if self.departures.drain_phase() == DrainPhase::Left {
            self.departures.unready = Some(Unready::Left);
        }
        if self.departures.unready.is_none() && !self.departures.handed_over.claimed.is_empty() {
            self.departures.unready = Some(Unready::SessionsReturn);
        }
        while let Some(reason) = self.departures.unready {
            self.departures.unready = match reason {
                // A leaf learns its role after the start of the shard.
                _ if self.peers.hub().is_some() => None,
                Unready::New if self.peers.iter().any(|(_, it)| it.has_sent_interest()) => {
                    Some(Unready::Linking)
                }
                Unready::Linking if !self.is_linking() => Some(Unready::SessionsReturn),
                Unready::SessionsReturn if !self.awaits_sessions() => None,
                _ => return,
            };
        }
    }

    /// Whether an expected link is missing, or a linked member has not yet sent its subscribers and its sessions.
    fn is_linking(&self) -> bool {
        self.lacks_expected_link(None)
            || self.peers.iter().any(|(id, peer)| {
                let lacks_claims = peer.shares_state() && !self.presence.is_complete(id);
                peer.is_up() && (!peer.has_sent_interest() || lacks_claims)
            })
    }

    /// The move of a session ends only when every member has the new place, so an absent member must not be waited for.
    fn awaits_sessions(&self) -> bool {
        let is_away = |session| self.sessions.get(session).is_some_and(|it| it.conn.is_none());
        !self.departures.handed_over.claimed.is_empty()
            || (self.peers.iter().all(|(_, peer)| peer.is_up())
                && self.takeover.sessions_in_move().any(is_away))
    }
}
