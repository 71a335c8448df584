//! CONNECTs that wait for a session to come from another node or from the disk, and answers that other nodes wait for.
//! See [`outpost_membership::takeover`].

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use outpost_membership::PeerFrame;
use outpost_model::{NodeId, Now, Role};
use outpost_mqtt::packet::{Connect, ReasonCode};

use crate::ports::Identity;
use crate::record::PartKind;
use crate::session::SessionId;
use crate::shard::cluster::peers::peer::Peer;
use crate::shard::cluster::takeover::migrations::{Asked, MigrationState};
use crate::shard::cluster::takeover::turns::Turns;
use crate::shard::connection::Connection;
use crate::shard::connection::enter::Waited;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{
    ClusterState, ConnId, LogLevel, Peers, Presences, Scheduler, Sessions, Shard, ShardConfig,
    ShardJournal, Takeover,
};

/// Time that a CONNECT waits for parts of the session at other linked nodes, milliseconds. Shorter: older messages come after
/// newer ones more often; longer: clients that wait only five seconds give up and try again.
pub const TAKEOVER_WAIT_MS_MAX: u64 = 4_000;

/// The part of that time in which a CONNECT waits for the move before it, for the links of a restarted node, or for the session directory on a new link.
/// Shorter: more clients miss their sessions after a restart; longer: a node that starts without links serves them later.
pub const DEFERRED_MS_MAX: u64 = 2_500;

/// Owners that wait for the answer "no session here", which is delayed while parts may still be coming to this node. Fewer:
/// under load older messages may come after newer ones; more: memory for each.
pub const TAKEOVER_ANSWERS_MAX: usize = 4_096;

/// The CONNECTs, moves and answers that wait for another node or for the disk.
#[derive(Debug, Default)]
pub(super) struct PendingConnects {
    /// CONNECTs that wait for a session, by client id.
    waiting: BTreeMap<ByteString, Waiting>,
    /// Answers to owners whose sessions this node does not have, by client id.
    answers: BTreeMap<String, Answer>,
    /// Sessions from this one on are still to be compared with the directory.
    pub(super) review_from: Option<usize>,
    /// CONNECTs that have not claimed their sessions yet. See [`Shard::is_out_of_reach`].
    deferred: BTreeMap<ByteString, Deferred>,
    pub(super) turns: Turns,
    /// `deferred` and `turns` are to be looked at.
    pub(super) is_due: bool,
}

impl PendingConnects {
    /// Whether a CONNECT, here or at another node, waits for events that this node gets from a peer.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        self.waiting.values().any(|waiting| waiting.from.contains(&node))
            || self.answers.values().any(|answer| answer.asked.contains_key(&node))
    }

    /// Has the deferred CONNECTs and the waiting moves looked at, if there are any.
    pub(super) fn recheck(&mut self) {
        self.is_due = !self.deferred.is_empty() || self.turns.due_ms.is_some();
    }
}

/// A CONNECT that waits before it claims its session.
#[derive(Debug)]
struct Deferred {
    conn: ConnId,
    identity: Identity,
    is_clean: bool,
    /// Wall time of this CONNECT.
    connected_ms: u64,
    /// The time of the CONNECT whose claim was known by then.
    earlier_ms: Option<u64>,
}

/// A CONNECT that has claimed its session, and waits for the parts.
#[derive(Debug)]
struct Waiting {
    conn: ConnId,
    identity: Identity,
    /// Nodes that may have parts of the session. Empty when the session is read from this node's disk.
    from: BTreeSet<NodeId>,
    /// Nodes that have sent all their parts, or have none.
    answered: BTreeSet<NodeId>,
    sorting: Sorting,
}

/// How far a CONNECT is with the sorting of its queue. A CONNECT sorts the queue of its session once, so that a steady flow of
/// forwarded messages cannot keep the client out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sorting {
    NotBegun,
    /// The last rows of the queue wait for their sync.
    Reading,
    Done,
}

/// An answer that waits until the parts that other nodes sent here have been forwarded.
#[derive(Debug)]
struct Answer {
    to: NodeId,
    asked: Asked,
}

impl Takeover {
    /// The moves that have begun although a member had not stored the claim in time.
    pub(crate) fn claim_timeouts(&self) -> u64 {
        self.pending.turns.timeouts
    }

    /// The nodes that an earlier CONNECT of this client waits for.
    pub(crate) fn nodes_waited_for(&self, client_id: &str) -> BTreeSet<NodeId> {
        let waiting = self.pending.waiting.get(client_id);
        waiting.map_or_default(|waiting| waiting.from.clone())
    }

    /// The roles of the client whose CONNECT waits for this session.
    pub(super) fn roles_of_waiting(&self, client_id: &str) -> Vec<Role> {
        let waiting = self.pending.waiting.get(client_id);
        waiting.map_or_default(|waiting| waiting.identity.roles.clone())
    }

    /// Whether a CONNECT has claimed this session, and waits for it.
    pub(crate) fn is_waiting(&self, client_id: &str) -> bool {
        self.pending.waiting.contains_key(client_id)
    }

    /// Ends the wait of a CONNECT for nodes that have sent all their parts or have none. `nodes` has the peer that brought the
    /// answer and the node that wrote it, which differ if the answer was passed on.
    pub(crate) fn stop_waiting_for_nodes(&mut self, client_id: &str, nodes: [NodeId; 2]) {
        if let Some(waiting) = self.pending.waiting.get_mut(client_id) {
            waiting.from.retain(|node| !nodes.contains(node));
            waiting.answered.extend(nodes);
        }
    }

    /// Lets a waiting CONNECT wait for an heir too, which is a node that takes sessions in a handover. The heir has claimed the
    /// session from these nodes before it knew of the CONNECT, and may have the session by now.
    pub(super) fn wait_for_heir(&mut self, client_id: &str, heir: NodeId, from: &[u64]) {
        if let Some(waiting) = self.pending.waiting.get_mut(client_id)
            && !waiting.answered.contains(&heir)
            && waiting.from.iter().any(|node| from.contains(&node.0))
        {
            waiting.from.insert(heir);
        }
    }

    /// Puts the moved messages of a session in order, before its CONNECT completes. False: the CONNECT waits for the disk.
    fn sort_queue(
        &mut self,
        session: SessionId,
        client_id: &str,
        sessions: &mut Sessions,
        scheduler: &Scheduler,
        journal: &mut ShardJournal,
    ) -> bool {
        let slot = &sessions[session];
        let Takeover { pending, migrations, .. } = &mut *self;
        let waiting = pending.waiting.get_mut(client_id).filter(|it| it.sorting != Sorting::Done);
        let Some(waiting) =
            waiting.filter(|_| migrations.unsorted.contains(&session) && slot.queued > 1)
        else {
            return true;
        };
        if waiting.sorting == Sorting::NotBegun && !journal.is_synced(slot.rows_mark) {
            waiting.sorting = Sorting::Reading;
        } else {
            waiting.sorting = Sorting::Done;
            if !self.sort_rows(session, sessions, scheduler, journal) {
                return true;
            }
        }
        let sent = sessions.sent_mark(session, self, scheduler);
        sessions[session].set_sent(sent);
        let step = self.migrations.reopen(session);
        journal.hold_for_reading(AfterSync::Arrive { session, step });
        false
    }

    /// Drops the waiting CONNECT of a connection.
    pub(crate) fn forget_pending_connect(&mut self, conn: ConnId) {
        self.pending.waiting.retain(|_, waiting| waiting.conn != conn);
        self.pending.deferred.retain(|_, deferred| deferred.conn != conn);
    }

    /// Panics if a waiting CONNECT belongs to a connection that does not wait for it.
    #[cfg(debug_assertions)]
    pub(super) fn check_pending_connects(&self, connections: &crate::shard::Connections) {
        for (client_id, waiting) in self.pending.waiting.iter().take(16) {
            let connection = connections.get(waiting.conn);
            assert!(
                connection.is_some_and(Connection::awaits_session),
                "the CONNECT of {client_id:?} waits for nobody"
            );
        }
    }
}

impl Peer {
    /// Whether the link to the peer is so young that its cluster state may still be on its way.
    pub(super) fn has_new_link(&self, now: Now) -> bool {
        self.linked_ms().is_some_and(|since_ms| now.mono_ms < since_ms + DEFERRED_MS_MAX)
    }
}

impl Presences {
    /// Whether a link that has just begun is still bringing the cluster state.
    pub(crate) fn is_catching_up(&self, peers: &Peers, now: Now) -> bool {
        peers.iter().any(|(node, peer)| peer.has_new_link(now) && !self.has_claims_of(node, peers))
    }
}

impl ClusterState {
    /// The nodes that are about to send a session which an earlier CONNECT has claimed. An old claim on an old link does not count,
    /// or a stuck link would keep an impatient client out.
    pub(crate) fn nodes_about_to_send(
        &self,
        client_id: &str,
        peers: &Peers,
        config: &ShardConfig,
        now: Now,
    ) -> BTreeSet<NodeId> {
        let Some((_, mut claim)) = self.session_claim(client_id, config) else {
            return BTreeSet::new();
        };
        let age_ms = claim.connected_ms.map_or(u64::MAX, |ms| ms.abs_diff(now.wall_ms));
        claim.from.retain(|node| {
            let is_sending = |peer: &Peer| {
                peer.has_new_link(now) || (age_ms < TAKEOVER_WAIT_MS_MAX && peer.shares_state())
            };
            peers.get(*node).is_some_and(is_sending) && self.awaits_queue(client_id, *node, config)
        });
        claim.from
    }
}

impl Shard {
    /// Answers an owner that this node does not have the session. If a CONNECT waited for the session here, other nodes may
    /// have sent parts of it; the answer follows once these have been forwarded.
    pub(crate) fn answer_absent(
        &mut self,
        client_id: &str,
        owner: NodeId,
        waited_for: BTreeSet<NodeId>,
    ) {
        let earlier = self.takeover.pending.answers.remove(client_id);
        let mut asked = earlier.map_or_default(|answer| answer.asked);
        if self.takeover.pending.answers.len() < TAKEOVER_ANSWERS_MAX {
            // The owner is one of them if its client has turned back.
            for node in waited_for {
                // Sent after the directory change: a node that has received the change sends nothing more here.
                let number = self.peers.next_barrier(node);
                self.journal.hold(AfterSync::Peer(node, PeerFrame::Barrier { number }));
                asked.insert(node, number);
            }
        }
        self.takeover.pending.answers.insert(client_id.to_owned(), Answer { to: owner, asked });
        self.send_due_answers();
    }

    /// Sends the answers for which nothing is in transit to this node any more.
    pub(crate) fn send_due_answers(&mut self) {
        let peers = &self.peers;
        let is_due = |answer: &Answer| {
            answer.asked.iter().all(|(node, number)| {
                peers.get(*node).is_none_or(|peer| !peer.is_up() || peer.has_passed(*number))
            })
        };
        let due = self.takeover.pending.answers.extract_if(.., |_, answer| is_due(answer));
        for (client_id, Answer { to, .. }) in due.collect::<Vec<_>>() {
            // A session that has come here meanwhile answers with its own parts.
            if !self
                .sessions
                .of_client(&client_id)
                .is_some_and(|session| self.takeover.is_leaving(session))
            {
                self.outboxes().send_part(to, &client_id, None, PartKind::Absent, None);
            }
        }
    }

    /// Ends the wait of all answers for a node whose link is down. A CONNECT waits on, because a new link may follow at once.
    pub(crate) fn stop_waiting_for(&mut self, node: NodeId) {
        for answer in self.takeover.pending.answers.values_mut() {
            answer.asked.remove(&node);
        }
        self.send_due_answers();
    }
}

impl Shard {
    /// Whether a CONNECT has to wait before it claims its session. An earlier such CONNECT is closed.
    pub(crate) fn must_defer(&mut self, conn: ConnId, client_id: &str, clean: bool) -> bool {
        if let Some(earlier) = self.takeover.pending.deferred.remove(client_id) {
            self.close(
                earlier.conn,
                ReasonCode::SessionTakenOver,
                "another connection uses this client id",
            );
        }
        // A CONNECT is deferred once at most, so that a client always gets its answer.
        let has_waited = self.connections.get(conn).is_some_and(Connection::awaits_session);
        !has_waited && self.is_too_early(client_id, clean)
    }

    /// Whether a CONNECT would miss its session by claiming it now. A clean start waits only for the links of a starting member,
    /// which bring the session and the connection that it has to end.
    fn is_too_early(&self, client_id: &str, is_clean: bool) -> bool {
        if !is_clean {
            return self.is_out_of_reach(client_id);
        }
        let Self { peers, presence, cluster_state, config, departures, now, .. } = self;
        let other = || cluster_state.node_of(client_id, config).filter(|it| *it != config.node);
        // No other node has a session of a local client, or of an id that this node has just assigned.
        departures.expected.is_starting(*now)
            && !config.is_local_client(client_id)
            && !client_id.starts_with(outpost_model::ASSIGNED_ID_PREFIX)
            && (presence.is_catching_up(peers, *now) || self.lacks_expected_link(other()))
    }

    /// Whether a session may be ready to move in a moment. The clients of a restarted node are back before its links are, and a new
    /// link brings the claims that this node has missed.
    fn is_out_of_reach(&self, client_id: &str) -> bool {
        let Self { peers, presence, cluster_state, config, now, .. } = self;
        let is_unheard =
            |node: NodeId| peers.contains(node) && !presence.has_claims_of(node, peers);
        let claim = cluster_state.session_claim(client_id, config);
        let other = claim.as_ref().map(|(owner, _)| *owner).filter(|it| *it != config.node);
        let lacks_claims = (presence.is_catching_up(peers, *now) && other.is_none_or(is_unheard))
            || self.lacks_expected_link(other);
        let Some((owner, claim)) = claim else {
            // A session that is here without a claim, or that is local, needs nothing of other nodes.
            return lacks_claims
                && self.sessions.of_client(client_id).is_none()
                && !config.is_local_client(client_id);
        };
        let is_handed_over = cluster_state.is_handed_over(client_id);
        if owner == config.node && !is_handed_over {
            return false;
        }
        let is_on_its_way = |node: &NodeId| {
            is_unheard(*node) && cluster_state.awaits_queue(client_id, *node, config)
        };
        if lacks_claims {
            return true; // a later claim may be on its way
        }
        if !peers.sources_in_transit(client_id, cluster_state, config).is_empty() {
            return true; // a further claim would send the queue on a second way
        }
        if is_handed_over && (is_unheard(owner) || claim.from.iter().any(is_on_its_way)) {
            return true; // a node of the handover restarts, and may be linked in a moment
        }
        peers.is_being_handed_over(client_id, cluster_state, config)
    }

    /// Lets a CONNECT wait before it claims its session, for [`DEFERRED_MS_MAX`] at most.
    pub(crate) fn defer_connect(
        &mut self,
        conn: ConnId,
        connect: Box<Connect>,
        identity: Identity,
        is_clean: bool,
    ) {
        let client_id = connect.client_id.clone();
        let claim = self.cluster_state.session_claim(&client_id, &self.config);
        let earlier_ms = claim.and_then(|(_, claim)| claim.connected_ms);
        if self.connections.await_session(conn, connect, self.now.mono_ms + DEFERRED_MS_MAX) {
            let deferred =
                Deferred { conn, identity, is_clean, connected_ms: self.now.wall_ms, earlier_ms };
            self.takeover.pending.deferred.insert(client_id, deferred);
        }
    }

    /// Keeps a session here that a CONNECT has found in a move. `expects_more`: the CONNECT waits for other nodes.
    pub(crate) fn hold_for_connect(&mut self, session: SessionId, expects_more: bool) {
        match self.takeover.migrations.all.get(&session) {
            Some(MigrationState::Arriving(_)) if expects_more => {}
            Some(MigrationState::Arrived(_)) => {
                let step = self.takeover.migrations.reopen(session);
                self.journal.hold_for_reading(AfterSync::Arrive { session, step });
            }
            _ => self.keep_session(session, expects_more),
        }
    }

    /// Goes on with the moves that wait to begin (`turns`), and with the deferred CONNECTs that may claim their sessions now.
    pub(super) fn continue_handovers(&mut self) {
        let pending = &mut self.takeover.pending;
        if !std::mem::take(&mut pending.is_due)
            && pending.turns.due_ms.is_none_or(|ms| ms > self.now.mono_ms)
        {
            return;
        }
        self.continue_turns();
        let deferred = self.takeover.pending.deferred.iter();
        let due = deferred.filter(|(id, it)| !self.is_too_early(id, it.is_clean));
        for client_id in due.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.resume_deferred(&client_id);
        }
        self.settle();
    }

    /// Goes on with a deferred CONNECT, or closes it if its client has connected to another node meanwhile.
    fn resume_deferred(&mut self, client_id: &str) {
        let Some(Deferred { conn, identity, is_clean, connected_ms, earlier_ms }) =
            self.takeover.pending.deferred.remove(client_id)
        else {
            return;
        };
        // The CONNECT that was known before the wait is not later, whatever the clocks say.
        let is_later = |node, ms: Option<u64>| {
            let theirs = self.peers.get(node).and_then(Peer::lead).zip(ms);
            ms != earlier_ms && theirs.is_some_and(|(lead, ms)| !lead.is_before(ms, connected_ms))
        };
        let claim = self.cluster_state.session_claim(client_id, &self.config);
        let entry = self.cluster_state.connection_entry(client_id).filter(|_| is_clean);
        if claim.is_some_and(|(owner, it)| is_later(owner, it.connected_ms))
            || entry.is_some_and(|(stamp, it)| is_later(stamp.node, it.connected_ms))
        {
            self.close(conn, ReasonCode::SessionTakenOver, "it has connected to another node");
        } else {
            self.enter_again(conn, identity, Waited::NotYet);
        }
    }

    /// Lets a CONNECT wait for its session, which comes from other nodes or from the disk.
    pub(crate) fn wait_for_session(
        &mut self,
        conn: ConnId,
        connect: Box<Connect>,
        identity: Identity,
        from: BTreeSet<NodeId>,
    ) {
        let has_waited =
            self.connections.get(conn).filter(|connection| connection.awaits_session());
        let waited_ms = has_waited.map_or(0, |connection| {
            self.now.mono_ms.saturating_sub(connection.traffic().moments_ms().0)
        });
        let due_ms = self.now.mono_ms + TAKEOVER_WAIT_MS_MAX - waited_ms.min(DEFERRED_MS_MAX);
        let client_id = connect.client_id.clone();
        if !self.connections.await_session(conn, connect, due_ms) {
            return;
        }
        self.protocol_log().connect("connect_waits", &client_id, &from);
        // The parts may stand behind these events, which may now exceed full queues.
        if !from.is_empty() && self.peers.has_stalled_events() {
            self.connections.retry_held_publishes();
        }
        let waiting =
            Waiting { conn, identity, from, answered: BTreeSet::new(), sorting: Sorting::NotBegun };
        if let Some(other) = self.takeover.pending.waiting.insert(client_id, waiting)
            && other.conn != conn
        {
            self.close(
                other.conn,
                ReasonCode::SessionTakenOver,
                "another connection uses this client id",
            );
        }
    }

    /// Completes a CONNECT: its session is here, or will not come in time.
    pub(crate) fn complete_connect(&mut self, client_id: &str) {
        let Some(waiting) = self.takeover.pending.waiting.remove(client_id) else { return };
        self.protocol_log().connect("connect_goes_on", client_id, &waiting.from);
        let waited =
            if waiting.from.is_empty() { Waited::ForNodesAndSorting } else { Waited::ForNodes };
        self.enter_again(waiting.conn, waiting.identity, waited);
    }

    /// Takes the CONNECT of a waiting connection through [`Shard::enter`] again.
    fn enter_again(&mut self, conn: ConnId, identity: Identity, waited: Waited) {
        if let Some(connect) =
            self.connections.get_mut(conn).and_then(Connection::take_awaiting_connect)
        {
            self.enter(conn, connect, identity, waited);
            self.run_cells();
            self.connections.resume(conn, &mut self.events);
        }
    }

    /// Closes the connection of a CONNECT that waits, because the client has connected again. Returns the nodes it waited for.
    pub(crate) fn cancel_connect(&mut self, client_id: &str) -> BTreeSet<NodeId> {
        let Some(waiting) = self.takeover.pending.waiting.remove(client_id) else {
            return BTreeSet::new();
        };
        let why = "it has connected again, or to another node";
        self.close(waiting.conn, ReasonCode::SessionTakenOver, why);
        waiting.from
    }

    /// Completes a CONNECT that waits for no node and not for the disk.
    pub(crate) fn admit_waiting(&mut self, client_id: &str) {
        let waiting = self.takeover.pending.waiting.get(client_id);
        let session = self.sessions.of_client(client_id);
        let has_all_answers = waiting.is_some_and(|waiting| waiting.from.is_empty());
        let is_ready = |session| {
            !self.takeover.is_migrating(session)
                && self.takeover.sort_queue(
                    session,
                    client_id,
                    &mut self.sessions,
                    &self.scheduler,
                    &mut self.journal,
                )
        };
        if has_all_answers && session.is_none_or(is_ready) {
            self.complete_connect(client_id);
        }
    }

    /// Ends the wait of a CONNECT whose time is over. The client is let in with what is here, because a slow peer must not keep this
    /// node from serving its devices.
    pub(crate) fn pending_connect_timeout(&mut self, conn: ConnId) {
        let waiting = self.connections.get(conn).and_then(Connection::pending_connect);
        let Some(client_id) = waiting.map(|connect| connect.client_id.clone()) else { return };
        if self.takeover.pending.deferred.get(&client_id).is_some_and(|it| it.conn == conn) {
            return self.resume_deferred(&client_id);
        }
        for node in self.takeover.nodes_waited_for(&client_id) {
            let text = format!(
                "client {client_id:?} is let in without all that it had at node {}, which has not passed it on in time; \
                 it follows",
                self.peers.name(node)
            );
            self.events.log(LogLevel::Warn, text);
            self.takeover.parkings.unordered += 1;
        }
        self.complete_connect(&client_id);
    }
}
