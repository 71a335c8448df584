//! The UDP port of a node: the QUIC endpoint, and probes that find out cheaply whether a node is at an address.
//!
//! A probe looks like a packet of an unknown connection. The other endpoint answers with a stateless reset that is one
//! byte shorter (RFC 9000, §10.3). Packets of real connections are longer than both. Neither is authenticated, so they
//! only decide when to dial or ping.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use aws_lc_rs::hmac;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{
    AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, Runtime,
    ServerConfig, UdpPoller,
};
use tokio::sync::broadcast;

use crate::usage::Transport;

/// The shortest packet that gets a stateless reset. Its first byte marks a short header.
pub(crate) const PROBE: [u8; 22] = [0x40; 22];
/// Unread probes and answers. The oldest are overwritten, and their senders repeat them.
const UNREAD_MAX: usize = 256;
/// After a restart, the packets of many sites need their resets at once.
const RESET_INTERVAL: Duration = Duration::from_millis(1);

/// In the first byte of each packet of a handshake (RFC 9000, §17.2).
const LONG_HEADER: u8 = 0x80;

/// The socket under the endpoint.
#[derive(Debug)]
pub(crate) struct UdpPort {
    socket: Arc<dyn AsyncUdpSocket>,
    bound: IpAddr,
    probes: broadcast::Sender<SocketAddr>,
    answers: broadcast::Sender<SocketAddr>,
    dial_bytes: AtomicU64,
}

pub(crate) fn open(
    bind: SocketAddr,
    server: ServerConfig,
    reset_key: hmac::Key,
    runtime: Arc<dyn Runtime>,
) -> io::Result<(Endpoint, Arc<UdpPort>)> {
    let port = Arc::new(UdpPort {
        socket: runtime.wrap_udp_socket(std::net::UdpSocket::bind(bind)?)?,
        bound: bind.ip(),
        probes: broadcast::Sender::new(UNREAD_MAX),
        answers: broadcast::Sender::new(UNREAD_MAX),
        dial_bytes: AtomicU64::new(0),
    });
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config.cid_generator(|| Box::new(RandomIds)).min_reset_interval(RESET_INTERVAL);
    Ok((Endpoint::new_with_abstract_socket(config, Some(server), port.clone(), runtime)?, port))
}

impl UdpPort {
    /// Sends one probe at once. The future ends when it is answered.
    pub(crate) fn probe(&self, addr: SocketAddr) -> impl Future<Output = ()> {
        let mut answers = self.answers.subscribe();
        self.send_probe(addr);
        async move { while answers.recv().await != Ok(self.mapped(addr)) {} }
    }

    pub(crate) fn send_probe(&self, addr: SocketAddr) {
        // A full socket loses the probe, as the network may.
        let _ = self.try_send(&Transmit {
            destination: self.mapped(addr),
            ecn: None,
            contents: &PROBE,
            segment_size: None,
            src_ip: None,
        });
    }

    /// Whether the socket has the IP version of `addr`. A socket on `[::]` has both.
    pub(crate) fn reaches(&self, addr: SocketAddr) -> bool {
        addr.is_ipv6() == self.bound.is_ipv6() || (addr.is_ipv4() && self.bound.is_unspecified())
    }

    /// The source addresses of probes that arrive from now on.
    pub(crate) fn incoming_probes(&self) -> broadcast::Receiver<SocketAddr> {
        self.probes.subscribe()
    }

    /// The IP bytes of the probes and handshakes that this node has sent. A dial that fails has no link to count them.
    pub(crate) fn dial_bytes(&self) -> u64 {
        self.dial_bytes.load(Relaxed)
    }

    fn mapped(&self, addr: SocketAddr) -> SocketAddr {
        match addr.ip() {
            IpAddr::V4(ip) if self.bound.is_ipv6() => (ip.to_ipv6_mapped(), addr.port()).into(),
            _ => addr,
        }
    }
}

impl AsyncUdpSocket for UdpPort {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(cx, buffers, meta))?;
        for packet in meta.iter().take(count).filter(|packet| packet.stride <= PROBE.len()) {
            let readers = if packet.stride == PROBE.len() { &self.probes } else { &self.answers };
            let _ = readers.send(packet.addr);
        }
        Poll::Ready(Ok(count))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)?;
        let Transmit { contents, destination, .. } = transmit;
        if *contents == PROBE || contents.first().is_some_and(|byte| byte & LONG_HEADER != 0) {
            let bytes = contents.len() as u64 + Transport::Udp.overhead_bytes(*destination);
            self.dial_bytes.fetch_add(bytes, Relaxed);
        }
        Ok(())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

/// Connection ids without a checksum. With quinn's default, a restarted endpoint drops the packets of its earlier
/// connections instead of resetting them.
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&crate::random_u64().to_le_bytes())
    }

    fn cid_len(&self) -> usize {
        size_of::<u64>()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
