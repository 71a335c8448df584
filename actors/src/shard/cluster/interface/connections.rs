//! The cluster's part in a connection after its CONNECT: the wait after a stall, the end of the connection, and the stop of the node.

use outpost_model::Now;

use super::Cluster;
use crate::session::SessionId;
use crate::shard::{ConnId, DeviceActivity, Shard};

impl Cluster<&Shard> {
    /// Whether the input of clients must wait. This node has stood still, and its clients may have connected elsewhere meanwhile.
    #[inline]
    pub(crate) fn holds_clients(self) -> bool {
        self.0.presence.is_waking()
    }

    /// While [`Cluster::holds_clients`]: a deadline that leaves a connection time to be read after the wait.
    pub(crate) fn deadline_after_hold(self) -> Option<u64> {
        self.0.presence.deadline_after_waking()
    }

    /// At a stop: whether the linked nodes have stored this node's messages up to this number.
    pub(crate) fn has_messages_upto(self, seq: u64) -> bool {
        !self.0.peers.iter().any(|(_, peer)| peer.is_up() && peer.owes_upto(seq))
    }

    /// At a stop: whether another node still sends copies for a session, which only this node can recognize as repeats.
    pub(crate) fn still_sends_copies(self, session: SessionId) -> bool {
        let Shard { takeover, peers, cluster_state, sessions, config, .. } = self.0;
        takeover.awaits_copies(session, peers, cluster_state, sessions, config)
    }

    /// At a stop: whether a persistent session may still have to get the retained message that has won at another node.
    pub(crate) fn owes_retained(self) -> bool {
        self.0.retained.owes_corrections()
    }

    /// At a stop: whether the sessions are handed over, and the linked nodes have stored everything that this node has for them.
    pub(crate) fn allows_exit(self) -> bool {
        let Shard { departures, cluster_state, peers, retained, .. } = self.0;
        !departures.hands_over() && cluster_state.have_peers_all(peers, retained)
    }
}

impl Cluster<&DeviceActivity<'_>> {
    /// Whether the client of a session is at another node now, as far as known here.
    pub(crate) fn has_client_elsewhere(self, session: SessionId) -> bool {
        let DeviceActivity { cluster_state, sessions, config, .. } = self.0;
        let node = cluster_state.node_of(&sessions[session].client_id, config);
        node.is_some_and(|node| node != config.node)
    }
}

impl Cluster<&mut Shard> {
    /// A connection has waited `age_ms` for its first read. If this node stood still meanwhile, the client may be at another node.
    pub(crate) fn note_old_connection(self, conn: ConnId, age_ms: u32, now: Now) {
        if !self.0.peers.is_alone() {
            self.0.connections.doubt_if_stalled(conn, age_ms.into(), now);
        }
    }

    /// The driver has lost a connection. Returns true while [`Cluster::holds_clients`]: the cluster ends the connection after the wait.
    pub(crate) fn defer_loss(self, conn: ConnId) -> bool {
        self.0.presence.defer_loss(conn)
    }

    /// The connection of a session is about to end. A packet since the last doubt shows that its client had not moved, so its will counts.
    pub(crate) fn note_closing(self, session: SessionId, conn: ConnId) {
        self.0.presence.note_last_packet(session, conn, &self.0.connections);
    }

    /// Rules or sinks have got the end of a lost connection. Its client may be connected at another node already.
    pub(crate) fn note_raised_end(self, session: SessionId) {
        self.0.follow_raised_end(session);
    }

    /// The node begins to stop. Retained readings that wait for a later sync go to the other nodes now.
    pub(crate) fn note_stopping(self) {
        self.0.pass_readings_on();
    }

    /// The stop has disconnected all clients. Their sessions go to other nodes, if the node is set to hand them over.
    pub(crate) fn note_clients_gone(self) {
        self.0.offers().begin_handover();
    }
}
