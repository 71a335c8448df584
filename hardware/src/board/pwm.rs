//! The channels of a PWM chip in sysfs, as a board for servos. Pulses that a program times would make a servo tremble.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use super::{Board, BoardError, Edges, InputLine, LineRequest, OutputLine, ServoLine};

const PERIOD_NS: u64 = 20_000_000;
const ONLY_SERVOS: &str = "a PWM chip drives only servos; set chip to a /dev/gpiochip";

/// A folder such as `/sys/class/pwm/pwmchip0`.
pub struct PwmBoard(pub PathBuf);

impl Board for PwmBoard {
    fn open_output(&self, line: &LineRequest, _: bool) -> Result<Box<dyn OutputLine>, BoardError> {
        Err(BoardError::open(line, ONLY_SERVOS))
    }

    fn open_input(&self, line: &LineRequest, _: Edges) -> Result<Box<dyn InputLine>, BoardError> {
        Err(BoardError::open(line, ONLY_SERVOS))
    }

    fn open_servo(&self, line: &LineRequest) -> Result<Box<dyn ServoLine>, BoardError> {
        Ok(Box::new(self.export(line.line).map_err(|e| BoardError::open(line, e.to_string()))?))
    }
}

impl PwmBoard {
    /// The channel stays exported. udev needs a moment to grant access, so a first attempt may fail.
    fn export(&self, line: u32) -> io::Result<Channel> {
        let folder = self.0.join(format!("pwm{line}"));
        if !folder.exists() {
            fs::write(self.0.join("export"), line.to_string())?;
        }
        let lock = File::open(&folder)?;
        lock.try_lock().map_err(|_| io::Error::other("the channel is in use"))?;
        let channel = Channel { folder, line, _lock: lock };
        // The kernel rejects a period below the duty cycle, and any duty cycle while the period is 0.
        let _ = channel.write("duty_cycle", 0);
        channel.write("period", PERIOD_NS)?;
        Ok(channel)
    }
}

struct Channel {
    folder: PathBuf,
    line: u32,
    _lock: File,
}

impl Channel {
    fn write(&self, attribute: &str, value: u64) -> io::Result<()> {
        fs::write(self.folder.join(attribute), value.to_string())
    }
}

impl ServoLine for Channel {
    fn set_pulse(&mut self, width_us: u32) -> Result<(), BoardError> {
        self.write("duty_cycle", u64::from(width_us) * 1_000)
            .and_then(|()| self.write("enable", 1))
            .map_err(|error| BoardError::Set { line: self.line, cause: error.to_string() })
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        if let Err(error) = self.write("enable", 0) {
            tracing::warn!("the pulses of PWM channel {} did not stop: {error}", self.line);
        }
    }
}
