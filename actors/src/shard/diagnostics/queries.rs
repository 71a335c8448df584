//! What a driver can ask of a shard about clients, retained messages, traces and figures. The parts have the answers.

use std::sync::Arc;

use outpost_flow::shedding::Steps;
use outpost_model::{Message, Now, TopicFilter};
use tokio::sync::mpsc;

use crate::shard::diagnostics::actor_groups::ActorGroup;
use crate::shard::diagnostics::incident::Incident;
use crate::shard::diagnostics::outlook::Outlook;
use crate::shard::diagnostics::trace::{TraceInfo, TraceTarget};
use crate::shard::diagnostics::why::{Source, SourceWhy, TopicWhy};
use crate::shard::routing::recording::Recording;
use crate::shard::{
    ActorInfo, ClientDetail, ClientFilter, ClientOrder, ClientPage, ConnectionChange, DrainPhase,
    ListenerStats, Login, Present, Refusal, RetainedInfo, RetainedPage, Shard, Throughput,
    TopClients,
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
}
