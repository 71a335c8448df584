//! A satellite receiver that sends the NMEA 0183 sentences GGA and RMC.

use nmea::ParseResult;
use nmea::sentences::rmc::RmcStatusOfFix;
use nmea::sentences::{FixType, GgaData, RmcData};

use crate::chips::sensor::round;
use crate::listen::{self, Listener};
use crate::{DeviceConfig, DriverSpec, Open, PortKind, Readings, Resource, Setting, ValueType};

pub const DRIVER: DriverSpec = DriverSpec {
    name: "nmea",
    about: "GPS and other satellite receivers with NMEA 0183",
    port: PortKind::Stream,
    settings: &[SILENCE],
    interval_ms: 1_000,
    resources,
    open: Open::Driver(|device| {
        Ok(Box::new(Listener::new(device.config, SILENCE, device.port.stream()?, Box::new(decode))))
    }),
};

const SILENCE: Setting = listen::silence("10");
const KNOT_M_S: f64 = 1_852.0 / 3_600.0;

fn resources(config: &DeviceConfig) -> Result<Vec<Resource>, String> {
    let numbers = [
        ("latitude", "°"),
        ("longitude", "°"),
        ("altitude", "m"),
        ("speed", "m/s"),
        ("course", "°"),
        ("hdop", ""),
        ("satellites", ""),
    ];
    let mut all = vec![Resource::new("fix", ValueType::Bool, "")];
    all.extend(numbers.map(|(name, unit)| Resource::new(name, ValueType::Float, unit)));
    listen::resources(config, all)
}

fn decode(line: &[u8], readings: &mut Readings) -> Result<(), String> {
    // Receivers mix binary messages between their sentences.
    let sentence = &line[line.iter().rposition(|byte| *byte == b'$').unwrap_or(0)..];
    let is_wanted = matches!(sentence.get(3..7), Some(b"GGA," | b"RMC,"));
    match nmea::parse_bytes(sentence) {
        Ok(ParseResult::GGA(data)) => gga(&data, readings),
        Ok(ParseResult::RMC(data)) => rmc(&data, readings),
        _ if !is_wanted && matches!(sentence, [b'$', .., b'*', _, _]) => {}
        _ => return Err("the line is no valid NMEA sentence; check the baud rate".into()),
    }
    Ok(())
}

fn gga(data: &GgaData, readings: &mut Readings) {
    let has_fix = data.fix_type.is_some_and(FixType::is_valid);
    readings.push("fix", has_fix);
    push(readings, "satellites", data.fix_satellites.map(f64::from), 0);
    if has_fix {
        push(readings, "latitude", data.latitude, 8);
        push(readings, "longitude", data.longitude, 8);
        push(readings, "altitude", data.altitude.map(f64::from), 2);
        push(readings, "hdop", data.hdop.map(f64::from), 2);
    }
}

fn rmc(data: &RmcData, readings: &mut Readings) {
    let has_fix = data.status_of_fix != RmcStatusOfFix::Invalid;
    readings.push("fix", has_fix);
    if has_fix {
        push(readings, "latitude", data.lat, 8);
        push(readings, "longitude", data.lon, 8);
        push(readings, "speed", data.speed_over_ground.map(|knots| f64::from(knots) * KNOT_M_S), 2);
        push(readings, "course", data.true_course.map(f64::from), 2);
    }
}

fn push(readings: &mut Readings, name: &str, value: Option<f64>, decimals: i32) {
    if let Some(value) = value.filter(|value| value.is_finite()) {
        readings.push(name, round(value, decimals));
    }
}
