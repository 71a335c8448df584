//! An analog input of a board.

use crate::board::AnalogLine;
use crate::chips::sensor::{Parameter, round};
use crate::{
    Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Resource, ValueType,
};

pub const DRIVER: DriverSpec = DriverSpec {
    name: "analog",
    about: "An analog input of a Firmata board; A0 of an Uno is line 14",
    port: PortKind::Gpio,
    settings: &[REFERENCE.setting],
    interval_ms: 1_000,
    resources: |config| {
        REFERENCE.get(config).map(|_| vec![Resource::new("voltage", ValueType::Float, "V")])
    },
    open: Open::Driver(open),
};

const REFERENCE: Parameter =
    Parameter::new("reference_v", "5", "The voltage at the converter's full scale.", &[]);

fn open(device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
    let reference_v = REFERENCE.get(device.config).map_err(DriverError::Failed)?;
    Ok(Box::new(Analog { line: device.port.board()?.open_analog(&device.line())?, reference_v }))
}

struct Analog {
    line: Box<dyn AnalogLine>,
    reference_v: f64,
}

impl Driver for Analog {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        readings.push("voltage", round(self.line.sample()? * self.reference_v, 4));
        Ok(())
    }
}
