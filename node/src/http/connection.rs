//! One connection of the HTTP API: its stream, its place, and the bytes that were read ahead of the router.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Once};
use std::task::{Context, Poll};

use actix_web::HttpRequest;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::mqtt::listen::tls_session::Session;

/// Enough for the head of a usual heartbeat.
const READ_BYTES: usize = 256;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    fn socket(&mut self) -> &mut TcpStream;

    /// The client's certificates, which the handshake has verified.
    fn certificates(&self) -> Option<&[CertificateDer<'_>]> {
        None
    }
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    pub remote: Option<SocketAddr>,
    /// The next read returns these bytes first.
    pub unread: Vec<u8>,
    pub places: Arc<Places>,
}

/// Counts the open connections of a server.
pub(super) struct Places {
    limit: usize,
    taken: AtomicUsize,
    reached: Once,
}

/// Whether three quarters of the connections are taken. Callers that would keep theirs leave the rest to others.
pub(crate) fn is_crowded(request: &HttpRequest) -> bool {
    request.conn_data::<Arc<Places>>().is_some_and(|places| places.is_crowded())
}

impl Places {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, taken: AtomicUsize::new(0), reached: Once::new() })
    }

    pub fn is_crowded(&self) -> bool {
        self.taken.load(Relaxed) > self.limit - self.limit / 4
    }
}

impl Connection {
    pub fn new(stream: Box<dyn Stream>, remote: Option<SocketAddr>, places: Arc<Places>) -> Self {
        if places.taken.fetch_add(1, Relaxed) + 1 >= places.limit {
            places.reached.call_once(|| {
                tracing::warn!("listen.http.connections_max is reached: further connections wait")
            });
        }
        Self { stream, remote, unread: Vec::new(), places }
    }

    pub fn certificates(&self) -> Option<&[CertificateDer<'_>]> {
        self.stream.certificates()
    }

    /// Adds to [`Self::unread`]. The end of the stream is an error.
    pub async fn read_ahead(&mut self) -> io::Result<()> {
        self.unread.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.unread).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Makes the socket wake the calling runtime, instead of the previous one. Without a free descriptor, the previous
    /// one goes on passing the events.
    pub fn move_here(&mut self) {
        let socket = self.stream.socket();
        let copy = socket.as_fd().try_clone_to_owned();
        if let Ok(moved) = copy.and_then(|copy| TcpStream::from_std(copy.into())) {
            *socket = moved;
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.places.taken.fetch_sub(1, Relaxed);
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        let rest = self.unread.split_off(count);
        buffer.put_slice(&std::mem::replace(&mut self.unread, rest));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Stream for TcpStream {
    fn socket(&mut self) -> &mut TcpStream {
        self
    }
}

impl Stream for Session<TlsStream<TcpStream>> {
    fn socket(&mut self) -> &mut TcpStream {
        self.inner.get_mut().0
    }

    fn certificates(&self) -> Option<&[CertificateDer<'_>]> {
        self.inner.get_ref().1.peer_certificates()
    }
}
