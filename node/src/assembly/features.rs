//! The list of the node's features.

use std::sync::Arc;

use crate::auth::devices::FleetFeature;
use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, Feature, Features};

/// Passes the list to another macro. A line names a feature's configuration section and its type, and the comment goes
/// into the reference. The order is part of the configuration's digest.
macro_rules! with_features {
    ($declare:ident) => {
        $declare! {
            /// Pins, buses and serial lines of this machine.
            hardware: crate::features::hardware::Devices,
            /// Bridges to other MQTT brokers. The names are those of mosquitto, without `bridge_`.
            bridge: crate::features::bridge::Bridges,
            /// Webhooks, databases and streams that get messages from durable queues.
            sink: crate::features::sinks::SinkFeature,
            /// OpenTelemetry traces of messages.
            telemetry: crate::features::tracing::Exporter,
            /// Settings of all listeners with `transport = "mqtt-sn"`.
            mqtt_sn: crate::features::gateways::mqtt_sn::MqttSn,
            /// Heartbeats of devices over HTTP.
            heartbeat: crate::features::heartbeat::Heartbeats,
            /// The LwM2M server on the `coap` and `coaps` listeners.
            lwm2m: crate::features::gateways::coap::Coap,
            /// Limits of rules. `outpost rule` adds the rules themselves.
            rules: crate::features::rules::RuleFeature,
            /// Signed firmware releases and their files.
            firmware: crate::features::firmware::FirmwareFeature,
            /// Signed WebAssembly modules, which rules call with `wasm()`.
            modules: crate::features::rules::modules::Modules,
            /// Rollouts of firmware, and jobs.
            rollout: crate::features::firmware::rollouts::RolloutFeature,
            /// AWS IoT Jobs.
            jobs: crate::features::firmware::jobs::JobsFeature,
            /// hawkBit's device API, for SWUpdate, RAUC and Zephyr.
            hawkbit: crate::features::firmware::hawkbit::HawkbitFeature,
        }
    };
}
pub(crate) use with_features;

macro_rules! declare_functions {
    ($($(#[doc = $doc:literal])+ $key:ident: $feature:ty,)+) => {
        pub(super) fn build(node: &Context<'_>) -> Result<Features, String> {
            let fleet = FleetFeature::build(node);
            Ok(Arc::from([$(Arc::new(<$feature>::new(node)?) as Arc<dyn Feature>,)+ fleet]))
        }

        pub(crate) fn check(config: &Config, checks: &mut Checks<'_>) {
            $(<$feature>::check(config, checks);)+
        }
    };
}
with_features!(declare_functions);
