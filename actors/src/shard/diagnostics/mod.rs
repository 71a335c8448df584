//! The operators' view of a shard: clients, queues, refusals, traces, `$SYS` topics and figures.

pub(crate) mod actor_groups;
pub(crate) mod clients;
pub(super) mod connection_watch;
pub(crate) mod effects;
mod figures;
pub(crate) mod incident;
pub(crate) mod interest;
pub(crate) mod latency;
pub(crate) mod logins;
mod modes;
pub(crate) mod outlook;
pub(crate) mod protocol_line;
pub(crate) mod protocol_log;
mod queries;
pub(crate) mod queues;
pub(crate) mod refusals;
mod refused_senders;
pub(crate) mod retained;
pub(crate) mod single_copies;
pub(crate) mod spans;
pub(crate) mod stats;
pub(crate) mod sys_topics;
pub(crate) mod throughput;
pub(crate) mod top_clients;
pub(crate) mod trace;
pub(crate) mod why;

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_flow::log_limit::LogLimiter;
use outpost_flow::shedding::Steps;
use outpost_model::{Message, TopicFilter};
use outpost_telemetry::{Recorder, Sampler};

use crate::shard::diagnostics::refusals::Refusals;
use crate::shard::diagnostics::sys_topics::Sys;
use crate::shard::diagnostics::trace::Traces;
#[cfg(debug_assertions)]
use crate::shard::session::Sessions;

pub(crate) struct Diagnostics {
    sampler: Sampler,
    recorder: Recorder,
    shed: Steps,
    sys: Sys,
    refusals: Refusals,
    effects: effects::EffectWatch,
    refused_senders: refused_senders::RefusedSenders,
    ended_logins: logins::EndedLogins,
    incident_lines: BTreeMap<incident::IncidentKind, LogLimiter>,
    traces: Traces,
    trends: outlook::Trends,
    outlook: outlook::Outlook,
    connection_watch: Option<tokio::sync::mpsc::Sender<connection_watch::ConnectionChange>>,
}

impl Diagnostics {
    pub(crate) fn new(now_ms: u64, sys_interval_ms: u64, seed: u64) -> Self {
        Self {
            sampler: Sampler::new(seed),
            recorder: Recorder::default(),
            shed: Steps::default(),
            sys: Sys::new(now_ms, sys_interval_ms),
            refusals: Refusals::default(),
            effects: effects::EffectWatch::default(),
            refused_senders: refused_senders::RefusedSenders::default(),
            ended_logins: logins::EndedLogins::default(),
            incident_lines: BTreeMap::new(),
            traces: Traces::default(),
            trends: outlook::Trends::default(),
            outlook: outlook::Outlook::default(),
            connection_watch: None,
        }
    }

    /// Whether packets and messages must be shown to a trace.
    pub(crate) fn is_tracing(&self) -> bool {
        self.traces.is_on()
    }

    /// End of the first trace that ends by time, milliseconds of the monotonic clock.
    pub(crate) fn traces_due_ms(&self) -> Option<u64> {
        self.traces.due_ms()
    }

    /// Next publication of `$SYS` topics, milliseconds of the monotonic clock.
    pub(crate) fn sys_due_ms(&self) -> Option<u64> {
        self.sys.due_ms()
    }

    /// At most `limit` messages of the `$SYS` tree whose topic matches and comes after `after`, and the topic to go on after.
    pub(crate) fn sys_messages(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
    ) -> (Vec<Arc<Message>>, Option<String>) {
        self.sys.matching(filter, after, limit)
    }

    /// Rings and traces keep to their limits, and `$SYS` topics are published while there is a subscription.
    #[cfg(debug_assertions)]
    pub(crate) fn check(&self, sessions: &Sessions) {
        self.refusals.check();
        self.traces.check();
        self.sys.check(sessions);
    }
}
