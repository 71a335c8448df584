//! The DTLS library behind a trait. No other file names the library.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dimpl::{Config, Dtls, DtlsCertificate, PskResolver};
use parking_lot::Mutex;

use super::keys::Keys;

/// The server's end of one association. An error ends it.
pub(super) trait Engine {
    fn step(
        &mut self,
        input: Input<'_>,
        now_ms: u64,
        buffer: &mut [u8],
        output: &mut dyn FnMut(Output<'_>),
    ) -> Result<(), String>;
}

#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Datagram(&'a [u8]),
    Data(&'a [u8]),
    Timeout,
    Close,
}

pub(super) enum Output<'a> {
    Datagram(&'a [u8]),
    Data(&'a [u8]),
    /// Only [`Output::Connected`] proves the claim.
    Claim(Claim),
    Connected,
    Closed,
}

pub(super) enum Claim {
    Psk { identity: String, key: Option<Vec<u8>> },
    Certificate(Vec<u8>),
}

/// A certificate with a key that DTLS can use.
#[derive(Debug)]
pub struct ServerCertificate(DtlsCertificate);

impl ServerCertificate {
    /// Both are DER. `None`: the key is not ECDSA on P-256 or P-384.
    pub fn new(certificate: &[u8], key: &[u8]) -> Option<Self> {
        dimpl::crypto::aws_lc_rs::default_provider().key_provider.load_private_key(key).ok()?;
        Some(Self(DtlsCertificate { certificate: certificate.to_vec(), private_key: key.to_vec() }))
    }
}

/// Makes the engines of one listener.
pub(super) struct Library {
    config: Arc<Config>,
    resolver: Arc<Resolver>,
    epoch: Instant,
}

impl Library {
    pub fn new(
        keys: Arc<Keys>,
        asks_for_certificate: bool,
        epoch: Instant,
    ) -> Result<Self, String> {
        let resolver = Arc::new(Resolver {
            keys: AssertUnwindSafe(keys),
            claim: AssertUnwindSafe(Mutex::default()),
        });
        let config = Config::builder()
            .require_client_certificate(asks_for_certificate)
            .with_psk_server(None, resolver.clone());
        Ok(Self {
            config: Arc::new(config.build().map_err(|why| why.to_string())?),
            resolver,
            epoch,
        })
    }

    /// Without a certificate, the engine uses pre-shared keys.
    pub fn accept(&self, certificate: Option<&ServerCertificate>, now_ms: u64) -> Box<dyn Engine> {
        let (config, now) = (Arc::clone(&self.config), self.epoch + Duration::from_millis(now_ms));
        let dtls = match certificate {
            Some(certificate) => Dtls::new_12(config, certificate.0.clone(), now),
            None => Dtls::new_12_psk(config, now),
        };
        Box::new(Dimpl { dtls, resolver: Arc::clone(&self.resolver), epoch: self.epoch })
    }
}

/// The library does not report the PSK identity. The resolver notes it, and the same step takes it.
struct Resolver {
    keys: AssertUnwindSafe<Arc<Keys>>,
    claim: AssertUnwindSafe<Mutex<Option<Claim>>>,
}

impl PskResolver for Resolver {
    fn resolve(&self, identity: &[u8]) -> Option<Vec<u8>> {
        let key = str::from_utf8(identity).ok().and_then(|identity| self.keys.get(identity));
        let identity = String::from_utf8_lossy(identity).into_owned();
        *self.claim.lock() = Some(Claim::Psk { identity, key: key.clone() });
        key
    }
}

struct Dimpl {
    dtls: Dtls,
    resolver: Arc<Resolver>,
    epoch: Instant,
}

impl Engine for Dimpl {
    fn step(
        &mut self,
        input: Input<'_>,
        now_ms: u64,
        buffer: &mut [u8],
        output: &mut dyn FnMut(Output<'_>),
    ) -> Result<(), String> {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let fed = self.feed(input, now_ms).map_err(|why| why.to_string());
            // An error may leave an alert to send.
            fed.and(self.drain(buffer, output))
        }));
        if let Some(claim) = self.resolver.claim.lock().take() {
            output(Output::Claim(claim));
        }
        result.unwrap_or_else(|_| Err("the DTLS library panicked".to_owned()))
    }
}

impl Dimpl {
    fn feed(&mut self, input: Input<'_>, now_ms: u64) -> Result<(), dimpl::Error> {
        // Always first: a server that gets its ClientHello before any time panics.
        self.dtls.handle_timeout(self.epoch + Duration::from_millis(now_ms))?;
        match input {
            // Anjay on Mbed TLS 2 sends its hellos in records of version 254.0, which the library drops. No hash covers that field.
            Input::Datagram([22, 0xfe, 0, rest @ ..]) => {
                self.dtls.handle_packet(&[&[22, 0xfe, 0xff], rest].concat())
            }
            Input::Datagram(datagram) => self.dtls.handle_packet(datagram),
            Input::Data(data) => self.dtls.send_application_data(data).map(drop),
            Input::Timeout => Ok(()),
            Input::Close => self.dtls.close(),
        }
    }

    fn drain(
        &mut self,
        buffer: &mut [u8],
        output: &mut dyn FnMut(Output<'_>),
    ) -> Result<(), String> {
        loop {
            output(match self.dtls.poll_output(buffer) {
                dimpl::Output::Timeout(_) => return Ok(()),
                dimpl::Output::BufferTooSmall { needed } => {
                    return Err(format!("a record of {needed} bytes is too long"));
                }
                dimpl::Output::Packet(datagram) => Output::Datagram(datagram),
                dimpl::Output::ApplicationData(data) => Output::Data(data),
                dimpl::Output::PeerCert(leaf) => Output::Claim(Claim::Certificate(leaf.to_vec())),
                dimpl::Output::Connected => Output::Connected,
                dimpl::Output::CloseNotify => Output::Closed,
                _ => continue,
            });
        }
    }
}
