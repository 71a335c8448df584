//! The kernel's sensors: hardware monitoring (hwmon) and industrial I/O (IIO).

use std::path::{Path, PathBuf};

use super::{entries, folder, number, with_port};
use crate::chips::sensor::round;
use crate::{
    Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Resource, Setting,
    ValueType,
};

pub const HWMON: DriverSpec = DriverSpec {
    name: "hwmon",
    about: "Any sensor of the kernel's hwmon: temperatures, fans, voltages",
    port: PortKind::Files,
    settings: &[Setting {
        key: "channels",
        default: "all",
        about: "The resources to read. One that cannot be read fails the device.",
    }],
    interval_ms: 10_000,
    resources: |config| {
        config.setting::<Vec<String>>("channels").and(with_port(config, Vec::new()))
    },
    open: Open::Driver(|device| open(device, hwmon)),
};

pub const IIO: DriverSpec = DriverSpec {
    name: "iio",
    about: "Any sensor of the kernel's IIO: DHT22, HX711, HC-SR04, BME680, ADCs",
    open: Open::Driver(|device| open(device, iio)),
    ..HWMON
};

struct Channel {
    name: String,
    unit: &'static str,
    /// Converts the kernel's unit.
    factor: f64,
    value: PathBuf,
    offset: Option<PathBuf>,
    scale: Option<PathBuf>,
    fault: Option<PathBuf>,
}

fn open(
    device: &OpenDevice<'_>,
    channel: fn(&Path, &str) -> Option<Channel>,
) -> Result<Box<dyn Driver>, DriverError> {
    let folder = folder(device)?;
    let mut all: Vec<_> =
        entries(&folder).iter().filter_map(|file| channel(&folder, file)).collect();
    if let Some(wanted) =
        device.config.setting::<Vec<String>>("channels").map_err(DriverError::Failed)?
    {
        let known: Vec<_> = all.iter().map(|channel| channel.name.clone()).collect();
        if let Some(name) = wanted.iter().find(|name| !known.contains(name)) {
            return Err(DriverError::Failed(format!(
                "settings.channels has {name:?}; there are: {}",
                known.join(", ")
            )));
        }
        all.retain(|channel| wanted.contains(&channel.name));
    }
    if all.is_empty() {
        return Err(DriverError::Failed(format!("{} has no channel to read", folder.display())));
    }
    Ok(Box::new(Channels(all)))
}

fn hwmon(folder: &Path, file: &str) -> Option<Channel> {
    let name = file.strip_suffix("_input")?;
    let (unit, factor) = match kind(name) {
        "temp" => ("°C", 1e-3),
        "humidity" => ("%", 1e-3),
        "in" => ("V", 1e-3),
        "curr" => ("A", 1e-3),
        "power" => ("W", 1e-6),
        "energy" => ("J", 1e-6),
        "fan" => ("rpm", 1.0),
        _ => ("", 1.0),
    };
    let fault = Some(folder.join(format!("{name}_fault"))).filter(|file| file.exists());
    Some(Channel {
        name: name.into(),
        unit,
        factor,
        value: folder.join(file),
        offset: None,
        scale: None,
        fault,
    })
}

fn iio(folder: &Path, file: &str) -> Option<Channel> {
    let (name, form) = file.strip_prefix("in_")?.rsplit_once('_')?;
    let is_raw = form == "raw" && !folder.join(format!("in_{name}_input")).exists();
    if !is_raw && form != "input" {
        return None;
    }
    // An attribute belongs to one channel, or is shared by type, by direction or by all.
    let attribute = |attribute: &str| {
        let shared = name.split('-').map(kind).collect::<Vec<_>>().join("-");
        let prefixes =
            [format!("in_{name}_"), format!("in_{shared}_"), "in_".into(), String::new()];
        prefixes
            .into_iter()
            .map(|prefix| folder.join(prefix + attribute))
            .find(|file| is_raw && file.exists())
    };
    let (offset, scale) = (attribute("offset"), attribute("scale"));
    let (unit, factor) = if is_raw && scale.is_none() { ("", 1.0) } else { iio_unit(kind(name)) };
    Some(Channel {
        name: name.replace('+', "_"),
        unit,
        factor,
        value: folder.join(file),
        offset,
        scale,
        fault: None,
    })
}

fn iio_unit(kind: &str) -> (&'static str, f64) {
    match kind {
        "temp" => ("°C", 1e-3),
        "humidityrelative" => ("%", 1e-3),
        "pressure" => ("hPa", 10.0),
        "voltage" => ("V", 1e-3),
        "current" => ("A", 1e-3),
        "power" => ("W", 1e-3),
        "resistance" => ("Ω", 1.0),
        "illuminance" => ("lx", 1.0),
        "distance" => ("m", 1.0),
        "accel" => ("m/s²", 1.0),
        "anglvel" => ("rad/s", 1.0),
        "magn" => ("µT", 100.0),
        "concentration" => ("ppm", 1e4),
        "massconcentration" => ("µg/m³", 1.0),
        _ => ("", 1.0),
    }
}

fn kind(channel: &str) -> &str {
    channel.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default()
}

impl Channel {
    fn read(&self) -> Result<f64, DriverError> {
        let or = |file: &Option<PathBuf>, default| file.as_deref().map_or(Ok(default), number);
        if or(&self.fault, 0.0)? != 0.0 {
            return Err(DriverError::Failed(format!(
                "the kernel reports a fault of {}; connect it, or leave it out of settings.channels",
                self.name
            )));
        }
        let value = (number(&self.value)? + or(&self.offset, 0.0)?) * or(&self.scale, 1.0)?;
        Ok(round(value * self.factor, 10))
    }
}

struct Channels(Vec<Channel>);

impl Driver for Channels {
    fn resources(&self) -> Option<Vec<Resource>> {
        Some(self.0.iter().map(|c| Resource::new(&c.name, ValueType::Float, c.unit)).collect())
    }

    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.0
            .iter()
            .try_for_each(|channel| channel.read().map(|value| readings.push(&channel.name, value)))
    }
}
