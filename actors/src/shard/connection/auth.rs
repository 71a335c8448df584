//! Extended authentication (MQTT 5, §4.12): AUTH packets to and fro until a method is satisfied, and again later.
//!
//! ```text
//!  CONNECT with a method ─▶ Gate::begin ─▶ Event::Step … Shard::stepped ─▶ AUTH 0x18 ─▶ client's AUTH ─▶ Event::Step … ─▶ CONNACK
//!  AUTH 0x19 (connected) ─▶ the same, other packets going on meanwhile                                            ─▶ AUTH 0x00
//! ```
//! The method's steps run on another thread, one at a time. Before the CONNACK its time to connect bounds the whole exchange.

use bytes::Bytes;
use bytestring::ByteString;
use outpost_mqtt::packet::{Auth, Connack, Connect, Packet, ReasonCode};

use crate::ports::{Admission, Admitted, Identity, Method, Step};
use crate::session::SessionId;
use crate::shard::connection::reject::Cause;
use crate::shard::connection::slot::Phase;
use crate::shard::diagnostics::refusals::name;
use crate::shard::{ConnId, Connections, Event, IncidentKind, Shard, ShardConfig};

/// Largest packet of a client before its CONNACK. Lower: long proofs and tickets do not fit; higher: unknown clients make the
/// node keep that much for each connection.
const AUTH_PACKET_BYTES: u32 = 16 * 1024;

/// The refusal of a step that did not run. It is no wrong login, so fail2ban must not count it.
pub const LATE_CHECK: &str = "the node had no time to check it";

/// State of a connection that authenticates with a method.
#[derive(Debug)]
pub(crate) struct Authentication {
    /// The method of the CONNECT, which never changes (MQTT-4.12.0-5).
    method: ByteString,
    turn: Turn,
}

/// The side that has to go on with the exchange.
#[derive(Debug)]
enum Turn {
    /// No exchange is under way.
    Idle,
    /// The node: a step runs on another thread.
    Ours,
    /// The client: it was sent an AUTH.
    Client(Box<dyn Method>),
    /// The exchange is over, with this data for the CONNACK.
    Over(Option<Bytes>),
}

impl Connections {
    /// Adds the method and the last data of its exchange to a CONNACK (MQTT-4.12.0-5).
    pub(crate) fn authenticated(
        &mut self,
        conn: ConnId,
        connack: &mut Connack,
        config: &ShardConfig,
    ) {
        let packet_max = config.session.packet_bytes_max;
        let Some(connection) = self.get_mut(conn) else { return };
        let Some(auth) = connection.extras.auth_mut() else { return };
        connection.decoder.set_packet_max(packet_max);
        connack.auth_method = Some(auth.method.clone());
        if let Turn::Over(data) = std::mem::replace(&mut auth.turn, Turn::Idle) {
            connack.auth_data = data;
        }
    }

    fn turn(&mut self, conn: ConnId, turn: Turn) {
        if let Some(auth) = self.get_mut(conn).and_then(|c| c.extras.auth_mut()) {
            auth.turn = turn;
        }
    }
}

impl Shard {
    /// A CONNECT that names a method. Its connection reads nothing more until the method has answered.
    pub(crate) fn begin_authentication(
        &mut self,
        conn: ConnId,
        method: &ByteString,
        connect: Box<Connect>,
    ) {
        let Some(origin) = self.connections.origin(conn) else { return };
        let begun = self.gate.begin(&origin, &connect.client_id, method);
        let packet_max = self.config.session.packet_bytes_max;
        let Some(begun) = begun else {
            let reason = ReasonCode::BadAuthenticationMethod; // MQTT-4.12.0-1
            return self.reject(conn, &connect, Cause::Other(reason, "the method is not offered"));
        };
        let Some(connection) = self.connections.get_mut(conn) else { return };
        // Copied, as it would keep its whole packet in memory.
        let method = ByteString::from(method.to_string());
        let data = connect.auth_data.clone();
        connection.decoder.set_packet_max(AUTH_PACKET_BYTES.min(packet_max));
        connection.extras.set_auth(Authentication { method, turn: Turn::Ours });
        connection.extras.set_connect(connect);
        connection.phase = Phase::Authenticating;
        self.events.push_back(Event::Step { conn, method: begun, data });
    }

    /// AUTH from a client; the codec lets it through only when its CONNECT named a method.
    pub(crate) fn handle_auth(&mut self, conn: ConnId, auth: Auth) {
        let Some(connection) = self.connections.get_mut(conn) else { return };
        let phase = connection.phase;
        let Some(authentication) = connection.extras.auth_mut() else { return };
        if auth.method.as_ref() != Some(&authentication.method) {
            let text = "AUTH with another method than the CONNECT (MQTT-4.12.0-5, MQTT-4.12.1-1)";
            return self.fail_authentication(conn, ReasonCode::ProtocolError, text);
        }
        let turn = std::mem::replace(&mut authentication.turn, Turn::Ours);
        match (auth.reason, turn, phase) {
            (ReasonCode::ContinueAuthentication, Turn::Client(method), _) => {
                if phase == Phase::Challenged {
                    connection.phase = Phase::Authenticating;
                }
                self.events.push_back(Event::Step { conn, method, data: auth.data });
            }
            (ReasonCode::ReAuthenticate, Turn::Idle | Turn::Over(_), Phase::Open(session)) => {
                self.authenticate_again(conn, session, auth.data);
            }
            _ => self.fail_authentication(
                conn,
                ReasonCode::ProtocolError,
                "an AUTH that is not due (MQTT-4.12.0-2, MQTT-4.12.0-3)",
            ),
        }
    }

    /// Handles another packet than the AUTH that is due: only DISCONNECT is allowed (MQTT-3.1.2-30).
    pub(crate) fn handle_unexpected(&mut self, conn: ConnId, packet: &Packet) {
        if matches!(packet, Packet::Disconnect(_)) {
            self.end(conn);
        } else {
            self.fail_authentication(conn, ReasonCode::ProtocolError, "a packet before CONNACK");
        }
    }

    /// The answer to an [`Event::Step`], with the method it is about.
    pub fn stepped(
        &mut self,
        conn: ConnId,
        method: Box<dyn Method>,
        step: Step,
        now: outpost_model::Now,
    ) {
        self.set_now(now);
        match step {
            Step::Continue(data) => self.ask_client(conn, method, data),
            Step::Done(admitted, data) => match self.connections.get(conn).map(|c| c.phase) {
                Some(Phase::Authenticating) => {
                    self.connections.turn(conn, Turn::Over(data));
                    self.admit(conn, Admission::Admit(admitted));
                }
                Some(Phase::Open(session)) => {
                    let same = self.sessions.get(session).is_some_and(|s| s.user == admitted.user);
                    if same {
                        self.renew_admission(conn, session, admitted);
                        self.connections.turn(conn, Turn::Idle);
                        self.send_auth(conn, ReasonCode::Success, data);
                    } else {
                        let text = "authenticated again as somebody else";
                        self.fail_authentication(conn, ReasonCode::NotAuthorized, text);
                    }
                }
                _ => {}
            },
            Step::Refused(text) => {
                self.fail_authentication(conn, ReasonCode::NotAuthorized, text);
            }
        }
        self.settle();
        self.connections.resume(conn, &mut self.events);
    }

    fn renew_admission(&mut self, conn: ConnId, session: SessionId, admitted: Admitted) {
        self.move_admission_end(conn, admitted.until_ms);
        self.access.set_proof(conn, admitted.proof);
        self.renew_will(session);
        let slot = &self.sessions[session];
        if slot.roles() != admitted.roles {
            self.sessions.assign_user(
                session,
                &Identity { roles: admitted.roles, ..slot.identity() },
                &mut self.router,
                &mut self.events,
            );
            self.review_rights(session);
            self.session_rows().rewrite_session_row(session);
        }
    }

    fn ask_client(&mut self, conn: ConnId, method: Box<dyn Method>, data: Bytes) {
        let Some(connection) = self.connections.get_mut(conn) else { return };
        match connection.phase {
            Phase::Authenticating => connection.phase = Phase::Challenged,
            Phase::Open(_) => {}
            Phase::Opening | Phase::Challenged | Phase::Fetching | Phase::Closing => return,
        }
        self.connections.turn(conn, Turn::Client(method));
        self.send_auth(conn, ReasonCode::ContinueAuthentication, Some(data));
    }

    fn authenticate_again(&mut self, conn: ConnId, session: SessionId, data: Option<Bytes>) {
        let Some(connection) = self.connections.get(conn) else { return };
        let Some(auth) = connection.extras.auth() else { return };
        let Some(slot) = self.sessions.get(session) else { return };
        let Some(origin) = self.connections.origin(conn) else { return };
        match self.gate.begin(&origin, &slot.client_id, &auth.method) {
            Some(method) => self.events.push_back(Event::Step { conn, method, data }),
            None => self.fail_authentication(
                conn,
                ReasonCode::NotAuthorized,
                "the method is not offered any more",
            ),
        }
    }

    fn send_auth(&mut self, conn: ConnId, reason: ReasonCode, data: Option<Bytes>) {
        let method =
            self.connections.get(conn).and_then(|c| c.extras.auth()).map(|a| a.method.clone());
        let auth = Auth { reason, method, data, ..Auth::default() };
        self.send_packet(conn, &Packet::Auth(Box::new(auth)));
    }

    /// Refuses the connection with a CONNACK (MQTT-4.12.0-4), or after that closes it with a DISCONNECT (MQTT-4.12.1-2).
    fn fail_authentication(&mut self, conn: ConnId, reason: ReasonCode, text: &'static str) {
        let Some(connection) = self.connections.get(conn) else { return };
        match connection.phase {
            Phase::Open(_) => {
                self.report_violation(conn, reason, text);
                self.close(conn, reason, text);
            }
            Phase::Authenticating | Phase::Challenged => {
                let kind = if text == LATE_CHECK {
                    IncidentKind::ConnectionRefused
                } else {
                    IncidentKind::LoginRefused
                };
                let incident =
                    self.sessions.incident(conn, kind, name(reason), text, &self.connections);
                self.refusing().count_refused_login(&incident.client_id, reason);
                self.diagnostics.report(incident, &self.clocks, &mut self.events, self.now);
                self.refuse(conn, reason);
            }
            Phase::Opening | Phase::Fetching | Phase::Closing => {}
        }
    }
}
