//! Tells the health of devices about each wired device, its readings, and the bus that it shares with others.

use std::collections::BTreeMap;
use std::time::Duration;

use outpost_hardware::{DeviceState, DeviceStatus, Hardware, OutputStatus, Report, Resource};
use outpost_health::{Expect, Sample};
use outpost_model::{Quality, Reading};

use super::shadow::thing;
use crate::reload::LiveConfig;
use crate::things::{Fact, Things, Wire};

/// The drivers have no event for a single failed attempt, and the first failures show that a whole bus is dying.
const POLL: Duration = Duration::from_secs(1);

pub(super) async fn report((hardware, things, mut live): (Hardware, Things, LiveConfig)) {
    let node = live.borrow().node.name.clone();
    let mut told = BTreeMap::new();
    loop {
        let facts = facts(&node, &hardware.devices());
        for (name, pair) in &facts {
            let before: Option<[Fact; 3]> = told.remove(name);
            let is_new = |fact: &&Fact| before.as_ref().is_none_or(|it| !it.contains(fact));
            pair.iter().filter(is_new).for_each(|fact| things.tell(name, fact.clone()));
        }
        told.keys().for_each(|name: &String| things.tell(name, Fact::Unwired));
        told = facts;
        let has_none = {
            let config = live.borrow_and_update();
            config.hardware.device.is_empty() && config.hardware.edgex.dir.is_none()
        };
        if has_none && told.is_empty() {
            _ = live.changed().await;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn facts(node: &str, devices: &[DeviceStatus]) -> BTreeMap<String, [Fact; 3]> {
    let mut sharing = BTreeMap::<&str, usize>::new();
    devices.iter().for_each(|device| *sharing.entry(&device.port).or_default() += 1);
    let fact = |device: &DeviceStatus| {
        let wire = match device.state {
            DeviceState::Running => Wire::Up,
            DeviceState::Starting | DeviceState::Restarting | DeviceState::Stopped => {
                Wire::Doubtful
            }
            DeviceState::Paused | DeviceState::Quarantined => Wire::Paused,
            DeviceState::Disconnected => Wire::Unplugged,
        };
        let bus = (sharing[&*device.port] > 1).then(|| format!("{node}:{}", device.port));
        let cause = device.last_cause.clone().filter(|_| wire != Wire::Up).unwrap_or_default();
        let facts = [Fact::Wired { bus, wire, cause }, polled(device), outputs(device)];
        (thing(node, &device.config.name), facts)
    };
    devices.iter().map(fact).collect()
}

fn outputs(device: &DeviceStatus) -> Fact {
    let failed = device.outputs.iter().find(|output| output.is_failure);
    let describe = |output: &OutputStatus| {
        Some(format!("the value for {}: {}", output.resource, output.problem.as_ref()?))
    };
    Fact::Outputs { failure: failed.and_then(describe) }
}

fn polled(device: &DeviceStatus) -> Fact {
    let sample = |((resource, _), reading): (&(Resource, _), &Reading)| {
        // An inverter marks its values as missing each night.
        let is_marked = reading.cause.as_deref().is_some_and(outpost_modbus::is_marked_missing);
        let is_optional = is_marked || resource.report == Report::Event;
        let expect = if is_optional { Expect::Nothing } else { Expect::Standing };
        let is_unread = reading.time_ms.is_none() && reading.quality != Quality::Failed;
        let unread = || Reading {
            quality: Quality::Stale,
            unit: reading.unit.clone(),
            ..Reading::default()
        };
        let reading = if is_unread { unread() } else { reading.clone() };
        Sample { path: vec![resource.name.clone()], reading, expect, ..Sample::default() }
    };
    let topic = format!("{}/{}", device.config.topic_prefix, device.config.name);
    Fact::Polled {
        topic,
        samples: device.resources.iter().zip(&device.readings).map(sample).collect(),
    }
}
