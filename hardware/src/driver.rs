//! The trait of device drivers, and the list of available ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::board::{Board, BoardError, Edge, LineRequest};
use crate::config::DeviceConfig;
use crate::drivers;

/// Longest command; the longest valid one has some 20 bytes.
pub const COMMAND_BYTES_MAX: usize = 1_024;

/// The driver of one device. Its actor makes one call at a time and publishes [`Driver::state`] when it has changed.
///
/// Calls should take microseconds. An error or a panic restarts the device by the node's restart policy.
pub trait Driver: Send {
    /// The current state, as published.
    fn state(&mut self) -> Result<Bytes, DriverError>;

    /// Handles a message on the device's `set` topic.
    ///
    /// # Errors
    /// [`DriverError::Command`] leaves the device unchanged; other errors restart it.
    fn handle_command(&mut self, command: &[u8], now_ms: u64) -> Result<(), DriverError>;

    /// Handles a change of the input's level. Returns a state to publish even if it is over by now.
    fn handle_edge(&mut self, edge: Edge) -> Result<Option<Bytes>, DriverError> {
        let _ = edge;
        Ok(None)
    }

    fn poll_timeout(&self) -> Option<u64> {
        None
    }

    fn handle_timeout(&mut self, now_ms: u64) -> Result<(), DriverError> {
        let _ = now_ms;
        Ok(())
    }

    /// The node stops: leave the device in its initial state.
    fn stop(&mut self) {}
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    #[error("the command is not one of: {expected}; the device is unchanged")]
    Command { expected: &'static str },
    #[error(transparent)]
    Board(#[from] BoardError),
    /// Any other error that needs a restart.
    #[error("{0}")]
    Failed(String),
}

pub struct OpenDevice<'a> {
    pub config: &'a DeviceConfig,
    pub board: &'a dyn Board,
    /// Receives the edges of an input.
    pub edges: mpsc::Sender<Edge>,
}

impl OpenDevice<'_> {
    pub fn line(&self) -> LineRequest {
        LineRequest::from(self.config)
    }
}

/// Creates a driver: opens its line and sets the initial state.
pub type OpenDriver = fn(&OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError>;

/// The available drivers, by name.
#[derive(Clone)]
pub struct Drivers {
    by_name: BTreeMap<&'static str, OpenDriver>,
}

impl Drivers {
    pub fn built_in() -> Self {
        let mut drivers = Self { by_name: BTreeMap::new() };
        drivers.register("button", drivers::button::open);
        drivers.register("led", drivers::led::open);
        drivers.register("relay", drivers::relay::open);
        drivers
    }

    /// Adds or replaces a driver.
    pub fn register(&mut self, name: &'static str, open: OpenDriver) {
        self.by_name.insert(name, open);
    }

    pub fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// All names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.by_name.keys().copied()
    }

    pub(crate) fn get(&self, name: &str) -> Option<OpenDriver> {
        self.by_name.get(name).copied()
    }
}
