//! Effects that show a fault whatever its cause: queues that stand still, refused senders, and lost stores.

use outpost_flow::outcomes::RefusedSender;
use outpost_flow::standstill::{STANDSTILL_MS, Standstills};
use outpost_model::{NodeId, Now};

use crate::ports::ACTOR_CLIENTS;
use crate::session::SessionId;
use crate::shard::diagnostics::refusals::cut;
use crate::shard::routing::backlogs::oversized::OversizedMessages;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Connections, GroupBacklog, Peers, Scheduler, Sessions, Shard};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    pub standing: Vec<StandingQueue>,
    pub refused: Vec<RefusedSender>,
    pub lost_stores: Vec<LostStore>,
    pub held_links: Vec<HeldLink>,
    /// The share groups with messages and without a connected member.
    pub unserved: Vec<GroupBacklog>,
    pub oversized: Vec<OversizedMessages>,
    /// The messages in the mailboxes of actors that do not read.
    pub unread_by_actors: u64,
}

/// The backlog of a peer comes only as fast as one receiver reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldLink {
    pub node: String,
    pub client: String,
    pub for_ms: u64,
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

/// The backlog of a share group, and the group's members.
type Group = (SessionId, Vec<SessionId>);

#[derive(Debug, Default)]
pub(crate) struct EffectWatch {
    queues: Standstills<Queue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Queue {
    Outbox(NodeId),
    /// The index of the session, and its number, which is never reused.
    Session(SessionId, u64),
}

impl Shard {
    /// The driver calls this every few seconds, because a standstill is found between two calls.
    pub fn sample_effects(&mut self, now: Now) -> Effects {
        // Members that fail again and again are never connected long enough to stand still themselves.
        let groups = self.served_backlogs(STANDSTILL_MS * 3 / 4);
        let held_links = self.peers.held_links(now).filter_map(|(id, session, for_ms)| {
            let client = cut(&self.sessions.get(session)?.client_id).to_string();
            Some(HeldLink { node: self.peers.name(id), client, for_ms })
        });
        let backlogs = self.group_backlogs().into_iter();
        let mailboxes = self.sessions.iter().map(|(_, slot)| slot).filter(|slot| {
            slot.queued > 0 && slot.conn.is_none() && slot.client_id.starts_with(ACTOR_CLIENTS)
        });
        let is_settling = self.clocks.ages_due_ms().is_some();
        let waits_for_client = |slot: &SessionSlot| {
            // Messages that seem to have expired wait for the first minutes after a start, in case the clock is corrected.
            let body = self.scheduler.session(slot.cell).filter(|_| is_settling);
            slot.queued as usize > body.map_or(0, |it| it.outbound.held())
        };
        let queues =
            self.sessions.iter().filter(|(_, slot)| slot.queued > 0 && waits_for_client(slot));
        Effects {
            unread_by_actors: mailboxes.map(|slot| u64::from(slot.queued)).sum(),
            held_links: held_links.collect(),
            unserved: backlogs.filter(|it| it.messages > 0 && !it.is_served).collect(),
            oversized: self.oversized_messages(now),
            standing: self.diagnostics.effects.standing(
                (queues, &groups),
                &self.sessions,
                &self.connections,
                &self.scheduler,
                &self.peers,
                now,
            ),
            refused: self.sample_refused_senders(now),
            lost_stores: self.peers.recently_lost(now),
        }
    }
}

impl EffectWatch {
    fn standing<'a>(
        &mut self,
        (queues, groups): (impl Iterator<Item = (SessionId, &'a SessionSlot)>, &[Group]),
        sessions: &Sessions,
        connections: &Connections,
        scheduler: &Scheduler,
        peers: &Peers,
        now: Now,
    ) -> Vec<StandingQueue> {
        let served = queues.filter_map(|(at, slot)| {
            Some((Queue::Session(at, slot.number), completed(slot, connections, scheduler)?))
        });
        let of_groups = groups.iter().map(|(backlog, members)| {
            let taken = |member: &SessionId| {
                let slot = &sessions[*member];
                let [qos0, ..] = connections.get(slot.conn?)?.traffic().messages().sent;
                Some(completed(slot, connections, scheduler)?.wrapping_add(qos0))
            };
            let position = members.iter().filter_map(taken).fold(0, u64::wrapping_add);
            (Queue::Session(*backlog, sessions[*backlog].number), position)
        });
        let linked = peers.every().filter(|(_, peer)| peer.is_up());
        let linked =
            linked.filter_map(|(id, peer)| Some((Queue::Outbox(id), peer.first_waiting()?)));
        let describe = |(queue, for_ms)| {
            let (receiver, messages) = match queue {
                Queue::Outbox(id) if for_ms < STANDSTILL_MS + peers.added_wait_ms(id) => {
                    return None;
                }
                Queue::Outbox(id) => (peers.name(id), peers.member_or_leaf(id)?.owed() as u64),
                Queue::Session(at, _) => {
                    let slot = sessions.get(at)?;
                    (cut(&slot.client_id).to_string(), slot.queued.into())
                }
            };
            let is_node = matches!(queue, Queue::Outbox(_));
            Some(StandingQueue { receiver, is_node, messages, for_ms })
        };
        let standing = self.queues.sample(served.chain(of_groups).chain(linked), now.mono_ms);
        standing.into_iter().filter_map(describe).collect()
    }
}

/// The deliveries that the client has acknowledged on its present connection. `None` while the client is away.
fn completed(slot: &SessionSlot, connections: &Connections, scheduler: &Scheduler) -> Option<u64> {
    let [_, qos1, qos2] = connections.get(slot.conn?)?.traffic().messages().sent;
    let in_flight = scheduler.session(slot.cell).map_or(0, |it| it.outbound.in_flight());
    Some((qos1 + qos2).wrapping_sub(in_flight as u64))
}
