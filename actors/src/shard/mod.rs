//! A shard: the sessions, topics and subscriptions of one data thread, with their messages and their rows on disk. It does
//! no IO and has no clock.
//!
//! ```text
//!  bytes ─receive─▶ connection ─▶ session cell ─▶ channel cell ─▶ subscriber cells ─▶ session cells ─▶ out buffers
//!                                     │                └──▶ peers (subscribers on other nodes)
//!                                     └─▶ journal (one batch a turn) ─▶ store … synced ─▶ acknowledgements
//! ```
//! A data thread of `node` drives it, or the simulator: see [`Shard`].
//!
//! Each part of the shard is a struct in a folder of its own, and `base` is the lowest floor. The methods of [`Shard`] join the parts.

use std::fmt;
use std::sync::Arc;

use outpost_flow::{AdmissionLimits, Budget};
use outpost_model::Now;
use outpost_mqtt::packet::{Publish, ReasonCode};
use outpost_store::{Lsn, Store};
use outpost_telemetry::{Step, Subject};

use crate::ledger::Ledger;
use crate::ports::Gate;
use crate::session::SessionId;
use crate::shard::diagnostics::latency::Latency;
use crate::shard::routing::publish::Audience;

mod access;
mod base;
mod bridge;
#[cfg(debug_assertions)]
mod check;
mod cluster;
mod connection;
mod diagnostics;
mod durability;
mod event;
mod feed;
mod memory;
mod reconfigure;
mod retained;
mod routing;
mod scheduler;
mod scopes;
mod session;
mod signs;
mod time;

pub use access::control::{ControlRequest, ControlTicket};
pub use access::mount::{Mount, mounted_name};
pub use base::clocks::times::MachineClock;
pub use base::config::{
    FixedInterest, Paging, REFERENCE_BYTES_MAX, Redirect, ShardConfig, SpanConfig,
};
pub use base::disk_share::DiskShare;
pub use base::gathering::HUB_GATHER_MS;
pub use bridge::loop_detection::LOOP_CHECKED_LINKS_MAX;
pub use bridge::{BRIDGE_STATES_MAX, SessionView};
pub use cluster::leave::redirect::{DRAIN_RATE_MAX, MOVED_AT_ONCE_MAX, RedirectInfo};
pub use cluster::leave::{
    Drain, DrainPhase, FORCED_PAUSE_MS_MAX, HANDOVER_BYTES_MAX, HANDOVER_MS_MAX,
    HANDOVER_PAUSE_MS_MAX, INHERITED_AT_ONCE_MAX, LEAVE_WILL_WAIT_MS_MAX, Leave, Remaining,
    Unready, Wait,
};
pub use cluster::peers::backlog::PeerBacklog;
pub use cluster::peers::barriers::PEER_BARRIERS_MAX;
pub use cluster::peers::cluster_state::STATE_BYTES_MAX;
pub use cluster::peers::custody::{CustodyStats, FORMER_IDS_MAX, HELD_MS_MAX, SHARE_WAIT_MS};
pub use cluster::peers::identity::{
    DRILL, EARLIER_IDS_MAX, LAST_RESTORE_KEY, LIVES_MAX, RESTORED_KEY, restore_marks,
};
pub use cluster::peers::leaves::{
    FORMER_SHARE_MS_MAX, LEAF_COPIES_MAX, LEAF_FILTERS_MAX, LeafSpec, LeafStats, LeafTotals,
    UNCONFIRMED_BYTES_MAX,
};
pub use cluster::peers::links::{
    Forgotten, GONE_PEERS_MAX, PEER_EARLY_BYTES_MAX, PEER_EARLY_MAX, STALLED_BYTES_MAX,
};
pub use cluster::peers::nodes::{NODE_AWAY_MS_MAX, NodeView, NodesView};
pub use cluster::peers::send_window::{SEND_WINDOW_BYTES_MAX, SEND_WINDOW_MAX};
pub use cluster::peers::subacks::SUBACKS_WAITING_MAX;
pub use cluster::presence::late_wills::WILL_HOLD_MS_MAX;
pub use cluster::presence::predecessor::PREDECESSOR_WAIT_MS_MAX;
pub use cluster::presence::waking::WAKE_WAIT_MS_MAX;
pub use cluster::share_groups::PASSING_MAX;
pub use cluster::takeover::parking::PARKED_BYTES_MAX;
pub use cluster::takeover::pending_connects::{
    DEFERRED_MS_MAX, TAKEOVER_ANSWERS_MAX, TAKEOVER_WAIT_MS_MAX,
};
pub use cluster::takeover::receipts::NODE_RECEIPT_RUNS_MAX;
pub use cluster::takeover::requests::{RECEIPTS_LINGER_MS, REQUEST_WAIT_MS_MAX};
pub use cluster::takeover::sorting::SORTED_MAX;
pub use connection::auth::LATE_CHECK;
pub(crate) use connection::hand_over::Piece;
pub use connection::io::Received;
pub use connection::outrun::{CONNECT_DOUBT_MS, CONNECT_STALL_MS_MAX};
pub use connection::stop::STOP_GRACE_MS_MAX;
pub use connection::traffic::{ListenerStats, Messages, Totals};
pub use diagnostics::actor_groups::ActorGroup;
pub use diagnostics::clients::{
    CLIENTS_PAGE_MAX, ClientDetail, ClientFilter, ClientInfo, ClientPage, Kicked, LinkInfo,
    REFUSALS_SHOWN_MAX, SUBSCRIPTIONS_SHOWN_MAX, SubscriptionInfo,
};
pub use diagnostics::connection_watch::{ConnectionChange, Present};
pub use diagnostics::effects::{Effects, HeldLink, LostStore, StandingQueue};
pub use diagnostics::incident::{Incident, IncidentKind};
pub use diagnostics::interest::InterestStats;
pub use diagnostics::logins::{ENDED_LOGINS_MAX, Login};
pub use diagnostics::outlook::Outlook;
pub use diagnostics::protocol_line::{ProtocolLine, ProtocolSubject};
pub use diagnostics::protocol_log::PROTOCOL_LINES_MAX;
pub use diagnostics::queues::{
    DRAIN_AT_ONCE_MAX, Drained, QUEUE_PAGE_MAX, QueueInfo, QueuePage, QueuedMessage,
};
pub use diagnostics::refusals::{REFUSALS_MAX, Refusal, RefusalKind};
pub use diagnostics::retained::{RETAINED_PAGE_MAX, RetainedInfo, RetainedPage};
pub use diagnostics::single_copies::{KnownFronts, SingleCopies};
pub use diagnostics::stats::{ActorInfo, ShardStats};
pub use diagnostics::throughput::Throughput;
pub use diagnostics::top_clients::{ClientMeasures, ClientOrder, TopClients};
pub use diagnostics::trace::{TRACE_MS_MAX, TRACES_MAX, TraceInfo, TraceRecord, TraceTarget};
pub use diagnostics::why::{Receiver, Source, SourceWhy, TopicWhy};
pub use durability::salvage::{SalvageError, Salvaged, salvage, salvage_spaces};
pub use event::{Event, LogLevel};
pub use feed::{
    ALARM as ALARM_EVENTS, ENDED_ALARM_ROWS, EVENT_TOPICS, FeedEntry, FeedError, FeedSpec,
    FeedView, Forwarded, HealthEvent, LiveEntries, RULE_FEEDS, SINK_FEEDS, ended_alarms_from,
    is_event_topic, is_of_each_node,
};
pub use routing::backlogs::{GROUPS_SHOWN_MAX, GroupBacklog};
pub use routing::publish::LocalPublish;
pub use routing::recording::{
    Missed, RECORDED_PAYLOAD_BYTES_MAX, RECORDING, RECORDING_BYTES_MAX, RECORDING_GROWN, Recorded,
    Recording,
};
pub use routing::service::Service;
pub use session::link_waits::{LINK_WAIT_MS_MAX, RETURN_WAIT_MS_MAX};
pub use signs::{
    Attendee, DESCRIPTION_BYTES_MAX, Interest, Parting, SIGN_PAYLOAD_BYTES_MAX, SIGNS_BYTES_MAX,
    SIGNS_SIGNAL, SensorMessage, Sign, Signs, SignsWanted, id_of as topic_id_of,
};

use access::Access;
use base::clocks::Clocks;
use base::journal::Journal;
use base::message_ids::MessageIds;
use bridge::Bridges;
use cluster::leave::Departures;
use cluster::peers::Peers;
use cluster::peers::cluster_state::ClusterState;
use cluster::presence::Presences;
use cluster::takeover::Takeover;
use connection::Connections;
use connection::stop::Stopping;
use diagnostics::Diagnostics;
use durability::ShardJournal;
use durability::acks::Acks;
use durability::after_sync::AckTo;
use event::Events;
use feed::Feeds;
use retained::Retained;
use routing::Router;
use routing::shadow_queues::ShadowQueues;
use scheduler::Scheduler;
use scopes::{
    Announcer, Arrivals, ClaimLog, Claims, DeviceActivity, Directory, History, Notes, Offers,
    Outboxes, Protection, ProtocolLog, QueueRows, Refusing, Releases, Replaying, Room, SessionRows,
    ShadowReaders, Spans, StartNumbers, Subscriptions, SysTree, Transit, Unfinished, Why,
};
use session::Sessions;

/// Longest client id, topic filter and retained topic, bytes: together with a prefix they are keys of the store.
pub const NAME_BYTES_MAX: usize = 65_000;

/// Batches one turn may hand to the store: what a commit sets free may have something to write again. Lower: it waits
/// for the next turn; higher: one turn can take longer.
const COMMITS_PER_TURN_MAX: usize = 16;

/// Sessions, or other entries of a table, that [`Shard::check`] walks at most: tests with thousands would take minutes.
#[cfg(debug_assertions)]
const CHECKED_MAX: usize = 64;

/// A connection of a shard. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnId {
    index: u32,
    generation: u32,
}

impl ConnId {
    pub(crate) fn new(index: u32, generation: u32) -> Self {
        Self { index, generation }
    }

    pub(crate) fn generation(self) -> u32 {
        self.generation
    }

    /// Index of the connection: a small number, used again after its end.
    pub fn index(self) -> u32 {
        self.index
    }
}

/// Called with role and name of a cell before each of its turns, and with `link` and a peer's name before each frame. A panic
/// in the probe is one of that cell or link. It is also called with `journal` after rows were `written` and `committed`. For tests only.
pub type Probe = Arc<dyn Fn(&str, &str) + Send + Sync>;

/// One shard, without threads, sockets or a clock of its own. Its driver goes round in turns:
///
/// 1. It reports what has happened, in any order: [`Shard::accept`], [`Shard::receive`], [`Shard::written`],
///    [`Shard::connection_lost`], [`Shard::peer_frame`], [`Shard::publish`], answers to earlier events such as
///    [`Shard::admitted`], and [`Shard::tick`] once [`Shard::next_tick_ms`] has come.
/// 2. [`Shard::end_turn`] hands all rows of the turn to the store as one batch.
/// 3. It carries out each [`Shard::poll_event`] until there is none. For an [`Event::Flush`] it writes the bytes of
///    [`Shard::out_buffer`] and calls [`Shard::written`].
/// 4. When the store has synced the batch, [`Shard::synced`] sets free what waited for it: acknowledgements, and events
///    for peers. A turn ends after it too.
///
/// Times never go backwards.
pub struct Shard {
    config: ShardConfig,
    gate: Arc<dyn Gate>,
    access: Access,
    now: Now,
    clocks: Clocks,
    connections: Connections,
    sessions: Sessions,
    router: Router,
    retained: Retained,
    peers: Peers,
    cluster_state: ClusterState,
    takeover: Takeover,
    presence: Presences,
    bridges: Bridges,
    feeds: Feeds,
    signs: signs::Collector,
    scheduler: Scheduler,
    journal: ShardJournal,
    acks: Acks,
    shadow_queues: ShadowQueues,
    message_ids: MessageIds,
    budget: Budget,
    departures: Departures,
    stopping: Option<Stopping>,
    ledger: Ledger,
    ack_latency: Latency,
    delivery_latency: Latency,
    diagnostics: Diagnostics,
    events: Events,
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard")
            .field("sessions", &self.sessions.len())
            .field("ledger", &self.ledger)
            .finish_non_exhaustive()
    }
}

impl Shard {
    /// Restores sessions, messages and peers from the store. Undecodable rows are skipped and
    /// logged.
    pub fn open(
        config: ShardConfig,
        gate: Arc<dyn Gate>,
        store: Arc<dyn Store>,
        now: Now,
    ) -> Result<Self, outpost_store::ReadError> {
        let mut shard = Self {
            access: Access::new(&gate),
            gate,
            now,
            clocks: Clocks::new(now),
            connections: Connections::new(now.mono_ms),
            sessions: Sessions::new(now.mono_ms),
            router: Router::default(),
            retained: Retained::default(),
            peers: Peers::default(),
            cluster_state: ClusterState::default(),
            takeover: Takeover::default(),
            presence: Presences::default(),
            bridges: Bridges::default(),
            feeds: Feeds::default(),
            signs: signs::Collector::default(),
            scheduler: Scheduler::new(config.restart.clone(), now.mono_ms),
            journal: Journal::new(store, !config.durable, config.paging.backlog_deliveries),
            acks: Acks::default(),
            shadow_queues: ShadowQueues::default(),
            message_ids: MessageIds::new(config.node),
            budget: Budget::new(config.memory_bytes_max),
            departures: Departures::default(),
            stopping: None,
            ledger: Ledger::default(),
            ack_latency: Latency::default(),
            delivery_latency: Latency::default(),
            diagnostics: Diagnostics::new(now.mono_ms, config.sys_interval_ms, config.life),
            events: Events::default(),
            config,
        };
        shard.diagnostics.configure_spans(&shard.ledger, &shard.config);
        shard.recover()?;
        shard.recover_departures()?;
        if let Some(to) = shard.config.redirect.clone() {
            shard.redirect(Some(to), now);
        }
        Ok(shard)
    }

    pub fn set_probe(&mut self, probe: Probe) {
        self.scheduler.set_probe(probe);
    }

    /// Publishes a message of the node itself (HTTP, hardware, shadows). With a `job` other than 0 an
    /// [`Event::Published`] follows when it is durable or refused.
    pub fn publish(&mut self, local: LocalPublish, job: u64, now: Now) {
        if local.only_to.is_some() {
            return self.publish_to_device(local, now);
        }
        let audience = if local.here_only { Audience::ThisNode } else { Audience::All };
        let audience = local.shadow_origin.map_or(audience, Audience::Shadow);
        self.publish_local(local, audience, job, now);
    }

    fn publish_local(&mut self, local: LocalPublish, audience: Audience, job: u64, now: Now) {
        self.set_now(now);
        self.notes().count_shadow_answer(&local.topic, &local.payload);
        // The job gets the reason.
        _ = self.route_local(local, audience, job);
        self.settle();
    }

    pub(crate) fn route_local(
        &mut self,
        local: LocalPublish,
        audience: Audience,
        job: u64,
    ) -> Result<(), ReasonCode> {
        let ack_to = if job == 0 { AckTo::None } else { AckTo::Node(job) };
        let is_reserved = local.is_of_program && self.reservation(&local.topic).is_some();
        let publish = Publish {
            dup: false,
            qos: local.qos,
            retain: local.retain,
            topic: local.topic,
            packet_id: None,
            payload: local.payload,
            topic_alias: None,
            expiry_s: local.expiry_s,
            subscription_ids: Vec::new(),
            properties: local.properties,
        };
        let routed = if is_reserved {
            Err((Box::new(publish), ReasonCode::NotAuthorized))
        } else {
            self.route_within(publish, None, ack_to, audience)
        };
        routed.map_err(|(publish, reason)| {
            self.refusing().span_refused(None, &publish, reason);
            self.ledger.refused += 1;
            self.settle_ack(ack_to, reason);
            reason
        })
    }

    /// Releases the outputs that waited for batches up to `lsn`.
    pub fn synced(&mut self, lsn: Lsn, now: Now) {
        self.set_now(now);
        let free = self.journal.handle_synced(lsn);
        self.release(free);
        self.settle();
    }

    /// Ends the turn: its rows go to the store as one batch.
    pub fn end_turn(&mut self, now: Now) {
        self.set_now(now);
        self.follow_disk_share();
        self.settle();
        self.end_departure_turn();
        self.end_backlog_turn();
        self.end_interest_turn();
        self.pass_due_readings_on();
        self.retained.end_retained_turn(
            &mut self.peers,
            &self.clocks,
            &mut self.journal,
            &self.config,
        );
        self.end_state_turn();
        self.peers.end_acked_turn(&mut self.journal);
        self.feeds.announce_feeds(&self.sessions, &mut self.journal);
        self.sessions.unload_absent(
            &self.takeover,
            &mut self.scheduler,
            &mut self.budget,
            &self.config,
        );
        let takeover = &self.takeover;
        let journal = &mut self.journal;
        self.sessions.overtake(takeover, &mut self.scheduler, journal, &self.budget, now);
        self.update_memory_use();
        self.config.limit_growth(&self.budget);
        self.peers.acknowledge_events(&mut self.connections, &mut self.journal);
        if !self.journal.is_idle() {
            self.clocks.keep_ages(false, &mut self.journal, self.now);
        }
        if !self.journal.is_idle()
            || self.connections.has_retry()
            || !self.scheduler.is_settled(
                &self.retained,
                &self.sessions,
                &self.connections,
                &self.acks,
            )
        {
            let has_rows = self.journal.batch_len() > 0;
            self.commit();
            if has_rows {
                self.scheduler.probe_journal("committed");
            }
        }
        self.router.end_turn();
        #[cfg(debug_assertions)]
        self.check();
    }

    fn commit(&mut self) {
        for _ in 0..COMMITS_PER_TURN_MAX {
            let was_busy = self.journal.is_busy();
            self.sessions.write_heads(
                &self.scheduler,
                &self.takeover,
                &mut self.journal,
                &self.config,
            );
            self.sessions.write_topics(&mut self.journal);
            self.peers.write_heads(&mut self.journal);
            let free = self.journal.commit();
            self.release(free);
            self.settle();
            if self.journal.is_busy() {
                self.events.log_limit(
                    "limits.store_backlog_bytes_max",
                    None,
                    "clients wait for the disk",
                    self.now,
                );
            } else if was_busy {
                self.connections.resume_all(&mut self.events);
            }
            if self.connections.take_retry() {
                self.retry_stalled_events();
                self.publish_held();
                self.settle();
            }
            self.feeds.announce_feeds(&self.sessions, &mut self.journal);
            if !self.journal.has_work() {
                break;
            }
        }
    }

    /// Runs the timers that are due: keep alive, expiry, wills, restarts.
    pub fn tick(&mut self, now: Now) {
        self.set_now(now);
        let mut due = Vec::new();
        self.connections.poll_deadlines(now.mono_ms, &mut due);
        for index in due.drain(..) {
            if let Some(conn) = self.connections.at(index) {
                self.guard_sender(conn, |shard| shard.connection_timeout(conn));
            }
        }
        if !self.presence.is_waking() {
            self.sessions.poll_expired(now.mono_ms, &mut due);
        }
        for index in due.drain(..) {
            let session = SessionId::at(index as usize);
            self.guard_effect(session, |shard| shard.session_timeout(session));
            self.run_cells(); // a mailbox is not made for the wills of thousands
        }
        self.scheduler.poll_restarts(now.mono_ms, &mut due);
        for index in due.drain(..) {
            self.scheduler.cell_timeout(index, &self.sessions, &mut self.journal, self.now);
        }
        self.connections.poll_paced(now.mono_ms, &mut due);
        for index in due {
            self.connections.pace_timeout(index, &mut self.events);
        }
        self.access_timeout();
        self.sys_timeout();
        self.nodes_timeout();
        self.diagnostics.trace_timeout(&mut self.events, self.now);
        self.departure_timeout();
        self.stop_timeout();
        self.continue_presence();
        self.review_timeout();
        self.custody_timeout();
        self.leaves_timeout();
        self.sessions.expire_full(&mut self.journal, self.now);
        self.journal.sweep_bodies(now.mono_ms);
        self.journal.end_gathering(now.mono_ms);
        self.outboxes().outboxes_timeout();
        self.sessions.end_silent_waits(&mut self.connections, &mut self.events, self.now);
        self.feed_timeout();
        self.retained_timeout();
        self.ages_timeout();
        self.settle();
    }

    /// Time of the next [`Shard::tick`], milliseconds of the monotonic clock.
    pub fn next_tick_ms(&self) -> Option<u64> {
        // An iterator over all timers would cost each turn twice as much.
        let mut soonest_ms = u64::MAX;
        let mut look_at = |due_ms: Option<u64>| {
            soonest_ms = soonest_ms.min(due_ms.unwrap_or(u64::MAX));
        };
        look_at(self.connections.next_deadline_ms());
        look_at(self.sessions_due_ms());
        look_at(self.scheduler.poll_timeout());
        look_at(self.connections.next_paced_ms());
        look_at(self.diagnostics.sys_due_ms());
        look_at(self.peers.nodes_due_ms());
        look_at(self.diagnostics.traces_due_ms());
        look_at(self.access.review_due_ms());
        look_at(self.departures.departure_due_ms());
        look_at(self.stopping.and_then(|stopping| stopping.due_ms));
        look_at(self.presence.due_ms());
        look_at(self.takeover.review_due_ms(self.now));
        look_at(self.peers.custody_due_ms(&self.takeover));
        look_at(self.peers.leaves_due_ms());
        look_at(self.router.backlogs.due_ms());
        look_at(self.sessions.expire_due_ms());
        look_at(self.journal.body_sweep_due_ms());
        look_at(self.journal.gathering.due_ms());
        look_at(self.peers.change_log_due_ms());
        look_at(self.peers.outboxes_due_ms());
        look_at(self.sessions.waits_due_ms());
        look_at(self.retained.retained_due_ms(&self.clocks, self.now));
        look_at(self.peers.interest_due_ms(self.now));
        look_at(self.clocks.ages_due_ms());
        (soonest_ms < u64::MAX).then_some(soonest_ms)
    }

    /// The next piece of work for the driver. Connections to write to come first.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.poll_flush().map(Event::Flush).or_else(|| self.events.pop_front())
    }

    /// The next connection to write to: [`Event::Flush`] alone, without the other events.
    pub fn poll_flush(&mut self) -> Option<ConnId> {
        self.connections.poll_flush()
    }

    /// The next connections to write to, `at_most` of them.
    pub fn poll_flushes(&mut self, at_most: usize, into: &mut Vec<ConnId>) {
        self.connections.poll_flushes(at_most, into);
    }

    pub fn flushes_waiting(&self) -> usize {
        self.connections.flushes_waiting()
    }

    /// Counts a QoS 0 message that the driver had to drop ([`Event::Peer`], [`Event::Local`]).
    pub fn not_taken(&mut self, why: crate::ledger::DropReason) {
        self.ledger.not_taken(why);
        self.spans().span_dropped(Step::Deliver(None), Subject::default(), why);
        if why == crate::ledger::DropReason::SlowPeer {
            self.events.log_limit(
                "events_queue_bytes_max",
                None,
                "QoS 0 messages for a slow or lost link are dropped",
                self.now,
            );
        }
    }

    pub fn admission(&self) -> AdmissionLimits {
        self.config.admission
    }

    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}
