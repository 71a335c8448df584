//! The drivers that come with the node, one file each. Add new ones to [`crate::Drivers::built_in`].

pub mod button;
pub mod counter;
pub mod led;
pub mod relay;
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

const STATE: &str = "state";
const OFF_ON: [&str; 2] = ["off", "on"];
const RELEASED_PRESSED: [&str; 2] = ["released", "pressed"];

fn state(states: [&'static str; 2]) -> Resource {
    Resource { states: Some(states), ..Resource::new(STATE, ValueType::Text, "") }
}

fn expected(commands: &str) -> DriverError {
    DriverError::Rejected(format!("expected {commands}"))
}
