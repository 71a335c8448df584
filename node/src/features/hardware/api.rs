//! Devices and ports in the HTTP API.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, ServiceConfig};
use outpost_actors::shard::ActorInfo;
use outpost_api::features::hardware::{
    HardwareDevice, HardwareList, HardwareResource, HardwareRetried, ListHardware, RetryHardware,
};
use outpost_hardware::{COMMANDS_WAITING_MAX, DeviceState, DeviceStatus, Hardware, OutputStatus};
use outpost_model::Quality;

use super::{DEVICE_ROLE, ROLE};
use crate::http::error::{ApiError, method_not_allowed};
use crate::http::typed::answer;

pub(super) fn routes(hardware: &Hardware, api: &mut ServiceConfig) {
    let data = Data::new(hardware.clone());
    let all = web::resource("/api/v1/hardware").app_data(data.clone());
    api.service(all.get(list).default_service(method_not_allowed("GET")));
    let one = web::resource("/api/v1/hardware/{name}/retry").app_data(data);
    api.service(one.post(retry).default_service(method_not_allowed("POST")));
}

async fn list(hardware: Data<Hardware>) -> HttpResponse {
    let devices = hardware.devices().iter().map(describe).collect();
    answer::<ListHardware>(&HardwareList { devices })
}

async fn retry(
    hardware: Data<Hardware>,
    name: web::Path<String>,
) -> Result<HttpResponse, ApiError> {
    if hardware.device(&name).is_none() {
        return Err(ApiError::new(404, format!("there is no hardware device {:?}", *name)));
    }
    Ok(answer::<RetryHardware>(&HardwareRetried { retried: hardware.release(&name) }))
}

pub(super) fn describe(device: &DeviceStatus) -> HardwareDevice {
    let resources =
        device.resources.iter().zip(&device.readings).map(|((resource, value), reading)| {
            let output = device.outputs.iter().find(|output| output.resource == resource.name);
            let OutputStatus { holder, wanted, hand, problem, .. } =
                output.cloned().unwrap_or_default();
            HardwareResource {
                holder,
                wanted: wanted.map(|value| value.to_json()),
                hand,
                problem,
                error: reading.cause.clone().filter(|_| reading.quality == Quality::Failed),
                read_ms: reading.time_ms,
                name: resource.name.clone(),
                value_type: resource.value_type.name().to_owned(),
                value: value.as_ref().map_or_default(outpost_hardware::Value::to_json),
                unit: resource.unit.clone(),
                writable: resource.writable,
                topic: device.config.topic(&resource.name),
            }
        });
    HardwareDevice {
        name: device.config.name.clone(),
        driver: device.config.driver.clone(),
        port: device.port.clone(),
        address: device.config.address,
        state: device.state.name().to_owned(),
        cause: device.last_cause.clone().filter(|_| device.state != DeviceState::Running),
        restarts: device.restarts,
        resources: resources.collect(),
    }
}

pub(super) fn device_actor(device: DeviceStatus) -> ActorInfo {
    let state = match device.state {
        DeviceState::Starting | DeviceState::Running => "running",
        DeviceState::Paused | DeviceState::Quarantined => "quarantined",
        _ => "restarting",
    };
    ActorInfo {
        state,
        mailbox: device.commands_waiting,
        mailbox_max: COMMANDS_WAITING_MAX,
        restarts: device.restarts,
        cause: device
            .loss
            .or(device.withdrawn)
            .filter(|_| device.state == DeviceState::Running)
            .or(device.last_cause),
        ..actor(DEVICE_ROLE, device.config.name.clone(), format!("driver {}", device.config.driver))
    }
}

pub(super) fn port_actor((name, devices): (String, Vec<String>)) -> ActorInfo {
    actor("port", name, format!("devices {}", devices.join(", ")))
}

fn actor(role: &'static str, name: String, detail: String) -> ActorInfo {
    ActorInfo {
        id: format!("{role}/{name}"),
        parent: Some(ROLE.to_owned()),
        weight: "ractor",
        role,
        name,
        state: "running",
        mailbox: 0,
        mailbox_max: 0,
        restarts: 0,
        cause: None,
        detail,
    }
}
