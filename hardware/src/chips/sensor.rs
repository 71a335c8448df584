//! The driver of any chip that only measures.

use std::ops::RangeInclusive;

use super::{Chip, Fault, Wiring};
use crate::{
    DeviceConfig, Driver, DriverError, OpenDevice, Readings, Resource, Setting, ValueType,
};

/// Takes one value for each quantity. NaN, or an empty list, means that no value is ready.
pub type Measure = Box<dyn FnMut() -> Result<Vec<f64>, Fault> + Send>;

/// Prepares a chip. The numbers are its parameters.
pub type Start = fn(Chip, &[f64]) -> Result<Measure, Fault>;

pub struct Quantity {
    name: &'static str,
    unit: &'static str,
    range: RangeInclusive<f64>,
    decimals: i32,
}

impl Quantity {
    /// A value outside `range` is a failure of the chip.
    pub const fn new(
        name: &'static str,
        unit: &'static str,
        range: RangeInclusive<f64>,
        decimals: i32,
    ) -> Self {
        Self { name, unit, range, decimals }
    }
}

pub const TEMPERATURE: Quantity = Quantity::new("temperature", "°C", -55.0..=150.0, 3);
pub const HUMIDITY: Quantity = Quantity::new("humidity", "%", 0.0..=100.0, 2);

/// A setting whose value is a positive number.
pub struct Parameter {
    pub setting: Setting,
    /// Empty for any.
    pub choices: &'static [f64],
}

impl Parameter {
    pub const fn new(
        key: &'static str,
        default: &'static str,
        about: &'static str,
        choices: &'static [f64],
    ) -> Self {
        Self { setting: Setting { key, default, about }, choices }
    }

    pub fn get(&self, config: &DeviceConfig) -> Result<f64, String> {
        let Self { setting: Setting { key, default, about }, choices } = self;
        match config.setting::<f64>(key)?.or(default.parse().ok()) {
            None => Err(format!("settings.{key} is missing. {about}")),
            Some(value) if value <= 0.0 => Err(format!("settings.{key} must be above 0")),
            Some(value) if choices.is_empty() || choices.contains(&value) => Ok(value),
            Some(value) => Err(format!("settings.{key} cannot be {value}. {about}")),
        }
    }
}

/// Declares the [`DriverSpec`](crate::DriverSpec) of a sensor: name, description, wiring, quantities, start, parameters.
#[macro_export]
macro_rules! sensor {
    ($name:literal, $about:literal, $wiring:expr, $quantities:expr, $start:expr $(, $parameter:ident)*) => {{
        const SENSOR: $crate::chips::sensor::Sensor = $crate::chips::sensor::Sensor {
            wiring: $wiring,
            quantities: &$quantities,
            parameters: &[$($parameter),*],
            start: $start,
        };
        $crate::DriverSpec {
            name: $name,
            about: $about,
            port: SENSOR.wiring.port(),
            settings: &[$($parameter.setting),*],
            interval_ms: 10_000,
            resources: |config| SENSOR.resources(config),
            open: $crate::Open::Driver(|device| SENSOR.open(device)),
        }
    }};
}

pub struct Sensor {
    pub wiring: Wiring,
    pub quantities: &'static [Quantity],
    pub parameters: &'static [Parameter],
    pub start: Start,
}

impl Sensor {
    pub fn resources(&self, config: &DeviceConfig) -> Result<Vec<Resource>, String> {
        self.wiring.check(config)?;
        self.parameters(config)?;
        Ok(self
            .quantities
            .iter()
            .map(|q| Resource::new(q.name, ValueType::Float, q.unit))
            .collect())
    }

    pub fn open(&self, device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
        let parameters = self.parameters(device.config).map_err(DriverError::Failed)?;
        let chip = Chip::new(device, self.wiring);
        let measure = chip.call(|| (self.start)(chip.clone(), &parameters))?;
        Ok(Box::new(Running { chip, quantities: self.quantities, measure }))
    }

    fn parameters(&self, config: &DeviceConfig) -> Result<Vec<f64>, String> {
        self.parameters.iter().map(|parameter| parameter.get(config)).collect()
    }
}

struct Running {
    chip: Chip,
    quantities: &'static [Quantity],
    measure: Measure,
}

impl Driver for Running {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        let values = self.chip.call(&mut self.measure)?;
        let ready = self.quantities.iter().zip(values).filter(|(_, value)| !value.is_nan());
        let ready = ready.map(|(quantity, value)| (quantity, round(value, quantity.decimals)));
        if let Some((Quantity { name, unit, .. }, value)) =
            ready.clone().find(|(q, value)| !q.range.contains(value))
        {
            return Err(DriverError::Failed(format!(
                "{name} reads {value} {unit}, which the chip cannot measure; check its wiring and power"
            )));
        }
        ready.for_each(|(quantity, value)| readings.push(quantity.name, value));
        Ok(())
    }
}

pub(crate) fn round(value: f64, decimals: i32) -> f64 {
    let factor = 10_f64.powi(decimals);
    // Adding zero removes the sign of -0.
    (value * factor).round() / factor + 0.0
}
