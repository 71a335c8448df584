//! Beginning and end of a TLS session: records as short as the client requests, and close_notify.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use outpost_security::client_hello;
use rustls::ServerConfig;
use rustls::server::{Accepted, Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;

use super::tls::RECORDS_BYTES_MAX;
use crate::io_worker::connection::ByteStream;

/// Bytes read for a ClientHello. Lower: clients with large key shares are refused; higher: a pending HTTPS connection
/// takes more memory.
pub const HELLO_BYTES_MAX: usize = 64 << 10;

/// Enough for a usual ClientHello.
const READ_BYTES: usize = 2_048;
/// rustls counts it in the size of a fragment.
const RECORD_HEADER_BYTES: usize = 5;

/// A TLS stream that ends with close_notify on every path, unless its socket is full (RFC 8446, §6.1).
pub struct Closing<S: AsyncWrite + Unpin>(pub S);

/// Makes the server's handshake.
pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    mut config: Arc<ServerConfig>,
    mut stream: S,
) -> io::Result<Closing<TlsStream<S>>> {
    let accepting = {
        let (hello, record_limit) = read_hello(&mut stream).await?;
        if let Some(bytes) = record_limit {
            Arc::make_mut(&mut config).max_fragment_size = Some(bytes + RECORD_HEADER_BYTES);
        }
        StartHandshake::from_parts(hello, stream)
            .into_stream_with(config, |session| session.set_buffer_limit(Some(RECORDS_BYTES_MAX)))
    };
    accepting.await.map(Closing)
}

async fn read_hello(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<(Accepted, Option<usize>)> {
    let (mut acceptor, mut records) = (Acceptor::default(), Vec::new());
    while records.len() < HELLO_BYTES_MAX {
        let known = records.len();
        records.resize(known + READ_BYTES, 0);
        let count = stream.read(&mut records[known..]).await?;
        if count == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof"));
        }
        records.truncate(known + count);
        let mut new = &records[known..];
        while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {}
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(hello)) => return Ok((hello, client_hello::record_limit(&records))),
            Err((error, mut alert)) => {
                let mut answer = Vec::new();
                alert.write_all(&mut answer)?;
                // The client may have disconnected.
                let _ = stream.write_all(&answer).await;
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }
    Err(io::Error::other(format!("its ClientHello has more than {HELLO_BYTES_MAX} bytes")))
}

impl<S: AsyncWrite + Unpin> Drop for Closing<S> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}

impl<S: ByteStream> ByteStream for Closing<TlsStream<S>> {
    fn opened(&mut self) {
        self.0.get_mut().0.opened();
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Closing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Closing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
