//! A client of MQTT 3.1.1 with a clean session. It has no timer, because the lab owns the time.

use std::io;
use std::net::SocketAddr;

use crate::wire::Wire;

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const DISCONNECT: u8 = 0xE0;
const QOS_1: u8 = 0x02;
/// Flags of a CONNECT: user, password and clean session; and a retained will with QoS 1.
const LOGIN: u8 = 0xC2;
const WILL: u8 = 0x2C;

#[derive(Debug)]
pub struct Client {
    pub wire: Wire,
    pub is_accepted: bool,
    last_id: u16,
}

#[derive(Debug)]
pub enum Event {
    Accepted,
    Acknowledged(u16),
    Message { topic: String, payload: Vec<u8> },
}

impl Client {
    /// With a `status` topic, the client has the will `offline` there.
    pub fn connect(
        to: SocketAddr,
        name: &str,
        key: &str,
        status: Option<&str>,
    ) -> io::Result<Self> {
        let mut client = Self { wire: Wire::connect(to)?, is_accepted: false, last_id: 0 };
        let flags = if status.is_some() { LOGIN | WILL } else { LOGIN };
        let will = status.map_or_default(|topic| [text(topic), text("offline")].concat());
        let head = [4, flags, 0, 0];
        client.send(CONNECT, &[&text("MQTT"), &head, &text(name), &will, &text(name), &text(key)]);
        Ok(client)
    }

    /// Publishes with QoS 1, and returns the packet id.
    pub fn publish(&mut self, topic: &str, payload: &str, is_retained: bool) -> u16 {
        let id = self.next_id();
        let kind = PUBLISH | QOS_1 | u8::from(is_retained);
        self.send(kind, &[&text(topic), &id.to_be_bytes(), payload.as_bytes()]);
        id
    }

    /// Subscribes with QoS 0.
    pub fn subscribe(&mut self, filter: &str) {
        let id = self.next_id();
        self.send(SUBSCRIBE, &[&id.to_be_bytes(), &text(filter), &[0]]);
    }

    pub fn disconnect(mut self) {
        self.send(DISCONNECT, &[]);
    }

    pub fn events(&mut self) -> Vec<Event> {
        self.wire.receive();
        let mut events = Vec::new();
        while let Some((kind, body)) = take_packet(&mut self.wire.inbox) {
            let Some((first, rest)) = body.split_first_chunk() else { continue };
            let number = u16::from_be_bytes(*first);
            match (kind & 0xF0, rest.split_at_checked(number.into())) {
                (CONNACK, _) if number == 0 => {
                    self.is_accepted = true;
                    events.push(Event::Accepted);
                }
                (PUBACK, _) => events.push(Event::Acknowledged(number)),
                (PUBLISH, Some((topic, mut payload))) => {
                    // The answers about jobs come with QoS 1, whatever the subscription.
                    if kind & QOS_1 != 0 {
                        self.send(PUBACK, &[payload.split_off(..2).unwrap_or_default()]);
                    }
                    let topic = String::from_utf8_lossy(topic).into_owned();
                    events.push(Event::Message { topic, payload: payload.to_vec() });
                }
                _ => {}
            }
        }
        events
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id % u16::MAX + 1;
        self.last_id
    }

    fn send(&mut self, kind: u8, parts: &[&[u8]]) {
        let body = parts.concat();
        let mut packet = vec![kind];
        let mut length = body.len();
        while length > 127 {
            packet.push(length as u8 | 128);
            length >>= 7;
        }
        packet.push(length as u8);
        packet.extend(body);
        self.wire.send(&packet);
    }
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn take_packet(inbox: &mut Vec<u8>) -> Option<(u8, Vec<u8>)> {
    let head = 2 + inbox.iter().skip(1).position(|byte| *byte < 128)?;
    let digits = inbox[1..head].iter().rev();
    let length = digits.fold(0, |length, digit| length << 7 | usize::from(digit & 127));
    let packet = (inbox[0], inbox.get(head..head + length)?.to_vec());
    inbox.drain(..head + length);
    Some(packet)
}
