//! A byte stream as the socket of a QUIC endpoint. Each packet follows its length, two bytes in network order.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, error::TrySendError};

/// Packets queued in each direction of a tunnel; then their sender waits. Lower: more system calls; higher: urgent
/// frames wait behind more bytes.
pub const TUNNEL_PACKETS_MAX: usize = 16;
/// The largest packet that an endpoint accepts. A longer one ends the tunnel.
const PACKET_BYTES_MAX: usize = 1_472;

/// The waker of the tunnel's one connection, while the outgoing queue is full.
type Blocked = Arc<Mutex<Option<Waker>>>;

#[derive(Debug)]
struct StreamSocket {
    local: SocketAddr,
    remote: SocketAddr,
    incoming: Mutex<mpsc::Receiver<Vec<u8>>>,
    outgoing: Outgoing,
}

#[derive(Debug, Clone)]
struct Outgoing {
    packets: mpsc::Sender<Vec<u8>>,
    blocked: Blocked,
}

/// Returns the socket, and the future that moves its packets until the stream or the socket is gone. That future calls
/// `after_write` after each write.
pub(super) fn open(
    local: SocketAddr,
    remote: SocketAddr,
    stream: impl AsyncRead + AsyncWrite,
    after_write: impl FnMut(),
) -> (Arc<dyn AsyncUdpSocket>, impl Future<Output = io::Result<()>>) {
    let (received, incoming) = mpsc::channel(TUNNEL_PACKETS_MAX);
    let (packets, unsent) = mpsc::channel(TUNNEL_PACKETS_MAX);
    let blocked = Blocked::default();
    let outgoing = Outgoing { packets, blocked: Arc::clone(&blocked) };
    let pump = async move {
        let (reader, writer) = tokio::io::split(stream);
        tokio::select! {
            ended = read_packets(reader, received) => ended,
            ended = write_packets(writer, unsent, blocked, after_write) => ended,
        }
    };
    (Arc::new(StreamSocket { local, remote, incoming: Mutex::new(incoming), outgoing }), pump)
}

async fn read_packets(
    mut reader: impl AsyncRead + Unpin,
    received: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    while received.send(read_packet(&mut reader).await?).await.is_ok() {}
    Ok(())
}

async fn read_packet(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = usize::from(reader.read_u16().await?);
    if !(1..=PACKET_BYTES_MAX).contains(&length) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a packet of {length} bytes"),
        ));
    }
    let mut packet = vec![0; length];
    reader.read_exact(&mut packet).await?;
    Ok(packet)
}

async fn write_packets(
    mut writer: impl AsyncWrite + Unpin,
    mut unsent: mpsc::Receiver<Vec<u8>>,
    blocked: Blocked,
    mut after_write: impl FnMut(),
) -> io::Result<()> {
    let mut batch = Vec::new();
    while unsent.recv_many(&mut batch, TUNNEL_PACKETS_MAX).await > 0 {
        if let Some(waker) = blocked.lock().unwrap_or_else(PoisonError::into_inner).take() {
            waker.wake();
        }
        writer.write_all(&batch.concat()).await?;
        writer.flush().await?;
        after_write();
        batch.clear();
    }
    writer.shutdown().await
}

fn framed(packet: &[u8]) -> Vec<u8> {
    [&(packet.len() as u16).to_be_bytes(), packet].concat()
}

// An ended stream acts like a cut line, because quinn treats an error of its socket as a fault of the program.
impl AsyncUdpSocket for StreamSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(self.outgoing.clone())
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.outgoing.packets.try_send(framed(transmit.contents)) {
            Err(TrySendError::Full(_)) => Err(io::ErrorKind::WouldBlock.into()),
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(packet) = ready!(incoming.poll_recv(cx)) else { return Poll::Pending };
        let len = packet.len().min(buffers[0].len());
        buffers[0][..len].copy_from_slice(&packet[..len]);
        meta[0] = RecvMeta { addr: self.remote, len, stride: len, ecn: None, dst_ip: None };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }
}

impl UdpPoller for Outgoing {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut blocked = self.blocked.lock().unwrap_or_else(PoisonError::into_inner);
        if self.packets.capacity() > 0 || self.packets.is_closed() {
            return Poll::Ready(Ok(()));
        }
        *blocked = Some(cx.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_length_is_read_whole_or_rejected() {
        let bytes: Vec<u8> = (0..=u16::MAX).map(|n| n as u8).collect();
        for length in 0..bytes.len() {
            let stream = framed(&bytes[..length]);
            let expected = (1..=PACKET_BYTES_MAX).contains(&length).then_some(&bytes[..length]);
            assert_eq!(read_packet(&mut &stream[..]).await.ok().as_deref(), expected);
            assert!(read_packet(&mut &stream[..=length]).await.is_err(), "one byte is missing");
        }
    }
}
