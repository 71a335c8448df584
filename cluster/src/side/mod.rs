//! Side connections: QUIC connections between two members beside their link, for data that must not wait in its lanes.
//!
//! ```text
//!  running member ── Sides::open ──▶ ┌───────────────┐
//!                                    │ other member  │ ──▶ the receiver of Sides::accept_into
//!  member without a store ─ Visitor ▶└───────────────┘
//! ```
//! Both ends show a member's certificate. A side connection carries messages in both directions, each with its length in front.

mod visitor;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use outpost_model::NodeId;
use outpost_security::eviction::Eviction;
use outpost_security::identity::{Identity, IdentityKind};
use quinn::{Connection, Endpoint, ReadExactError, RecvStream, SendStream};
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

pub use visitor::Visitor;

use crate::cluster::{self, Cluster, Context};
use crate::join::{self, JoinError};
use crate::sink::{CLOSED_BY_NODE, CLOSED_NOT_A_NODE};
use crate::tls::{self, NodeTls};
use crate::tunnel::Tunnel;
use crate::{duplicate_identity, eviction};

pub(crate) const ALPN: &[u8] = b"outpost-side/1";

/// Time for the other end to begin, and to close after the last message.
const COURTESY: Duration = Duration::from_secs(5);

/// Memory that is set aside for a message before its bytes have come.
const RESERVED_BYTES: usize = 2 << 20;

/// The connection is closed when this is dropped.
pub struct Side {
    /// The name of the other member, from its certificate.
    pub peer: String,
    pub outgoing: Outgoing,
    pub incoming: Incoming,
    connection: Connection,
    _carrier: Option<(Endpoint, Option<Tunnel>)>,
}

pub struct Outgoing(SendStream);

pub struct Incoming(RecvStream);

/// Opens and accepts the side connections of a running node.
#[derive(Clone)]
pub struct Sides(Arc<Context>);

/// The part of [`Context`] that takes side connections.
#[derive(Default)]
pub(crate) struct Receiver(Mutex<Option<mpsc::Sender<Side>>>);

/// Why there is no connection, or no longer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SideError {
    /// The machine answers, but has no open port. Or the other end is no member that takes side connections.
    #[error("{0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Broken(String),
}

/// Whether a member is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    Answers,
    /// Only relays have a way to the member, and they may not have noticed its end yet.
    Relayed,
    Silent,
}

impl Cluster {
    pub fn sides(&self) -> Sides {
        Sides(Arc::clone(&self.context))
    }
}

impl Sides {
    /// Passes accepted connections to `receiver`. A connection that does not fit its queue is closed.
    pub fn accept_into(&self, receiver: mpsc::Sender<Side>) {
        *self.0.sides.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(receiver);
    }

    pub async fn open(&self, member: &str) -> Result<Side, SideError> {
        let Context { config, credentials, endpoint, udp, .. } = &*self.0;
        let addr = self.address_of(member);
        let addr = addr.ok_or_else(|| SideError::Broken(format!("{member} has no address")))?;
        let tls = client_tls(&credentials.now().tls);
        let port = udp.reaches(addr).then(|| endpoint.clone());
        let at = addr.to_string();
        let side =
            begin(join::visit_from(port, &at, addr, config.tls_port, &config.dialer, tls).await?)
                .await?;
        if side.peer != member {
            return Err(SideError::Refused(format!("{} answers at {addr}", side.peer)));
        }
        Ok(side)
    }

    /// The address at which a member can be dialled.
    pub fn address_of(&self, member: &str) -> Option<SocketAddr> {
        let known = self.0.members.get(NodeId::from_name(member))?;
        Some(known.member.addr).filter(|addr| !addr.ip().is_unspecified())
    }

    /// Whether there is a link to a member without a relay.
    pub fn is_linked(&self, member: &str) -> bool {
        self.0.links.is_linked(NodeId::from_name(member))
    }

    /// Returns when the present link to a member ends, and at once without a link. The link notices a dead or evicted member.
    pub async fn link_ended(&self, member: &str) {
        if let Some(link) = self.0.links.get(NodeId::from_name(member)) {
            link.shared().connection.closed().await;
        }
    }

    /// Pings a member, and closes a link that gets no answer.
    pub async fn probe(&self, member: &str) -> Life {
        let id = NodeId::from_name(member);
        match self.0.links.get(id) {
            Some(link) if duplicate_identity::answers(&self.0, &link).await => Life::Answers,
            Some(link) => {
                link.close("the node does not answer, and another one asks under its name");
                Life::Silent
            }
            None if self.0.mesh.is_relayed(id) => Life::Relayed,
            None => Life::Silent,
        }
    }

    /// The names of the evicted members that have no replacement.
    pub fn evicted(&self) -> Vec<String> {
        let evictions = self.0.evictions.borrow().clone();
        let open = evictions.all().filter(|one| !one.is_replaced()).map(Eviction::name);
        open.filter(|name| !self.0.sink.was_leaf(name)).map(str::to_owned).collect()
    }
}

impl Side {
    /// Ends the sending, and waits a moment for the other end to close. Otherwise the last messages could be lost.
    pub async fn finish(mut self) {
        self.outgoing.finish();
        let _ = timeout(COURTESY, self.connection.closed()).await;
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        self.connection.close(CLOSED_BY_NODE, b"the side connection has ended");
    }
}

impl Outgoing {
    /// Waits while the other end does not read. The connection is useless after a cancelled call.
    pub async fn send(&mut self, message: Bytes) -> Result<(), SideError> {
        let length = u32::try_from(message.len()).map_err(|why| broken(&why))?;
        let mut chunks = [Bytes::copy_from_slice(&length.to_be_bytes()), message];
        self.0.write_all_chunks(&mut chunks).await.map_err(|why| broken(&why))
    }

    /// The other end gets `None` after the last message.
    pub fn finish(&mut self) {
        // A stream that has ended already needs no end.
        let _ = self.0.finish();
    }
}

impl Incoming {
    /// `None`: the other end has sent its last message. The connection is useless after a cancelled call.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, SideError> {
        let mut length = [0; 4];
        match self.0.read_exact(&mut length).await {
            Err(ReadExactError::FinishedEarly(0)) => return Ok(None),
            read => read.map_err(|why| broken(&why))?,
        }
        let length = u32::from_be_bytes(length) as usize;
        let mut message = Vec::with_capacity(length.min(RESERVED_BYTES));
        let mut rest = (&mut self.0).take(length as u64);
        if rest.read_to_end(&mut message).await.map_err(|why| broken(&why))? < length {
            return Err(SideError::Broken("a message ends early".to_owned()));
        }
        Ok(Some(message.into()))
    }
}

impl From<JoinError> for SideError {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Unreachable { at, why } => Self::Broken(format!("{at}: {why}")),
            JoinError::NotANode { at, why, .. } => Self::Refused(format!("{at}: {why}")),
            other => Self::Refused(other.to_string()),
        }
    }
}

/// Returns when the connection has ended, because a tunnel lives only so long.
pub(crate) async fn serve(context: &Context, connection: Connection) {
    let Some(identity) = member_of(&connection) else {
        context.refuse(connection.remote_address(), "it showed no certificate of a member");
        return connection.close(CLOSED_NOT_A_NODE, b"this needs a member's certificate");
    };
    if !eviction::admits(context, &identity, &connection, false).await {
        return;
    }
    let Ok(Ok((outgoing, incoming))) = timeout(COURTESY, connection.accept_bi()).await else {
        return;
    };
    let side = Side {
        peer: identity.name,
        outgoing: Outgoing(outgoing),
        incoming: Incoming(incoming),
        connection: connection.clone(),
        _carrier: None,
    };
    let receiver = context.sides.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if receiver.is_some_and(|receiver| receiver.try_send(side).is_ok()) {
        connection.closed().await;
    }
}

fn client_tls(tls: &NodeTls) -> rustls::ClientConfig {
    let mut config = tls.tcp_client.clone();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config
}

async fn begin(
    (endpoint, connection, tunnel): (Endpoint, Connection, Option<Tunnel>),
) -> Result<Side, SideError> {
    let peer = member_of(&connection)
        .ok_or_else(|| SideError::Refused("the other end is no member".to_owned()))?;
    let (outgoing, incoming) = connection.open_bi().await.map_err(|why| broken(&why))?;
    Ok(Side {
        peer: peer.name,
        outgoing: Outgoing(outgoing),
        incoming: Incoming(incoming),
        connection,
        _carrier: Some((endpoint, tunnel)),
    })
}

fn member_of(connection: &Connection) -> Option<Identity> {
    tls::peer_identity(connection).filter(|identity| identity.kind == IdentityKind::Node)
}

fn broken(why: &dyn std::fmt::Display) -> SideError {
    SideError::Broken(cluster::reason(&why))
}
