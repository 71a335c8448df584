//! When the node is full, a plain-TCP client gets a CONNACK with the reason.

use std::sync::Arc;
use std::time::Duration;

use outpost_mqtt::codec::{Decoder, encode};
use outpost_mqtt::packet::{Connack, Packet, ReasonCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Clients of one listener that get such a CONNACK at the same time. Further ones are disconnected without it. Lower:
/// fewer clients of a storm get the reason; higher: file descriptors that the store may need.
pub const REJECTIONS_MAX: usize = 16;

/// Time for one rejection. Shorter: a distant client does not get the reason; longer: a silent client blocks a place.
const TIME_MAX: Duration = Duration::from_secs(1);

const READ_BYTES: usize = 1_024;

#[derive(Debug, Clone)]
pub struct Rejections(Arc<Semaphore>);

impl Default for Rejections {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(REJECTIONS_MAX)))
    }
}

impl Rejections {
    /// Rejects a client, unless too many rejections are in progress. `bytes_max` limits the bytes read.
    pub fn reject(
        &self,
        stream: TcpStream,
        bytes_max: usize,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let place = Arc::clone(&self.0).try_acquire_owned().ok()?;
        Some(async move {
            // A client that is slow or breaks the protocol gets no CONNACK.
            let _ = timeout(TIME_MAX, answer(stream, bytes_max)).await;
            drop(place);
        })
    }
}

async fn answer(mut stream: TcpStream, bytes_max: usize) -> std::io::Result<()> {
    let mut decoder = Decoder::new(u32::try_from(bytes_max).unwrap_or(u32::MAX));
    let mut input = Vec::new();
    let version = loop {
        let before = input.len();
        input.resize(before + READ_BYTES, 0);
        let count = stream.read(&mut input[before..]).await?;
        input.truncate(before + count);
        match decoder.decode(&mut &input[..]) {
            Ok(Some(Packet::Connect(connect))) => break connect.version,
            Ok(None) if count > 0 && input.len() < bytes_max => {}
            _ => return Ok(()),
        }
    };
    // MQTT 3.1.1 clients get 0x03, server unavailable.
    let connack = Connack { reason: ReasonCode::QuotaExceeded, ..Connack::default() };
    let mut output = Vec::new();
    encode(&Packet::Connack(Box::new(connack)), version, &mut output);
    stream.write_all(&output).await?;
    stream.shutdown().await?;
    // Closing a socket with unread bytes could destroy the answer.
    let mut rest = [0; READ_BYTES];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}
