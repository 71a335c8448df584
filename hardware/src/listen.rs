//! The common part of drivers whose devices send unasked: lines from a stream, discarded ones, and silence.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_formats::lines::{Checksum, Discarded, Lines};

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
    pause: Option<Pause>,
    last_byte: Instant,
    silence_s: u32,
    received: Instant,
    discarded: u64,
    cause: Option<String>,
}

/// The silence after which the bytes so far are no part of the next line.
#[derive(Clone, Copy)]
pub struct Pause {
    pub length: Duration,
    /// The bytes are a whole message. Otherwise they are discarded.
    pub ends_line: bool,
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
            pause: None,
            last_byte: Instant::now(),
            silence_s: silence_s.unwrap_or(0),
            received: Instant::now(),
            discarded: 0,
            cause: None,
        }
    }

    /// For messages without a checksum, of which no piece may pass. A byte within `quiet` may be the middle of a line.
    pub fn for_whole_lines(
        mut self,
        quiet: Option<Duration>,
        pause: Option<Pause>,
        checksum: Checksum,
    ) -> Result<Self, DriverError> {
        let mut first = [0];
        let length = quiet.map_or(Ok(0), |quiet| self.stream.read(&mut first, quiet))?;
        (self.lines, self.pause, self.last_byte) =
            (Lines::with_frames(length == 0).with_checksum(checksum), pause, Instant::now());
        // One byte completes no line.
        first[..length].iter().for_each(|byte| _ = self.lines.push(*byte));
        Ok(self)
    }

    fn take(
        &mut self,
        line: Result<Option<Vec<u8>>, Discarded>,
        readings: &mut Readings,
    ) -> Result<(), String> {
        if let Some(line) = line.map_err(|error| error.to_string())? {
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
            let line = self.lines.push(*byte);
            self.take(line, readings).unwrap_or_else(|cause| self.discard(cause));
        }
        if length > 0 {
            self.last_byte = Instant::now();
        } else if let (Some(pause), Some(Duration::ZERO)) = (self.pause, self.read_again_in()) {
            let line = self.lines.handle_pause(pause.ends_line);
            self.take(line, readings).unwrap_or_else(|cause| self.discard(cause));
        }
        readings.push("discarded", self.discarded);
        Ok(())
    }

    fn read_again_in(&self) -> Option<Duration> {
        let pause = self.pause.filter(|_| self.lines.is_open())?;
        Some(pause.length.saturating_sub(self.last_byte.elapsed()))
    }

    fn silence(&self) -> Option<String> {
        let is_overdue =
            self.silence_s != 0 && self.received.elapsed().as_secs() >= u64::from(self.silence_s);
        let cause = self.cause.as_deref().unwrap_or("the device is silent");
        is_overdue
            .then(|| format!("no valid message for {} s (silence_s): {cause}", self.silence_s))
    }
}
