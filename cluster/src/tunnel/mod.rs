//! QUIC through TLS on TCP, for networks that block UDP.
//!
//! ```text
//!   link ─► QUIC connection ─► endpoint of this tunnel ─► [length][packet]… ─► TLS 1.3 ─► TCP
//! ```
//! A tunnel carries one connection. Both TLS layers verify the same certificates.

pub(crate) mod listener;
mod segments;
mod socket;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outpost_model::NodeId;
use outpost_security::identity::Identity;
use quinn::{Connection, Endpoint, EndpointConfig, TokioRuntime, VarInt};
use rustls::pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsConnector, TlsStream};

use self::segments::Segments;
use crate::config::DEFAULT_TLS_PORT;
use crate::proxy::Proxied;
use crate::sink::CLOSED_SHUTDOWN;
use crate::tls;
use crate::usage::Transport;

/// Time for the handshakes of a tunnel. Lower: slow lines get no link; higher: silent clients hold their places longer.
pub const TUNNEL_HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(30);
/// Time for the TCP handshake, enough for one repeated SYN.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(2_500);
/// Time for the last packets of a dropped tunnel.
const LINGER: Duration = Duration::from_secs(1);
/// Segments of this size pass each path that QUIC passes. Networks that block UDP often also block the ICMP messages
/// by which TCP finds the MTU.
#[cfg(target_os = "linux")]
const SEGMENT_BYTES: u32 = 1_188;
/// Interval of checks that a tunnel's local address still exists.
const ADDRESS_CHECK: Duration = Duration::from_millis(400);
const ALPN: &[u8] = b"outpost-tunnel/1";
const CLOSED_TUNNEL: VarInt = VarInt::from_u32(9);

/// A TLS stream with its QUIC endpoint. Dropping it closes the stream.
pub(crate) struct Tunnel {
    pub(crate) endpoint: Endpoint,
    /// The node in the other end's certificate.
    pub(crate) peer: Option<NodeId>,
    /// The other end of the TCP connection: the node, or a proxy.
    pub(crate) remote: SocketAddr,
    /// `None` behind a proxy, because TCP sees only the way to the proxy.
    segments: Option<Segments>,
    ended: oneshot::Receiver<()>,
}

/// The connections that run through tunnels.
#[derive(Default)]
pub(crate) struct Tunnels(Mutex<BTreeMap<usize, Carried>>);

type Carried = (Connection, Option<Segments>);

/// The TCP address to try when UDP to `addr` fails, for a setting like [`crate::ClusterConfig::tls_port`].
pub(crate) fn fallback_addr(mut addr: SocketAddr, port: Option<u16>) -> Option<SocketAddr> {
    let default = (!addr.ip().to_canonical().is_loopback()).then_some(DEFAULT_TLS_PORT);
    addr.set_port(port.or(default).filter(|port| *port != 0)?);
    Some(addr)
}

pub(crate) async fn connect_tcp(addr: SocketAddr) -> io::Result<TcpStream> {
    let socket = tcp_socket(addr)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES)?;
    let connected = timeout(CONNECT_TIME_MAX, socket.connect(addr)).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

impl Tunnel {
    /// Opens a tunnel. The host of `host_port` becomes the TLS server name, by which proxies route. With `way`, the
    /// connection goes through a proxy and `addr` is not dialled.
    pub(crate) async fn connect(
        addr: SocketAddr,
        host_port: Option<&str>,
        way: Option<&Proxied<'_>>,
        mut config: rustls::ClientConfig,
    ) -> io::Result<Self> {
        config.alpn_protocols = vec![ALPN.to_vec()];
        let host = host_port.and_then(|text| text.rsplit_once(':'));
        let name = host.and_then(|(host, _)| ServerName::try_from(host.to_owned()).ok());
        let name = name.unwrap_or_else(|| addr.ip().into());
        let tcp = match way {
            Some(way) => way.proxy.connect(&way.host, way.port).await?,
            None => connect_tcp(addr).await?,
        };
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, tcp);
        let stream = timeout(TUNNEL_HANDSHAKE_TIME_MAX, handshake).await??;
        let mut tunnel = Self::start(stream.into(), None)?;
        tunnel.segments.take_if(|_| way.is_some());
        Ok(tunnel)
    }

    /// Awaits `work`. `None` when the stream ends first.
    pub(crate) async fn while_open<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = &mut self.ended => None,
        }
    }

    fn start(
        stream: TlsStream<TcpStream>,
        server: Option<quinn::ServerConfig>,
    ) -> io::Result<Self> {
        let (tcp, session) = stream.get_ref();
        tcp.set_nodelay(true)?;
        // A backlog must wait in the lanes, where urgent frames can pass it.
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(tcp).set_tcp_notsent_lowat(16 << 10)?;
        let leaf = session.peer_certificates().and_then(<[_]>::first);
        let peer = leaf.and_then(|leaf| Identity::from_der(leaf).ok()).as_ref().map(tls::node_id);
        let local = tcp.local_addr()?;
        let is_dialler = server.is_none();
        let remote = tcp.peer_addr()?;
        let segments = Segments::default();
        let count_segments = segments.reader(tcp.as_raw_fd());
        let (socket, pump) = socket::open(local, remote, stream, count_segments);
        let (mut running, ended) = oneshot::channel();
        tokio::spawn(async move {
            let dropped = async {
                running.closed().await;
                sleep(LINGER).await;
            };
            tokio::select! {
                result = pump => tracing::debug!(?result, "a tunnel ended"),
                () = address_lost(local), if is_dialler => {}
                () = dropped => {}
            }
        });
        let config = EndpointConfig::default();
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(config, server, socket, runtime)?;
        Ok(Self { endpoint, peer, remote, segments: Some(segments), ended })
    }
}

impl Tunnels {
    /// Awaits `work` on the connection of a tunnel, and closes the connection when the stream ends.
    pub(crate) async fn carry<T>(
        &self,
        mut tunnel: Tunnel,
        connection: &Connection,
        work: impl Future<Output = T>,
    ) -> T {
        self.lock().insert(connection.stable_id(), (connection.clone(), tunnel.segments.clone()));
        let _entry = Entry(self, connection.stable_id());
        let mut work = pin!(work);
        if let Some(done) = tunnel.while_open(&mut work).await {
            return done;
        }
        if connection.close_reason().is_none() {
            connection.close(CLOSED_TUNNEL, b"the TLS stream ended");
        }
        work.await
    }

    pub(crate) fn transport(&self, connection: &Connection) -> Transport {
        if self.lock().contains_key(&connection.stable_id()) {
            Transport::Tls
        } else {
            Transport::Udp
        }
    }

    /// TCP segments that the tunnel of a connection has sent, and the retransmissions among them.
    pub(crate) fn segments(&self, connection: &Connection) -> Option<[u64; 2]> {
        self.lock().get(&connection.stable_id())?.1.as_ref().map(Segments::counts)
    }

    pub(crate) fn close_all(&self) {
        self.lock()
            .values()
            .for_each(|(connection, _)| connection.close(CLOSED_SHUTDOWN, b"the node stops"));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, Carried>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns when this machine no longer has the address. TCP would retransmit from it for minutes.
async fn address_lost(mut local: SocketAddr) {
    local.set_port(0);
    let bind = || tcp_socket(local)?.bind(local);
    while !bind().is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable) {
        sleep(ADDRESS_CHECK).await;
    }
}

fn tcp_socket(addr: SocketAddr) -> io::Result<TcpSocket> {
    if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

struct Entry<'a>(&'a Tunnels, usize);

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallback_is_port_443_of_other_machines_unless_set() {
        let port = |addr: &str, set| {
            fallback_addr(addr.parse().expect("an address"), set).map(|to| to.port())
        };
        assert_eq!(port("192.0.2.1:17447", None), Some(443));
        assert_eq!(port("192.0.2.1:17447", Some(0)), None);
        assert_eq!(port("127.0.0.1:17447", None), None);
        assert_eq!(port("127.0.0.1:17447", Some(8443)), Some(8443));
    }
}
