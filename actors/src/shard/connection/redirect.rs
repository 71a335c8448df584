//! Server redirection (MQTT 5, §4.11): of all clients for a time, or of one.

use bytestring::ByteString;
use outpost_model::Now;
use outpost_mqtt::packet::{Connack, Disconnect, Packet, ReasonCode, Version};
use serde::Serialize;

use crate::shard::bridge::Kind;
use crate::shard::connection::slot::Phase;
use crate::shard::{ConnId, Kicked, LogLevel, Shard};

/// Connected clients that are redirected in one step of a tenth of a second. Fewer: a full node takes long to empty;
/// more: the other server has all of them at once.
pub const MOVED_AT_ONCE_MAX: usize = 100;

const STEP_MS: u64 = 100;

/// Bytes of a server reference. Fewer: a list of servers does not fit; more: each refusal is that long.
pub const REFERENCE_BYTES_MAX: usize = 1_024;

/// Another server for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Redirect {
    /// The server reference: `host` or `host:port`, several separated by spaces.
    pub to: String,
    /// Server moved (0x9D): clients use it from now on. Otherwise use another server (0x9C): only this time.
    pub moved: bool,
}

impl Redirect {
    /// A redirection to this server reference.
    ///
    /// # Errors
    /// Why the reference is not valid.
    pub fn new(to: &str, moved: bool) -> Result<Self, &'static str> {
        let is_server = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_graphic());
        if to.len() > REFERENCE_BYTES_MAX {
            return Err("is longer than 1,024 bytes");
        }
        if !to.split(' ').all(is_server) {
            return Err("is no host:port, nor several separated by one space each");
        }
        Ok(Self { to: to.to_owned(), moved })
    }

    fn reason(&self) -> ReasonCode {
        if self.moved { ReasonCode::ServerMoved } else { ReasonCode::UseAnotherServer }
    }

    fn reference(&self) -> ByteString {
        self.to.as_str().into()
    }
}

#[derive(Debug)]
pub(crate) struct Redirecting {
    to: Redirect,
    /// Index of the next connection to redirect, and when; absent once all were.
    next: Option<(usize, u64)>,
    moved: u64,
}

/// The redirection of all clients, as the HTTP interface shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RedirectInfo {
    /// The other server; absent: clients are served here.
    pub redirect: Option<Redirect>,
    /// Connected clients that were redirected.
    pub moved: u64,
    /// Clients still connected.
    pub connected: u64,
}

impl Shard {
    /// Redirects all clients from now on: new ones after their authentication, connected ones some at a time. Their sessions
    /// and queues stay here. `None`: clients are served again.
    pub fn redirect(&mut self, to: Option<Redirect>, now: Now) -> RedirectInfo {
        self.set_now(now);
        let text = match &to {
            Some(to) => format!("clients are sent to {:?} from now on ({:?})", to.to, to.reason()),
            None => "clients are served here again".to_owned(),
        };
        self.log(LogLevel::Info, text);
        self.redirecting = to.map(|to| Redirecting { to, next: Some((0, now.mono_ms)), moved: 0 });
        self.redirect_timeout();
        self.settle();
        self.redirection()
    }

    pub fn redirection(&self) -> RedirectInfo {
        let state = self.redirecting.as_ref();
        RedirectInfo {
            redirect: state.map(|state| state.to.clone()),
            moved: state.map_or(0, |state| state.moved),
            connected: self.connections.totals.connected as u64,
        }
    }

    /// Redirects one client. Its session stays. `None`: it has no session.
    pub fn move_client(&mut self, client_id: &str, to: &Redirect, now: Now) -> Option<Kicked> {
        self.set_now(now);
        let session = self.session_of(client_id)?;
        let conn = self.sessions.get(session)?.conn;
        if let Some(conn) = conn {
            self.send_elsewhere(conn, to);
            self.settle();
        }
        let session_ended = self.session_of(client_id).is_none();
        Some(Kicked { disconnected: conn.is_some(), session_ended })
    }

    /// The CONNACK for an admitted client while all are redirected. In 3.1.1 it has return code 0x03 alone.
    pub(crate) fn refusal_elsewhere(&self) -> Option<Connack> {
        let to = &self.redirecting.as_ref()?.to;
        let server_reference = Some(to.reference());
        Some(Connack { reason: to.reason(), server_reference, ..Connack::default() })
    }

    pub(crate) fn redirect_due_ms(&self) -> Option<u64> {
        self.redirecting.as_ref()?.next.map(|(_, due_ms)| due_ms)
    }

    pub(crate) fn redirect_timeout(&mut self) {
        let now_ms = self.now.mono_ms;
        let Some(state) = &self.redirecting else { return };
        let Some((mut cursor, due_ms)) = state.next else { return };
        if due_ms > now_ms {
            return;
        }
        let (to, mut moved) = (state.to.clone(), 0);
        while moved < MOVED_AT_ONCE_MAX && cursor < self.connections.slots.capacity() {
            let conn = self.client_at(cursor);
            cursor += 1;
            if let Some(conn) = conn {
                self.send_elsewhere(conn, &to);
                moved += 1;
            }
        }
        let is_over = cursor >= self.connections.slots.capacity();
        if let Some(state) = &mut self.redirecting {
            state.moved += moved as u64;
            state.next = (!is_over).then_some((cursor, now_ms + STEP_MS));
        }
    }

    /// The connected client at this index. Bridges of this node are left out, as they belong here.
    fn client_at(&self, cursor: usize) -> Option<ConnId> {
        let connection = self.connections.slots.get(cursor)?;
        let Phase::Open(session) = connection.phase else { return None };
        let slot = self.sessions.get(session)?;
        let conn = ConnId { index: cursor as u32, generation: connection.generation };
        (slot.kind != Kind::Own).then_some(conn)
    }

    fn send_elsewhere(&mut self, conn: ConnId, to: &Redirect) {
        let Some(connection) = self.connection(conn) else { return };
        let Phase::Open(session) = connection.phase else { return };
        if connection.version == Version::V5 && connection.welcomed {
            let disconnect = Disconnect {
                reason: to.reason(),
                server_reference: Some(to.reference()),
                ..Disconnect::default()
            };
            self.send_packet(conn, &Packet::Disconnect(Box::new(disconnect)));
        }
        let reason = crate::shard::diagnostics::refusals::name(to.reason());
        self.note_disconnected(session, reason, "sent to another server");
        self.end(conn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_reference_is_one_host_or_several() {
        for good in ["gw-2", "gw-2:1883", "10.0.0.2:1883 [2001:db8::2]:1883"] {
            assert!(Redirect::new(good, false).is_ok(), "{good}");
        }
        for bad in ["", " ", "a  b", "a\tb", "gw\u{0}", "höst", &"x".repeat(2_000)] {
            assert!(Redirect::new(bad, true).is_err(), "{bad}");
        }
    }
}
