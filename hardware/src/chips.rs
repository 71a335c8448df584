//! Drivers for chips on I2C and SPI, most of them adapters of embedded-hal crates.

mod chip;
pub mod sensor;

#[cfg(feature = "chips")]
mod air;
#[cfg(feature = "chips")]
mod climate;
#[cfg(feature = "chips")]
mod display;
#[cfg(feature = "chips")]
mod electric;
#[cfg(feature = "chips")]
mod expander;
#[cfg(feature = "chips")]
mod light;
#[cfg(feature = "chips")]
mod pca9685;

pub use chip::{Chip, Fault, Wiring};

#[cfg(feature = "chips")]
pub(crate) fn drivers() -> Vec<crate::DriverSpec> {
    [
        air::DRIVERS,
        climate::DRIVERS,
        display::DRIVERS,
        electric::DRIVERS,
        expander::DRIVERS,
        light::DRIVERS,
        &[pca9685::DRIVER],
    ]
    .concat()
}
