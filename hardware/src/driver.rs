//! The traits of drivers. A [`Driver`] serves one device; a [`Protocol`] serves all devices of a byte stream.
//!
//! All calls run on the thread of the port, one at a time, and may block. A call that panics or outlasts
//! [`DeviceConfig::deadline`] is cut off from the port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_formats::lines::Interruption;
pub use outpost_modbus::Line;

use crate::board::{BoardError, Edge, Edges, LineRequest};
use crate::config::DeviceConfig;
use crate::port::{Port, Stream};
use crate::resource::{Resource, Value};

/// Longest command. Lower: texts for displays do not fit; higher: waiting commands hold more memory.
pub const COMMAND_BYTES_MAX: usize = 1_024;

/// The driver of one device. After a failure the driver is stopped, dropped and opened again.
pub trait Driver: Send {
    /// Resources that were found while opening. They replace those of the catalogue.
    fn resources(&self) -> Option<Vec<Resource>> {
        None
    }

    /// Reads the device: after opening, at each interval, after each other call, and when its stream has bytes.
    /// The driver of a stream must take those bytes.
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError>;

    /// The cause, while a device that sends unasked is overdue. The device is offline, and the driver goes on reading.
    fn silence(&self) -> Option<String> {
        None
    }

    /// The cause, while the device works and yet loses data. The node lists it among its problems.
    fn problem(&self) -> Option<String> {
        None
    }

    /// The time after a read at which the driver wants the next one, whatever the interval.
    fn read_again_in(&self) -> Option<Duration> {
        None
    }

    /// The resources that have lost their values since the last call, each with the cause. The device goes on.
    fn take_invalid(&mut self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// The state for the device's next driver, if this one ends after the last read.
    fn handover(&self) -> Handover {
        Handover::default()
    }

    /// Takes the state of the device's last driver, before the first read.
    fn take_over(&mut self, handover: Handover) {
        let _ = handover;
    }

    /// Carries out a command. The resource is writable, and the value has its type.
    fn write(&mut self, resource: &str, value: &Value, now_ms: u64) -> Result<(), DriverError> {
        let _ = (resource, value, now_ms);
        Err(DriverError::Rejected("the device takes no commands".into()))
    }

    /// Handles a change of an input's level.
    fn handle_edge(&mut self, edge: Edge, readings: &mut Readings) {
        let _ = (edge, readings);
    }

    fn poll_timeout(&self) -> Option<u64> {
        None
    }

    fn handle_timeout(&mut self, now_ms: u64) -> Result<(), DriverError> {
        let _ = now_ms;
        Ok(())
    }

    /// Leaves the device in its safe state. GPIO outputs return to their initial level without this call.
    fn stop(&mut self) -> Result<(), DriverError> {
        Ok(())
    }
}

/// The state of a stream of lines that outlasts a closed port.
#[derive(Debug, Clone, Copy, Default)]
pub struct Handover {
    pub(crate) interruption: Interruption,
    pub(crate) discarded: u64,
}

/// Values by the name of their resource, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Readings(pub Vec<(String, Value)>);

impl Readings {
    pub fn push(&mut self, resource: &str, value: impl Into<Value>) {
        self.0.push((resource.to_owned(), value.into()));
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// A wrong command. The device is unchanged and goes on.
    #[error("{0}")]
    Rejected(String),
    /// No answer, or a wrong one. Five in a row pause the device for a minute.
    #[error("{0}")]
    Failed(String),
    /// The port is gone. It is searched and opened again, and no device is blamed.
    #[error("{0}")]
    Disconnected(String),
}

impl From<BoardError> for DriverError {
    fn from(error: BoardError) -> Self {
        Self::Failed(error.to_string())
    }
}

pub struct OpenDevice<'a> {
    pub config: &'a DeviceConfig,
    pub port: &'a Port,
    /// The way from input lines to [`Driver::handle_edge`].
    pub edges: Edges,
}

impl OpenDevice<'_> {
    pub fn line(&self) -> LineRequest {
        LineRequest::from(self.config)
    }
}

/// Creates a driver and sets the initial state of its device.
pub type OpenDriver = fn(&OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError>;

/// Creates a protocol without devices. The configuration is that of the first device, for the settings of the port.
pub type OpenProtocol = fn(Arc<dyn Stream>, &DeviceConfig) -> Box<dyn Protocol>;

/// The number of a device on its port. A device gets a new number each time it is added.
pub type DeviceId = u64;

/// A protocol that schedules the devices of one stream by itself, such as Modbus. It lives as long as the port.
pub trait Protocol: Send {
    /// Starts to poll a device: a new one, or one whose pause is over.
    fn add(&mut self, id: DeviceId, config: &DeviceConfig, now: Instant)
    -> Result<(), DriverError>;

    /// Forgets a paused or deleted device, and its waiting commands.
    fn remove(&mut self, id: DeviceId);

    /// Queues a command. The resource is writable, and the value has its type.
    fn write(&mut self, id: DeviceId, resource: &str, value: &Value) -> Result<(), DriverError>;

    /// Like [`Self::write`], for a protocol in which commands can wait. The command must not take effect after `expires`.
    fn write_before(
        &mut self,
        id: DeviceId,
        resource: &str,
        value: &Value,
        _expires: Instant,
    ) -> Result<(), DriverError> {
        self.write(id, resource, value)
    }

    /// The state in which the protocol wants its TCP connection, after a turn. In any state but `Open` the protocol has
    /// dropped its stream. The devices stay as they are.
    fn line(&self) -> Line {
        Line::Open
    }

    /// Takes the result of an attempt for [`Line::Wanted`], which began at `began`. An error closes the port.
    fn handle_dialed(
        &mut self,
        stream: Result<Arc<dyn Stream>, String>,
        began: Instant,
    ) -> Result<(), DriverError> {
        let _ = began;
        stream.map(drop).map_err(DriverError::Disconnected)
    }

    /// The commands of a device that have no outcome yet.
    fn commands_waiting(&self, _id: DeviceId) -> usize {
        0
    }

    /// Queues a single request of `outpost modbus`. Other protocols drop it, which its caller notices.
    fn inquire(&mut self, _inquiry: crate::modbus::Inquiry) {}

    /// The traffic since the last call.
    fn take_counts(&mut self) -> outpost_modbus::Counts {
        outpost_modbus::Counts::default()
    }

    /// Takes the bytes that have arrived, sends the requests that are due, and returns the time of its next turn.
    /// A turn also follows each other call and each arrival of bytes, so it need not wait. An error closes the stream.
    fn turn(
        &mut self,
        now: Instant,
        outcomes: &mut Vec<(DeviceId, Outcome)>,
    ) -> Result<Option<Instant>, DriverError>;
}

/// The result of an exchange with one device of a [`Protocol`].
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// A success, with any number of values.
    Read(Readings),
    /// One resource has no value until its next reading. The device goes on.
    Invalid { resource: String, cause: String },
    /// A poll has ended. The resources in `missed` had no answer in it.
    Polled { missed: Vec<String> },
    /// The device has answered a command, and the resource is read next. `expected` is the command's value at the
    /// resolution of the resource.
    Written { resource: String, expected: Option<Value> },
    /// A queued command was not carried out.
    Rejected(String),
    /// A queued command was sent, and the device may have carried it out.
    Unconfirmed(String),
    /// The device stays with the protocol until the fifth failure in a row.
    Failed(String),
    /// A failure that pauses the device at once, because each attempt delays its neighbours.
    Pause(String),
}
