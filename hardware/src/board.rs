//! Boards with GPIO lines: a chip of this machine, or a simulation in memory.

pub mod firmata;
#[cfg(target_os = "linux")]
pub mod linux;
pub mod pwm;
pub mod simulated;

use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{Bias, BoardKind, DeviceConfig};
use crate::driver::DriverError;
use simulated::SimulatedBoard;

/// A change of an input's level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Edge {
    pub line: u32,
    /// The new level: `true` is active ("on", "pressed"), whatever the voltage.
    pub active: bool,
    /// Edges before this one that the board has lost.
    pub missed: u32,
}

/// Takes the edges of an input, on any thread. It never waits.
pub type Edges = Arc<dyn Fn(Edge) + Send + Sync>;

/// A board whose lines can be opened. Each line has one user at a time, and an error leaves the line unchanged.
pub trait Board: Send + Sync {
    fn open_output(
        &self,
        line: &LineRequest,
        initial: bool,
    ) -> Result<Box<dyn OutputLine>, BoardError>;

    /// Edges go to `edges` until the line is dropped.
    fn open_input(
        &self,
        line: &LineRequest,
        edges: Edges,
    ) -> Result<Box<dyn InputLine>, BoardError>;

    /// Opens an output of 50 pulses a second. No pulse is sent yet.
    fn open_servo(&self, line: &LineRequest) -> Result<Box<dyn ServoLine>, BoardError> {
        Err(BoardError::open(line, "this board cannot time the pulses of a servo"))
    }

    fn open_analog(&self, line: &LineRequest) -> Result<Box<dyn AnalogLine>, BoardError> {
        Err(BoardError::open(line, "this board has no analog inputs"))
    }

    /// The descriptor that becomes readable when [`Board::poll`] has work.
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Passes on the edges that have arrived, at each turn of the port. Returns the longest wait until the next call.
    /// An error closes the board.
    fn poll(&self) -> Result<Option<Duration>, DriverError> {
        Ok(None)
    }
}

/// An open analog input. Dropping it releases the line.
pub trait AnalogLine: Send {
    /// The fraction of the full scale.
    fn sample(&self) -> Result<f64, BoardError>;
}

/// An open output of pulses. Dropping it ends the pulses and releases the line.
pub trait ServoLine: Send {
    fn set_pulse(&mut self, width_us: u32) -> Result<(), BoardError>;
}

/// An open output. Dropping it releases the line.
pub trait OutputLine: Send {
    /// After an error the level is unknown.
    fn set(&mut self, active: bool) -> Result<(), BoardError>;
}

/// An open input. Dropping it releases the line.
pub trait InputLine: Send {
    fn read(&self) -> Result<bool, BoardError>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineRequest {
    /// The chip's device file, or the name of another board for errors.
    pub chip: PathBuf,
    /// The offset on the chip.
    pub line: u32,
    /// A low voltage means active.
    pub active_low: bool,
    /// The resistor of an input.
    pub bias: Bias,
    /// Time for which an input must be stable.
    pub debounce_ms: u32,
}

impl From<&DeviceConfig> for LineRequest {
    fn from(device: &DeviceConfig) -> Self {
        Self {
            chip: match device.board {
                BoardKind::Linux => device.chip.clone(),
                BoardKind::Firmata => device.port.as_str().into(),
                BoardKind::Simulated => "the simulated board".into(),
            },
            line: device.line,
            active_low: device.active_low,
            bias: device.bias,
            debounce_ms: device.debounce_ms,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BoardError {
    #[error("cannot open line {line} of {chip}: {cause}")]
    Open {
        chip: PathBuf,
        line: u32,
        /// The system's error, with a hint for common cases.
        cause: String,
    },
    #[error("cannot set line {line}: {cause}; its level is not known")]
    Set { line: u32, cause: String },
    #[error("cannot read line {line}: {cause}")]
    Read { line: u32, cause: String },
    #[error("the driver was cut off from its board")]
    Revoked,
}

impl BoardError {
    pub fn open(request: &LineRequest, cause: impl Into<String>) -> Self {
        Self::Open { chip: request.chip.clone(), line: request.line, cause: cause.into() }
    }
}

#[derive(Clone, Default)]
pub struct Boards {
    simulated: SimulatedBoard,
}

impl Boards {
    pub fn simulated(&self) -> &SimulatedBoard {
        &self.simulated
    }
}
