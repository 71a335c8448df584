//! A push button or contact: publishes `pressed` and `released`, takes no commands.

use super::{RELEASED_PRESSED, STATE, state};
use crate::board::{Edge, InputLine};
use crate::{Driver, DriverError, DriverSpec, Open, OpenDevice, PortKind, Readings};

pub const SPEC: DriverSpec = DriverSpec {
    name: "button",
    about: "A push button or contact on a GPIO line",
    port: PortKind::Gpio,
    settings: &[],
    interval_ms: 0,
    resources: |_| Ok(vec![state(RELEASED_PRESSED)]),
    open: Open::Driver(open),
};

struct Button {
    line: Box<dyn InputLine>,
}

fn open(device: &OpenDevice<'_>) -> Result<Box<dyn Driver>, DriverError> {
    let line = device.port.board()?.open_input(&device.line(), device.edges.clone())?;
    Ok(Box::new(Button { line }))
}

impl Driver for Button {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        readings.push(STATE, RELEASED_PRESSED[usize::from(self.line.read()?)]);
        Ok(())
    }

    /// Each edge is published, so that a short press is not lost. The level read afterwards corrects dropped edges.
    fn handle_edge(&mut self, edge: Edge, readings: &mut Readings) {
        readings.push(STATE, RELEASED_PRESSED[usize::from(edge.active)]);
    }
}
