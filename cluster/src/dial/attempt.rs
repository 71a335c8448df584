//! One probe or dial over one transport, and the link that follows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connecting, Connection, Endpoint};
use tokio::time::{sleep, timeout};

use super::patience::keep_line;
use super::{DialCause, DialFailure, Dialler};
use crate::link::{self, Ended};
use crate::older_peers::OLDER_PEER_PAUSE;
use crate::proxy::Proxied;
use crate::tunnel::{self, TUNNEL_HANDSHAKE_TIME_MAX, Tunnel};
use crate::usage::Transport;
use crate::{cluster, duplicate_identity, eviction, tls};

/// One dial in this many waits twice as long, for lines with a long round trip.
const PATIENT_EVERY: u32 = 3;

impl Dialler {
    /// Whether the address answers within `time_limit`.
    pub(super) async fn probe(&self, transport: Transport, time_limit: Duration) -> bool {
        if let Some(way) = self.target.proxied(&self.context) {
            let opened = way.proxy.connect(&way.host, way.port).await;
            let note = |why| self.note(transport, DialCause::Proxy.with_text(way.failure(why)));
            return opened.map_err(note).is_ok();
        }
        let Some(addr) = self.addr(transport) else { return false };
        match transport {
            Transport::Udp => timeout(time_limit, self.context.udp.probe(addr)).await.is_ok(),
            Transport::Tls => tunnel::connect_tcp(addr).await.is_ok(),
        }
    }

    /// Dials, and returns when the attempt or its link has ended. `on_connect` runs between the two.
    pub(super) async fn dial(
        &self,
        transport: Transport,
        failures: u32,
        on_connect: impl FnOnce(),
    ) -> Ended {
        let Some(addr) = self.addr(transport) else { return Ended::Refused };
        let ended = match transport {
            Transport::Udp => self.dial_udp(addr, failures, on_connect).await,
            Transport::Tls => {
                let way = self.target.proxied(&self.context);
                self.dial_tls(addr, way.as_ref()).await.map_err(|DialFailure { cause, text }| {
                    cause.with_text(match &way {
                        Some(way) => way.failure(text),
                        None => format!("TLS to {addr}: {text}"),
                    })
                })
            }
        };
        ended.unwrap_or_else(|why| {
            self.note(transport, why);
            Ended::Refused
        })
    }

    fn note(&self, transport: Transport, why: DialFailure) {
        tracing::debug!("no link: {}", why.text);
        self.findings.send_modify(|findings| _ = findings.failures.insert(transport, why));
    }

    pub(super) fn addr(&self, transport: Transport) -> Option<SocketAddr> {
        let addr = self.target.addr(&self.context)?;
        match transport {
            Transport::Udp => Some(addr),
            Transport::Tls if self.target.proxied(&self.context).is_some() => Some(addr),
            Transport::Tls if self.is_confined(addr) => None,
            Transport::Tls => tunnel::fallback_addr(addr, self.context.config.tls_port),
        }
    }

    /// Whether this node is bound to loopback and `addr` lies outside.
    fn is_confined(&self, addr: SocketAddr) -> bool {
        self.context.bound.ip().is_loopback() && !addr.ip().is_loopback()
    }

    async fn dial_udp(
        &self,
        addr: SocketAddr,
        failures: u32,
        on_connect: impl FnOnce(),
    ) -> Result<Ended, DialFailure> {
        let context = &self.context;
        if addr == context.advertised {
            return Ok(Ended::Myself);
        }
        let Some(_under_way) = context.links.dial(addr) else { return Ok(Ended::Refused) };
        let factor = if failures % PATIENT_EVERY == PATIENT_EVERY - 1 { 2 } else { 1 };
        let time_limit = context.config.limits.dial_timeout * factor;
        let mut line = None;
        let answer = self.handshake_over_udp(addr, time_limit, &mut line).await;
        self.findings.send_modify(|findings| findings.is_udp_silent = answer.is_none());
        let text = match answer {
            Some(Ok(connection)) => {
                on_connect();
                let link = self.run_link(connection.clone());
                let mut link = std::pin::pin!(link);
                return tokio::select! {
                    ended = &mut link => ended,
                    () = keep_line(context, line, &connection) => link.await,
                };
            }
            Some(Err(error)) if super::is_refusal(&error) => {
                return Err(DialCause::Certificate.with_text(cluster::refusal(&error)));
            }
            None if self.is_confined(addr) => format!(
                "{addr} cannot be reached from loopback; set cluster.bind = \"0.0.0.0:{}\"",
                context.bound.port()
            ),
            None if !context.udp.reaches(addr) => format!(
                "{addr} cannot be reached over UDP from {}; set cluster.bind = \"[::]:{}\"",
                context.bound.ip(),
                context.bound.port()
            ),
            None => format!("no node of this cluster answers at {addr}"),
            Some(Err(error)) => {
                format!("no node of this cluster answers at {addr}: {}", cluster::reason(&error))
            }
        };
        Err(text.into())
    }

    async fn dial_tls(
        &self,
        addr: SocketAddr,
        way: Option<&Proxied<'_>>,
    ) -> Result<Ended, DialFailure> {
        let context = &self.context;
        let config = context.credentials.now().tls.tcp_client.clone();
        let connected = Tunnel::connect(addr, self.target.seed(), way, config).await;
        let mut tunnel = connected
            .map_err(|error| DialCause::of_tunnel(&error).with_text(cluster::reason(&error)))?;
        // UDP may have won meanwhile, or the TCP port belongs to another node at the same IP address.
        let is_linked = tunnel.peer.is_some_and(|peer| context.links.is_linked(peer));
        let is_chosen = tunnel.peer.is_some_and(|peer| context.paths.has_chosen(peer));
        if is_linked && !(is_chosen && self.is_detour(Transport::Tls) == Some(true)) {
            // Behind a proxy a seed has no address by which its node could be recognized.
            if way.is_some() {
                self.findings.send_modify(|findings| findings.node = tunnel.peer);
            }
            return Ok(Ended::Refused);
        }
        let endpoint = tunnel.endpoint.clone();
        let addr = tunnel.remote;
        let handshake = async {
            let connecting = self.connect(&endpoint, addr)?;
            let answer = timeout(TUNNEL_HANDSHAKE_TIME_MAX, connecting).await.ok()?;
            Some(answer.inspect_err(|error| context.note_failure(addr, error)))
        };
        let answer = tunnel.while_open(handshake).await;
        let Some(answer) = answer else {
            context.renewal.note_rejection();
            return Err("closed by the other node, whose log has the reason".to_owned().into());
        };
        let answer = answer.ok_or_else(|| "no answer".to_owned())?;
        let connection = answer
            .map_err(|error| DialCause::of_handshake(&error).with_text(cluster::reason(&error)))?;
        context.tunnels.carry(tunnel, &connection, self.run_link(connection.clone())).await
    }

    pub(super) fn connect(&self, endpoint: &Endpoint, addr: SocketAddr) -> Option<Connecting> {
        let client = self.context.credentials.now().client.clone();
        endpoint.connect_with(client, addr, &self.context.duplicates.server_name()).ok()
    }

    async fn run_link(&self, connection: Connection) -> Result<Ended, DialFailure> {
        let context = &self.context;
        let addr = connection.remote_address();
        let node = tls::peer_identity(&connection).as_ref().map(tls::node_id);
        self.findings.send_modify(|findings| findings.node = node);
        // In a separate task, so that a panic ends only this link.
        let link = link::run(Arc::clone(context), connection.clone(), true);
        let ran = context.runtime.spawn(link).await;
        if ran.as_ref().is_err_and(tokio::task::JoinError::is_panic) {
            context.link_panicked();
        }
        if let Some(reason) = connection.close_reason() {
            context.note_failure(addr, &reason);
            duplicate_identity::note_end(context, &reason);
        }
        let is_evicted = connection.close_reason().as_ref().is_some_and(eviction::is_cause);
        self.findings.send_modify(|findings| {
            findings.evicted_closes =
                if is_evicted { findings.evicted_closes.saturating_add(1) } else { 0 };
        });
        if let Some(why) = node.and_then(|node| context.older_peers.reason(node))
            && !matches!(ran, Ok(Ended::WasUp))
        {
            sleep(OLDER_PEER_PAUSE).await;
            return Err(why.into());
        }
        match ran.unwrap_or(Ended::Refused) {
            Ended::Refused => {
                let cause = if is_evicted { DialCause::Evicted } else { DialCause::Other };
                let text = crate::leaf::link::refusal(context, &connection)
                    .unwrap_or_else(|| format!("this node is refused at {addr}"));
                Err(cause.with_text(text))
            }
            ended => {
                self.findings.send_modify(|findings| findings.failures.clear());
                Ok(ended)
            }
        }
    }
}
