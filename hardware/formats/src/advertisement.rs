//! Measurements in Bluetooth LE advertisements, and the formats with a fixed layout.

/// Ruuvi's company identifier in manufacturer data.
pub const RUUVI_COMPANY: u16 = 0x0499;
/// The service whose data the ATC and pvvx firmwares send.
pub const ATC_SERVICE: u16 = 0x181a;

#[derive(Debug, Clone, PartialEq)]
pub struct Measurement {
    pub name: String,
    pub value: Value,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value {
    Number(f64),
    Flag(bool),
    Event(&'static str),
}

/// The reason for rejecting a whole advertisement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the advertisement has a wrong length")]
    Length,
    #[error("the advertisement has the unsupported format {0}; update the sensor's firmware")]
    Format(u8),
    #[error("the advertisement is encrypted; set `key_file`")]
    KeyMissing,
    #[error("the advertisement is not encrypted with the key in `key_file`")]
    KeyWrong,
    #[error(
        "the advertisement's counter is not above the last one; after a battery change the third packet counts"
    )]
    Replayed,
}

/// Decodes Ruuvi's data format 5. Fields that the tag marks as unavailable are left out.
pub fn ruuvi(data: &[u8]) -> Result<Vec<Measurement>, Error> {
    match data {
        [5, ..] if data.len() >= 18 => {}
        [5, ..] | [] => return Err(Error::Length),
        [format, ..] => return Err(Error::Format(*format)),
    }
    let word = |at: usize| u16::from_be_bytes([data[at], data[at + 1]]);
    let unless = |raw: u16, unavailable| (raw != unavailable).then(|| f64::from(raw));
    let signed = |at| (word(at) != 0x8000).then(|| f64::from(word(at) as i16));
    let fields = [
        ("temperature", signed(1).map(|raw| raw / 200.0)),
        ("humidity", unless(word(3), 0xffff).map(|raw| raw / 400.0)),
        ("pressure", unless(word(5), 0xffff).map(|raw| (raw + 50_000.0) / 100.0)),
        ("acceleration_x", signed(7).map(|raw| raw / 1e3)),
        ("acceleration_y", signed(9).map(|raw| raw / 1e3)),
        ("acceleration_z", signed(11).map(|raw| raw / 1e3)),
        ("voltage", unless(word(13) >> 5, 0x7ff).map(|raw| (raw + 1_600.0) / 1e3)),
        ("movements", unless(data[15].into(), 0xff)),
    ];
    Ok(fields.into_iter().filter_map(|(name, value)| Some(number(name, value?))).collect())
}

/// Decodes the formats "atc1441" and "custom", which differ in length and byte order.
pub fn atc(data: &[u8]) -> Result<Vec<Measurement>, Error> {
    let (temperature, humidity, battery, millivolts) = match data.get(6..) {
        Some(&[t0, t1, humidity, battery, v0, v1, _]) => (
            f64::from(i16::from_be_bytes([t0, t1])) / 10.0,
            f64::from(humidity),
            battery,
            u16::from_be_bytes([v0, v1]),
        ),
        Some(&[t0, t1, h0, h1, v0, v1, battery, _, _]) => (
            f64::from(i16::from_le_bytes([t0, t1])) / 100.0,
            f64::from(u16::from_le_bytes([h0, h1])) / 100.0,
            battery,
            u16::from_le_bytes([v0, v1]),
        ),
        _ => return Err(Error::Length),
    };
    Ok(vec![
        number("temperature", temperature),
        number("humidity", humidity),
        number("battery", battery.into()),
        number("voltage", f64::from(millivolts) / 1e3),
    ])
}

fn number(name: &str, value: f64) -> Measurement {
    Measurement { name: name.into(), value: Value::Number(value) }
}
