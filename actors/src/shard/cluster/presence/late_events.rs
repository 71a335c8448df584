//! Repeats the event of a connection when the event of an earlier connection's end has come after it.
//!
//! ```text
//!  A, cut off:   connected ─────────────── disconnected ── link ─▶ connected, repeated
//!  B:                       connected
//! ```
//! The node of the late end repeats the event, because only its event follows that end in the same queues.

use std::collections::BTreeMap;

use outpost_membership::presence::{Meeting, meet};
use outpost_model::LwwStamp;

use super::directory::ConnectionRecord;
use crate::session::SessionId;
use crate::shard::Shard;
use crate::shard::diagnostics::incident::digest;

/// Lost connections whose ends a node remembers, at least. When more are lost during one cut, the earliest of them keep
/// `client_disconnected` as their last event.
pub const LOST_CONNECTIONS_MAX: usize = 65_536;

/// Clocks may differ by so much without a fault.
const CLOCK_ERROR_MS: u64 = 1_000;

/// When this node has raised the end of a lost connection, by the digest of the client id.
#[derive(Debug, Default)]
pub(super) struct RaisedEnds {
    newer: BTreeMap<u64, u64>,
    older: BTreeMap<u64, u64>,
}

impl RaisedEnds {
    /// Returns whether earlier ends were forgotten to make room.
    fn insert(&mut self, client: u64, wall_ms: u64) -> bool {
        self.newer.insert(client, wall_ms);
        self.newer.len() >= LOST_CONNECTIONS_MAX
            && !std::mem::replace(&mut self.older, std::mem::take(&mut self.newer)).is_empty()
    }

    fn take(&mut self, client: u64) -> Option<u64> {
        self.newer.remove(&client).max(self.older.remove(&client))
    }
}

impl Shard {
    /// Rules or sinks have got the end of a connection that its client has not closed.
    pub(crate) fn follow_raised_end(&mut self, session: SessionId) {
        let Some(since) = self.presence.since(session) else { return };
        let client_id = self.sessions[session].client_id();
        let later = self.connection_elsewhere(&client_id).filter(|(stamp, _)| stamp.hlc > since);
        let Some((stamp, later)) = later else {
            return self.remember_raised_end(&client_id);
        };
        let Self { presence, peers, sessions, config, now, .. } = self;
        let here = presence.connection_record(session, peers, sessions, config, *now).presence();
        let is_same_client =
            matches!(meet(&here, &later.presence()), Meeting::TakenOver | Meeting::BySession);
        // A CONNECT that waits for this end raises its own event afterwards.
        let follows = later.is_before_connack
            && self.announcer().is_connect_waiting(stamp, later.connected_ms);
        if is_same_client && !follows {
            self.raise_still_connected(
                &client_id,
                later.presence().user.as_deref(),
                stamp.hlc.ms(),
            );
        }
    }

    fn remember_raised_end(&mut self, client_id: &str) {
        let wall_ms = self.clocks.wall_ms(self.now);
        let has_forgotten = self.presence.raised_ends.insert(digest(client_id), wall_ms);
        if has_forgotten && self.peers.iter().any(|(_, peer)| !peer.is_up()) {
            let effect = "the last event of a client that has moved may stay client_disconnected";
            self.events.log_limit("LOST_CONNECTIONS_MAX", None, effect, self.now);
        }
    }

    /// A peer has sent the latest connection of a client id.
    pub(crate) fn correct_raised_end(&mut self, client_id: &str) {
        let Some(ended_ms) = self.presence.raised_ends.take(digest(client_id)) else { return };
        let Some((stamp, later)) = self.connection_elsewhere(client_id) else { return };
        let presence = later.presence();
        let is_before_end = stamp.hlc.ms() <= ended_ms + CLOCK_ERROR_MS
            && !self.announcer().is_connect_waiting(stamp, later.connected_ms);
        if is_before_end && !(presence.is_at_site && self.config.is_site) {
            self.raise_still_connected(client_id, presence.user.as_deref(), stamp.hlc.ms());
        }
    }

    fn connection_elsewhere(&self, client_id: &str) -> Option<(LwwStamp, ConnectionRecord)> {
        let entry = self.cluster_state.connection_entry(client_id);
        entry.filter(|(stamp, _)| stamp.node != self.config.node)
    }
}
