//! Power monitors and analog-to-digital converters.
//!
//! Currents are computed from the raw shunt voltage. The crate's calibration rounds shunts to whole milliohms, and its
//! scales for the INA219 are wrong.

use ads1x1x::{Ads1x1x, FullScaleRange, TargetAddr, channel};
use embedded_devices::device::ResettableDeviceSync;
use embedded_devices::devices::microchip::mcp3208::{InputChannel, MCP3208Sync};
use embedded_devices::devices::texas_instruments::{ina219, ina226, ina228};
use embedded_devices::uom::si::electric_potential::volt;
use embedded_devices::uom::si::f64::ElectricPotential;
use embedded_hal::spi::MODE_0;

use super::Wiring::{I2c, Spi};
use super::sensor::{Measure, Parameter, Quantity};
use super::{Chip, Fault};
use crate::{DriverSpec, sensor};

/// A monitor with the volts of one step of its shunt register, and the step at which it saturates.
macro_rules! monitor {
    ($name:literal, $about:literal, $module:ident::$sensor:ident, $step_v:literal, $full:literal) => {
        sensor!(
            $name,
            $about,
            I2c(0x40),
            POWER,
            |chip, parameters| {
                use $module::{
                    address::Address,
                    registers::{BusVoltage, ShuntVoltage},
                };
                let shunt_ohm = parameters[0];
                let mut sensor =
                    $module::$sensor::new_i2c(chip.clone(), chip.clone(), Address::Custom(0));
                sensor.reset()?;
                chip.wait_ms(5);
                Ok(Box::new(move || {
                    let steps = f64::from(sensor.read_register::<ShuntVoltage>()?.read_raw_value());
                    if steps.abs() >= $full {
                        return Err("the current is beyond its range; use a smaller shunt".into());
                    }
                    let voltage = sensor.read_register::<BusVoltage>()?.read_value().get::<volt>();
                    let current = steps * $step_v / shunt_ohm;
                    Ok(vec![voltage, current, voltage * current])
                }))
            },
            SHUNT
        )
    };
}

pub const DRIVERS: &[DriverSpec] = &[
    monitor!("ina219", "TI INA219: voltage, current, power", ina219::INA219Sync, 10e-6, 32_000.0),
    monitor!("ina226", "TI INA226: voltage, current, power", ina226::INA226Sync, 2.5e-6, 32_767.0),
    monitor!(
        "ina228",
        "TI INA228: voltage, current, power",
        ina228::INA228Sync,
        312.5e-9,
        524_287.0
    ),
    sensor!("ads1x15", "TI ADS1015, ADS1115: 4 analog inputs", I2c(0x48), FOUR, ads1x15, RANGE),
    sensor!(
        "mcp3204",
        "Microchip MCP3204: 4 analog inputs",
        Spi(MODE_0, 500_000),
        FOUR,
        |chip, parameters| Ok(mcp320x(chip, parameters[0], 4)),
        REFERENCE
    ),
    sensor!(
        "mcp3208",
        "Microchip MCP3208: 8 analog inputs",
        Spi(MODE_0, 500_000),
        EIGHT,
        |chip, parameters| Ok(mcp320x(chip, parameters[0], 8)),
        REFERENCE
    ),
];

const POWER: [Quantity; 3] = [
    Quantity::new("voltage", "V", 0.0..=85.0, 4),
    Quantity::new("current", "A", f64::MIN..=f64::MAX, 7),
    Quantity::new("power", "W", f64::MIN..=f64::MAX, 6),
];
const FOUR: [Quantity; 4] = [input("a0"), input("a1"), input("a2"), input("a3")];
const EIGHT: [Quantity; 8] = [
    input("a0"),
    input("a1"),
    input("a2"),
    input("a3"),
    input("a4"),
    input("a5"),
    input("a6"),
    input("a7"),
];

const SHUNT: Parameter =
    Parameter::new("shunt_ohm", "", "The shunt's resistance; R100 on the part means 0.1.", &[]);
const REFERENCE: Parameter =
    Parameter::new("reference_v", "3.3", "The voltage at the pin VREF.", &[]);
const RANGE: Parameter = Parameter::new(
    "range_v",
    "4.096",
    "The full scale is 6.144, 4.096, 2.048, 1.024, 0.512 or 0.256 V.",
    &[6.144, 4.096, 2.048, 1.024, 0.512, 0.256],
);

const fn input(name: &'static str) -> Quantity {
    Quantity::new(name, "V", -7.0..=7.0, 6)
}

/// The ADS1015 aligns its 12 bits to the left, so one scale serves both chips.
fn ads1x15(chip: Chip, parameters: &[f64]) -> Result<Measure, Fault> {
    let range_v = parameters[0];
    let mut adc = Ads1x1x::new_ads1115(chip.clone(), TargetAddr::Gnd);
    adc.set_full_scale_range(match range_v {
        6.0.. => FullScaleRange::Within6_144V,
        4.0.. => FullScaleRange::Within4_096V,
        2.0.. => FullScaleRange::Within2_048V,
        1.0.. => FullScaleRange::Within1_024V,
        0.5.. => FullScaleRange::Within0_512V,
        _ => FullScaleRange::Within0_256V,
    })?;
    let mut convert = move |input| loop {
        let result = match input {
            0 => adc.read(channel::SingleA0),
            1 => adc.read(channel::SingleA1),
            2 => adc.read(channel::SingleA2),
            _ => adc.read(channel::SingleA3),
        };
        match result {
            Err(nb::Error::WouldBlock) => chip.wait_ms(3),
            done => return Ok(f64::from(done?) * range_v / 32_768.0),
        }
    };
    Ok(Box::new(move || (0..4).map(&mut convert).collect()))
}

fn mcp320x(chip: Chip, reference_v: f64, inputs: usize) -> Measure {
    use InputChannel::{Single0, Single1, Single2, Single3, Single4, Single5, Single6, Single7};
    let mut adc = MCP3208Sync::new_spi(chip, ElectricPotential::new::<volt>(reference_v));
    Box::new(move || {
        let all = [Single0, Single1, Single2, Single3, Single4, Single5, Single6, Single7];
        all.into_iter().take(inputs).map(|input| Ok(adc.convert(input)?.get::<volt>())).collect()
    })
}
