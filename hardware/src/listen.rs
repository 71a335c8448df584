//! The common part of drivers whose devices send unasked: lines from a stream, discarded ones, and silence.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_formats::lines::Lines;

use crate::port::Stream;
use crate::{DeviceConfig, DriverError, Readings, Resource, Setting, ValueType};

/// Turns one line into readings. The error is the reason for discarding the line.
pub type Decode = Box<dyn FnMut(&[u8], &mut Readings) -> Result<(), String> + Send>;

pub const fn silence(default: &'static str) -> Setting {
    Setting {
        key: "silence_s",
        default,
        about: "Seconds without a valid message after which the device is offline until its next one. 0: never.",
    }
}

/// Checks `silence_s`, and adds the counter of discarded messages.
pub fn resources(
    config: &DeviceConfig,
    mut resources: Vec<Resource>,
) -> Result<Vec<Resource>, String> {
    config.setting::<u32>("silence_s")?;
    resources.push(Resource::new("discarded", ValueType::Integer, ""));
    Ok(resources)
}

/// A bad message is no failure, because noise or a stranger's radio could then pause the device.
pub struct Listener {
    pub stream: Arc<dyn Stream>,
    device: String,
    decode: Decode,
    lines: Lines,
    silence_s: u32,
    received: Instant,
    discarded: u64,
    cause: Option<String>,
}

impl Listener {
    pub fn new(
        config: &DeviceConfig,
        silence: Setting,
        stream: Arc<dyn Stream>,
        decode: Decode,
    ) -> Self {
        let silence_s = config.setting(silence.key).ok().flatten().or(silence.default.parse().ok());
        Self {
            stream,
            device: config.name.clone(),
            decode,
            lines: Lines::default(),
            silence_s: silence_s.unwrap_or(0),
            received: Instant::now(),
            discarded: 0,
            cause: None,
        }
    }

    fn push(&mut self, byte: u8, readings: &mut Readings) -> Result<(), String> {
        if let Some(line) = self.lines.push(byte).map_err(|error| error.to_string())? {
            (self.decode)(&line, readings)?;
            (self.received, self.cause) = (Instant::now(), None);
        }
        Ok(())
    }

    fn discard(&mut self, cause: String) {
        self.discarded += 1;
        if self.discarded.is_power_of_two() {
            tracing::warn!(
                device = self.device,
                count = self.discarded,
                "discarded a message: {cause}"
            );
        }
        self.cause = Some(cause);
    }
}

impl crate::Driver for Listener {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        let mut buffer = [0; 1_024];
        let length = self.stream.read(&mut buffer, Duration::ZERO)?;
        for byte in &buffer[..length] {
            self.push(*byte, readings).unwrap_or_else(|cause| self.discard(cause));
        }
        readings.push("discarded", self.discarded);
        Ok(())
    }

    fn silence(&self) -> Option<String> {
        let is_overdue =
            self.silence_s != 0 && self.received.elapsed().as_secs() >= u64::from(self.silence_s);
        let cause = self.cause.as_deref().unwrap_or("the device is silent");
        is_overdue
            .then(|| format!("no valid message for {} s (silence_s): {cause}", self.silence_s))
    }
}
