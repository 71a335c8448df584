//! CONNECT: who is it, may it come in, is there a session already (MQTT 5, §3.1.4, §4.9 of 3.1.1 alike).

use bytestring::ByteString;
use outpost_flow::{Budget, Pressure};
use outpost_mqtt::alias::SentAliases;
use outpost_mqtt::packet::{Connack, Connect, ReasonCode, Version};
use outpost_mqtt::session::keep_alive_override;

use crate::ports::{
    Action, Admission, Credentials, FEED_CLIENTS, Gate, Identity, Standing, is_bound_to_node,
};
use crate::session::SessionMsg;
use crate::shard::access::mount::mounted_name;
use crate::shard::bridge::Kind;
use crate::shard::cluster::takeover::pending_connects::Waited;
use crate::shard::connection::reject::Cause;
use crate::shard::connection::slot::Phase;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::session::ownership::SessionAccess;
use crate::shard::session::slot::Deadline;
use crate::shard::{
    ConnId, Connections, Event, MessageIds, Sessions, Shard, ShardConfig, ShardJournal,
};

/// Where a clean start ends an earlier session. The CONNACK waits for that end, or a crash or the next CONNECT could bring the session back.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ended {
    here: bool,
    elsewhere: Option<outpost_model::NodeId>,
}

impl Connections {
    /// The CONNECT of a connection that waits for the check of its credentials.
    pub(crate) fn take_checked_connect(&mut self, conn: ConnId) -> Option<Box<Connect>> {
        let connection = self.get_mut(conn).filter(|c| c.phase == Phase::Authenticating)?;
        connection.extras.take_connect()
    }
}

impl Sessions {
    /// Whether there is no room for another session. Clients with a session may return, as they take messages away.
    pub(crate) fn is_at_capacity(&self, budget: &Budget, config: &ShardConfig) -> bool {
        budget.pressure() >= Pressure::Closed || self.len() >= config.sessions_max
    }
}

impl MessageIds {
    fn new_client_id(&mut self, journal: &mut ShardJournal) -> ByteString {
        let id = self.next(journal);
        format!("{}{:08x}-{:x}", outpost_model::ASSIGNED_ID_PREFIX, id.node.0 >> 32, id.seq).into()
    }
}

impl ShardConfig {
    /// Prefix for a client's response topics, if it may read there (MQTT 5, §3.2.2.3.15, §4.10.1).
    fn response_information(&self, identity: &Identity, gate: &dyn Gate) -> Option<ByteString> {
        let template = self.response_information.as_deref()?;
        let user = identity.user.as_deref();
        let used = [("%c", Some(&*identity.client_id)), ("%u", user)];
        let mut prefix = template.to_owned();
        for (placeholder, name) in
            used.into_iter().filter(|(placeholder, _)| template.contains(placeholder))
        {
            // Such a name would be more than one level of the topic.
            let name =
                name.filter(|name| !name.is_empty() && !name.contains(['+', '#', '/', '%', '$']))?;
            prefix = prefix.replace(placeholder, name);
        }
        let whole = mounted_name(gate.mount_point(identity).as_ref(), &prefix)?;
        let reads = gate.allows(identity, Action::Receive, &format!("{whole}/#"));
        reads.then(|| prefix.into())
    }
}

impl Shard {
    pub(crate) fn connect(&mut self, conn: ConnId, mut connect: Box<Connect>) {
        self.connections.totals.connects += 1;
        let alias_max = self.config.session.topic_alias_out_max;
        let Some(connection) = self.connections.get_mut(conn) else { return };
        connection.version = connect.version;
        connection.packet_max = connect.packet_max.unwrap_or(u32::MAX);
        let aliases = SentAliases::new(connect.topic_alias_max.unwrap_or(0).min(alias_max));
        if let Some(aliases) = aliases {
            connection.extras.set_aliases(aliases);
        }
        connection.wants_reasons = connect.request_problem_info != Some(false);
        if connect.client_id.is_empty() {
            // MQTT-3.1.3-8 of 3.1.1; in 3.1 an id has at least one character (§3.1).
            let may_choose = connect.version == Version::V5
                || (connect.version == Version::V4 && connect.clean_start);
            if !may_choose {
                return self.reject(conn, &connect, Cause::ClientId);
            }
            connect.client_id = self.message_ids.new_client_id(&mut self.journal);
            if let Some(connection) = self.connections.get_mut(conn) {
                connection.assigned = true;
            }
        } else if connect.client_id.len() > crate::shard::NAME_BYTES_MAX {
            return self.reject(conn, &connect, Cause::ClientId);
        } else {
            // Copied, as the id would keep its whole packet in memory.
            connect.client_id = ByteString::from(&*connect.client_id);
        }
        if connect.client_id.starts_with(FEED_CLIENTS)
            || (is_bound_to_node(&connect.client_id) && !self.connections.is_own(conn))
        {
            return self.reject(conn, &connect, Cause::NotAuthorized);
        }
        if let Some(method) = connect.auth_method.clone() {
            return self.begin_authentication(conn, &method, connect);
        }
        let Some(origin) = self.connections.origin(conn) else { return };
        let credentials =
            Credentials { username: connect.username.clone(), password: connect.password.clone() };
        let client_id = connect.client_id.clone();
        let admission = self.gate.admit(&origin, &client_id, &credentials);
        if admission == Admission::Ask {
            self.events.ask_login(conn, origin.clone(), &connect);
        }
        let Some(connection) = self.connections.get_mut(conn) else { return };
        connection.phase = Phase::Authenticating;
        if admission == Admission::Ask {
            connection.extras.set_connect(connect);
        } else if admission == Admission::Slow {
            connection.extras.set_connect(connect);
            self.events.push_back(Event::Authenticate { conn, origin, client_id, credentials });
        } else {
            self.admit_client(conn, connect, admission);
        }
    }

    /// The answer to an [`Event::Authenticate`].
    pub fn admitted(&mut self, conn: ConnId, admission: Admission, now: outpost_model::Now) {
        self.set_now(now);
        self.admit(conn, admission);
        self.settle();
        self.connections.resume(conn, &mut self.events);
    }

    pub(crate) fn admit(&mut self, conn: ConnId, admission: Admission) {
        if let Some(connect) = self.connections.take_checked_connect(conn) {
            self.admit_client(conn, connect, admission);
        }
    }

    pub(crate) fn admit_client(
        &mut self,
        conn: ConnId,
        mut connect: Box<Connect>,
        admission: Admission,
    ) {
        let client_id = connect.client_id.clone();
        match admission {
            Admission::Admit(admitted) => {
                self.set_admission_end(conn, admitted.until_ms);
                self.access.set_proof(conn, admitted.proof);
                let identity = Identity { client_id, user: admitted.user, roles: admitted.roles };
                if let Some(will) = &mut connect.will
                    && let Some(mount) = self.gate.mount_point(&identity)
                {
                    let Some(topic) = mounted_name(Some(&mount), &will.topic) else {
                        return self.reject(
                            conn,
                            &connect,
                            Cause::Other(
                                ReasonCode::TopicNameInvalid,
                                "its will does not fit below its mount point",
                            ),
                        );
                    };
                    will.topic = topic;
                }
                self.enter(conn, connect, identity, Waited::NotYet);
            }
            Admission::BadCredentials => self.reject(conn, &connect, Cause::BadCredentials),
            Admission::Refused(why) => self.reject(conn, &connect, Cause::Login(why)),
            Admission::NotAuthorized | Admission::Slow | Admission::Ask => {
                self.reject(conn, &connect, Cause::NotAuthorized)
            }
        }
    }

    /// Closes the connection at this time, milliseconds since 1970. A later step of the wall clock does not move the end.
    pub(crate) fn set_admission_end(&mut self, conn: ConnId, until_ms: Option<u64>) {
        let now = self.now;
        let left_ms = until_ms.map(|until_ms| until_ms.saturating_sub(now.wall_ms));
        if let Some(connection) = self.connections.get_mut(conn) {
            connection.extras.set_admission_end(left_ms.map(|ms| now.mono_ms + ms));
        }
    }

    /// Like [`Shard::set_admission_end`], for a connected client.
    pub(crate) fn move_admission_end(&mut self, conn: ConnId, until_ms: Option<u64>) {
        let end_of =
            |shard: &Self| shard.connections.get(conn).and_then(|c| c.extras.admission_end_ms());
        let earlier_ms = end_of(self).unwrap_or(u64::MAX);
        self.set_admission_end(conn, until_ms);
        // The two clocks tick apart by a millisecond now and then.
        let has_moved = end_of(self).unwrap_or(u64::MAX).abs_diff(earlier_ms) > 100;
        if has_moved && self.connections.get(conn).is_some_and(|c| c.welcomed) {
            self.connections.deadlines.cancel(conn.index);
            self.connections.touch(conn, self.now);
        }
    }

    /// The client is admitted: takes over, resumes or makes its session.
    /// `has_sorted`: the CONNECT has waited for its session, and has had its chance to sort the queue.
    pub(crate) fn enter(
        &mut self,
        conn: ConnId,
        mut connect: Box<Connect>,
        identity: Identity,
        waited: Waited,
    ) {
        // Read before the check below, so that a removed device never gets the tenure of the next one.
        let tenure = self.gate.tenure(&identity);
        // The credential may have been revoked during its check, or while the session was fetched.
        if let Standing::Revoked(why) =
            self.access.standing(conn, &identity, &self.connections, &*self.gate)
        {
            return self.reject(conn, &connect, Cause::Login(why));
        }
        let stays = asks_s(&connect) > 0;
        let Self { connections, sessions, cluster_state, config, .. } = self;
        if waited == Waited::NotYet
            && let Some(why) =
                connections.why_outrun(conn, &connect, stays, sessions, cluster_state, config)
        {
            return self.reject(conn, &connect, Cause::Other(ReasonCode::ServerUnavailable, why));
        }
        let is_own = self.connections.is_own(conn);
        if let Some(connack) =
            self.departures.refusal_elsewhere(&identity.client_id, is_own, &self.sessions, self.now)
        {
            return self.reject_to_other_server(conn, &connect, connack);
        }
        if self.is_stopping_for(conn) {
            let cause = Cause::Other(ReasonCode::ServerUnavailable, "the node stops");
            return self.reject(conn, &connect, cause);
        }
        self.connections.take_bridge_will(conn, &mut connect);
        if let Some(will) = &connect.will
            && !self.config.may_publish(&identity, &will.topic, &*self.gate)
            && !self.gate.admits_forbidden_wills()
        {
            return self.reject(conn, &connect, Cause::Will);
        }
        if let Some(will) = &connect.will
            && !self.config.fits_format(Some(&will.properties), &will.payload)
        {
            return self.reject(conn, &connect, Cause::WillFormat);
        }
        if let Some(session) = self.sessions.of_client(&identity.client_id) {
            self.end_if_removed(session);
        }
        self.release_will_of(&identity.client_id);
        let mut existing = self.sessions.of_client(&identity.client_id);
        let is_new = existing.is_none();
        let session_access = self.claims().session_access(&identity, existing);
        let clean = connect.clean_start
            || session_access == SessionAccess::Replace
            || (is_new && self.is_claim_of_removed(&identity.client_id));
        if session_access == SessionAccess::Replace {
            self.sessions.log_replaced_user(existing, &identity, &mut self.events);
        }
        if self.journal.failed().is_some() {
            // Refused before the present client loses its session, as nothing can be written any more.
            let slot = existing.and_then(|session| self.sessions.get(session));
            let is_kept = slot.is_some_and(|slot| slot.durable);
            if is_kept || asks_s(&connect) > 0 || connect.will.is_some() {
                return self.reject(conn, &connect, Cause::Disk);
            }
        }
        if self.journal.stalled().is_some() {
            let slot = existing.and_then(|session| self.sessions.get(session));
            if Self::cannot_keep(slot, clean, asks_s(&connect)) {
                return self.reject(conn, &connect, Cause::Disk);
            }
        }
        if session_access == SessionAccess::Refuse {
            return self.refuse_takeover(conn, &connect, &identity);
        }
        if let Some((reason, text)) = self.protection().offence(conn, &connect, &identity) {
            return self.reject(conn, &connect, Cause::Other(reason, &text));
        }
        if let Some(session) = existing {
            // Only now, as a refused CONNECT must not close the present connection.
            let slot = &self.sessions[session];
            if let Some(old) = slot.conn {
                self.take_over(old, conn);
                self.settle();
                existing = self.sessions.of_client(&identity.client_id);
            }
        }

        if is_new && self.sessions.is_at_capacity(&self.budget, &self.config) {
            // Before the session is taken from another node.
            return self.reject(conn, &connect, Cause::Full);
        }
        if is_new && stays && !self.connections.may_add_session(conn, &identity, &mut self.budget) {
            return self.reject(conn, &connect, Cause::IdleMemory);
        }
        if self.must_defer(conn, &identity.client_id, clean) {
            return self.defer_connect(conn, connect, identity, clean);
        }
        if !clean {
            existing = self.unless_outdated(existing);
            let mut elsewhere = if self.directory().claim_to_resume(&identity, tenure, stays) {
                self.takeover.recheck();
                self.directory().linked_sources(&identity.client_id)
            } else {
                self.takeover.nodes_waited_for(&identity.client_id)
            };
            if waited == Waited::NotYet {
                elsewhere.append(&mut self.cluster_state.nodes_about_to_send(
                    &identity.client_id,
                    &self.peers,
                    &self.config,
                    self.now,
                ));
            }
            let moving = existing.filter(|session| self.takeover.is_migrating(*session));
            if let Some(session) = moving {
                self.hold_for_connect(session, !elsewhere.is_empty());
            }
            if !elsewhere.is_empty() || moving.is_some() {
                return self.wait_for_session(conn, connect, identity, elsewhere);
            }
            if existing
                .is_some_and(|it| self.takeover.is_unsorted(it) && self.sessions[it].queued > 1)
                && waited != Waited::ForAll
            {
                let client_id = identity.client_id.clone();
                self.wait_for_session(conn, connect, identity, elsewhere);
                return self.admit_waiting(&client_id);
            }
        }
        let ended = if clean {
            self.start_clean(&identity, existing.take(), stays)
        } else {
            Ended::default()
        };
        let session = match existing {
            Some(session) if self.sessions.is_session_down(session, &self.scheduler) => {
                return self.reject(conn, &connect, Cause::SessionDown);
            }
            Some(session) => {
                self.sessions.assign_user(session, &identity, &mut self.router, &mut self.events);
                session
            }
            None => {
                let session =
                    self.sessions.new_session(&identity, &self.peers, &mut self.scheduler);
                // Another node may still come with deliveries that have packet ids of this one.
                let seq_below = self
                    .cluster_state
                    .session_claim(&identity.client_id, &self.config)
                    .map_or(0, |(_, home)| home.seq_below);
                let slot = &mut self.sessions[session];
                slot.next_seq = slot.next_seq.max(seq_below);
                if self.presence.lacks_claims(&self.peers) {
                    self.takeover.begun_early.insert(session);
                }
                session
            }
        };
        // An anonymous session that is older than the device of its client id stays open to that device's first login.
        if identity.user.is_some() || existing.is_none() {
            self.sessions.set_tenure(session, tenure);
        }
        self.subscribing().review_rights(session);
        let is_present = existing.is_some()
            && !self.sessions.must_start_new(
                session,
                &self.peers,
                &mut self.scheduler,
                &mut self.journal,
            );
        if existing.is_some() && !is_present {
            self.arrivals().request_for_later_filters(session);
        }
        self.welcome(conn, session, connect, is_present, ended);
    }

    /// Ends the earlier session of a client, here and at other nodes.
    pub(super) fn start_clean(
        &mut self,
        identity: &Identity,
        existing: Option<u32>,
        stays: bool,
    ) -> Ended {
        let earlier = self.directory().next_claim(&identity.client_id);
        let subscriptions = self.earlier_subscriptions(identity, stays);
        let here = existing.is_some() && self.journal.failed().is_none();
        if let Some(session) = existing {
            self.end_session(session);
        }
        self.share_clean_start(identity, subscriptions, stays);
        if self.peers.is_alone() && !(stays && self.peers.is_new_member(&self.config)) {
            return Ended { here, elsewhere: None };
        }
        self.cancel_connect(&identity.client_id);
        if earlier.is_some() {
            self.takeover.recheck();
        }
        let owns_client_id = self.gate.owns_client_id(identity);
        let tenure = self.gate.tenure(identity);
        let elsewhere =
            self.directory().claim_clean(identity, tenure, earlier, stays, owns_client_id);
        let claim = self.cluster_state.session_claim(&identity.client_id, &self.config);
        if claim.is_none_or(|(_, claim)| claim.discards) {
            self.peers.discard_lost_sessions(
                &identity.client_id,
                self.config.node,
                &mut self.journal,
            );
        }
        Ended { here, elsewhere }
    }

    /// Returns a session of this node, or ends it because its client has made a clean start at another node since.
    pub(crate) fn unless_outdated(&mut self, mut session: Option<u32>) -> Option<u32> {
        if let Some(outdated) = session.take_if(|it| self.arrivals().is_outdated(*it)) {
            self.end_session(outdated);
        }
        session
    }

    fn welcome(
        &mut self,
        conn: ConnId,
        session: u32,
        connect: Box<Connect>,
        session_present: bool,
        ended: Ended,
    ) {
        let kind = self.connections.kind_of(conn, &connect);
        // The session of a bridge of this node lasts as long as the configuration says.
        let is_own = kind == Kind::Own;
        let expiry_max = if is_own { u32::MAX } else { self.config.session.session_expiry_s_max };
        let asked_s = asks_s(&connect);
        let expiry_s = asked_s.min(expiry_max);
        let keep_alive_s = keep_alive_override(connect.keep_alive_s, &self.config.session)
            .unwrap_or(connect.keep_alive_s);
        let now_ms = self.now.mono_ms;
        let Some(connection) = self.connections.get_mut(conn) else { return };
        let has_waited = connection.phase == Phase::Fetching && !connect.clean_start;
        connection.phase = Phase::Open(session);
        connection.keep_alive_s = if is_own { 0 } else { keep_alive_s };
        let assigned = std::mem::take(&mut connection.assigned);
        self.connections.deadlines.set(conn.index, now_ms + self.config.connect_timeout_ms);
        self.connections.count_connected();
        self.diagnostics.note_login_accepted(&connect.client_id);
        self.diagnostics.send_connection_change(session, true, &self.sessions);
        self.signs.sign_opened(session, conn, &self.sessions, &self.connections, &mut self.events);
        self.raising().raise_connected((session, conn), &connect, kind, expiry_s);
        let slot = &mut self.sessions[session];
        // A QoS 2 id may be used again only when the end of its last use is durable. QoS 2 messages that are sent from now on
        // must not count as unsent after a crash.
        let is_kept = slot.is_kept(expiry_s, now_ms)
            && !slot.owes_qos2()
            && self.journal.is_synced(slot.ids_mark);
        let in_flight_max = self.config.session.window_max(&connect);
        slot.expiry_kept &= is_kept;
        (slot.conn, slot.kind) = (Some(conn), kind);
        slot.expires_ms = Deadline::NEVER;
        // A connected client has room although the node's quota is used up.
        if self.sessions.is_node_queue_full() {
            self.connections.retry_held_publishes();
        }
        self.bridges.watch_bridge(
            session,
            &self.sessions,
            &self.connections,
            &mut self.events,
            self.now,
        );
        self.subscribing().announce_live(session, true);
        self.note_group_member(session);
        self.arrivals().expect_after_connect(session);
        let age_ms = has_waited.then(|| self.claims().date_connect_back(session)).flatten();
        self.sessions.cancel_wake(session);
        self.session_rows().set_expiry(session, expiry_s);
        self.session_rows().write_connected(session, in_flight_max);
        self.sync_subscriptions(session);
        if session_present {
            self.takeover.reported_new.remove(&session);
        } else if self.sessions[session].subscriptions.len() > 0 {
            self.takeover.reported_new.insert(session);
        }
        self.announcer().begin_presence(session, age_ms);
        let keeps_will = self.set_will(session, connect.will.as_deref());
        // A node that has passed the session on has closed its connection before.
        let predecessor = self.announcer().announce_connection(session).filter(|_| !has_waited);
        let predecessor = predecessor.filter(|node| self.peers.state_confirmed_by(*node).is_some());
        let slot = &self.sessions[session];
        let mut connack = Connack {
            session_present,
            session_expiry_s: (connect.version == Version::V5 && expiry_s != asked_s)
                .then_some(expiry_s),
            assigned_client_id: (assigned && connect.version == Version::V5)
                .then(|| slot.client_id()),
            response_info: (connect.request_response_info == Some(true))
                .then(|| self.config.response_information(&slot.identity(), &*self.gate))
                .flatten(),
            ..Connack::default()
        };
        let number = slot.number;
        self.connections.authenticated(conn, &mut connack, &self.config);
        let (slot, connack) = (&self.sessions[session], Box::new(connack));
        // While the disk takes nothing, the former row of a returning session is enough.
        let may_pass = self.journal.stalled().is_some() && (slot.on_disk || !slot.durable);
        if let Some(node) = predecessor.or(ended.elsewhere) {
            self.announcer().wait_for_predecessor(node, (session, conn), connect, connack);
        } else if (((slot.durable && !is_kept) || keeps_will) && !may_pass) || ended.here {
            self.sessions[session].held += 1;
            self.journal.hold(AfterSync::Welcome { session, number, conn, connect, connack });
        } else {
            self.welcome_now(session, conn, connect, connack);
        }
    }

    /// Sends the CONNACK, as everything it says is durable. Other packets may follow.
    pub(crate) fn welcome_now(
        &mut self,
        session: u32,
        conn: ConnId,
        connect: Box<Connect>,
        connack: Box<Connack>,
    ) {
        let Some(slot) = self.sessions.get(session) else { return };
        let cell = slot.cell;
        if slot.conn != Some(conn) {
            return;
        }
        self.sessions[session].on_disk |= self.sessions[session].durable;
        self.connections.deadlines.cancel(conn.index);
        self.connections.touch(conn, self.now);
        if connack.session_present
            && self.presence.lacks_claims(&self.peers)
            && let Some(body) = self.scheduler.session_mut(cell)
        {
            body.doubt_received();
        }
        self.send(cell, SessionMsg::Connect(connect, connack));
    }
}

/// How long a client wants its session to outlive the connection, in seconds.
fn asks_s(connect: &Connect) -> u32 {
    match connect.version {
        Version::V5 => connect.session_expiry_s.unwrap_or(0),
        _ if connect.clean_start => 0,
        _ => u32::MAX,
    }
}
