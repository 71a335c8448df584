//! Actors and figures of a shard for HTTP and the command line.

use outpost_flow::{Class, Health, Histogram, Level, Pressure};
use outpost_model::NodeId;

use crate::cell::{CellId, MAILBOX_MAX};
use crate::ledger::Ledger;
use crate::shard::cluster::peers::backlog::PeerBacklog;
use crate::shard::cluster::peers::custody::CustodyStats;
use crate::shard::connection::traffic::{ListenerStats, Totals};
use crate::shard::scheduler::Cell;
use crate::shard::{GroupBacklog, Scheduler, Sessions, Shard};

/// An actor as `outpost actors` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActorInfo {
    /// Unique within the node.
    pub id: String,
    /// The supervisor.
    pub parent: Option<String>,
    /// `ractor` or `cell`.
    pub weight: &'static str,
    /// Role: shard, session, channel, subscriber, …
    pub role: &'static str,
    /// Name within the role.
    pub name: String,
    /// `running`, `hibernated`, `restarting` or `quarantined`.
    pub state: &'static str,
    pub mailbox: usize,
    pub mailbox_max: usize,
    pub restarts: u64,
    /// Cause of the last failure.
    pub cause: Option<String>,
    pub detail: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardStats {
    /// Counters since the start.
    pub ledger: Ledger,
    pub ack_latency: Histogram,
    pub delivery_latency: Histogram,
    /// Traffic of all connections.
    pub totals: Totals,
    pub listeners: Vec<ListenerStats>,
    pub connections: usize,
    /// Sessions, connected or away.
    pub sessions: usize,
    pub sessions_connected: usize,
    /// Sessions that wait for their client. Those of rules, sinks, bridges and actors do not count.
    pub sessions_away: usize,
    pub subscriptions: usize,
    pub channels: usize,
    /// Topics with a retained message.
    pub retained: usize,
    /// Removals of retained messages without the confirmation of every peer.
    pub retained_tombstones: usize,
    /// Removals given up before every peer confirmed them.
    pub retained_forgotten: u64,
    /// Deliveries of a retained message whose event was missing, or was followed by an older one.
    pub retained_healed: u64,
    /// Times of readings that were marked as uncertain.
    pub uncertain_times: u64,
    /// Times that there was no room to remember a topic or its subscribers for such a delivery.
    pub retained_healing_overflows: u64,
    /// Retained wills that subscribers did not get, because the topic has a later write.
    pub retained_late_wills: u64,
    /// Retained messages of other nodes that found no room.
    pub retained_left_out: u64,
    /// Entries of the directory: client ids of all nodes, and an entry for each node.
    pub directory: usize,
    /// Connections of all nodes that the directory lists.
    pub directory_connections: usize,
    /// Memory of the subscriptions of all nodes that the directory lists.
    pub directory_subscription_bytes: usize,
    /// Wills that were not published because their client had connected again at another node.
    pub wills_skipped: u64,
    /// Stalls after which clients were read without news from all peers.
    pub wake_timeouts: u64,
    /// Removals from the directory without the confirmation of every peer.
    pub directory_tombstones: usize,
    /// Entries that the full directory rejected.
    pub directory_refused: u64,
    /// Version of the access rules of each node that sent one.
    pub rules_epochs: Vec<(NodeId, u64)>,
    /// Sessions that came from other nodes.
    pub sessions_arrived: u64,
    /// Times that a moving session has stopped waiting for older messages.
    pub moves_unordered: u64,
    /// Moves that began before all linked members had confirmed their claim.
    pub claim_timeouts: u64,
    /// Sessions that went to other nodes.
    pub sessions_left: u64,
    /// Sessions that migrate, and migrated ones with messages still forwarded by their former node.
    pub sessions_moving: usize,
    /// Queued deliveries: QoS 1 and 2, and QoS 0 for slow clients.
    pub queued: u64,
    /// Held publishes of 3.1.1 clients.
    pub held_back: usize,
    pub queues_full: u32,
    /// Used bytes of the memory budget, in the order of [`Class::ALL`].
    pub memory: [u64; Class::ALL.len()],
    /// Memory budget, bytes; 0 is none.
    pub memory_limit: u64,
    pub pressure: Pressure,
    /// Sessions with a queue above a watermark.
    pub queues_high: u32,
    /// Watermarks of queues crossed upwards since the start.
    pub queue_marks: u64,
    /// Bytes of queued QoS 1 and 2 deliveries of all sessions.
    pub queued_bytes: u64,
    /// The part of `queued` that waits in the backlogs of share groups.
    pub queued_for_groups: u64,
    pub group_backlogs: Vec<GroupBacklog>,
    /// Whether the node's quota for queues is used up.
    pub node_queue_full: bool,
    /// Watermarks of that quota crossed upwards since the start.
    pub node_queue_marks: u64,
    /// Message bodies on disk.
    pub bodies: usize,
    /// Messages in the outboxes of peers.
    pub outbox: usize,
    pub outbox_bytes: u64,
    pub outboxes_full: u32,
    /// Peers with an outbox above a watermark.
    pub outboxes_high: usize,
    /// Watermarks of outboxes crossed upwards since the start.
    pub outbox_marks: u64,
    /// Times that a draining outbox began to wait for the disk.
    pub outbox_pauses: u64,
    /// Times that a link began to wait for a receiver without room.
    pub link_waits: u64,
    /// Deliveries that have overtaken the backlog of their queue.
    pub queued_ahead: u64,
    pub queue_indexes_dropped: u64,
    /// See [`outpost_flow::idle_memory`].
    pub idle_memory: u64,
    pub outlook: crate::shard::Outlook,
    /// The outbox of each peer, linked or not.
    pub backlogs: Vec<PeerBacklog>,
    pub custody: CustodyStats,
    pub leaves: crate::shard::LeafTotals,
    /// Events from peers, duplicates included.
    pub peer_events_in: u64,
    /// Duplicate events from peers.
    pub peer_duplicates_in: u64,
    pub peer_events_out: u64,
    /// Lines beyond [`PROTOCOL_LINES_MAX`](crate::shard::PROTOCOL_LINES_MAX).
    pub protocol_lines_suppressed: u64,
    /// How often each limit was reached, by the name in its log line.
    pub limits_reached: Vec<(&'static str, u64)>,
    /// Events sent ahead of a backlog.
    pub peer_events_ahead: u64,
    /// Topics that are ahead of a backlog now.
    pub peer_topics_ahead: usize,
    pub interest: super::interest::InterestStats,
    /// Cause why the store accepts no rows now.
    pub store_stalled: Option<String>,
    /// Cause why the store has stopped.
    pub store_failed: Option<String>,
}

impl ShardStats {
    /// Deliveries missing in the ledger; see [`Ledger::missing`].
    pub fn missing(&self) -> i64 {
        self.ledger.missing(self.queued + self.outbox as u64 + self.custody.held)
    }
}

impl Sessions {
    pub(super) fn is_hibernated(&self, id: CellId, scheduler: &Scheduler) -> bool {
        let slot = scheduler.slot_of(id).and_then(|session| self.get(session));
        slot.is_some_and(|slot| slot.conn.is_none())
    }

    fn detail(&self, id: CellId, scheduler: &Scheduler) -> String {
        match scheduler.cell(id) {
            Some(Cell::Session(session)) => {
                self.get(session.slot).map_or_else(String::new, |slot| {
                    format!("queued {}{}", slot.queued, if slot.full { ", full" } else { "" })
                })
            }
            Some(Cell::Channel(channel)) => format!("published {}", channel.published),
            Some(Cell::Subscriber(subscriber)) => format!("forwarded {}", subscriber.forwarded),
            None => String::new(),
        }
    }
}

impl Scheduler {
    fn parent_of(&self, shard: &str, id: CellId, sessions: &Sessions) -> String {
        match self.subscriber(id) {
            Some(subscriber) => match sessions.get(subscriber.session()) {
                Some(slot) => format!("{shard}/session/{}", slot.cell.index()),
                None => shard.to_owned(),
            },
            _ => shard.to_owned(),
        }
    }

    pub(super) fn actor(&self, parent: &str, id: CellId, sessions: &Sessions) -> ActorInfo {
        let (role, name) = self.name_of(id, sessions);
        let (health, restarts, waiting) = self.inspect(id);
        let state = match health {
            Health::Running if sessions.is_hibernated(id, self) => "hibernated",
            Health::Running => "running",
            Health::Restarting { .. } => "restarting",
            Health::Quarantined { .. } => "quarantined",
        };
        ActorInfo {
            id: format!("{parent}/{role}/{}", id.index()),
            parent: Some(self.parent_of(parent, id, sessions)),
            weight: "cell",
            role,
            name,
            state,
            mailbox: usize::from(waiting),
            // Channels and subscribers answer at once.
            mailbox_max: if role == "session" { usize::from(MAILBOX_MAX) } else { 0 },
            restarts,
            cause: self.last_cause(id).map(ToOwned::to_owned),
            detail: sessions.detail(id, self),
        }
    }
}

impl Shard {
    /// At most `limit` cells, failed ones first. `parent` is the id of the shard's own entry.
    pub fn actors(&self, parent: &str, limit: usize) -> Vec<ActorInfo> {
        let mut all: Vec<ActorInfo> = self
            .scheduler
            .iter()
            .map(|id| self.scheduler.actor(parent, id, &self.sessions))
            .collect();
        all.sort_by_key(|actor| {
            (actor.state != "quarantined", actor.state != "restarting", actor.restarts == 0)
        });
        all.truncate(limit);
        all
    }

    pub fn stats(&self) -> ShardStats {
        let peers = self.peers.every().map(|(_, peer)| peer);
        ShardStats {
            ledger: self.ledger.clone(),
            queued_for_groups: self.queued_for_groups(),
            group_backlogs: self.group_backlogs(),
            ack_latency: self.ack_latency.histogram.clone(),
            delivery_latency: self.delivery_latency.histogram.clone(),
            totals: self.connections.totals().clone(),
            listeners: self.connections.listener_stats(),
            connections: self.connections.len(),
            sessions: self.sessions.len(),
            sessions_connected: self.sessions.iter().filter(|(_, s)| s.conn.is_some()).count(),
            sessions_away: (self.sessions.iter())
                .filter(|(_, s)| s.conn.is_none() && !crate::ports::is_bound_to_node(&s.client_id))
                .count(),
            subscriptions: self.sessions.iter().map(|(_, s)| s.subscriptions.len()).sum(),
            channels: self.router.channel_count(),
            retained: self.retained.len(),
            retained_tombstones: self.retained.tombstones(),
            retained_forgotten: self.retained.forgotten(),
            retained_healed: self.retained.counts().healed,
            uncertain_times: self.clocks.uncertain_times(),
            retained_healing_overflows: self.retained.counts().overflows,
            retained_late_wills: self.retained.counts().late_wills,
            retained_left_out: self.retained.counts().left_out,
            directory: self.cluster_state.len(),
            directory_connections: self.cluster_state.connections(),
            directory_subscription_bytes: self.cluster_state.subscription_bytes(),
            wills_skipped: self.presence.wills_skipped(),
            wake_timeouts: self.presence.wake_timeouts(),
            directory_tombstones: self.cluster_state.tombstones(),
            directory_refused: self.cluster_state.refused(),
            rules_epochs: self.cluster_state.rules_epochs(),
            sessions_arrived: self.takeover.arrived(),
            moves_unordered: self.takeover.unordered(),
            claim_timeouts: self.takeover.claim_timeouts(),
            sessions_left: self.takeover.left(),
            sessions_moving: self.takeover.migrating(),
            queued: self.sessions.iter().map(|(_, s)| s.waiting()).sum::<u64>()
                + self.feeds.buffered(),
            held_back: self.connections.all_held_publishes(),
            queues_full: self.sessions.full_queues_count(),
            queues_high: self.sessions.watermarks().high,
            queue_marks: self.sessions.watermarks().marks,
            memory: Class::ALL.map(|class| self.budget.used(class)),
            memory_limit: self.budget.limit_bytes(),
            pressure: self.budget.pressure(),
            queued_bytes: self.sessions.watermarks().all.bytes(),
            node_queue_full: self.sessions.watermarks().all.is_full(),
            node_queue_marks: self.sessions.watermarks().all_marks,
            bodies: self.journal.bodies(),
            outbox: peers.clone().map(crate::shard::cluster::peers::peer::Peer::owed).sum(),
            outbox_bytes: peers.clone().map(|p| p.quota().bytes()).sum(),
            outboxes_full: self.peers.full_outboxes(),
            outboxes_high: peers.clone().filter(|p| p.quota().level() != Level::Low).count(),
            outbox_marks: self.sessions.watermarks().outbox_marks,
            outbox_pauses: self.peers.outbox_pauses(),
            link_waits: self.sessions.link_waits(),
            backlogs: self.backlogs(),
            queued_ahead: self.sessions.overtaking.moved,
            queue_indexes_dropped: self.sessions.overtaking.dropped,
            idle_memory: self.budget.idle.bytes(),
            outlook: self.outlook().clone(),
            interest: self.peers.interest_stats(),
            custody: self.peers.custody_stats(&self.takeover),
            leaves: self.peers.leaf_totals(),
            peer_events_in: peers.clone().map(|p| p.traffic().events_in).sum(),
            peer_duplicates_in: peers.clone().map(|p| p.traffic().duplicates_in).sum(),
            peer_events_ahead: peers.clone().map(|p| p.traffic().ahead_out).sum(),
            peer_topics_ahead: peers.clone().map(|p| p.overtaking().topics()).sum(),
            peer_events_out: peers.map(|p| p.traffic().events_out).sum(),
            protocol_lines_suppressed: self.events.protocol_limits.suppressed,
            limits_reached: self.events.limit_notices.counts(),
            store_stalled: self.journal.stalled().map(ToOwned::to_owned),
            store_failed: self.journal.failed().map(ToOwned::to_owned),
        }
    }
}
