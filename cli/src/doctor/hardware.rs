//! The check of each hardware device: its port exists, is open to the node's user, and is free.

use outpost_hardware::diagnosis::{self, Machine, User};
use outpost_hardware::{DeviceConfig, Drivers, HardwareConfig};

use super::{Installation, or_ok};
use crate::finding::{Finding, Level};
use crate::service_user;

const SUBJECT: &str = "hardware";

pub fn check(installation: &Installation) -> Vec<Finding> {
    let service = service_user::ids().filter(|_| installation.is_service);
    let user = service.map_or(User::Caller, |(uid, gid)| User::Service { uid, gid });
    let machine = Machine { root: "/".into(), user, is_running: installation.is_running };
    let hardware = outpost_node::features::hardware::hardware_config(&installation.config);
    let drivers = Drivers::built_in();
    let mut findings = Vec::new();
    if installation.issues.iter().any(|issue| {
        issue.level == Level::Error
            && issue.subject == "config"
            && !issue.message.contains("starts without")
    }) {
        findings.push(Finding::error(
            SUBJECT,
            "the configuration has mistakes, so devices may be missing here",
            "outpost doctor config",
        ));
    }
    findings.extend(
        hardware.device.iter().filter_map(|device| examine(&machine, &hardware, &drivers, device)),
    );
    or_ok(findings, SUBJECT, "no devices are configured")
}

/// A device with wrong keys is among the issues of the configuration.
fn examine(
    machine: &Machine,
    hardware: &HardwareConfig,
    drivers: &Drivers,
    device: &DeviceConfig,
) -> Option<Finding> {
    let name = &device.name;
    Some(match diagnosis::examine(machine, hardware, device, &device.check(drivers).ok()?) {
        Ok(Some(file)) => Finding::ok(SUBJECT, format!("{name}: {file} is accessible")),
        Ok(None) => Finding::ok(SUBJECT, format!("{name}: no obstacle on this machine")),
        Err(found) => Finding::error(SUBJECT, format!("{name}: {}", found.cause), found.remedy),
    })
}
