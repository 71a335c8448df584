//! The settings of the shard and the shadow service, from the configuration.

use outpost_actors::shard::{Paging, Redirect, ShardConfig, SpanConfig};
use outpost_flow::breaker::BreakerPolicy;
use outpost_flow::{AdmissionLimits, Overload, PaceLimits, QueueFull};
use outpost_model::{NodeId, TopicFilter};
use outpost_mqtt::session::SessionLimits;
use outpost_shadow::ShadowConfig;

use super::features;
use super::quotas;
use crate::config::{
    Config, Durability, OverloadPolicy, OverloadRule, QueueFullPolicy, QueueFullRule,
};
use crate::system::clock;
use crate::this_build::Optional;

/// A peer's shadow stamp is refused when it is further in the future.
const CLOCK_AHEAD_MS_MAX: u64 = 60_000;

/// The shadows in memory may take one part in so many of the memory budget, and so may their history.
const SHADOW_CACHE_SHARE: u64 = 8;

pub(crate) fn shard_config(config: &Config, node: NodeId, store_id: u64) -> ShardConfig {
    let limits = &config.limits;
    let cluster = config.cluster.as_ref();
    let mut shard = ShardConfig {
        durable: config.listen.mqtt.durability == Durability::Disk,
        logs_protocol: crate::telemetry::protocol::is_logged(),
        session: SessionLimits {
            receive_max: limits.receive_max,
            in_flight_max: limits.first_window(),
            // The shard sets the bytes at the end of each turn.
            grown_bytes_max: limits.inflight_max.is_none().then_some(0),
            packet_bytes_max: config.listen.mqtt.packet_max_bytes,
            topic_alias_max: limits.topic_alias_max,
            topic_alias_out_max: limits.topic_alias_out_max,
            keep_alive_s_max: limits.keep_alive_s_max,
            session_expiry_s_max: limits.session_expiry_s_max,
        },
        connections_max: limits.connections(),
        sessions_max: limits.sessions_max,
        subscriptions_max: limits.subscriptions_max,
        queue_full: limits.queue_full.iter().filter_map(queue_full_rule).collect(),
        queue_overtaking: limits.queue_overtaking,
        out_bytes_max: limits.write_buffer_bytes_max,
        connect_timeout_ms: u64::from(limits.connect_timeout_s) * 1000,
        retained_max: limits.retained_max,
        directory_max: limits.directory_max,
        shadow_in_flight_max: limits.shadow_in_flight_max,
        shadow_queue_bytes_max: limits.shadow_queue_bytes_max,
        subscribe_wait_ms: cluster.map_or(0, |cluster| cluster.subscribe_wait_ms.into()),
        fixed_interest: cluster
            .filter(|cluster| cluster.hub.is_none())
            .map_or_default(crate::config::Cluster::fixed_interest),
        machine_clock: machine_clock(cluster.is_some_and(|it| it.hub.is_some())),
        keeps_qos0: cluster.is_some_and(|cluster| cluster.hub.is_some() && cluster.keep_qos0),
        relays: cluster.is_some_and(|cluster| cluster.relay),
        local_clients: cluster.map_or_default(|it| it.local_clients.clone()),
        expects_peers: cluster.is_some(),
        is_founder: cluster.is_some_and(|it| it.seeds.is_empty()),
        rejoins: cluster.is_some_and(|it| it.rejoin),
        declared_groups: config.share_group.iter().map(|it| it.filter.as_str().into()).collect(),
        hands_sessions_over: cluster.is_some_and(|it| it.handover),
        is_site: config.is_site(),
        memory_bytes_max: config.limits.memory_budget(),
        paging: Paging::fitting(limits.memory_budget()),
        overload: limits.overload.iter().filter_map(overload_rule).collect(),
        spans: SpanConfig {
            sample_one_in: config.telemetry.sample_one_in,
            is_exporting: config.telemetry.otlp_endpoint.is_some(),
            clock_us: Some(clock::wall_us),
        },
        admission: AdmissionLimits {
            all: limits.fixed_connect_rate() as u64,
            is_measured: limits.connect_rate_max.is_none(),
            address: limits.connect_rate_per_address_max as u64,
        },
        pace: PaceLimits {
            agreed: limits.publish_rate as u64,
            messages: limits.publish_rate_max as u64,
            bytes: limits.publish_bytes_rate_max as u64,
        },
        breaker: BreakerPolicy {
            failures: limits.breaker_failures,
            pause_ms: u64::from(limits.breaker_pause_s) * 1000,
        },
        duplicate_id_ban_ms: u64::from(limits.duplicate_id_ban_s) * 1000,
        sys_interval_ms: u64::from(config.node.sys_interval_s) * 1000,
        payload_format_check: config.security.payload_format_check,
        has_rules: Optional::Rules.is_built(),
        response_information: config.security.response_information.clone(),
        // The configuration was checked, so the address is valid.
        redirect: config.node.moved_to.as_deref().and_then(|to| Redirect::new(to, true).ok()),
        ..ShardConfig::new(node, store_id)
    };
    quotas::configure(config, &mut shard);
    features::configure_shard(config, &mut shard);
    shard
}

/// `None` for a filter that is not valid, which a checked configuration does not have.
fn overload_rule(rule: &OverloadRule) -> Option<(TopicFilter, Overload)> {
    let policy = match rule.policy {
        OverloadPolicy::DropNew => Overload::DropNew,
        OverloadPolicy::DropOld => Overload::DropOld,
        OverloadPolicy::Block => Overload::Block,
        OverloadPolicy::Disconnect => Overload::Disconnect,
    };
    TopicFilter::new(rule.filter.as_str()).ok().map(|filter| (filter, policy))
}

/// `None` for a filter that is not valid, which a checked configuration does not have.
fn queue_full_rule(rule: &QueueFullRule) -> Option<(TopicFilter, QueueFull)> {
    let policy = match rule.policy {
        QueueFullPolicy::DropOld => QueueFull::DropOld,
        QueueFullPolicy::DropNew => QueueFull::DropNew,
        QueueFullPolicy::Refuse => QueueFull::Refuse,
        QueueFullPolicy::EndSession => QueueFull::EndSession,
    };
    TopicFilter::new(rule.filter.as_str()).ok().map(|filter| (filter, policy))
}

pub(crate) fn shadow_config(config: &Config, node: NodeId) -> ShadowConfig {
    ShadowConfig {
        node,
        node_name: config.node.name.clone(),
        limits: outpost_shadow::Limits {
            state_bytes_max: config.limits.shadow_bytes_max,
            shadows_max: config.limits.shadows_max,
            leaf_shadows_max: config.limits.leaf_shadows_max,
            hot_shadows_max: config.limits.shadows_hot_max,
            cache_bytes: match config.limits.memory_budget() {
                0 => usize::MAX,
                bytes => usize::try_from(bytes / SHADOW_CACHE_SHARE).unwrap_or(usize::MAX),
            },
            depth_max: config.limits.shadow_depth_max,
            history_max: config.limits.shadow_history_max,
            history_each_max: config.limits.shadow_history_each_max,
            deleted_keep_ms: u64::from(config.limits.shadow_deleted_keep_h) * 3_600_000,
            ..outpost_shadow::Limits::default()
        },
        hlc_ahead_ms_max: CLOCK_AHEAD_MS_MAX,
        rules: config.shadows.rules(),
    }
}

fn machine_clock(is_leaf: bool) -> outpost_actors::shard::MachineClock {
    let (boot, uptime_less_mono_ms) = crate::system::clock::boot();
    outpost_actors::shard::MachineClock {
        boot,
        uptime_less_mono_ms,
        is_synchronized: crate::system::clock::is_synchronized(),
        needs_comparison: is_leaf,
    }
}
