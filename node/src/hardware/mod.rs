//! The devices of this machine as a feature of the node. [`outpost_hardware`] has boards, drivers and their supervisor.

mod bus;
pub(crate) mod config;

use std::sync::Arc;

use outpost_actors::shard::ActorInfo;
use outpost_actors::tree::ChildSpec;
use outpost_flow::{Health, RestartPolicy};
use outpost_hardware::{DeviceStatus, Drivers, Hardware, HardwareConfig, SharedBus};

use crate::config::{Checks, Config};
use crate::feature::{Configured, Context, Feature};
use crate::http::BoxFuture;
use bus::HardwareBus;

/// Role and name of the devices' supervisor.
const ROLE: &str = "hardware";
const DEVICE_ROLE: &str = "device";

/// Empty when no device is configured.
pub struct Devices(Option<Hardware>);

impl Configured for Devices {
    type Section = config::Hardware;

    fn check(config: &Config, checks: &mut Checks<'_>) {
        config::check(config, checks);
    }

    fn new(node: &Context<'_>) -> Result<Self, String> {
        let devices = &node.config.hardware.device;
        if devices.is_empty() {
            return Ok(Self(None));
        }
        let config = HardwareConfig { device: devices.iter().map(config::device_config).collect() };
        let bus: SharedBus = Arc::new(HardwareBus(Arc::new(node.data_thread.clone())));
        let (drivers, policy) = (Drivers::built_in(), RestartPolicy::default());
        let hardware = Hardware::new(&config, &drivers, node.boards, &bus, policy);
        let mut hardware = hardware.map_err(|why| why.to_string())?;
        if let Some(probe) = node.probe.cloned() {
            hardware.set_probe(Arc::new(move || probe(ROLE, ROLE)));
        }
        Ok(Self(Some(hardware)))
    }
}

impl Feature for Devices {
    fn name(&self) -> &'static str {
        DEVICE_ROLE
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let Some(hardware) = self.0.clone() else { return Vec::new() };
        let start = move |supervisor| -> BoxFuture<'static, _> {
            let hardware = hardware.clone();
            Box::pin(
                async move { hardware.start(Some(supervisor)).await.map_err(|e| e.to_string()) },
            )
        };
        vec![ChildSpec { role: ROLE, name: ROLE.to_owned(), start: Arc::new(start) }]
    }

    fn actors(&self) -> BoxFuture<'_, Vec<ActorInfo>> {
        Box::pin(async { self.status().await.into_iter().map(device_info).collect() })
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(hardware) = &self.0 {
                hardware.stop().await;
            }
        })
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        Box::pin(async { self.status().await.into_iter().filter_map(problem).collect() })
    }
}

impl Devices {
    async fn status(&self) -> Vec<DeviceStatus> {
        let Some(hardware) = &self.0 else { return Vec::new() };
        hardware.status().await
    }
}

fn problem(device: DeviceStatus) -> Option<(String, String)> {
    let cause = device.last_cause.unwrap_or_else(|| "it does not run".into());
    (device.health != Health::Running).then(|| (format!("{DEVICE_ROLE} {}", device.name), cause))
}

fn device_info(device: DeviceStatus) -> ActorInfo {
    let state = match device.health {
        Health::Running => "running",
        Health::Restarting { .. } => "restarting",
        Health::Quarantined { .. } => "quarantined",
    };
    ActorInfo {
        id: format!("device/{}", device.name),
        parent: Some(ROLE.to_owned()),
        weight: "ractor",
        role: DEVICE_ROLE,
        name: device.name,
        state,
        mailbox: 0,
        mailbox_max: bus::DEVICE_MESSAGES_MAX,
        restarts: device.restarts,
        cause: device.last_cause,
        detail: format!("driver {}", device.driver),
    }
}
