//! Limits on the bytes and the time of connections that have not logged in.

use crate::shard::connection::Connection;
use crate::shard::connection::slot::Phase;
use crate::shard::{ConnId, Incident, IncidentKind, Protection};

/// Bytes that every connection may send before its login, whatever other connections send.
const ORDINARY_LOGIN_BYTES: u64 = 8 * 1024;

/// Bytes of all connections that have sent more than 8 KiB before their login; above it the largest is closed. Lower: fewer
/// large CONNECTs at once; higher: strangers can hold more memory. `outpost_mqtt_connects_refused_total`
const LARGE_LOGINS_BYTES_MAX: u64 = 16 << 20;

impl Connection {
    pub(super) fn bytes_before_login(&self) -> Option<u64> {
        let waits =
            matches!(self.phase, Phase::Opening | Phase::Authenticating | Phase::Challenged);
        waits.then(|| self.traffic.bytes_received + u64::from(self.unread))
    }
}

impl Protection<'_> {
    pub(super) fn report_large_login(&mut self, conn: ConnId) {
        let incident = self.sessions.incident(
            conn,
            IncidentKind::ConnectionRefused,
            "connect_bytes_max".into(),
            "too many bytes before the login",
            self.connections,
        );
        self.diagnostics.report(
            Incident { limit: Some("limits.connect_bytes_max"), ..incident },
            self.clocks,
            self.events,
            self.now,
        );
    }

    pub(super) fn report_login_timeout(&mut self, conn: ConnId, phase: Phase) {
        let (kind, detail) = match phase {
            Phase::Opening => (IncidentKind::HandshakeFailed, "no complete CONNECT came in time"),
            _ => (IncidentKind::ConnectionRefused, "the login was not checked in time"),
        };
        let incident =
            self.sessions.incident(conn, kind, "connect_timeout".into(), detail, self.connections);
        self.diagnostics.report(
            Incident { limit: Some("limits.connect_timeout_s"), ..incident },
            self.clocks,
            self.events,
            self.now,
        );
    }

    /// Enforces [`LARGE_LOGINS_BYTES_MAX`] after a read. Returns the connection to end.
    pub(super) fn limit_large_logins(&mut self, conn: ConnId) -> Option<ConnId> {
        if self.connections.get(conn).and_then(Connection::bytes_before_login)
            <= Some(ORDINARY_LOGIN_BYTES)
        {
            return None;
        }
        let mut all = std::mem::take(&mut self.connections.large_logins);
        let bytes = |conn: &ConnId| self.connections.get(*conn)?.bytes_before_login();
        all.retain(|other| *other != conn && bytes(other).is_some());
        all.push(conn);
        let is_full = all.iter().filter_map(bytes).sum::<u64>() > LARGE_LOGINS_BYTES_MAX;
        let largest = all.iter().copied().max_by_key(bytes).filter(|_| is_full);
        self.connections.large_logins = all;
        let largest = largest?;
        let incident = self.sessions.incident(
            largest,
            IncidentKind::ConnectionRefused,
            "ServerBusy".into(),
            "too many large CONNECTs at once",
            self.connections,
        );
        self.diagnostics.report(
            Incident { limit: Some("LARGE_LOGINS_BYTES_MAX"), ..incident },
            self.clocks,
            self.events,
            self.now,
        );
        self.ledger.refused_connects += 1;
        Some(largest)
    }
}
