//! Sensors of ambient light.

use super::Wiring::I2c;
use super::sensor::{Measure, Quantity};
use super::{Chip, Fault};
use crate::{DriverSpec, sensor};

pub const DRIVERS: &[DriverSpec] = &[
    sensor!("bh1750", "Rohm BH1750: illuminance", I2c(0x23), [ILLUMINANCE], bh1750),
    sensor!("veml7700", "Vishay VEML7700: illuminance", I2c(0x10), [ILLUMINANCE], veml7700),
];

const ILLUMINANCE: Quantity = Quantity::new("illuminance", "lx", 0.0..=VEML7700_FULL_SCALE, 1);
const VEML7700_FULL_SCALE: f64 = 140_000.0;

fn bh1750(chip: Chip, _: &[f64]) -> Result<Measure, Fault> {
    use bh1750::Resolution::High;
    let mut sensor = bh1750::BH1750::new(chip.clone(), chip.clone(), false);
    sensor.power_on()?;
    Ok(Box::new(move || {
        // The crate's single measurement waits 144 ms, and a slow chip needs 180.
        sensor.start_continuous_measurement(High)?;
        chip.wait_ms(180);
        Ok(vec![sensor.get_current_measurement(High)?.into()])
    }))
}

fn veml7700(chip: Chip, _: &[f64]) -> Result<Measure, Fault> {
    let mut sensor = veml7700::Veml7700::new(chip.clone());
    sensor.set_gain(veml7700::Gain::OneEighth)?;
    Ok(Box::new(move || {
        // After a loss of power the chip is off and reads 0.
        sensor.enable()?;
        chip.wait_ms(135);
        // The correction for bright light overshoots in direct sunlight.
        Ok(vec![f64::from(sensor.read_lux()?).min(VEML7700_FULL_SCALE)])
    }))
}
