//! The directory of connections: the latest connection of each client id, with its will. The entries are part of the
//! cluster state.
//!
//! An entry and its removal carry the stamp of the CONNECT, whenever they are written. So a connection that ends late, for
//! example by its keep alive during a cut, never removes the entry of a later connection.

use minicbor::{Decode, Encode};
use outpost_membership::presence::{Meeting, Presence, meet};
use outpost_membership::subscriptions::just_above;
use outpost_model::{Hlc, LwwStamp, NodeId, Now};

use super::Local;
use crate::record;
use crate::session::SessionId;
use crate::shard::diagnostics::incident::digest;
use crate::shard::session::will_record::WillRecord;
use crate::shard::{
    Announcer, ClusterState, ConnId, Connections, Events, LogLevel, Peers, Presences,
    STATE_BYTES_MAX, Sessions, ShardConfig,
};

/// Prefix of the key for a connection; the client id follows.
pub(crate) const CONNECTION: &str = "connection/";

/// A connection without a will enters the directory after this time. So a client that connects, publishes and leaves
/// costs the other nodes nothing.
const ANNOUNCE_AFTER_MS: u64 = 250;

#[derive(Debug, Encode, Decode)]
pub(crate) struct ConnectionRecord {
    #[n(0)]
    user: Option<String>,
    #[n(1)]
    is_clean: bool,
    #[n(2)]
    is_at_site: bool,
    #[n(3)]
    has_rival: bool,
    /// The store of the connection's node. A node that finds its own entry with another store has lost its disk.
    #[n(4)]
    pub(super) store_id: u64,
    #[n(5)]
    pub(super) will: Option<WillRecord>,
    /// The CONNACK waits for the node of the earlier connection. Otherwise the client may have published already.
    #[n(6)]
    pub(super) is_before_connack: bool,
    /// The time of the CONNECT, as a claim has it. `None`: the entry was written later, or by an earlier release.
    #[n(7)]
    pub(crate) connected_ms: Option<u64>,
}

impl ConnectionRecord {
    pub(super) fn presence(&self) -> Presence {
        let Self { is_clean, is_at_site, has_rival, .. } = *self;
        let will = self.will.as_ref().and_then(WillRecord::will);
        let will_topic = will.map(|will| will.topic.to_string());
        Presence { user: self.user.clone(), is_clean, is_at_site, has_rival, will_topic }
    }
}

pub(super) fn key_of(client_id: &str) -> String {
    format!("{CONNECTION}{client_id}")
}

impl Presences {
    fn look_for_rival(
        &mut self,
        session: SessionId,
        at: LwwStamp,
        peers: &Peers,
        sessions: &Sessions,
        events: &mut Events,
        now: Now,
    ) {
        let client_id = sessions[session].client_id();
        if self.rivals.handle_return(digest(&*client_id), at, now.mono_ms) {
            let text = format!(
                "two clients use the id {client_id:?}, here and at node {}: both stay connected from now on. Give each client \
                 its own id, or add the id to cluster.local_clients",
                peers.name(at.node)
            );
            events.log(LogLevel::Warn, text);
        }
    }

    pub(super) fn connection_record(
        &self,
        session: SessionId,
        peers: &Peers,
        sessions: &Sessions,
        config: &ShardConfig,
        now: Now,
    ) -> ConnectionRecord {
        let slot = &sessions[session];
        ConnectionRecord {
            user: slot.user.as_deref().map(ToOwned::to_owned),
            is_clean: !slot.durable,
            is_at_site: config.is_site,
            has_rival: self.rivals.has_rival(digest(&*slot.client_id)),
            store_id: peers.store_id(),
            will: sessions.will_record(session, None, self.since(session), config, now),
            is_before_connack: false,
            connected_ms: None,
        }
    }

    /// A connection is about to end. Its will counts if the client has sent a packet since the doubt arose.
    pub(crate) fn note_last_packet(
        &mut self,
        session: SessionId,
        conn: ConnId,
        connections: &Connections,
    ) {
        let received = connections.bytes_received(conn);
        if let Some(local) = self.local.get_mut(&session) {
            local.doubt.take_if(|before| received > *before);
        }
    }
}

impl ClusterState {
    /// The latest connection of a client id, as far as known here.
    pub(crate) fn connection_entry(&self, client_id: &str) -> Option<(LwwStamp, ConnectionRecord)> {
        let entry = self.entry(&key_of(client_id))?;
        let mut record: ConnectionRecord =
            record::decode("connection", entry.value.as_ref()?).ok()?;
        // A clock that is set back changes the stamp of the entry, and not its value.
        if let Some(will) = &mut record.will {
            will.set_connected(entry.stamp.hlc);
        }
        Some((entry.stamp, record))
    }

    /// The node with the connection of a client id, or else with its persistent session, as far as known here.
    pub(crate) fn node_of(&self, client_id: &str, config: &ShardConfig) -> Option<NodeId> {
        let connected = self.connection_entry(client_id).map(|(stamp, _)| stamp.node);
        connected.or_else(|| Some(self.session_claim(client_id, config)?.0))
    }
}

impl Connections {
    fn bytes_received(&self, conn: ConnId) -> u64 {
        self.get(conn).map_or(0, |connection| connection.traffic().bytes_received)
    }
}

impl Announcer<'_> {
    /// Stamps the connection that a session has got. [`Announcer::announce_connection`] follows. `age_ms`: the CONNECT counts
    /// from so long ago.
    pub(crate) fn begin_presence(&mut self, session: SessionId, age_ms: Option<u64>) {
        let client_id = &self.sessions[session].client_id;
        if self.peers.is_empty() || self.config.is_local_client(client_id) {
            return;
        }
        let earlier = self.cluster_state.entry(&key_of(client_id)).map(|entry| entry.stamp.hlc);
        self.clocks.stamps_mut().raise_to(earlier.unwrap_or_default());
        let mut since = self.clocks.new_stamp(self.journal, self.now);
        if let Some(age_ms) = age_ms {
            let known = earlier.max(self.cluster_state.claimed_at(client_id)).unwrap_or_default();
            since =
                Hlc::from_ms(since.ms().saturating_sub(age_ms)).max(just_above(known)).min(since);
        }
        let local = Local {
            since,
            is_announced: false,
            doubt: None,
            is_replaced: false,
            keeps_entry: false,
        };
        self.presence.local.insert(session, local);
    }

    /// Enters a new connection in the directory, now or when it has lasted. Returns the node that has to close an earlier
    /// connection of the client.
    pub(crate) fn announce_connection(&mut self, session: SessionId) -> Option<NodeId> {
        let since = self.presence.since(session)?;
        let slot = &self.sessions[session];
        let earlier = self.cluster_state.connection_entry(&slot.client_id);
        if earlier.is_none() && slot.will.is_none() {
            let due_ms = self.now.mono_ms + ANNOUNCE_AFTER_MS;
            self.presence.unannounced.push_back((due_ms, session, since));
            return None;
        }
        let elsewhere = earlier.filter(|(stamp, _)| stamp.node != self.config.node);
        if let Some((stamp, _)) = &elsewhere {
            self.presence.look_for_rival(
                session,
                *stamp,
                self.peers,
                self.sessions,
                self.events,
                self.now,
            );
        }
        // A full disk may not let the entry leave, and must not keep the client waiting.
        let awaited = elsewhere.filter(|_| self.journal.stalled().is_none());
        let is_written =
            self.write_connection_entry(session, Some(self.now.wall_ms), awaited.is_some());
        let (stamp, earlier) = awaited.filter(|_| is_written)?;
        let meeting = meet(
            &earlier.presence(),
            &self
                .presence
                .connection_record(session, self.peers, self.sessions, self.config, self.now)
                .presence(),
        );
        matches!(meeting, Meeting::TakenOver | Meeting::BySession).then_some(stamp.node)
    }

    pub(crate) fn announce_due(&mut self) {
        let now_ms = self.now.mono_ms;
        while let Some((_, session, since)) =
            self.presence.unannounced.pop_front_if(|(due_ms, ..)| *due_ms <= now_ms)
        {
            let local = self.presence.local.get(&session);
            if local.is_some_and(|local| local.since == since && !local.is_announced) {
                self.write_connection(session);
            }
        }
    }

    /// The disk takes writes again. The entries that it has held up go before the messages of their clients.
    pub(crate) fn announce_held_up(&mut self) {
        let missing = self.presence.local.iter().filter(|(_, local)| !local.is_announced);
        let mut missing: Vec<_> = missing.map(|(session, local)| (local.since, *session)).collect();
        missing.sort_unstable();
        for (_, session) in missing {
            self.write_connection(session);
        }
    }

    /// Announces a connection with a new stamp: it is older than the node's first peer, or its will has changed.
    pub(crate) fn announce_again(&mut self, session: SessionId) {
        self.begin_presence(session, None);
        self.write_connection(session);
    }

    /// Announces the connection of a session if the node had no peer at the time of the CONNECT.
    pub(crate) fn review_presence(&mut self, session: SessionId) {
        let slot = &self.sessions[session];
        let is_present = slot.conn.is_some() || slot.will.is_some();
        if is_present && !self.presence.local.contains_key(&session) {
            self.announce_again(session);
        }
    }

    /// Writes the entry of a connection that has its CONNACK.
    fn write_connection(&mut self, session: SessionId) {
        self.write_connection_entry(session, None, false);
    }

    /// False when the directory has a later connection or no room, or when the disk has failed. A full disk takes only an entry
    /// that replaces another one.
    fn write_connection_entry(
        &mut self,
        session: SessionId,
        connected_ms: Option<u64>,
        is_before_connack: bool,
    ) -> bool {
        let key = key_of(&self.sessions[session].client_id);
        let can_write = self.journal.failed().is_none()
            && (self.journal.stalled().is_none() || self.cluster_state.get(&key).is_some());
        let Some(local) = self.presence.local.get_mut(&session).filter(|_| can_write) else {
            return false;
        };
        local.is_announced = true;
        let since = local.since;
        let record = ConnectionRecord {
            is_before_connack,
            connected_ms,
            ..self.presence.connection_record(
                session,
                self.peers,
                self.sessions,
                self.config,
                self.now,
            )
        };
        let mut value = record::encode(&record);
        if value.len() > STATE_BYTES_MAX {
            let effect = "its will is published by this node only, and is lost with this node";
            self.events.log_limit(
                "STATE_BYTES_MAX",
                self.sessions.client_id(session),
                effect,
                self.now,
            );
            self.cluster_state.count_refused();
            value = record::encode(&ConnectionRecord { will: None, ..record });
        }
        self.directory().write_state_at(since, &key, Some(value))
    }

    /// Removes the entry of a session that has neither a connection nor a pending will.
    pub(crate) fn settle_presence(&mut self, session: SessionId) {
        let slot = self.sessions.get(session);
        if slot.is_some_and(|slot| slot.conn.is_none() && slot.will.is_none()) {
            self.end_presence(session);
        }
    }

    pub(crate) fn end_presence(&mut self, session: SessionId) {
        if self.presence.local.remove(&session).is_some_and(|local| !local.keeps_entry) {
            self.remove_own_connection(&self.sessions[session].client_id());
        }
    }

    pub(super) fn remove_own_connection(&mut self, client_id: &str) {
        let key = key_of(client_id);
        let entry = self.cluster_state.entry(&key).filter(|entry| entry.value.is_some());
        if let Some(stamp) = entry.map(|entry| entry.stamp)
            && stamp.node == self.config.node
        {
            self.directory().write_state_at(stamp.hlc, &key, None); // of two equal stamps the removal wins
        }
    }

    /// A peer has sent a change of a client id's entry. `before`: the node that wrote the entry last.
    /// Returns the session whose connection is taken over.
    pub(crate) fn connection_changed(
        &mut self,
        client_id: &str,
        before: Option<NodeId>,
    ) -> Option<SessionId> {
        let me = self.config.node;
        let entry = self.cluster_state.entry(&key_of(client_id));
        let stamp = entry?.stamp;
        let later = self.cluster_state.connection_entry(client_id).map(|(_, record)| record);
        let session = self.sessions.of_client(client_id);
        let local =
            session.and_then(|session| Some((session, *self.presence.local.get(&session)?)));
        let Some((session, local)) = local else {
            if let Some(session) = session {
                self.review_presence(session);
            }
            self.connection_changed_without_client(client_id, stamp, later);
            return None;
        };
        if stamp.node != me
            && stamp.hlc == local.since
            && self.cluster_state.is_handed_over(client_id)
        {
            return None; // the entry of the connection whose will has moved here
        }
        let has_replaced = local.is_announced && before == Some(me);
        let is_later = has_replaced || stamp > (LwwStamp { hlc: local.since, node: me });
        if stamp.node == me {
            if later.is_some() || stamp.hlc > local.since {
                self.announce_again(session); // an entry or a removal of an earlier disk
            }
        } else if is_later {
            return self.meet_later_connection(session, stamp, later.as_ref());
        } else if later.is_some() {
            self.write_connection(session);
        }
        None
    }

    /// `later` is `None` when that connection has ended already.
    fn meet_later_connection(
        &mut self,
        session: SessionId,
        stamp: LwwStamp,
        later: Option<&ConnectionRecord>,
    ) -> Option<SessionId> {
        let here = self
            .presence
            .connection_record(session, self.peers, self.sessions, self.config, self.now)
            .presence();
        match later.map_or(Meeting::Unclear, |later| meet(&here, &later.presence())) {
            Meeting::TakenOver => {
                let id = digest(&*self.sessions[session].client_id);
                self.presence.rivals.handle_taken_over(id, stamp, self.now.mono_ms);
                if !later.is_some_and(|it| {
                    it.is_before_connack && self.is_connect_waiting(stamp, it.connected_ms)
                }) {
                    self.skip_will(session);
                }
                return Some(session);
            }
            Meeting::BySession | Meeting::Unclear => {
                let conn = self.sessions[session].conn;
                let received = conn.map_or(0, |conn| self.connections.bytes_received(conn));
                let local = self.presence.local.get_mut(&session);
                // The end of a connection that was judged before is no new reason for doubt.
                if let Some(local) = local.filter(|local| later.is_some() || !local.is_replaced) {
                    local.doubt = Some(received);
                    // The next packet may be older than the later connection. A client that is still here connects again.
                    if self.presence.is_waking() && conn.is_some() {
                        self.skip_will(session);
                        return Some(session);
                    }
                }
            }
            Meeting::Separate => {}
        }
        self.note_replaced(session);
        None
    }

    /// A later connection has replaced this one.
    pub(crate) fn note_replaced(&mut self, session: SessionId) {
        if let Some(local) = self.presence.local.get_mut(&session) {
            // A late entry would be accepted only by the nodes that have dropped the later removal.
            local.is_replaced = true;
            local.is_announced = true;
        }
    }
}
