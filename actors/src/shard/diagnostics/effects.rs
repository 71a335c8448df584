//! Effects that show a fault whatever its cause: queues that stand still, refused senders and logins, and lost stores.

use std::collections::BTreeMap;

use bytestring::ByteString;
use outpost_flow::outcomes::{Outcomes, Sent};
use outpost_flow::standstill::Standstills;
use outpost_model::{NodeId, Now};
use outpost_mqtt::packet::ReasonCode;

use crate::shard::diagnostics::refusals::cut;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Connections, Diagnostics, Events, Notes, Peers, Scheduler, Sessions, Shard};

/// Senders with recent refusals whose outcomes are kept. A further sender replaces one of them. Lower: a storm of refusals hides
/// more of its senders; higher: memory. `outpost_mqtt_limits_reached_total`
const SENDERS_MAX: usize = 1_024;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    pub standing: Vec<StandingQueue>,
    pub refused: Vec<RefusedSender>,
    /// Clients that this node has served before, each with the number of its last CONNECTs, which were all refused.
    pub locked_out: Vec<(String, u32)>,
    pub lost_stores: Vec<LostStore>,
}

/// A peer has come back with another store within the last day.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostStore {
    pub node: String,
    pub is_backup: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandingQueue {
    /// A client id, or the name of a node.
    pub receiver: String,
    pub is_node: bool,
    pub messages: u64,
    /// The time since a message has last left the queue.
    pub for_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedSender {
    /// A client id, or the name of a leaf.
    pub sender: String,
    pub is_node: bool,
    /// So many of the sender's `last` messages were refused.
    pub refused: u32,
    pub last: u32,
}

#[derive(Debug, Default)]
pub(crate) struct EffectWatch {
    queues: Standstills<Queue>,
    senders: BTreeMap<Sender, Outcomes>,
    /// The refused CONNECTs since a client's last connection, by client id.
    logins: BTreeMap<ByteString, Outcomes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Queue {
    Outbox(NodeId),
    /// The index of the session, and its number, which is never reused.
    Session(u32, u64),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sender {
    Client(ByteString),
    Leaf(NodeId),
}

impl Shard {
    /// The driver calls this every few seconds, because a standstill is found between two calls.
    pub fn sample_effects(&mut self, now: Now) -> Effects {
        let watch = &mut self.diagnostics.effects;
        Effects {
            standing: watch.standing(
                &self.sessions,
                &self.connections,
                &self.scheduler,
                &self.peers,
                now,
            ),
            refused: watch.refused(&self.sessions, &self.connections, &self.peers, now),
            locked_out: watch.locked_out(now),
            lost_stores: self.peers.recently_lost(now),
        }
    }
}

impl Diagnostics {
    pub(crate) fn note_login_accepted(&mut self, client_id: &str) {
        self.effects.logins.remove(client_id);
    }
}

impl Notes<'_> {
    pub(super) fn count_refused_publish(&mut self, session: u32) {
        let Some(slot) = self.sessions.get(session) else { return };
        if let Some(sent) = sent_by(slot, self.connections) {
            self.count_refusal(Sender::Client(cut(&slot.client_id)), sent);
        }
    }

    /// `numbered`: the leaf's counter does not have this message yet.
    pub(crate) fn count_refused_event(&mut self, leaf: NodeId, numbered: bool) {
        if let Some(sent) = sent_by_leaf(leaf, self.peers) {
            let sent = Sent { messages: sent.messages + u64::from(numbered), ..sent };
            self.count_refusal(Sender::Leaf(leaf), sent);
        }
    }

    fn count_refusal(&mut self, sender: Sender, sent: Sent) {
        let senders = &mut self.diagnostics.effects.senders;
        follow(senders, sender, self.events, self.now).refuse(sent, self.now.mono_ms);
    }

    /// Only a client that this node has served counts, so that strangers raise no alarm. A request to come back later is no
    /// refusal of the client, and its cause has a problem of its own.
    pub(crate) fn count_refused_login(&mut self, client_id: &str, reason: ReasonCode) {
        let slot = self.sessions.of_client(client_id).and_then(|at| self.sessions.get(at));
        if matches!(reason, ReasonCode::ServerUnavailable | ReasonCode::ServerBusy)
            || slot.is_some_and(|slot| slot.conn.is_some())
        {
            return;
        }
        if self.diagnostics.effects.logins.contains_key(client_id)
            || self.diagnostics.login_of(client_id, self.sessions).is_some()
        {
            let (logins, id) = (&mut self.diagnostics.effects.logins, client_id.to_owned());
            follow(logins, id.into(), self.events, self.now).refuse_again(self.now.mono_ms);
        }
    }
}

fn follow<'a, K: Ord>(
    all: &'a mut BTreeMap<K, Outcomes>,
    sender: K,
    events: &mut Events,
    now: Now,
) -> &'a mut Outcomes {
    if all.len() == SENDERS_MAX && !all.contains_key(&sender) {
        all.pop_first();
        let effect = "the list of problems may miss a client or a leaf that is refused";
        events.log_limit("SENDERS_MAX", None, effect, now);
    }
    all.entry(sender).or_default()
}

impl EffectWatch {
    fn standing(
        &mut self,
        sessions: &Sessions,
        connections: &Connections,
        scheduler: &Scheduler,
        peers: &Peers,
        now: Now,
    ) -> Vec<StandingQueue> {
        let served =
            sessions.iter().filter(|(_, slot)| slot.queued > 0).filter_map(|(at, slot)| {
                Some((Queue::Session(at, slot.number), completed(slot, connections, scheduler)?))
            });
        let linked = peers.every().filter(|(_, peer)| peer.is_up());
        let linked =
            linked.filter_map(|(id, peer)| Some((Queue::Outbox(id), peer.first_waiting()?)));
        let describe = |(queue, for_ms)| {
            let (receiver, messages) = match queue {
                Queue::Outbox(id) => (peers.name(id), peers.member_or_leaf(id)?.owed() as u64),
                Queue::Session(at, _) => {
                    let slot = sessions.get(at)?;
                    (cut(&slot.client_id).to_string(), slot.queued.into())
                }
            };
            let is_node = matches!(queue, Queue::Outbox(_));
            Some(StandingQueue { receiver, is_node, messages, for_ms })
        };
        let standing = self.queues.sample(served.chain(linked), now.mono_ms);
        standing.into_iter().filter_map(describe).collect()
    }

    fn refused(
        &mut self,
        sessions: &Sessions,
        connections: &Connections,
        peers: &Peers,
        now: Now,
    ) -> Vec<RefusedSender> {
        self.senders.retain(|sender, outcomes| {
            let sent = match sender {
                Sender::Client(id) => {
                    sessions.of_client(id).and_then(|at| sent_by(sessions.get(at)?, connections))
                }
                Sender::Leaf(id) => sent_by_leaf(*id, peers),
            };
            if let Some(sent) = sent {
                outcomes.accept_until(sent);
            }
            !outcomes.is_over(now.mono_ms)
        });
        let describe = |(sender, outcomes): (&Sender, &Outcomes)| {
            let (refused, last) = outcomes.mostly_refused(now.mono_ms)?;
            let (sender, is_node) = match sender {
                Sender::Client(id) => (id.to_string(), false),
                Sender::Leaf(id) => (peers.name(*id), true),
            };
            Some(RefusedSender { sender, is_node, refused, last })
        };
        self.senders.iter().filter_map(describe).collect()
    }

    fn locked_out(&mut self, now: Now) -> Vec<(String, u32)> {
        self.logins.retain(|_, outcomes| !outcomes.is_over(now.mono_ms));
        let describe = |(id, outcomes): (&ByteString, &Outcomes)| {
            Some((cut(id).to_string(), outcomes.mostly_refused(now.mono_ms)?.0))
        };
        self.logins.iter().filter_map(describe).collect()
    }
}

/// The deliveries that the client has acknowledged on its present connection. `None` while the client is away.
fn completed(slot: &SessionSlot, connections: &Connections, scheduler: &Scheduler) -> Option<u64> {
    let [_, qos1, qos2] = connections.get(slot.conn?)?.traffic().messages().sent;
    let in_flight = scheduler.session(slot.cell).map_or(0, |it| it.outbound.in_flight());
    Some((qos1 + qos2).wrapping_sub(in_flight as u64))
}

/// `None` while the client is away.
fn sent_by(slot: &SessionSlot, connections: &Connections) -> Option<Sent> {
    let conn = slot.conn?;
    let messages = connections.get(conn)?.traffic().messages().received.iter().sum();
    let connection = u64::from(conn.index()) << 32 | u64::from(conn.generation());
    Some(Sent { connection, messages })
}

fn sent_by_leaf(leaf: NodeId, peers: &Peers) -> Option<Sent> {
    let messages = peers.member_or_leaf(leaf)?.traffic().events_in;
    Some(Sent { connection: 0, messages })
}
