//! The shard's figures for monitoring.

use outpost_flow::Class;
use outpost_model::{Meter, Observe};

use crate::ledger::{DropReason, Ledger};
use crate::shard::connection::traffic::{ListenerStats, Totals};
use crate::shard::diagnostics::stats::ShardStats;

impl Observe for ShardStats {
    fn observe(&self, meter: &mut dyn Meter) {
        self.ledger.observe(meter);
        self.totals.observe(meter);
        self.observe_sessions(meter);
        self.observe_memory(meter);
        self.observe_peers(meter);
        self.interest.observe(meter);
        self.custody.observe(meter);
        self.leaves.observe(meter);
        self.observe_listeners(meter);
        meter.set("messages.held_back", self.held_back);
        meter.set("messages.missing", self.missing());
        meter.set("messages.uncertain_times_total", self.uncertain_times);
        meter.set_by("mqtt.limits_reached_total", "limit", self.limits_reached.iter().copied());
        meter.set("actors.channels", self.channels);
        meter.set("store.bodies", self.bodies);
    }
}

impl ShardStats {
    fn observe_sessions(&self, meter: &mut dyn Meter) {
        meter.set("mqtt.connections", self.connections);
        meter.set("mqtt.sessions", self.sessions);
        meter.set("mqtt.sessions_connected", self.sessions_connected);
        meter.set("mqtt.sessions_away", self.sessions_away);
        meter.set("mqtt.subscriptions", self.subscriptions);
        meter.set("mqtt.queued_for_groups", self.queued_for_groups);
        let backlogs = self.group_backlogs.iter().map(|it| (&*it.group, it.messages));
        meter.set_by("mqtt.group_backlog", "group", backlogs);
        meter.set("mqtt.retained", self.retained);
        meter.set("mqtt.retained_tombstones", self.retained_tombstones);
        meter.set("mqtt.retained_tombstones_forgotten_total", self.retained_forgotten);
        meter.set("mqtt.retained_healed_total", self.retained_healed);
        meter.set("mqtt.retained_healing_overflows_total", self.retained_healing_overflows);
        meter.set("mqtt.retained_late_wills_total", self.retained_late_wills);
        meter.set("mqtt.retained_left_out_total", self.retained_left_out);
        meter.set("mqtt.directory", self.directory);
        meter.set("mqtt.directory_connections", self.directory_connections);
        meter.set("mqtt.directory_subscription_bytes", self.directory_subscription_bytes);
        meter.set("mqtt.wills_skipped_total", self.wills_skipped);
        meter.set("mqtt.wake_timeouts_total", self.wake_timeouts);
        meter.set("mqtt.directory_tombstones", self.directory_tombstones);
        meter.set("mqtt.directory_refused_total", self.directory_refused);
        meter.set("mqtt.sessions_moving", self.sessions_moving);
        meter.set("mqtt.sessions_arrived_total", self.sessions_arrived);
        meter.set("mqtt.moves_unordered_total", self.moves_unordered);
        meter.set("mqtt.claim_timeouts_total", self.claim_timeouts);
        meter.set("mqtt.sessions_left_total", self.sessions_left);
        meter.set("mqtt.queued", self.queued);
        meter.set("mqtt.queued_ahead_total", self.queued_ahead);
        meter.set("mqtt.queue_indexes_dropped_total", self.queue_indexes_dropped);
        meter.set("mqtt.queues_full", self.queues_full);
        meter.set("mqtt.queues_high", self.queues_high);
        meter.set("mqtt.queue_marks_total", self.queue_marks);
        meter.set("mqtt.queued_bytes", self.queued_bytes);
        meter.set("mqtt.node_queue_full", self.node_queue_full);
        meter.set("mqtt.node_queue_marks_total", self.node_queue_marks);
    }

    fn observe_memory(&self, meter: &mut dyn Meter) {
        let used = Class::ALL.iter().map(|class| (class.name(), self.memory[*class as usize]));
        meter.set_by("memory.used_bytes", "class", used);
        meter.set("memory.idle_bytes", self.idle_memory);
        meter.set("memory.limit_bytes", self.memory_limit);
        meter.set("memory.pressure", self.pressure as u64);
    }

    fn observe_peers(&self, meter: &mut dyn Meter) {
        self.outlook.observe(meter);
        meter.set("peers.outbox", self.outbox);
        meter.set("peers.outbox_bytes", self.outbox_bytes);
        meter.set("peers.outboxes_full", self.outboxes_full);
        meter.set("peers.outboxes_high", self.outboxes_high);
        meter.set("peers.outbox_marks_total", self.outbox_marks);
        meter.set("peers.outbox_pauses_total", self.outbox_pauses);
        meter.set("peers.link_waits_total", self.link_waits);
        meter.set("peers.events_in_total", self.peer_events_in);
        meter.set("peers.events_out_total", self.peer_events_out);
        meter.set("peers.events_ahead_total", self.peer_events_ahead);
        meter.set("peers.topics_ahead", self.peer_topics_ahead);
        meter.set("peers.duplicates_in_total", self.peer_duplicates_in);
        meter.set("peers.log_lines_suppressed_total", self.protocol_lines_suppressed);
    }

    fn observe_listeners(&self, meter: &mut dyn Meter) {
        let mut by_listener = |name: &str, figure: fn(&ListenerStats) -> u64| {
            let values = self.listeners.iter().map(|one| (&*one.name, figure(one)));
            meter.set_by(name, "listener", values);
        };
        by_listener("listener.bytes_received_total", |l| l.bytes_received);
        by_listener("listener.bytes_sent_total", |l| l.bytes_sent);
        by_listener("listener.publishes_received_total", |l| l.messages.received.iter().sum());
        by_listener("listener.publishes_sent_total", |l| l.messages.sent.iter().sum());
        by_listener("listener.payload_bytes_received_total", |l| l.messages.payload_bytes_received);
        by_listener("listener.payload_bytes_sent_total", |l| l.messages.payload_bytes_sent);
    }
}

impl Observe for Ledger {
    fn observe(&self, meter: &mut dyn Meter) {
        meter.set("mqtt.connections_total", self.connections);
        meter.set("mqtt.connects_refused_total", self.refused_connects);
        meter.set("mqtt.breakers_opened_total", self.breakers_opened);
        meter.set("mqtt.duplicate_id_bans_total", self.duplicate_id_bans);
        meter.set("mqtt.protocol_errors_total", self.protocol_errors);
        meter.set("mqtt.subscriptions_refused_total", self.refused_subscriptions);
        meter.set("messages.accepted_total", self.accepted);
        meter.set("messages.refused_total", self.refused);
        meter.set("messages.wanted_total", self.wanted);
        meter.set("messages.unwanted_total", self.unwanted);
        meter.set("messages.kept_total", self.kept);
        meter.set("messages.requests_total", self.requests);
        meter.set("messages.owed_total", self.owed);
        meter.set("messages.delivered_total", self.delivered);
        let dropped = DropReason::ALL.iter().map(|why| (why.name(), self.dropped[*why as usize]));
        meter.set_by("messages.dropped_total", "reason", dropped);
        meter.set("memory.pressure_changes_total", self.pressure_changes);
        meter.set("pacing.waits_total", self.paced);
        meter.set("shadows.queued_total", self.shadow_queued);
        meter.set("shadows.waits_total", self.shadow_waits);
        meter.set("pacing.in_vain_total", self.in_vain);
        meter.set("pacing.demoted_total", self.demoted);
        meter.set("actors.panics_total", self.panics);
    }
}

impl Observe for Totals {
    fn observe(&self, meter: &mut dyn Meter) {
        let messages = &self.messages;
        let by_qos = |counts: [u64; 3]| ["0", "1", "2"].into_iter().zip(counts);
        meter.set("traffic.packets_received_total", self.packets_received);
        meter.set("traffic.packets_sent_total", self.packets_sent);
        meter.set("traffic.bytes_received_total", self.bytes_received);
        meter.set("traffic.bytes_sent_total", self.bytes_sent);
        meter.set_by("traffic.publishes_received_total", "qos", by_qos(messages.received));
        meter.set_by("traffic.publishes_sent_total", "qos", by_qos(messages.sent));
        meter.set("traffic.payload_bytes_received_total", messages.payload_bytes_received);
        meter.set("traffic.payload_bytes_sent_total", messages.payload_bytes_sent);
        meter.set("mqtt.sessions_connected_max", self.connected_peak);
        meter.set("mqtt.sessions_expired_total", self.sessions_expired);
        meter.set("mqtt.connects_total", self.connects);
    }
}
