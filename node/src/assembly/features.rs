//! The list of the node's features. Only this file names them, and it hands one feature the handles of another.

use std::path::PathBuf;
use std::sync::Arc;

use outpost_actors::shard::ShardConfig;

use super::Hooks;
use crate::config::{Checks, Config, Sources};
use crate::feature::{Configured, Context, Feature, Features};
use crate::features;
use crate::mqtt::gateway::Gateways;

const DECLARED: &[Declared] = &[
    #[cfg(feature = "hardware")]
    Declared::of::<features::hardware::Devices>(),
    Declared::of::<features::backup::Backups>(),
    Declared::of::<features::bridge::Bridges>(),
    #[cfg(feature = "sinks")]
    Declared::of::<features::sinks::SinkFeature>(),
    #[cfg(feature = "sinks")]
    Declared::of::<features::sinks::SourceFeature>(),
    Declared::of::<features::tracing::Exporter>(),
    Declared::of::<features::heartbeat::Heartbeats>(),
    Declared::of::<features::history::HistoryFeature>(),
    #[cfg(feature = "gateways")]
    Declared::of::<features::gateways::mqtt_sn::MqttSn>(),
    #[cfg(feature = "gateways")]
    Declared::of::<features::gateways::coap::Coap>(),
    #[cfg(feature = "rules")]
    Declared::of::<features::rules::RuleFeature>(),
    #[cfg(feature = "rules")]
    Declared::of::<features::rules::modules::Modules>(),
    #[cfg(feature = "firmware")]
    Declared::of::<features::firmware::FirmwareFeature>(),
    #[cfg(feature = "firmware")]
    Declared::of::<features::firmware::rollouts::RolloutFeature>(),
    #[cfg(feature = "firmware")]
    Declared::of::<features::firmware::jobs::JobsFeature>(),
    #[cfg(feature = "firmware")]
    Declared::of::<features::firmware::hawkbit::HawkbitFeature>(),
    #[cfg(feature = "firmware")]
    Declared::of::<features::firmware::esp::EspFeature>(),
    Declared::of::<features::devices::DevicesFeature>(),
    Declared::of::<features::device_health::DeviceHealthFeature>(),
    Declared::of::<features::sites::SitesFeature>(),
];

pub(super) use features::copy::start::fetch_into_empty_disk;

/// Builds the features of one node.
#[derive(Default)]
pub(super) struct Builder {
    #[cfg(feature = "gateways")]
    doors: Arc<features::gateways::Doors>,
}

impl Builder {
    /// For the listeners, which open before the features exist.
    #[allow(
        clippy::unnecessary_wraps,
        clippy::unused_self,
        reason = "the answer depends on the build"
    )]
    pub fn gateways(&self) -> Option<Arc<dyn Gateways>> {
        #[cfg(feature = "gateways")]
        return Some(self.doors.clone());
        #[cfg(not(feature = "gateways"))]
        None
    }

    /// Starts nothing yet. The features are prepared, started and stopped in this order. `Err`: the node does not start.
    #[cfg_attr(
        not(feature = "hardware"),
        expect(unused_variables, reason = "only hardware has sources of its own")
    )]
    #[allow(
        clippy::vec_init_then_push,
        clippy::unused_async,
        clippy::unused_self,
        reason = "the entries depend on the build"
    )]
    pub async fn build(
        &self,
        node: &Context<'_>,
        sources: &Sources,
        hooks: &Hooks,
    ) -> Result<Features, String> {
        #[cfg(feature = "firmware")]
        let images = outpost_images::Images::new(node.config.node.data_dir.join("firmware"));
        #[cfg(feature = "firmware")]
        let rollouts = features::firmware::rollouts::open(node, &images);
        let mut all: Vec<Arc<dyn Feature>> = Vec::new();
        #[cfg(feature = "hardware")]
        let hardware =
            Arc::new(features::hardware::Devices::new(node, &hooks.boards, &sources.drivers)?);
        #[cfg(feature = "hardware")]
        all.push(hardware.clone());
        #[cfg(feature = "hardware")]
        let plant = hardware.plant();
        #[cfg(not(feature = "hardware"))]
        let plant: Arc<dyn crate::feature::WiredPlant> =
            Arc::new(outpost_peripherals::plant::NoPlant);
        #[cfg(not(feature = "rules"))]
        plant.plant().set_holders(Vec::new());
        all.push(Arc::new(features::bridge::Bridges::new(node)?));
        #[cfg(feature = "sinks")]
        all.push(Arc::new(features::sinks::SinkFeature::new(node)?));
        #[cfg(feature = "sinks")]
        all.push(Arc::new(features::sinks::SourceFeature::new(node)?));
        let job_links = Arc::default();
        all.push(Arc::new(features::entities::EntityFeature::new(node, &hooks.kinds, &job_links)));
        all.push(Arc::new(features::pool::PoolFeature::new(node)));
        all.push(features::copy::CopyFeature::of_node(node));
        all.push(Arc::new(features::tracing::Exporter::new(node)));
        all.push(Arc::new(features::heartbeat::Heartbeats::new(node)));
        all.push(Arc::new(features::history::HistoryFeature::new(node)));
        #[cfg(feature = "gateways")]
        {
            use features::gateways::{coap::Coap, mqtt_sn::MqttSn};
            let coap = Coap::new(node);
            #[cfg(feature = "firmware")]
            let coap = coap.with_updates(&rollouts, &images);
            all.push(self.doors.add(MqttSn::new(node)));
            all.push(self.doors.add(coap));
        }
        #[cfg(feature = "rules")]
        {
            use features::rules::{RuleFeature, modules::Modules};
            let modules = Modules::open(node.live, node.registry, node.audit).await;
            #[cfg(feature = "hardware")]
            let wired = features::hardware::wired_devices;
            #[cfg(not(feature = "hardware"))]
            let wired: crate::feature::WiredDevices = |_| Vec::new();
            all.push(Arc::new(RuleFeature::new(
                node,
                &modules,
                (wired, Arc::clone(&plant)),
                &job_links,
            )));
            all.push(Arc::new(modules));
        }
        #[cfg(feature = "firmware")]
        {
            use features::firmware::{self, FirmwareFeature, hawkbit, jobs};
            all.push(Arc::new(FirmwareFeature::new(node, &images)));
            all.push(Arc::new(firmware::rollouts::RolloutFeature::new(node, &rollouts)));
            all.push(Arc::new(jobs::JobsFeature::new(node, &rollouts, &images)));
            all.push(Arc::new(hawkbit::HawkbitFeature::new(node, &rollouts, &images)));
            all.push(Arc::new(firmware::esp::EspFeature::new(node, &rollouts, &images)));
        }
        all.push(Arc::new(features::device_health::DeviceHealthFeature::new(node)));
        let devices = features::devices::DevicesFeature::new(node, &all);
        all.push(Arc::new(devices));
        all.extend(hooks.program.iter().map(|build| build(node, Arc::clone(&plant))));
        let backups = features::backup::Backups::new(node, &all);
        all.push(Arc::new(backups));
        let sites = features::sites::SitesFeature::new(node, &all);
        all.push(Arc::new(sites));
        Ok(all.into())
    }
}

pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    DECLARED.iter().for_each(|one| (one.check)(config, checks));
}

pub(super) fn followed_folders(config: &Config) -> Vec<PathBuf> {
    DECLARED.iter().flat_map(|one| (one.followed_folders)(config)).collect()
}

pub(super) fn hide_secrets(config: &mut Config) {
    DECLARED.iter().for_each(|one| (one.hide_secrets)(config));
}

pub(super) fn configure_shard(config: &Config, shard: &mut ShardConfig) {
    DECLARED.iter().for_each(|one| (one.configure_shard)(config, shard));
}

/// The items of [`Configured`] for one feature.
struct Declared {
    check: fn(&Config, &mut Checks<'_>),
    followed_folders: fn(&Config) -> Vec<PathBuf>,
    hide_secrets: fn(&mut Config),
    configure_shard: fn(&Config, &mut ShardConfig),
}

impl Declared {
    const fn of<F: Configured>() -> Self {
        Self {
            check: F::check,
            followed_folders: F::followed_folders,
            hide_secrets: F::hide_secrets,
            configure_shard: F::configure_shard,
        }
    }
}
