//! A raw serial line, as lines of text or as bytes in hexadecimal.

use std::sync::Arc;
use std::time::Duration;

use outpost_formats::hex;
use outpost_formats::lines::Checksum;

use crate::listen::{self, Listener, Pause};
use crate::port::Stream;
use crate::{
    DeviceConfig, Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings, Report,
    Resource, Setting, Value, ValueType,
};

pub const LINES: DriverSpec = DriverSpec {
    name: "serial",
    about: "Lines of text on a serial line: scanners, scales, sketches",
    port: PortKind::Stream,
    settings: &[
        Setting {
            key: "newline",
            default: r#""\n""#,
            about: "The end of each sent line. Received lines end in CR, LF or both, or stand between STX and ETX.",
        },
        Setting {
            key: "end",
            default: r#""line""#,
            about: "`\"pause\"` also ends a received message at a pause, for a device that sends no line end.",
        },
        Setting {
            key: "pause_ms",
            default: "2000",
            about: "The pause after which a line without an end is discarded; 0: never. With `end = \"pause\"` the default is 100.",
        },
        Setting {
            key: "keep_first_line",
            default: "false",
            about: "Publishes a line that arrives right after the port opens, for a device that answers each new connection.",
        },
        Setting {
            key: "checksum",
            default: r#""auto""#,
            about: "The checksum of frames that begin with STX. `\"after_line\"` drops all bytes after a frame's first line; `\"none\"` drops nothing.",
        },
        SILENCE,
    ],
    interval_ms: 1_000,
    resources: |config| {
        pause(config)?;
        checksum(config)?;
        config.setting::<bool>("keep_first_line")?;
        config.setting::<String>("newline").and(listen::resources(config, vec![event("line")]))
    },
    open: Open::Driver(open),
};

pub const BYTES: DriverSpec = DriverSpec {
    name: "serial_bytes",
    about: "Bytes on a serial line, in hexadecimal",
    port: PortKind::Stream,
    settings: &[],
    interval_ms: 0,
    resources: |_| Ok(vec![event("bytes")]),
    open: Open::Driver(|device| Ok(Box::new(Bytes(device.port.stream()?)))),
};

const SILENCE: Setting = listen::silence("0");

/// A device that is in the middle of a line sends its next byte within this time and ten characters.
const QUIET: Duration = Duration::from_millis(100);

fn pause(config: &DeviceConfig) -> Result<Option<Pause>, String> {
    let ends_line = match config.setting::<String>("end")?.as_deref() {
        None | Some("line") => false,
        Some("pause") => true,
        Some(other) => {
            return Err(format!("settings.end is {other:?}; write \"line\" or \"pause\""));
        }
    };
    match config.setting::<u32>("pause_ms")?.unwrap_or(if ends_line { 100 } else { 2_000 }) {
        0 if ends_line => Err("settings.pause_ms must be above 0 with end = \"pause\"".into()),
        0 => Ok(None),
        ms => Ok(Some(Pause { length: Duration::from_millis(ms.into()), ends_line })),
    }
}

fn checksum(config: &DeviceConfig) -> Result<Checksum, String> {
    match config.setting::<String>("checksum")?.as_deref() {
        None | Some("auto") => Ok(Checksum::Auto),
        Some("none") => Ok(Checksum::None),
        Some("after_line") => Ok(Checksum::AfterLine),
        Some(other) => Err(format!(
            "settings.checksum is {other:?}; write \"auto\", \"none\" or \"after_line\""
        )),
    }
}

fn event(name: &str) -> Resource {
    Resource { report: Report::Event, ..Resource::new(name, ValueType::Text, "").writable() }
}

fn open(device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
    let newline = device
        .config
        .setting("newline")
        .map_err(DriverError::Failed)?
        .unwrap_or_else(|| "\n".into());
    let listener = Listener::new(device.config, SILENCE, device.port.stream()?, Box::new(decode));
    let quiet = QUIET + Duration::from_secs(110) / device.config.serial.baud.max(1);
    let pause = pause(device.config).map_err(DriverError::Failed)?;
    let keeps_first = device.config.setting("keep_first_line") == Ok(Some(true));
    let quiet = (!keeps_first).then(|| quiet.min(device.config.deadline() / 2));
    let checksum = checksum(device.config).map_err(DriverError::Failed)?;
    let listener = listener.for_whole_lines(quiet, pause, checksum)?;
    Ok(Box::new(Text { listener, newline }))
}

fn decode(line: &[u8], readings: &mut Readings) -> Result<(), String> {
    let text = str::from_utf8(line).map_err(
        |_| "the line is not UTF-8; check the baud rate, or use the driver serial_bytes",
    )?;
    readings.push("line", text);
    Ok(())
}

struct Text {
    listener: Listener,
    newline: String,
}

impl Driver for Text {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.listener.read(readings)
    }

    fn read_again_in(&self) -> Option<Duration> {
        self.listener.read_again_in()
    }

    fn silence(&self) -> Option<String> {
        self.listener.silence()
    }

    fn write(&mut self, _: &str, value: &Value, _: u64) -> Result<(), DriverError> {
        self.listener.stream.write_all(format!("{value}{}", self.newline).as_bytes())
    }
}

struct Bytes(Arc<dyn Stream>);

impl Driver for Bytes {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        let mut buffer = [0; 512];
        if let length @ 1.. = self.0.read(&mut buffer, Duration::ZERO)? {
            readings.push("bytes", hex::encode(&buffer[..length]));
        }
        Ok(())
    }

    fn write(&mut self, _: &str, value: &Value, _: u64) -> Result<(), DriverError> {
        let rejected =
            || DriverError::Rejected("the command must be hexadecimal, such as 01 a0 ff".into());
        self.0.write_all(&value.as_str().and_then(hex::decode).ok_or_else(rejected)?)
    }
}
