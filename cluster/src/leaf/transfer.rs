//! The failures of the two messages with which the link of a leaf begins: the greeting, and the share that answers it.

use std::time::Duration;

use quinn::{ClosedStream, ConnectionError, ReadToEndError, StoppedError, WriteError};
use tokio::time::timeout;

use crate::cluster::reason;

/// Texts from the other node are cut and cleaned by [`reason`].
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error("the connection has ended: {}", reason(.0))]
    Connection(#[from] ConnectionError),
    #[error("cannot write the stream: {}", reason(.0))]
    Write(#[from] WriteError),
    #[error("the stream was closed early")]
    Closed(#[from] ClosedStream),
    #[error("the stream was not read to its end: {}", reason(.0))]
    Unread(#[from] StoppedError),
    #[error("cannot read the stream: {}", reason(.0))]
    Read(#[source] quinn::ReadError),
    #[error("it has more than {0} bytes")]
    TooLarge(usize),
    #[error("it cannot be decoded: {}", reason(.0))]
    Malformed(#[from] serde_json::Error),
    #[error("it has not arrived within {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("the other node has stopped answering")]
    Silent,
}

pub(super) async fn within<T>(
    limit: Duration,
    transfer: impl Future<Output = Result<T, TransferError>>,
) -> Result<T, TransferError> {
    timeout(limit, transfer).await.map_err(|_| TransferError::TimedOut(limit))?
}

/// Sends the bytes on a new stream.
pub(super) async fn send(
    connection: &quinn::Connection,
    bytes: &[u8],
) -> Result<quinn::SendStream, TransferError> {
    let (mut to, _) = connection.open_bi().await?;
    to.write_all(bytes).await?;
    to.finish()?;
    Ok(to)
}

pub(super) async fn read_all(
    from: &mut quinn::RecvStream,
    bytes_max: usize,
) -> Result<Vec<u8>, TransferError> {
    from.read_to_end(bytes_max).await.map_err(|error| match error {
        ReadToEndError::TooLong => TransferError::TooLarge(bytes_max),
        ReadToEndError::Read(quinn::ReadError::ConnectionLost(cause)) => cause.into(),
        ReadToEndError::Read(cause) => TransferError::Read(cause),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quinn::{ClientConfig, Connection, Endpoint, ServerConfig};
    use rustls::pki_types::PrivateKeyDer;

    use super::*;

    #[tokio::test]
    async fn a_large_message_a_reset_a_close_and_a_time_out_have_different_texts() {
        let (hub, leaf) = connected().await;
        let receive = async || read_all(&mut leaf.accept_bi().await?.1, 4).await;
        let failure = async || receive().await.expect_err("it fails").to_string();

        let silence = within(Duration::ZERO, receive()).await.expect_err("nothing is sent");
        assert_eq!(silence.to_string(), "it has not arrived within 0 s");
        send(&hub, b"five!").await.expect("it is open");
        assert_eq!(failure().await, "it has more than 4 bytes");
        hub.open_bi().await.expect("it is open").0.reset(7_u32.into()).expect("it is new");
        assert_eq!(failure().await, "cannot read the stream: stream reset by peer: error 7");
        hub.close(1_u32.into(), b"the hub\n stops");
        assert_eq!(
            failure().await,
            "the connection has ended: closed by peer: the hub stops (code 1)"
        );
    }

    async fn connected() -> (Connection, Connection) {
        let own = rcgen::generate_simple_self_signed(["hub".to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::with_single_cert(vec![own.cert.der().clone()], key);
        let mut roots = rustls::RootCertStore::empty();
        roots.add(own.cert.der().clone()).expect("it is valid");
        let client = ClientConfig::with_root_certificates(Arc::new(roots)).expect("one root");
        let endpoint = Endpoint::server(server.expect("a key"), ([127, 0, 0, 1], 0).into());
        let endpoint = endpoint.expect("a port");
        let dialled = endpoint.connect_with(client, endpoint.local_addr().expect("bound"), "hub");
        let accepted = async { endpoint.accept().await.expect("it is open").await };
        let (hub, leaf) = tokio::join!(accepted, dialled.expect("an address"));
        (hub.expect("a handshake"), leaf.expect("a handshake"))
    }
}
