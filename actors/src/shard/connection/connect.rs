//! The first of the three steps of a CONNECT (MQTT 5, §3.1.4): the client id and the login.
//!
//! ```text
//!  connect.rs ─admitted─▶ enter.rs ─session─▶ welcome.rs ─synced─▶ CONNACK
//! ```
//! These steps reach the cluster only through [`Shard::cluster`]. A single node needs four of those calls: `look_up` finds the
//! session, `claim_session` ends it for a clean start, `new_session` makes one, and `resume` decides the flag Session Present.

use bytestring::ByteString;
use outpost_mqtt::alias::SentAliases;
use outpost_mqtt::packet::{Connect, ReasonCode, Version};

use crate::ports::{Admission, Credentials, FEED_CLIENTS, Identity, is_bound_to_node};
use crate::shard::access::mount::mounted_name;
use crate::shard::access::service::login::ask_login;
use crate::shard::connection::enter::Waited;
use crate::shard::connection::reject::Cause;
use crate::shard::connection::slot::Phase;
use crate::shard::{ConnId, Connections, Event, MessageIds, Shard, ShardJournal};

impl Connections {
    /// The CONNECT of a connection that waits for the check of its credentials.
    pub(crate) fn take_checked_connect(&mut self, conn: ConnId) -> Option<Box<Connect>> {
        let connection = self.get_mut(conn).filter(|c| c.phase == Phase::Authenticating)?;
        connection.extras.take_connect()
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
            connect.client_id = new_client_id(&mut self.journal, &mut self.message_ids);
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
            ask_login(conn, origin.clone(), &connect, &mut self.events);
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
}

fn new_client_id(journal: &mut ShardJournal, message_ids: &mut MessageIds) -> ByteString {
    let id = message_ids.next(journal);
    format!("{}{:08x}-{:x}", outpost_model::ASSIGNED_ID_PREFIX, id.node.0 >> 32, id.seq).into()
}
