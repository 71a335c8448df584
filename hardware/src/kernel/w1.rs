//! Thermometers on the kernel's 1-Wire bus.

use std::path::PathBuf;

use outpost_formats::hex;

use super::{folder, read, with_port};
use crate::{Driver, DriverError, DriverSpec, Open, PortKind, Readings, Resource, ValueType};

pub const DRIVER: DriverSpec = DriverSpec {
    name: "w1",
    about: "1-Wire thermometers: DS18B20, DS18S20, DS1822",
    port: PortKind::Files,
    settings: &[],
    interval_ms: 10_000,
    resources: |config| {
        with_port(config, vec![Resource::new("temperature", ValueType::Float, "°C")])
    },
    open: Open::Driver(|device| Ok(Box::new(Thermometer(folder(device)?.join("w1_slave"))))),
};

struct Thermometer(PathBuf);

impl Driver for Thermometer {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        let celsius = parse(&read(&self.0)?).map_err(|cause| {
            DriverError::Failed(format!("the thermometer {cause}; check its wiring and power"))
        })?;
        readings.push("temperature", celsius);
        Ok(())
    }
}

/// The second line has the chip's scratchpad and the kernel's result.
fn parse(text: &str) -> Result<f64, &'static str> {
    let checked = text.split_once("YES\n").and_then(|(_, line)| line.split_once("t="));
    let (scratchpad, milli) = checked.ok_or("gave no answer with a right checksum")?;
    match (hex::decode(scratchpad).as_deref(), milli.parse::<i32>()) {
        // Zeros have a right checksum.
        (Some([0, 0, 0, 0, 0, 0, 0, 0, 0]), _) => Err("sent only zeros"),
        // A conversion that gives 85 °C sets this byte to 0x10.
        (Some([.., 0x0c, _, _]), Ok(85_000)) => Err("sent its power-on value of 85 °C"),
        (Some(_), Ok(milli @ -55_000..=125_000)) => Ok(f64::from(milli) / 1e3),
        _ => Err("sent a value outside its range"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn values_that_only_look_like_temperatures_are_rejected() {
        for (verdict, scratchpad, milli, expected) in [
            ("YES", "50 05 4b 46 7f ff 10 10 bd", 85_000, Some(85.0)),
            ("YES", "50 05 4b 46 7f ff 0c 10 1c", 85_000, None),
            ("YES", "00 00 00 00 00 00 00 00 00", 0, None),
            ("YES", "ff 07 4b 46 7f ff 01 10 2f", 127_937, None),
            ("NO", "91 01 4b 46 7f ff 0f 10 00", 25_062, None),
        ] {
            let text = format!("{scratchpad} : crc=00 {verdict}\n{scratchpad} t={milli}");
            assert_eq!(super::parse(&text).ok(), expected, "{text}");
        }
    }
}
