//! The record of a run for the checkers, and its hash, which is equal for equal seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use outpost_chaos::timeline::Timeline;
use outpost_model::QoS;

use crate::clock::Micros;
use crate::maintain::connections::{Connection, Crossing, Seen};
use crate::node::Link;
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
    /// Each PUBLISH, retransmissions included.
    pub transmissions: Vec<Transmission>,
    pub is_will: bool,
    /// It clears a retained message.
    pub clears: bool,
    /// Published after everything was healed.
    pub probe: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Transmission {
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
            transmissions: Vec::new(),
            is_will: false,
            clears: false,
            probe: false,
        }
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
    /// SUBSCRIBE was sent.
    pub asked: Micros,
    /// SUBACK arrived.
    pub granted: Option<Micros>,
    /// UNSUBSCRIBE was sent, or the session given up.
    pub ended: Option<Micros>,
}

/// An update of a shadow that was accepted.
#[derive(Debug, Clone)]
pub struct ShadowWrite {
    pub thing: String,
    /// `desired` or `reported`.
    pub section: &'static str,
    /// A key no other update uses.
    pub key: String,
    /// When a client read `accepted`.
    pub accepted: Option<Micros>,
}

#[derive(Debug, Default)]
pub struct History {
    /// By number.
    pub publishes: Vec<Published>,
    /// In order of arrival.
    pub deliveries: Vec<Delivered>,
    /// In order of SUBSCRIBE.
    pub subscriptions: Vec<Subscribed>,
    /// By message number of the request.
    pub shadow_writes: BTreeMap<usize, ShadowWrite>,
    /// The injected faults.
    pub timeline: Timeline,
    /// In a script: since when all nodes have had all subscriptions.
    pub warm_since: Micros,
    /// An operator stops and drains nodes. The next five records are used only then.
    pub has_maintenance: bool,
    pub connections: BTreeMap<Link, Connection>,
    /// In order of arrival.
    pub seen: Vec<Seen>,
    /// In order of arrival.
    pub crossings: Vec<Crossing>,
    /// When the operator ran `cluster forget`: (forgotten node, time).
    pub forgets: Vec<(usize, Micros)>,
    /// When a node with an empty disk took the place of another: (node, time).
    pub replacements: Vec<(usize, Micros)>,
    /// A fault has struck a member. A stop in its turn does not count.
    pub has_accident: bool,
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
        self.print(at, text);
    }

    /// A line of the trace that is no step of the run.
    pub fn print(&self, at: Micros, text: impl FnOnce() -> String) {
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

    /// A client received `accepted`, so the update must never be lost.
    pub fn shadow_accepted(&mut self, topic: &str, json: &[u8], at: Micros) {
        let Ok(json) = serde_json::from_slice::<serde_json::Value>(json) else { return };
        for section in ["desired", "reported"] {
            let state = json["state"][section].as_object();
            for number in state.into_iter().flatten().filter_map(|(_, value)| value.as_u64()) {
                if let Some(write) = self.shadow_writes.get_mut(&(number as usize)) {
                    write.accepted = write.accepted.or(topic.contains(&write.thing).then_some(at));
                }
            }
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
