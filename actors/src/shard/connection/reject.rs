//! Refuses connections before their CONNACK, and reports the cause.

use outpost_flow::{Budget, Pressure};
use outpost_mqtt::error::DecodeError;
use outpost_mqtt::packet::{Connack, Connect, Packet, ReasonCode};

use crate::ports::Identity;
use crate::shard::diagnostics::refusals::{cut, name};
use crate::shard::{ConnId, Connections, Incident, IncidentKind, Sessions, Shard};

/// The cause of a refused CONNECT.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cause<'a> {
    ClientId,
    BadCredentials,
    NotAuthorized,
    /// Not authorized, with the gate's reason.
    Login(&'a str),
    Will,
    WillFormat,
    Disk,
    Full,
    /// See [`outpost_flow::idle_memory`].
    IdleMemory,
    SessionDown,
    Other(ReasonCode, &'a str),
}

impl<'a> Cause<'a> {
    fn explained(self) -> (ReasonCode, &'a str) {
        match self {
            Self::ClientId => {
                (ReasonCode::ClientIdentifierNotValid, "the client id is empty or too long")
            }
            Self::BadCredentials => {
                (ReasonCode::BadUserNameOrPassword, "wrong user name or password")
            }
            Self::NotAuthorized => {
                (ReasonCode::NotAuthorized, "a login is required, or the name is not allowed")
            }
            Self::Login(why) => (ReasonCode::NotAuthorized, why),
            Self::Will => (ReasonCode::NotAuthorized, "no access rule allows its will on "),
            Self::WillFormat => {
                (ReasonCode::PayloadFormatInvalid, "its will is not UTF-8 as declared")
            }
            Self::Disk => (ReasonCode::ServerUnavailable, "the disk is full or has failed"),
            Self::Full => (ReasonCode::QuotaExceeded, "the node has no room for another session"),
            Self::IdleMemory => (
                ReasonCode::QuotaExceeded,
                "retained messages and absent clients leave no memory for another persistent session",
            ),
            Self::SessionDown => (ReasonCode::ServerBusy, "its session restarts after a failure"),
            Self::Other(reason, text) => (reason, text),
        }
    }
}

impl Connections {
    pub(super) fn rejection(
        &self,
        conn: ConnId,
        connect: &Connect,
        cause: Cause<'_>,
        sessions: &Sessions,
        budget: &Budget,
    ) -> Incident {
        let (reason, detail) = cause.explained();
        let mut incident =
            sessions.incident(conn, IncidentKind::ConnectionRefused, name(reason), detail, self);
        incident.client_id = cut(&connect.client_id);
        if incident.user.is_empty() {
            incident.user = cut(connect.username.as_deref().unwrap_or_default());
        }
        match cause {
            Cause::BadCredentials | Cause::NotAuthorized | Cause::Login(_) => {
                incident.kind = IncidentKind::LoginRefused
            }
            Cause::Will => incident.detail.extend(connect.will.as_ref().map(|will| &*will.topic)),
            Cause::Full if budget.pressure() >= Pressure::Closed => {
                incident.limit = Some("limits.memory_bytes_max")
            }
            Cause::IdleMemory => incident.limit = Some("limits.memory_bytes_max"),
            Cause::Full => incident.limit = Some("limits.sessions_max"),
            _ => {}
        }
        incident
    }
}

impl Shard {
    pub(crate) fn reject(&mut self, conn: ConnId, connect: &Connect, cause: Cause<'_>) {
        self.diagnostics.report(
            self.connections.rejection(conn, connect, cause, &self.sessions, &self.budget),
            &self.clocks,
            &mut self.events,
            self.now,
        );
        self.refusing().count_refused_login(&connect.client_id, cause.explained().0);
        self.raise_rejected(conn, connect, cause.explained().0);
        self.refuse(conn, cause.explained().0);
    }

    pub(crate) fn reject_to_other_server(
        &mut self,
        conn: ConnId,
        connect: &Connect,
        connack: Connack,
    ) {
        self.diagnostics.report(
            self.connections.rejection(
                conn,
                connect,
                Cause::Other(connack.reason, "sent to another server"),
                &self.sessions,
                &self.budget,
            ),
            &self.clocks,
            &mut self.events,
            self.now,
        );
        self.refuse_with(conn, connack);
    }

    /// Refuses bytes that are no valid CONNECT, with a CONNACK where the standard has one (MQTT-3.1.4-1).
    pub(super) fn refuse_connect_bytes(&mut self, conn: ConnId, error: &DecodeError, bytes: &[u8]) {
        let is_version = matches!(error, DecodeError::UnsupportedVersion { .. });
        let (reason, hint) =
            if is_version { ("UnsupportedProtocolVersion", "") } else { looks_like(bytes) };
        let incident = self.sessions.incident(
            conn,
            IncidentKind::HandshakeFailed,
            reason.into(),
            &format!("{error}{hint}"),
            &self.connections,
        );
        let limit =
            matches!(error, DecodeError::TooLarge { .. }).then_some("listen.mqtt.packet_max_bytes");
        self.diagnostics.report(
            Incident { limit, ..incident },
            &self.clocks,
            &mut self.events,
            self.now,
        );
        if is_version {
            self.refuse(conn, ReasonCode::UnsupportedProtocolVersion);
        } else {
            self.end(conn);
        }
    }

    pub(super) fn refuse(&mut self, conn: ConnId, reason: ReasonCode) {
        self.refuse_with(conn, Connack { reason, ..Connack::default() });
    }

    fn refuse_with(&mut self, conn: ConnId, connack: Connack) {
        self.ledger.refused_connects += 1;
        self.send_packet(conn, &Packet::Connack(Box::new(connack)));
        self.end(conn);
    }

    /// Refuses a client whose id belongs to the session of another user. The log says how to give the id away.
    pub(crate) fn refuse_takeover(&mut self, conn: ConnId, connect: &Connect, identity: &Identity) {
        let id = &identity.client_id;
        let way = if identity.user.is_some() {
            "add it to client_ids of this user in [[security.user]], or for a name that changes with each login set \
             security.login_service.client_id_as_user, or "
        } else {
            ""
        };
        let text = format!(
            "the client id has a kept session of another user; {way}end the old session: outpost client kick --end-session {:?}",
            &**id
        );
        self.reject(conn, connect, Cause::Other(ReasonCode::NotAuthorized, &text));
    }
}

/// Reason and hint for the first bytes of another protocol.
fn looks_like(bytes: &[u8]) -> (&'static str, &'static str) {
    let begins = |with: &[u8]| bytes.starts_with(with);
    if begins(&[0x16, 0x03]) {
        ("unexpected_tls", "; it looks like TLS, and this listener is plain TCP")
    } else if [&b"GET "[..], b"POST ", b"HEAD ", b"PUT "].into_iter().any(begins) {
        ("unexpected_http", "; it looks like HTTP, which has a port of its own (listen.http.bind)")
    } else {
        ("invalid_connect", "")
    }
}
