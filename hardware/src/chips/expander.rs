//! Port expanders. All levels are written before any direction, so no relay clicks at the start.

use super::{Chip, Fault, Wiring};
use crate::config::Bias;
use crate::{
    DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Resource,
    Setting, Value, ValueType,
};

/// The registers of a chip. The PCF857x have none: a pin that is set high serves as an input.
#[derive(Clone, Copy)]
struct Layout {
    bytes: usize,
    input: Option<u8>,
    output: Option<u8>,
    direction: Option<u8>,
    pull_up: Option<u8>,
}

const WIRING: Wiring = Wiring::I2c(0x20);
const PCF8574: Layout =
    Layout { bytes: 1, input: None, output: None, direction: None, pull_up: None };
const PCF8575: Layout = Layout { bytes: 2, ..PCF8574 };
const PCA9554: Layout = Layout { input: Some(0), output: Some(1), direction: Some(3), ..PCF8574 };
const PCA9555: Layout = Layout { input: Some(0), output: Some(2), direction: Some(6), ..PCF8575 };
const MCP23008: Layout = Layout {
    bytes: 1,
    input: Some(0x09),
    output: Some(0x0a),
    direction: Some(0),
    pull_up: Some(0x06),
};
const MCP23017: Layout = Layout {
    bytes: 2,
    input: Some(0x12),
    output: Some(0x14),
    direction: Some(0),
    pull_up: Some(0x0c),
};

const SETTINGS: &[Setting] = &[
    Setting {
        key: "inputs",
        default: "[]",
        about: "Pins to read, from 0. The keys `active_low` and `bias` apply.",
    },
    Setting {
        key: "outputs",
        default: "[]",
        about: "Pins to switch, from 0. The keys `active_low` and `initial` apply.",
    },
];

macro_rules! expander {
    ($name:literal, $about:literal, $layout:ident) => {
        DriverSpec {
            name: $name,
            about: $about,
            port: PortKind::I2c,
            settings: SETTINGS,
            interval_ms: 50,
            resources: |config| resources(config, $layout),
            open: Open::Driver(|device| open(device, $layout)),
        }
    };
}

pub const DRIVERS: &[DriverSpec] = &[
    expander!("mcp23008", "Microchip MCP23008: 8 digital pins", MCP23008),
    expander!("mcp23017", "Microchip MCP23017: 16 digital pins", MCP23017),
    expander!("pca9554", "PCA9554, TCA9554: 8 digital pins", PCA9554),
    expander!("pca9555", "PCA9555, TCA9555: 16 digital pins", PCA9555),
    expander!("pcf8574", "PCF8574, PCF8574A: 8 digital pins", PCF8574),
    expander!("pcf8575", "PCF8575: 16 digital pins", PCF8575),
];

fn resources(config: &DeviceConfig, layout: Layout) -> Result<Vec<Resource>, String> {
    WIRING.check(config)?;
    if config.bias == Bias::PullDown {
        return Err("the chip has no pull-down resistors; remove `bias`".into());
    }
    let (inputs, outputs) = masks(config, layout)?;
    let resource = |(name, bit): (String, u16)| Resource {
        writable: outputs & bit != 0,
        ..Resource::new(&name, ValueType::Bool, "")
    };
    Ok(pins(inputs | outputs).map(resource).collect())
}

fn masks(config: &DeviceConfig, layout: Layout) -> Result<(u16, u16), String> {
    let last = layout.bytes * 8 - 1;
    let mask = |key| {
        let pins: Vec<usize> = config.setting(key)?.unwrap_or_default();
        match pins.iter().find(|pin| **pin > last) {
            Some(pin) => Err(format!("settings.{key} has pin {pin}; the chip has 0 to {last}")),
            None => Ok(pins.iter().fold(0_u16, |mask, pin| mask | 1 << pin)),
        }
    };
    match (mask("inputs")?, mask("outputs")?) {
        (0, 0) => Err("list the used pins in settings.inputs or settings.outputs".into()),
        (inputs, outputs) if inputs & outputs == 0 => Ok((inputs, outputs)),
        (inputs, outputs) => {
            Err(format!("pin {} is both input and output", (inputs & outputs).trailing_zeros()))
        }
    }
}

fn pins(mask: u16) -> impl Iterator<Item = (String, u16)> {
    (0..16).filter(move |pin| mask & 1 << pin != 0).map(|pin| (format!("p{pin}"), 1 << pin))
}

fn open(device: &OpenDevice<'_>, layout: Layout) -> Result<Box<dyn Driver>, DriverError> {
    let &DeviceConfig { active_low, initial, bias, .. } = device.config;
    let (inputs, outputs) = masks(device.config, layout).map_err(DriverError::Failed)?;
    let safe = if initial == active_low { !outputs } else { u16::MAX };
    let chip = Chip::new(device, WIRING);
    let expander = Expander {
        chip,
        layout,
        inputs,
        outputs,
        active_low,
        pull_ups: if bias == Bias::PullUp { inputs } else { 0 },
        safe,
        levels: safe,
    };
    expander.chip.call(|| {
        expander.put(layout.output, safe)?;
        expander.setup().try_for_each(|(register, bits)| expander.put(register, bits))
    })?;
    Ok(Box::new(expander))
}

struct Expander {
    chip: Chip,
    layout: Layout,
    inputs: u16,
    outputs: u16,
    pull_ups: u16,
    active_low: bool,
    safe: u16,
    levels: u16,
}

impl Expander {
    fn setup(&self) -> impl Iterator<Item = (Option<u8>, u16)> {
        let all = [(self.layout.pull_up, self.pull_ups), (self.layout.direction, !self.outputs)];
        all.into_iter().filter(|(register, _)| register.is_some())
    }

    fn put(&self, register: Option<u8>, bits: u16) -> Result<(), Fault> {
        self.chip.send(&[register.as_slice(), &bits.to_le_bytes()[..self.layout.bytes]].concat())
    }

    fn get(&self, register: Option<u8>) -> Result<u16, Fault> {
        let mut bytes = [0; 2];
        self.chip.receive(register, &mut bytes[..self.layout.bytes])?;
        Ok(u16::from_le_bytes(bytes))
    }

    fn sample(&self) -> Result<u16, Fault> {
        let found = self.get(self.layout.input)?;
        let mut lost = if self.layout.direction.is_none() { found & !self.levels } else { 0 };
        for (register, bits) in self.setup() {
            lost |= self.get(register)? ^ bits;
        }
        if lost & (self.inputs | self.outputs) != 0 {
            return Err("it has lost its settings; check its power".into());
        }
        Ok(found & self.inputs | self.levels & self.outputs)
    }
}

impl Driver for Expander {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        let levels = self.chip.call(|| self.sample())?;
        for (name, bit) in pins(self.inputs | self.outputs) {
            readings.push(&name, (levels & bit != 0) != self.active_low);
        }
        Ok(())
    }

    fn write(&mut self, resource: &str, value: &Value, _: u64) -> Result<(), DriverError> {
        let bit = pins(self.outputs).find(|(name, _)| name == resource).map_or(0, |(_, bit)| bit);
        let is_low = value.as_bool() == Some(self.active_low);
        self.levels = if is_low { self.levels & !bit } else { self.levels | bit };
        self.chip.call(|| self.put(self.layout.output, self.levels))
    }

    fn stop(&mut self) -> Result<(), DriverError> {
        self.chip.call(|| self.put(self.layout.output, self.safe))
    }
}
