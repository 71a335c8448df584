//! The PCA9685, with 16 PWM outputs for lamps and servos.

use pwm_pca9685::{Channel, Pca9685};

use super::{Chip, Fault, Wiring};
use crate::kernel::percent;
use crate::{
    DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Resource,
    Setting, Value, ValueType,
};

pub const DRIVER: DriverSpec = DriverSpec {
    name: "pca9685",
    about: "NXP PCA9685: 16 PWM outputs",
    port: PortKind::I2c,
    settings: &[Setting {
        key: "frequency_hz",
        default: "200",
        about: "From 24 to 1526. Servos need 50, with a duty of 5 to 10 %.",
    }],
    interval_ms: 1_000,
    resources,
    open: Open::Driver(open),
};

const ADDRESS: u8 = 0x40;
const CLOCK_HZ: f64 = 25e6;
const STEPS: f64 = 4_096.0;
const MODE_1: u8 = 0x00;
const SLEEP: u8 = 0x10;

fn resources(config: &DeviceConfig) -> Result<Vec<Resource>, String> {
    Wiring::I2c(ADDRESS).check(config)?;
    prescale(config)?;
    Ok(names().map(|name| Resource::new(&name, ValueType::Float, "%").writable()).collect())
}

fn names() -> impl Iterator<Item = String> {
    (0..16).map(|channel| format!("duty{channel}"))
}

fn prescale(config: &DeviceConfig) -> Result<u8, String> {
    match config.setting("frequency_hz")?.unwrap_or(200.0_f64) {
        hz @ 24.0..=1_526.0 => Ok((CLOCK_HZ / STEPS / hz - 1.0).round() as u8),
        hz => Err(format!("settings.frequency_hz is {hz}; the chip has 24 to 1526")),
    }
}

fn open(device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
    let prescale = prescale(device.config).map_err(DriverError::Failed)?;
    let active_low = device.config.active_low;
    let chip = Chip::new(device, Wiring::I2c(ADDRESS));
    let pwm = chip.call(|| {
        let mut pwm = Pca9685::new(chip.clone(), ADDRESS)?;
        // The chip takes a prescale only while it sleeps.
        pwm.disable()?;
        set(&mut pwm, Channel::All, 0.0, active_low)?;
        pwm.set_prescale(prescale)?;
        pwm.enable()?;
        Ok(pwm)
    })?;
    Ok(Box::new(Outputs { chip, pwm, active_low, duties: [0.0; 16] }))
}

fn set(
    pwm: &mut Pca9685<Chip>,
    channel: Channel,
    duty: f64,
    active_low: bool,
) -> Result<(), Fault> {
    let high = if active_low { 100.0 - duty } else { duty };
    match (high / 100.0 * STEPS).round() as u16 {
        0 => pwm.set_channel_full_off(channel)?,
        steps @ 1..4_096 => pwm.set_channel_on_off(channel, 0, steps)?,
        // "Full off" outranks "full on" until the second register is written.
        _ => pwm.set_channel_full_on(channel, 0).and_then(|()| pwm.set_channel_off(channel, 0))?,
    }
    Ok(())
}

struct Outputs {
    chip: Chip,
    pwm: Pca9685<Chip>,
    active_low: bool,
    duties: [f64; 16],
}

impl Driver for Outputs {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.chip.call(|| {
            let mut mode = [0];
            self.chip.receive(Some(MODE_1), &mut mode)?;
            if mode[0] & SLEEP == 0 {
                Ok(())
            } else {
                Err("it has lost its settings; check its power".into())
            }
        })?;
        names().zip(self.duties).for_each(|(name, duty)| readings.push(&name, duty));
        Ok(())
    }

    fn write(&mut self, resource: &str, value: &Value, _: u64) -> Result<(), DriverError> {
        let channel = names().position(|name| name == resource).expect("the resource is listed");
        let duty = percent(value)?;
        self.duties[channel] = duty;
        self.chip.call(|| set(&mut self.pwm, channel.try_into()?, duty, self.active_low))
    }

    fn stop(&mut self) -> Result<(), DriverError> {
        self.chip.call(|| set(&mut self.pwm, Channel::All, 0.0, self.active_low))
    }
}
