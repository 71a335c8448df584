//! The record of a run for the checkers, and its hash, which is equal for equal seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use outpost_model::QoS;

use crate::clock::Micros;
use crate::maintain::calm::Calm;
use crate::maintain::connections::{Connection, Seen};
use crate::maintain::destroyed::Destroyed;
use crate::moved::Moved;
use crate::node::Link;
use crate::restoring::Lost;
use crate::tally::Tally;

/// A published message; its index in [`History::publishes`] is its number and stands in its payload.
#[derive(Debug, Clone)]
pub struct Published {
    pub client: usize,
    pub topic: String,
    /// As published.
    pub qos: QoS,
    pub retain: bool,
    pub expiry_s: Option<u32>,
    /// Sent for the first time.
    pub sent: Option<Micros>,
    /// PUBACK or PUBREC with success arrived.
    pub acked: Option<Micros>,
    /// Refused, or abandoned with its session: it may or may not have been accepted.
    pub uncertain: bool,
    /// Each PUBLISH, retransmissions included.
    pub transmissions: Vec<Transmission>,
    /// The nodes that a transmission has reached.
    pub reached: BTreeSet<usize>,
    /// QoS 2, in flight while its publisher may have been at two nodes: both may have accepted it.
    pub is_doubled: bool,
    /// When it last reached another node as a message, and not as a part of a moving session.
    pub crossed: Option<Micros>,
    pub is_will: bool,
    /// It clears a retained message.
    pub clears: bool,
    /// Published after everything was healed.
    pub probe: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Transmission {
    /// Its place among all of the run.
    pub seq: u64,
    pub at: Micros,
    pub node: usize,
}

impl Published {
    /// A message that is not sent yet.
    pub fn new(client: usize, topic: &str, qos: QoS) -> Self {
        Self {
            client,
            topic: topic.to_owned(),
            qos,
            retain: false,
            expiry_s: None,
            sent: None,
            acked: None,
            uncertain: false,
            transmissions: Vec::new(),
            reached: BTreeSet::new(),
            is_doubled: false,
            crossed: None,
            is_will: false,
            clears: false,
            probe: false,
        }
    }

    pub fn only_node(&self) -> Option<usize> {
        let first = self.transmissions.first()?.node;
        self.transmissions.iter().all(|transmission| transmission.node == first).then_some(first)
    }

    /// The one node that can have accepted the message.
    pub fn reached_only(&self) -> Option<usize> {
        self.reached.first().copied().filter(|_| self.reached.len() == 1)
    }
}

/// A message a client handed to its application.
#[derive(Debug, Clone)]
pub struct Delivered {
    /// Receiver.
    pub client: usize,
    /// The receiver's node.
    pub node: usize,
    /// Grows with each session the receiver had.
    pub session: u32,
    pub number: usize,
    /// As delivered.
    pub qos: QoS,
    pub topic: String,
    /// It came as a retained message for a new subscription.
    pub retain: bool,
    pub dup: bool,
    pub at: Micros,
}

#[derive(Debug, Clone)]
pub struct Subscribed {
    pub client: usize,
    pub filter: String,
    /// QoS asked for.
    pub qos: QoS,
    /// The session outlives its connection.
    pub durable: bool,
    /// SUBSCRIBE was sent.
    pub asked: Micros,
    /// SUBACK arrived.
    pub granted: Option<Micros>,
    /// UNSUBSCRIBE was sent, or the session given up.
    pub ended: Option<Micros>,
    /// UNSUBACK arrived, or the new session is confirmed.
    pub end_confirmed: Option<Micros>,
    /// Nodes that granted it, and when.
    pub homes: BTreeMap<usize, Micros>,
    /// Since when each node has stored it durably. Survives a move of the session.
    pub stored_since: BTreeMap<usize, Micros>,
}

/// An update of a shadow that was accepted.
#[derive(Debug, Clone)]
pub struct ShadowWrite {
    pub thing: String,
    /// `desired` or `reported`.
    pub section: &'static str,
    /// A key no other update uses.
    pub key: String,
    /// The client read `accepted`, or its QoS 1 publish was acknowledged.
    pub accepted: bool,
    /// The nodes that the client's node has asked to decide, and when.
    pub forwarded: Vec<(usize, Micros)>,
}

#[derive(Debug, Default)]
pub struct History {
    pub nodes: usize,
    /// By number.
    pub publishes: Vec<Published>,
    /// Counts the PUBLISH packets clients sent.
    pub transmissions: u64,
    /// In order of arrival.
    pub deliveries: Vec<Delivered>,
    /// In order of SUBSCRIBE.
    pub subscriptions: Vec<Subscribed>,
    /// By message number of the request.
    pub shadow_writes: BTreeMap<usize, ShadowWrite>,
    /// Since when a node has stored a peer's durable interest: (node, peer, filter).
    pub interest: BTreeMap<(usize, usize, String), Micros>,
    /// The peers whose hello the present disk of a node has had: (node, peer).
    pub greeted_by: BTreeSet<(usize, usize)>,
    /// Crashes that struck while writes waited for the disk: (node, time).
    pub unsynced_crashes: Vec<(usize, Micros)>,
    /// When the messages that a node held for a lost store exceeded the limit of an outbox: (node, time).
    pub held_overflows: Vec<(usize, Micros)>,
    /// Periods lost from disks.
    pub lost: Vec<Lost>,
    /// The time of each backup, with the number of each message in it.
    pub in_backups: BTreeSet<(Micros, usize)>,
    /// When last something was broken or slow.
    pub stable_since: Micros,
    /// The deliveries that have moved with their sessions: (client, number).
    pub moved: BTreeMap<(usize, usize), Moved>,
    /// When a message first reached a node as an ordinary event: (number, node).
    pub came_directly: BTreeMap<(usize, usize), Micros>,
    /// The events that a node has not acknowledged yet, with their message numbers: (sender, receiver, event).
    pub unconfirmed: BTreeMap<(usize, usize, u64), usize>,
    /// When a node first confirmed that it has stored a message: (number, node).
    pub confirmed: BTreeMap<(usize, usize), Micros>,
    /// When a client first got the PUBREL of a message: (client, number).
    pub released: BTreeMap<(usize, usize), Micros>,
    /// An operator stops and drains nodes. The next five records are used only then.
    pub has_maintenance: bool,
    pub connections: BTreeMap<Link, Connection>,
    /// In order of arrival.
    pub seen: Vec<Seen>,
    pub destroyed: Vec<Destroyed>,
    /// When a node with an empty disk took the place of another: (node, time).
    pub replacements: Vec<(usize, Micros)>,
    pub calm: Calm,
    /// Found during the run.
    pub violations: Vec<String>,
    pub tally: Tally,
    /// Frames, bytes and faults so far.
    pub steps: u64,
    /// How often each fault struck.
    pub faults: BTreeMap<&'static str, u64>,
    hash: u64,
    trace: Option<Trace>,
}

#[derive(Debug, Default)]
struct Trace {
    print: bool,
}

impl History {
    pub fn printing() -> Self {
        Self { trace: Some(Trace { print: true }), ..Self::default() }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// `text` is called only for a trace.
    pub fn step(&mut self, at: Micros, numbers: &[u64], text: impl FnOnce() -> String) {
        self.steps += 1;
        self.mix(at);
        numbers.iter().for_each(|number| self.mix(*number));
        if self.trace.as_ref().is_some_and(|trace| trace.print) {
            let mut line = String::new();
            let _ = write!(line, "{:>10}.{:03} ", at / 1_000, at % 1_000);
            println!("{line}{}", text());
        }
    }

    /// Bytes that belong to the step before.
    pub fn bytes(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
        self.mix(bytes.len() as u64);
    }

    /// The messages that clients have received: (client, number).
    pub fn received(&self) -> BTreeSet<(usize, usize)> {
        self.deliveries.iter().map(|delivery| (delivery.client, delivery.number)).collect()
    }

    /// Records which nodes have the subscriptions of durable sessions.
    pub fn record_propagation(&mut self) {
        let interest = &self.interest;
        for subscription in self.subscriptions.iter_mut().filter(|s| s.durable) {
            if subscription.granted.is_none() || subscription.ended.is_some() {
                continue;
            }
            for receiver in 0..self.nodes {
                if subscription.stored_since.contains_key(&receiver) {
                    continue;
                }
                let mut homes = subscription.homes.iter();
                let since = homes.find_map(|(home, granted)| {
                    let key = (receiver, *home, subscription.filter.clone());
                    let announced = || interest.get(&key).map(|since| *since.max(granted));
                    if *home == receiver { Some(*granted) } else { announced() }
                });
                if let Some(since) = since {
                    subscription.stored_since.insert(receiver, since);
                }
            }
        }
    }

    /// A client received `accepted`, so the update must never be lost.
    pub fn shadow_accepted(&mut self, topic: &str, json: &[u8]) {
        let Ok(json) = serde_json::from_slice::<serde_json::Value>(json) else { return };
        for section in ["desired", "reported"] {
            let state = json["state"][section].as_object();
            for number in state.into_iter().flatten().filter_map(|(_, value)| value.as_u64()) {
                if let Some(write) = self.shadow_writes.get_mut(&(number as usize)) {
                    write.accepted |= topic.contains(&write.thing);
                }
            }
        }
    }

    /// A node gets a frame about shadows. A forwarded update ends with the client's payload.
    pub fn shadow_frame(&mut self, node: usize, at: Micros, frame: &[u8]) {
        let Some(rest) = frame.strip_suffix(b"}}}") else { return };
        let digits = rest.rsplit(|byte| *byte == b':').next().unwrap_or_default();
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        if let Some(write) = number.and_then(|number: usize| self.shadow_writes.get_mut(&number)) {
            write.forwarded.push((node, at));
        }
    }

    pub fn violation(&mut self, at: Micros, text: String) {
        self.step(at, &[u64::MAX], || format!("VIOLATION {text}"));
        self.violations.push(text);
    }

    pub fn fault(&mut self, at: Micros, name: &'static str, text: impl FnOnce() -> String) {
        *self.faults.entry(name).or_default() += 1;
        self.step(at, &[name.len() as u64], || format!("FAULT {name} {}", text()));
    }

    fn mix(&mut self, number: u64) {
        let mixed = (self.hash ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.hash = mixed ^ (mixed >> 29);
    }
}
