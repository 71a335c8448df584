//! The connections of the HTTP API: HTTP/1.1 over TCP or TLS.
//!
//! The TLS listener of actix-web always offers HTTP/2, without a limit on the streams of a connection. This one keeps
//! `connections_max` a limit on requests, and takes the current certificate for each connection.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{Extensions, HttpService, Protocol};
use actix_service::{ServiceFactoryExt, fn_service, map_config};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Server, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::{App, Error, HttpRequest};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::server::{HEAD_TIMEOUT, KEEP_ALIVE};
use crate::listen::tls::Tls;
use crate::listen::tls_session::{self, Session};

/// Seconds for open requests when the node stops.
const SHUTDOWN_S: u64 = 3;
/// Time for a client to close its end after the last answer.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An HTTP client that takes no byte of its answer for this time loses its connection. Lower: a short outage ends
/// downloads; higher: a stalled reader of events keeps its place longer.
#[cfg(target_os = "linux")]
pub const SEND_STALL_MAX: Duration = Duration::from_secs(30);

const USE_HTTPS: &str =
    r#"{"code":400,"message":"this port serves HTTPS; begin the URL with https://"}"#;

pub(super) struct Transport {
    pub sockets: Vec<TcpListener>,
    pub tls: Option<Arc<Tls>>,
    pub connections: usize,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {
    /// The client's certificates, which the handshake has verified.
    fn chain(&self) -> Option<&[CertificateDer<'_>]> {
        None
    }
}

impl Stream for TcpStream {}

impl Stream for Session<TlsStream<TcpStream>> {
    fn chain(&self) -> Option<&[CertificateDer<'_>]> {
        self.inner.get_ref().1.peer_certificates()
    }
}

type Connection = Box<dyn Stream>;

impl Transport {
    /// A server with one worker. It runs when it is awaited.
    pub fn serve<T, B>(
        self,
        app: impl Fn() -> App<T> + Send + Clone + 'static,
    ) -> io::Result<Server>
    where
        T: ServiceFactory<
                ServiceRequest,
                Config = (),
                Response = ServiceResponse<B>,
                Error = Error,
                InitError = (),
            > + 'static,
        B: MessageBody + 'static,
    {
        let mut server = Server::build()
            .workers(1)
            .max_concurrent_connections(self.connections)
            .shutdown_timeout(SHUTDOWN_S)
            .disable_signals();
        for socket in self.sockets {
            let (app, tls, stopping) =
                (app.clone(), self.tls.clone(), server.graceful_shutdown_signal());
            server = server.listen("http", socket, move || {
                let (tls, stopping) = (tls.clone(), stopping.clone());
                let http = HttpService::build()
                    .graceful_shutdown_signal(move || {
                        let stopping = stopping.clone();
                        async move { stopping.notified().await }
                    })
                    .on_connect_ext(connection_data(self.connections, tls.clone()))
                    .keep_alive(KEEP_ALIVE)
                    .client_request_timeout(HEAD_TIMEOUT)
                    .client_disconnect_timeout(DISCONNECT_TIMEOUT)
                    .finish(map_config(app(), |()| AppConfig::default()));
                fn_service(move |stream: TcpStream| establish(stream, tls.clone())).and_then(http)
            })?;
        }
        Ok(server.run())
    }
}

/// Whether three quarters of the connections are taken. Callers that would keep theirs leave the rest to others.
pub(crate) fn is_crowded(request: &HttpRequest, limit: usize) -> bool {
    let open = request.conn_data::<Rc<Once>>().map_or(0, |counter| Rc::strong_count(counter) - 1);
    open > limit - limit / 4
}

/// Each connection holds its client's certificate, and a reference to the counter, until it closes.
fn connection_data(limit: usize, tls: Option<Arc<Tls>>) -> impl Fn(&Connection, &mut Extensions) {
    let counter = Rc::new(Once::new());
    move |stream, extensions| {
        if let Some(Ok(Some(certificate))) = tls.as_ref().map(|tls| tls.user(stream.chain())) {
            extensions.insert(certificate);
        }
        extensions.insert(Rc::clone(&counter));
        if Rc::strong_count(&counter) > limit {
            counter.call_once(|| {
                tracing::warn!("listen.http.connections_max is reached: further connections wait")
            });
        }
    }
}

async fn establish(
    stream: TcpStream,
    tls: Option<Arc<Tls>>,
) -> Result<(Connection, Protocol, Option<SocketAddr>), DispatchError> {
    let remote = stream.peer_addr().ok();
    // A streamed body would otherwise wait for the acknowledgement of its head.
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(SEND_STALL_MAX));
    let Some(tls) = tls else { return Ok((Box::new(stream), Protocol::Http1, remote)) };
    let outcome = tokio::time::timeout(HEAD_TIMEOUT, handshake(stream, &tls)).await;
    let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream =
        outcome.inspect_err(|why| tracing::debug!(?remote, "HTTPS handshake failed: {why}"))?;
    Ok((stream, Protocol::Http1, remote))
}

async fn handshake(mut stream: TcpStream, tls: &Tls) -> io::Result<Connection> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first[0].is_ascii_uppercase() {
        reject_plain_request(&mut stream).await?;
        return Err(io::Error::other("the request is plain HTTP"));
    }
    Ok(Box::new(tls_session::accept(tls.current().config, stream).await?))
}

async fn reject_plain_request(stream: &mut TcpStream) -> io::Result<()> {
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{USE_HTTPS}",
        USE_HTTPS.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing a socket with unread bytes resets the connection, which can destroy the answer.
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}
