//! The drivers that come with the node, one file each. Add new ones to [`crate::Drivers::built_in`].

pub mod analog;
pub mod button;
pub mod counter;
pub mod led;
#[cfg(feature = "chips")]
pub mod nmea;
pub mod relay;
pub mod serial;
pub mod servo;
pub mod simulated;

use crate::{DriverError, DriverSpec, Resource, ValueType};

/// The drivers of GPIO lines, and the simulated devices.
pub const GPIO: [DriverSpec; 8] = [
    button::SPEC,
    counter::COUNTER,
    counter::ROTARY_ENCODER,
    led::SPEC,
    relay::SPEC,
    servo::SPEC,
    simulated::BUTTON,
    simulated::THERMOMETER,
];

/// The drivers of chips, kernel devices, serial devices and Bluetooth sensors.
pub(crate) fn peripherals() -> Vec<DriverSpec> {
    let mut all = vec![analog::DRIVER, serial::LINES, serial::BYTES];
    all.extend(crate::kernel::DRIVERS);
    #[cfg(feature = "chips")]
    all.extend(crate::chips::drivers().into_iter().chain([nmea::DRIVER]));
    #[cfg(feature = "bluetooth")]
    all.extend(crate::ble::DRIVERS);
    all
}

const STATE: &str = "state";
const OFF_ON: [&str; 2] = ["off", "on"];
const RELEASED_PRESSED: [&str; 2] = ["released", "pressed"];

fn state(states: [&'static str; 2]) -> Resource {
    Resource { states: Some(states), ..Resource::new(STATE, ValueType::Text, "") }
}

fn expected(commands: &str) -> DriverError {
    DriverError::Rejected(format!("expected {commands}"))
}
