//! What a driver can ask of a shard about clients, queues, retained messages, traces and spans. The parts have the answers.

use std::sync::Arc;

use outpost_flow::Pressure;
use outpost_flow::shedding::Steps;
use outpost_model::{Message, Now, TopicFilter};
use outpost_telemetry::{Ending, Outcome, Recorder, Step};
use tokio::sync::mpsc;

use crate::shard::diagnostics::actor_groups::ActorGroup;
use crate::shard::diagnostics::incident::Incident;
use crate::shard::diagnostics::outlook::Outlook;
use crate::shard::diagnostics::queues::{Drained, QueueInfo};
use crate::shard::diagnostics::trace::{TraceInfo, TraceTarget};
use crate::shard::diagnostics::why::{Source, SourceWhy, TopicWhy};
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::feed::write::unrouted_message;
use crate::shard::routing::deliver::Outgoing;
use crate::shard::routing::recording::Recording;
use crate::shard::{
    ActorInfo, ClientDetail, ClientFilter, ClientOrder, ClientPage, ConnectionChange, DrainPhase,
    ListenerStats, LocalPublish, Login, Present, Refusal, RetainedInfo, RetainedPage, Shard,
    Throughput, TopClients,
};

impl Shard {
    /// Listeners with their traffic, that of open connections included.
    pub fn listener_stats(&self) -> Vec<ListenerStats> {
        self.connections.listener_stats()
    }

    pub fn clients(&self, filter: &ClientFilter, now: Now) -> ClientPage {
        self.sessions.clients(filter, now, &self.connections, &self.scheduler)
    }

    pub fn client(&self, client_id: &str, now: Now) -> Option<ClientDetail> {
        self.diagnostics.client(
            client_id,
            now,
            &self.sessions,
            &self.connections,
            &self.scheduler,
            &self.config,
        )
    }

    /// Whether this node has the session of a client, and not only the rest of one that has moved away.
    pub fn has_session(&self, client_id: &str) -> bool {
        self.sessions.of_client(client_id).is_some_and(|it| !self.takeover.is_leaving(it))
    }

    /// Recent refusals of a client, the newest first.
    pub fn refusals_about(&self, client_id: &str) -> Vec<Refusal> {
        self.diagnostics.refusals_about(client_id)
    }

    /// Returns the connected clients, and a channel of all later changes.
    ///
    /// The channel closes when more than `capacity` changes wait or the shard ends. The reader then calls again.
    pub fn watch_connections(
        &mut self,
        capacity: usize,
    ) -> (Vec<Present>, mpsc::Receiver<ConnectionChange>) {
        self.diagnostics.watch_connections(capacity, &self.sessions)
    }

    /// The login of a client's session, or else of its last ended session.
    pub fn login_of(&self, client_id: &str) -> Option<Login> {
        self.diagnostics.login_of(client_id, &self.sessions)
    }

    /// Sets the optional work that is left out, and counted, while the node is short of CPU.
    pub fn set_shed(&mut self, steps: Steps) {
        self.diagnostics.set_shed(steps)
    }

    /// The names of the members that this node does not reach, or that of the absent hub of a leaf.
    pub fn absent_peers(&self) -> Vec<String> {
        let has_left = self.departures.drain_phase() == DrainPhase::Left;
        if has_left { Vec::new() } else { self.peers.absent_peers() }
    }

    /// At most `limit` retained messages whose topic matches and comes after `after`, and the next `after`.
    pub fn retained_matching(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
    ) -> (Vec<Arc<Message>>, Option<String>) {
        self.retained.retained_matching(filter, after, limit)
    }

    pub fn retained_info(&self, topic: &str, now: Now) -> Option<RetainedInfo> {
        self.retained.retained_info(topic, now)
    }

    /// The message retained on a topic, with its payload, unless expired.
    pub fn retained_message(&self, topic: &str, now: Now) -> Option<Message> {
        self.retained.retained_message(topic, now)
    }

    pub fn retained_page(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
        now: Now,
    ) -> RetainedPage {
        self.retained.retained_page(filter, after, limit, now)
    }

    pub fn throughput(&self) -> Throughput {
        self.peers.throughput(&self.connections)
    }

    pub fn top_clients(&self, filter: &ClientFilter, order: ClientOrder, now: Now) -> TopClients {
        self.diagnostics.top_clients(
            filter,
            order,
            now,
            &self.sessions,
            &self.connections,
            &self.scheduler,
        )
    }

    /// Reports the length of a turn whose output has been written.
    pub fn turn_took(&mut self, length_us: u64) {
        self.ack_latency.end_turn(length_us);
        self.delivery_latency.end_turn(length_us);
    }

    pub fn outlook(&self) -> &Outlook {
        &self.diagnostics.outlook
    }

    /// A listener has refused a connection before its first MQTT byte.
    pub fn listener_refused(&mut self, incident: Incident, now: Now) {
        self.set_now(now);
        self.notes().count_refused_connection(&incident);
        self.diagnostics.report(incident, &self.clocks, &mut self.events, self.now);
    }

    pub fn trace_list(&self, now: Now) -> Vec<TraceInfo> {
        self.diagnostics.trace_list(now)
    }

    /// `false` when no trace of this number runs.
    pub fn trace_stop(&mut self, id: u64) -> bool {
        self.diagnostics.trace_stop(id, &mut self.events)
    }

    /// `false` when [`TRACES_MAX`](crate::shard::TRACES_MAX) run already.
    pub fn trace_start(
        &mut self,
        id: u64,
        target: TraceTarget,
        for_ms: u64,
        payload: bool,
        now: Now,
    ) -> bool {
        self.diagnostics.trace_start(id, target, for_ms, payload, now)
    }

    pub fn take_recording(&mut self) -> Recording {
        self.router.take_recording()
    }

    /// Brings [`Shard::outlook`] up to date. The driver calls this every few seconds.
    pub fn sample_backlogs(&mut self, now: Now) {
        self.diagnostics.sample_backlogs(
            now,
            &self.peers,
            &self.sessions,
            &self.journal,
            &self.config,
        );
    }

    pub fn why_source(&self, source: Source<'_>, now: Now) -> SourceWhy {
        self.why().why_source(source, now)
    }

    pub fn why_topic(&self, topic: &str, now: Now) -> TopicWhy {
        self.why().why_topic(topic, now)
    }

    /// The groups below the actor `shard`, and the cells that have failed.
    pub fn actor_groups(&self, shard: &str) -> (Vec<ActorGroup>, Vec<ActorInfo>) {
        self.scheduler.actor_groups(shard, &self.sessions)
    }

    /// Whether a client has been away for so long. The sessions of bridges and feeds have no client.
    pub fn is_away_for(&self, client_id: &str, away_s: u64, now: Now) -> bool {
        self.sessions.is_away_for(client_id, away_s, now)
    }

    pub fn recorder(&mut self) -> &mut Recorder {
        &mut self.diagnostics.recorder
    }

    /// Samples messages of matching topics until this time of the monotonic clock.
    pub fn set_watch(&mut self, filter: TopicFilter, until_ms: u64) {
        self.diagnostics.sampler.set_watch(filter, until_ms);
    }

    /// The watched filter and its remaining milliseconds.
    pub fn watch(&self, now_ms: u64) -> Option<(&TopicFilter, u64)> {
        self.diagnostics.sampler.watch(now_ms)
    }

    /// Ends `accept` now, or after the sync that the message waits for.
    pub(crate) fn span_routed(&mut self, message: &Message, has_receivers: bool) {
        let id = message.id;
        if !self.diagnostics.recorder.is_pending(Step::Accept, id) {
            return;
        }
        if self.config.durable && (self.journal.is_needed(id) || self.retained.was_written(id)) {
            self.spans().span_begin(Step::Store, message);
            self.journal.hold(AfterSync::Stored(id));
        } else {
            let reason = if has_receivers { "" } else { "NoMatchingSubscribers" };
            self.diagnostics.end_pending(
                Step::Accept,
                id,
                Ending::new(Outcome::Ok, reason, ""),
                &self.clocks,
                &self.config,
                self.now,
            );
        }
    }

    pub fn queue(&self, client_id: &str) -> Option<QueueInfo> {
        self.why().queue(client_id)
    }

    /// Appends a message to the queue of one session, whatever its subscriptions. `false`: the client has no session.
    pub fn queue_for(&mut self, client_id: &str, local: LocalPublish, now: Now) -> bool {
        self.set_now(now);
        let Some(session) = self.sessions.of_client(client_id) else { return false };
        let message = &unrouted_message(
            local,
            &mut self.journal,
            &mut self.ledger,
            self.now,
            &mut self.message_ids,
        );
        let outgoing =
            Outgoing { message, qos: message.qos, retain: false, ids: &[], waits: false };
        self.enqueue_here(session, outgoing, None);
        self.settle();
        true
    }

    /// Drops queued deliveries with sequence numbers below `upto`, at most
    /// [`DRAIN_AT_ONCE_MAX`](crate::shard::DRAIN_AT_ONCE_MAX). 0 means all current ones.
    /// A QoS 2 delivery that the client may have received in part stays, as both sides must agree on its packet id.
    /// [`Shard::when_durable`] reports when the rows are off the disk. `None` when the client has no session or its cell is down.
    pub fn queue_drain(&mut self, client_id: &str, upto: u64, now: Now) -> Option<Drained> {
        self.set_now(now);
        let session = self.sessions.of_client(client_id)?;
        let slot = self.sessions.get(session)?;

        let upto = if upto == 0 { slot.next_seq } else { upto.min(slot.next_seq) };
        // A later message must not move in among those that are drained.
        self.sessions.overtaking.forget(session, &mut self.journal);
        if !self.load_possibly_sent(session) {
            return Some(Drained { drained: 0, again_upto: Some(upto) });
        }
        let drained = self.drain_queue(session, upto)?;
        self.settle();
        Some(drained)
    }

    /// Whether the driver should call [`Shard::set_memory`] before the next [`Shard::tick`].
    pub fn wants_memory(&self, now_ms: u64) -> bool {
        self.diagnostics.wants_memory(now_ms)
    }

    /// Sets the resident memory of the process now and at most, bytes.
    pub fn set_memory(&mut self, current: u64, maximum: u64) {
        self.diagnostics.set_memory(current, maximum);
    }

    pub fn pressure(&self) -> Pressure {
        self.budget.pressure()
    }
}
