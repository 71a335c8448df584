//! DTLS 1.2 with pre-shared keys and certificates: the associations of one socket.
//!
//! A new handshake runs beside the association of the same address, and replaces it only when complete (RFC 6347, §4.2.8).

mod accept;
mod engine;
mod handshakes;
mod keys;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Instant;

use hashbrown::HashMap;
use outpost_actors::shard::IncidentKind;
use outpost_security::dtls_record::{self, Kind};

use crate::host::Refused;
use crate::link::Link;
use crate::protocol::Peer;
use engine::{Engine, Input, Library, Output};
use handshakes::{Cookies, Handshake};

pub use engine::ServerCertificate;
pub use keys::Keys;
pub(crate) use keys::Login;

/// DTLS associations without a session on a listener, some 7 KB each. Lower: quiet devices need a new handshake; higher:
/// more memory for devices that have changed their port.
const IDLE_ASSOCIATIONS_MAX: usize = 2_048;

/// Data in a DTLS record. RFC 6347 fixes it.
pub const RECORD_BYTES: usize = 16 << 10;

pub struct Server {
    library: Library,
    keys: Option<Arc<Keys>>,
    asks_for_certificate: bool,
    handshakes: VecDeque<Handshake>,
    cookies: Cookies,
    associations: HashMap<SocketAddr, Association>,
    last_number: u32,
    sweep_ms: u64,
    events: VecDeque<Event>,
    buffer: Box<[u8]>,
}

struct Association {
    number: u32,
    engine: Box<dyn Engine>,
    random: [u8; 32],
    login: Arc<Login>,
    used_ms: u64,
}

pub(crate) enum Event {
    Data(Peer, Vec<u8>),
    Closed(Peer),
}

impl Server {
    /// `epoch` is any instant; the host's clock counts from it. Fails when the self-test of the cryptography fails.
    pub fn new(
        keys: Option<Arc<Keys>>,
        asks_for_certificate: bool,
        epoch: Instant,
    ) -> Result<Self, String> {
        Ok(Self {
            library: Library::new(keys.clone().unwrap_or_default(), asks_for_certificate, epoch)?,
            keys,
            asks_for_certificate,
            handshakes: VecDeque::new(),
            cookies: Cookies::default(),
            associations: HashMap::new(),
            last_number: 0,
            sweep_ms: 0,
            events: VecDeque::new(),
            buffer: vec![0; 2 * RECORD_BYTES].into(),
        })
    }

    /// `true`: the datagram was a step of a handshake.
    pub(crate) fn handle_datagram(
        &mut self,
        link: &mut Link,
        from: SocketAddr,
        datagram: &[u8],
    ) -> bool {
        let Some(kind) = dtls_record::classify(datagram) else {
            report(
                link,
                IncidentKind::HandshakeFailed,
                from,
                "",
                "not_dtls",
                "the client sends no DTLS 1.2, and this listener needs it",
            );
            return false;
        };
        let handshake = match kind {
            Kind::Hello(hello) => self.handshake_for(link, from, hello),
            Kind::Handshake => {
                self.take_handshake(from).or_else(|| self.revive(link, from, datagram))
            }
            Kind::Protected => None,
        };
        let is_handshake = handshake.is_some();
        match handshake {
            Some(handshake) => self.advance(link, handshake, Input::Datagram(datagram)),
            None if matches!(kind, Kind::Hello(_)) => {}
            None => self.step(link, from, Input::Datagram(datagram)),
        }
        self.publish_figures(link);
        is_handshake
    }

    pub(crate) fn send(&mut self, link: &mut Link, peer: Peer, data: &[u8]) {
        if self.login(peer).is_none() {
            link.stats.count_drop("no_association");
        } else if data.len() > RECORD_BYTES {
            link.limit_reached(
                "RECORD_BYTES",
                "a datagram does not fit into a DTLS record and is dropped",
            );
        } else {
            self.step(link, peer.address, Input::Data(data));
        }
    }

    pub(crate) fn login(&self, peer: Peer) -> Option<&Arc<Login>> {
        let association = self.associations.get(&peer.address)?;
        (association.number == peer.association).then_some(&association.login)
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        (!self.handshakes.is_empty() || !self.events.is_empty()).then_some(self.sweep_ms)
    }

    /// After a change of the keys: ends the associations of revoked ones, and returns the keys.
    pub(crate) fn poll_keys(&mut self, link: &mut Link, cx: &Context<'_>) -> Option<Arc<Keys>> {
        let keys = self.keys.clone().filter(|keys| keys.poll_changed(cx))?;
        let revoked = self.associations.iter().filter(|(_, one)| keys.has_revoked(&one.login));
        let revoked: Vec<_> =
            revoked.map(|(address, one)| (*address, Arc::clone(&one.login))).collect();
        for (address, login) in revoked {
            let (user, detail) = (
                login.user().unwrap_or_default(),
                "its key in psk_file was removed or has changed",
            );
            report(link, IncidentKind::ConnectionClosed, address, user, "psk_revoked", detail);
            self.step(link, address, Input::Close);
        }
        self.publish_figures(link);
        Some(keys)
    }

    fn step(&mut self, link: &mut Link, address: SocketAddr, input: Input<'_>) {
        let Some(association) = self.associations.get_mut(&address) else {
            let detail = "this address has no DTLS association; the client needs a new handshake";
            return report(
                link,
                IncidentKind::HandshakeFailed,
                address,
                "",
                "no_association",
                detail,
            );
        };
        let (peer, now_ms) = (Peer { address, association: association.number }, link.now.mono_ms);
        let mut is_closed = matches!(input, Input::Close);
        let result =
            association.engine.step(input, now_ms, &mut self.buffer, &mut |output| match output {
                Output::Datagram(datagram) => link.send(address, datagram),
                Output::Data(data) => {
                    association.used_ms = now_ms;
                    self.events.push_back(Event::Data(peer, data.to_vec()));
                }
                Output::Closed => is_closed = true,
                Output::Claim(_) | Output::Connected => {}
            });
        if let Err(why) = &result {
            report(
                link,
                IncidentKind::ConnectionClosed,
                address,
                association.login.user().unwrap_or_default(),
                "dtls",
                why,
            );
        }
        if is_closed || result.is_err() {
            self.associations.remove(&address);
            self.events.push_back(Event::Closed(peer));
        }
    }

    /// Closes idle associations above the limit: those of the users with the most, oldest first.
    fn trim(&mut self, link: &mut Link) {
        let mut idle: Vec<_> = self
            .associations
            .iter()
            .filter(|(_, one)| Arc::strong_count(&one.login) == 1)
            .collect();
        idle.sort_unstable_by_key(|(_, one)| Reverse(one.used_ms));
        let mut newer = HashMap::new();
        let rank = |(address, one): (&SocketAddr, &'_ Association)| {
            let count = newer.entry(one.login.user().map(str::to_owned)).or_insert(0_usize);
            *count += 1;
            (*count, Reverse(one.used_ms), *address)
        };
        let mut ranked: Vec<_> = idle.into_iter().map(rank).collect();
        ranked.sort_unstable();
        for (.., address) in ranked.into_iter().skip(IDLE_ASSOCIATIONS_MAX) {
            link.limit_reached(
                "IDLE_ASSOCIATIONS_MAX",
                "old DTLS associations without a session are closed",
            );
            self.step(link, address, Input::Close);
        }
    }

    fn publish_figures(&self, link: &Link) {
        link.stats.handshakes.store(self.handshakes.len() as u64, Ordering::Relaxed);
        link.stats.associations.store(self.associations.len() as u64, Ordering::Relaxed);
    }
}

fn report(
    link: &mut Link,
    kind: IncidentKind,
    address: SocketAddr,
    user: &str,
    reason: &'static str,
    detail: &str,
) {
    link.refuse(Refused { kind, address, client: "", user, reason, detail });
}
