//! A hobby servo: takes an angle. It gets no pulses before its first command or after its stop.

use super::expected;
use crate::board::ServoLine;
use crate::config::BoardKind;
use crate::{
    DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Resource,
    Setting, Value, ValueType,
};

const ANGLE: &str = "angle";

pub const SPEC: DriverSpec = DriverSpec {
    name: "servo",
    about: "A hobby servo on a PWM channel",
    port: PortKind::Gpio,
    settings: &[
        Setting {
            key: "pulse_us",
            default: "[1000, 2000]",
            about: "The pulse widths at both ends.",
        },
        Setting { key: "degrees", default: "180", about: "The angle between both ends." },
    ],
    interval_ms: 0,
    resources,
    open: Open::Driver(open),
};

struct Servo {
    line: Box<dyn ServoLine>,
    travel: Travel,
    angle: Option<f64>,
}

struct Travel {
    pulse_us: [f64; 2],
    degrees: f64,
}

impl Travel {
    fn of(config: &DeviceConfig) -> Result<Self, String> {
        let pulse_us = config.setting("pulse_us")?.unwrap_or([1_000.0, 2_000.0]);
        if !pulse_us.iter().all(|us| (300.0..=3_000.0).contains(us)) {
            return Err("settings.pulse_us takes two widths from 300 to 3000".into());
        }
        match config.setting("degrees")?.unwrap_or(180.0) {
            degrees @ 1.0.. => Ok(Self { pulse_us, degrees }),
            _ => Err("settings.degrees must be 1 or more".into()),
        }
    }
}

fn resources(config: &DeviceConfig) -> Result<Vec<Resource>, String> {
    if config.board == BoardKind::Linux && config.chip.to_string_lossy().starts_with("/dev/gpio") {
        return Err("a servo needs a PWM channel; write chip = \"/sys/class/pwm/pwmchip0\"".into());
    }
    Travel::of(config).map(|_| vec![Resource::new(ANGLE, ValueType::Float, "°").writable()])
}

fn open(device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
    let travel = Travel::of(device.config).map_err(DriverError::Failed)?;
    let line = device.port.board()?.open_servo(&device.line())?;
    Ok(Box::new(Servo { line, travel, angle: None }))
}

impl Driver for Servo {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.angle.into_iter().for_each(|angle| readings.push(ANGLE, angle));
        Ok(())
    }

    fn write(&mut self, _: &str, value: &Value, _: u64) -> Result<(), DriverError> {
        let Travel { pulse_us: [first, last], degrees } = self.travel;
        let angle = value.as_f64().filter(|angle| (0.0..=degrees).contains(angle));
        let angle = angle.ok_or_else(|| expected(&format!("an angle from 0 to {degrees}")))?;
        self.line.set_pulse((first + (last - first) * angle / degrees).round() as u32)?;
        self.angle = Some(angle);
        Ok(())
    }
}
