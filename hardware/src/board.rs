//! Boards with GPIO lines: a chip of this machine, or a simulation in memory.

#[cfg(target_os = "linux")]
pub mod linux;
pub mod simulated;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::config::{Bias, BoardKind, DeviceConfig};
use simulated::SimulatedBoard;

/// Edges of an input that may wait for its device. Lower: a burst of bounces loses edges; higher: an oscillating line
/// keeps the device busy with the past. Further edges are dropped, and the device reads the level anyway.
pub const EDGES_WAITING_MAX: usize = 64;

/// A change of an input's level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Edge {
    /// The new level: `true` is active ("on", "pressed"), whatever the voltage.
    pub active: bool,
}

/// A board whose lines can be opened. Each line has one user at a time.
pub trait Board: Send + Sync {
    /// An error leaves the line unchanged.
    fn open_output(
        &self,
        line: &LineRequest,
        initial: bool,
    ) -> Result<Box<dyn OutputLine>, BoardError>;

    /// Edges arrive in `edges` until the line is dropped; those beyond its capacity are dropped.
    /// Needs a tokio runtime. An error leaves the line unchanged.
    fn open_input(
        &self,
        line: &LineRequest,
        edges: mpsc::Sender<Edge>,
    ) -> Result<Box<dyn InputLine>, BoardError>;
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
    /// The chip's device file; a simulated board ignores it.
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
            chip: device.chip.clone(),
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
}

impl BoardError {
    fn open(request: &LineRequest, cause: impl Into<String>) -> Self {
        Self::Open { chip: request.chip.clone(), line: request.line, cause: cause.into() }
    }
}

#[derive(Clone, Default)]
pub struct Boards {
    simulated: SimulatedBoard,
}

impl Boards {
    pub(crate) fn get(&self, kind: BoardKind) -> Arc<dyn Board> {
        match kind {
            #[cfg(target_os = "linux")]
            BoardKind::Linux => Arc::new(linux::LinuxBoard),
            #[cfg(not(target_os = "linux"))]
            BoardKind::Linux => Arc::new(NoBoard),
            BoardKind::Simulated => Arc::new(self.simulated.clone()),
        }
    }

    pub fn simulated(&self) -> &SimulatedBoard {
        &self.simulated
    }
}

#[cfg(target_os = "linux")]
fn hint(chip: &std::path::Path) -> &'static str {
    match std::fs::File::open(chip).map_err(|e| e.kind()) {
        Err(std::io::ErrorKind::NotFound) => {
            " (there is no such device: see `gpiodetect`; in a container, pass --device)"
        }
        Err(std::io::ErrorKind::PermissionDenied) => {
            " (permission denied: is the user in the group gpio?)"
        }
        _ => "",
    }
}

/// Used where there is no GPIO character device.
#[cfg(not(target_os = "linux"))]
struct NoBoard;

#[cfg(not(target_os = "linux"))]
impl Board for NoBoard {
    fn open_output(&self, line: &LineRequest, _: bool) -> Result<Box<dyn OutputLine>, BoardError> {
        Err(BoardError::open(line, "GPIO lines exist on Linux only"))
    }

    fn open_input(
        &self,
        line: &LineRequest,
        _: mpsc::Sender<Edge>,
    ) -> Result<Box<dyn InputLine>, BoardError> {
        Err(BoardError::open(line, "GPIO lines exist on Linux only"))
    }
}
