//! The way from a ClientHello to an association.

use std::net::SocketAddr;
use std::sync::Arc;

use outpost_actors::ports::Certificate;
use outpost_actors::shard::IncidentKind;
use outpost_security::dtls_record::{self, Hello};

use super::engine::{Claim, Input, Output};
use super::handshakes::{DTLS_HANDSHAKES_MAX, Handshake, victim};
use super::{Association, Event, Login, Server, report};
use crate::link::Link;
use crate::protocol::Peer;

/// Interval of retransmissions and time-outs while handshakes are in progress.
const SWEEP_EVERY_MS: u64 = 250;

/// New associations between two searches for idle ones.
const TRIM_EVERY: u32 = 128;

impl Server {
    pub(crate) fn handle_timeout(&mut self, link: &mut Link) {
        let now_ms = link.now.mono_ms;
        if now_ms < self.sweep_ms {
            return;
        }
        self.sweep_ms = now_ms + SWEEP_EVERY_MS;
        for handshake in std::mem::take(&mut self.handshakes) {
            if handshake.is_late(now_ms) {
                fail(link, &handshake, None, "the client did not complete the handshake in time");
            } else if handshake.is_proved {
                self.advance(link, handshake, Input::Timeout);
            } else {
                self.handshakes.push_back(handshake);
            }
        }
        self.publish_figures(link);
    }

    pub(super) fn take_handshake(&mut self, address: SocketAddr) -> Option<Handshake> {
        self.handshakes.remove(self.handshakes.iter().rposition(|one| one.address == address)?)
    }

    /// `None`: the hello is a late copy, or there is no room.
    pub(super) fn handshake_for(
        &mut self,
        link: &mut Link,
        address: SocketAddr,
        hello: Hello,
    ) -> Option<Handshake> {
        let random = hello.random;
        if self.associations.get(&address).is_some_and(|one| one.random == random) {
            return None;
        }
        if let Some(begun) = self.take_handshake(address).filter(|one| one.random == random) {
            return Some(begun);
        }
        self.begin(link, address, hello)
    }

    /// A new handshake for a client that returns the cookie of a displaced one.
    ///
    /// The library accepts only its own cookie, so the client gets a second request (RFC 6347, §4.2.1).
    pub(super) fn revive(
        &mut self,
        link: &mut Link,
        address: SocketAddr,
        datagram: &[u8],
    ) -> Option<Handshake> {
        let (hello, cookie) = dtls_record::second_hello(datagram)?;
        let fingerprint = self.cookies.fingerprint(address, cookie);
        if !self.cookies.redeem(fingerprint) {
            return None;
        }
        let Some(mut handshake) = self.begin(link, address, hello) else {
            self.cookies.keep(fingerprint);
            return None;
        };
        let first = Input::Datagram(dtls_record::FIRST_HELLO);
        handshake.engine.step(first, link.now.mono_ms, &mut self.buffer, &mut |_| ()).ok()?;
        Some(Handshake { is_proved: true, ..handshake })
    }

    fn begin(&mut self, link: &mut Link, address: SocketAddr, hello: Hello) -> Option<Handshake> {
        let began_ms = link.now.mono_ms;
        if self.handshakes.len() >= DTLS_HANDSHAKES_MAX {
            link.limit_reached("DTLS_HANDSHAKES_MAX", "unfinished handshakes are dropped");
            let displaced = self.handshakes.remove(victim(&self.handshakes, address, began_ms)?)?;
            if let Some(cookie) = displaced.cookie.filter(|_| !displaced.is_proved) {
                self.cookies.keep(cookie);
            }
        }
        let certificate =
            link.host.certificate().filter(|_| !(hello.offers_psk && self.keys.is_some()));
        let engine = self.library.accept(certificate.as_deref(), began_ms);
        Some(Handshake {
            address,
            engine,
            random: hello.random,
            claim: None,
            cookie: None,
            is_proved: false,
            received: 0,
            sent: 0,
            began_ms,
        })
    }

    pub(super) fn advance(&mut self, link: &mut Link, mut handshake: Handshake, input: Input<'_>) {
        if let Input::Datagram(datagram) = input {
            handshake.received += datagram.len();
        }
        if handshake.is_too_long() {
            return link
                .limit_reached("HELLO_BYTES_MAX", "a DTLS handshake is too long and is dropped");
        }
        let (mut flight, mut early_data, mut is_connected) = (Vec::new(), Vec::new(), false);
        let result =
            handshake.engine.step(input, link.now.mono_ms, &mut self.buffer, &mut |output| {
                match output {
                    Output::Datagram(datagram) => flight.push(datagram.to_vec()),
                    Output::Data(data) => early_data.push(data.to_vec()),
                    Output::Claim(claim) => handshake.claim = Some(claim),
                    Output::Connected => is_connected = true,
                    Output::Closed => {}
                }
            });
        // The last flight leaves only after the certificate is verified.
        match result.and_then(|()| is_connected.then(|| self.verify(link, &handshake)).transpose())
        {
            Err(why) => fail(link, &handshake, handshake.claim.as_ref(), &why),
            Ok(login) => {
                if let Some(cookie) = flight.first().and_then(|one| dtls_record::issued_cookie(one))
                {
                    handshake.cookie = Some(self.cookies.fingerprint(handshake.address, cookie));
                }
                send_flight(link, &mut handshake, &flight);
                let Some(login) = login else { return self.handshakes.push_back(handshake) };
                let peer = self.establish(link, handshake, login);
                self.events.extend(early_data.into_iter().map(|data| Event::Data(peer, data)));
            }
        }
    }

    fn verify(&self, link: &Link, handshake: &Handshake) -> Result<Login, String> {
        match &handshake.claim {
            Some(Claim::Certificate(leaf)) => {
                Ok(Login { certificate: Some(link.host.verify(leaf)?), key: None })
            }
            Some(Claim::Psk { identity, key }) => {
                let present = self.keys.as_ref().and_then(|keys| keys.get(identity));
                if present.is_none() || present != *key {
                    return Err("the key was revoked during the handshake".to_owned());
                }
                let certificate =
                    Certificate { user: Some(identity.as_str().into()), ..Certificate::default() };
                Ok(Login { certificate: Some(Arc::new(certificate)), key: present })
            }
            None if self.asks_for_certificate => {
                Err("the listener requires a client certificate".to_owned())
            }
            None => Ok(Login { certificate: None, key: None }),
        }
    }

    fn establish(&mut self, link: &mut Link, handshake: Handshake, login: Login) -> Peer {
        let Handshake { address, engine, random, .. } = handshake;
        let number = self.last_number.checked_add(1).unwrap_or(1);
        self.last_number = number;
        if number.is_multiple_of(TRIM_EVERY) {
            self.trim(link);
        }
        let new = Association {
            number,
            engine,
            random,
            login: Arc::new(login),
            used_ms: link.now.mono_ms,
        };
        if let Some(old) = self.associations.insert(address, new) {
            self.events.push_back(Event::Closed(Peer { address, association: old.number }));
        }
        Peer { address, association: number }
    }
}

fn send_flight(link: &mut Link, handshake: &mut Handshake, flight: &[Vec<u8>]) {
    for datagram in flight {
        handshake.is_proved |= dtls_record::is_server_hello(datagram);
        if handshake.is_proved || handshake.sent + datagram.len() <= 3 * handshake.received {
            handshake.sent += datagram.len();
            link.send(handshake.address, datagram);
        }
    }
}

/// Reports a failed handshake. An unknown identity and a wrong key get the same alert.
fn fail(link: &mut Link, handshake: &Handshake, rejected: Option<&Claim>, why: &str) {
    if handshake.sent + dtls_record::HANDSHAKE_FAILURE.len() <= 3 * handshake.received
        || handshake.is_proved
    {
        link.send(handshake.address, &dtls_record::HANDSHAKE_FAILURE);
    }
    let (user, reason, detail) = match rejected {
        Some(Claim::Psk { identity, key: None }) => {
            (&**identity, "unknown_psk_identity", "the identity is not in psk_file".to_owned())
        }
        Some(Claim::Psk { identity, .. }) => (
            &**identity,
            "wrong_psk",
            format!("its key differs from the hexadecimal key in psk_file: {why}"),
        ),
        Some(Claim::Certificate(_)) => {
            ("", "bad_certificate", format!("its certificate is not accepted: {why}"))
        }
        None => ("", "dtls", why.to_owned()),
    };
    let kind =
        if rejected.is_some() { IncidentKind::LoginRefused } else { IncidentKind::HandshakeFailed };
    report(link, kind, handshake.address, user, reason, &detail);
}
