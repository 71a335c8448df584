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
            hardware: crate::hardware::Devices,
            /// Bridges to other MQTT brokers. The names are those of mosquitto, without `bridge_`.
            bridge: crate::bridge::Bridges,
            /// Webhooks, databases and streams that get messages from durable queues.
            sink: crate::sinks::SinkFeature,
            /// OpenTelemetry traces of messages.
            telemetry: crate::telemetry::export::Exporter,
            /// Settings of all listeners with `transport = "mqtt-sn"`.
            mqtt_sn: crate::gateway::mqtt_sn::MqttSn,
            /// Heartbeats of devices over HTTP.
            heartbeat: crate::heartbeat::Heartbeats,
            /// The LwM2M server on the `coap` and `coaps` listeners.
            lwm2m: crate::gateway::coap::Coap,
            /// Limits of rules. `outpost rule` adds the rules themselves.
            rules: crate::rules::RuleFeature,
            /// Signed firmware releases and their files.
            firmware: crate::firmware::FirmwareFeature,
            /// Signed WebAssembly modules, which rules call with `wasm()`.
            modules: crate::modules::Modules,
            /// Rollouts of firmware, and jobs.
            rollout: crate::rollouts::RolloutFeature,
            /// AWS IoT Jobs.
            jobs: crate::jobs::JobsFeature,
            /// hawkBit's device API, for SWUpdate, RAUC and Zephyr.
            hawkbit: crate::hawkbit::HawkbitFeature,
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
