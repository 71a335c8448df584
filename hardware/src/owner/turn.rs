//! The turn of one device on its port: open its driver, pass edges, a command and a time-out, and read.

use std::sync::Arc;

use outpost_peripherals::health::Fault;
use outpost_peripherals::sampling::next_period_ms;

use super::Seat;
use super::worker::{CutOff, Next, Worker, earliest};
use crate::board::Edge;
use crate::device::{Command, Device};
use crate::port::lease::Lease;
use crate::{Driver, DriverError, Open, OpenDevice, PortKind, Readings};

pub(super) struct Running {
    silence: Option<String>,
    driver: Box<dyn Driver>,
    read_ms: Option<u64>,
    timeout_ms: Option<u64>,
}

impl Worker {
    pub(super) fn turn(&self, seat: &Arc<Seat>, has_bytes: bool) -> Next {
        let device = &seat.device;
        let context = &self.owner.context;
        if device.is_retired() {
            self.stop(seat)?;
            self.owner.dismiss(seat);
            return Ok(None);
        }
        if seat.running.lock().is_none() {
            self.stop(seat)?; // the lease of a hung driver
            if device.due_ms().is_some_and(|due_ms| due_ms <= context.now_ms()) {
                self.open_driver(seat)?;
            }
        }
        if !self.step(seat, has_bytes)? {
            self.stop(seat)?;
        }
        let due_ms = seat.running.lock().as_ref().map_or_else(|| device.due_ms(), Running::due_ms);
        Ok(due_ms.and_then(|due_ms| context.instant(due_ms)))
    }

    fn open_driver(&self, seat: &Seat) -> Result<(), CutOff> {
        let device = &seat.device;
        let Open::Driver(open) = device.spec.open else { return Ok(()) };
        device.handle_attempt();
        let port = seat.lease.lock().insert(Lease::default()).lend(&self.port());
        let driver = self.call_driver(device, || {
            let mut driver =
                open(&OpenDevice { config: &device.config, port: &port, edges: device.edges() })?;
            driver.take_over(device.handover());
            if let Some(resources) = driver.resources() {
                device.set_resources(resources).map_err(DriverError::Failed)?;
            }
            for (resource, total) in device.totals().map_err(DriverError::Failed)? {
                driver.write(&resource, &total, self.owner.context.now_ms())?;
            }
            Ok(driver)
        })?;
        if let Some(driver) = driver {
            let read_ms = Some(self.owner.context.now_ms());
            *seat.running.lock() =
                Some(Running { silence: None, driver, read_ms, timeout_ms: None });
            device.queue_on_start();
        }
        Ok(())
    }

    /// `false`: the seat has no working driver.
    fn step(&self, seat: &Seat, has_bytes: bool) -> Result<bool, CutOff> {
        let Some(mut running) = seat.running.lock().take() else { return Ok(false) };
        let device = &seat.device;
        let now_ms = self.owner.context.now_ms();
        let edges = device.take_edges();
        let command = device.take_command();
        let is_due = running.due_ms().is_some_and(|due_ms| due_ms <= now_ms);
        // Each read of a device without an interval follows a change.
        let is_poll = running.read_ms.is_none_or(|due_ms| due_ms <= now_ms);
        let mut works = true;
        if is_due || has_bytes || command.is_some() || !edges.is_empty() {
            let result =
                self.call_driver(device, || running.step(device, &edges, command, now_ms))?;
            works = result.is_some_and(|(readings, has_written)| {
                if let Some(cause) = &running.silence {
                    device.handle_fault(Fault::Unreachable, cause);
                    return true;
                }
                let published = device.handle_readings(readings, has_written);
                if is_poll && published.is_ok() {
                    device.handle_poll(&[]);
                }
                published.map_err(|cause| device.handle_fault(Fault::Failure, &cause)).is_ok()
            });
        }
        *seat.running.lock() = Some(running);
        if has_bytes {
            device.wait_for_bus();
        }
        Ok(works)
    }

    /// `None`: the call failed, and the device or the port has got the fault.
    fn call_driver<T>(
        &self,
        device: &Arc<Device>,
        call: impl FnOnce() -> Result<T, DriverError>,
    ) -> Result<Option<T>, CutOff> {
        let result = self.call(Some(device), device.config.deadline(), call)?;
        Ok(result.and_then(|result| result.map_err(|error| self.handle_error(device, &error)).ok()))
    }

    pub(super) fn handle_error(&self, device: &Device, error: &DriverError) {
        if matches!(error, DriverError::Disconnected(_)) || self.owner.is_unplugged() {
            self.owner.disconnect(&error.to_string());
        } else {
            device.handle_fault(Fault::Failure, &error.to_string());
        }
    }

    /// Leaves a device in its safe state, with the driver's help or without.
    pub(super) fn stop(&self, seat: &Seat) -> Result<(), CutOff> {
        let device = &seat.device;
        let limit = seat.device.config.deadline();
        let running = seat.running.lock().take();
        if let Some(Running { mut driver, .. }) = running {
            let last = self.call(Some(device), limit, || {
                // The last pulses of a meter belong to its total.
                device
                    .take_edges()
                    .into_iter()
                    .for_each(|edge| driver.handle_edge(edge, &mut Readings::default()));
                // One disturbed transfer must not leave a valve open.
                let stopped = driver.stop().or_else(|_| driver.stop());
                stopped.map_err(|error| device.report_unsafe(&error.to_string())).ok()?;
                let mut readings = Readings::default();
                let is_read = device.is_retired() && device.spec.port == PortKind::Gpio;
                (is_read && driver.read(&mut readings).is_ok()).then_some(readings)
            })?;
            last.flatten().into_iter().for_each(|readings| device.publish_last(readings));
            self.call(Some(device), limit, || drop(driver))?;
        }
        let lease = seat.lease.lock().take();
        if let Some(lease) = lease {
            self.call(Some(device), self.deadline(), || lease.revoke())?;
        }
        Ok(())
    }
}

impl Running {
    fn due_ms(&self) -> Option<u64> {
        earliest(self.read_ms, self.timeout_ms)
    }

    /// Returns the readings, and whether the command was carried out.
    fn step(
        &mut self,
        device: &Device,
        edges: &[Edge],
        command: Option<Command>,
        now_ms: u64,
    ) -> Result<(Readings, bool), DriverError> {
        let mut readings = Readings::default();
        edges.iter().for_each(|edge| self.driver.handle_edge(*edge, &mut readings));
        let written = command
            .map(|command| self.driver.write(&command.order.resource, &command.value, now_ms));
        let has_written = written.map_or(Ok(false), |result| {
            let taken = settle(device, result);
            device.handle_idle(taken.is_ok());
            taken
        })?;
        if self.driver.poll_timeout().is_some_and(|due_ms| due_ms <= now_ms) {
            self.driver.handle_timeout(now_ms)?;
        }
        self.driver.read(&mut readings)?;
        device.set_handover(self.driver.handover());
        self.silence = self.driver.silence();
        device.set_problem(self.driver.problem());
        self.driver
            .take_invalid()
            .iter()
            .for_each(|(resource, cause)| device.withdraw(resource, cause));
        let again_ms = self.driver.read_again_in().map(|wait| now_ms + wait.as_millis() as u64 + 1);
        self.timeout_ms = earliest(self.driver.poll_timeout(), again_ms);
        if let Some(due_ms) = self.read_ms.filter(|due_ms| *due_ms <= now_ms) {
            let interval_ms = device.config.interval_ms.unwrap_or(device.spec.interval_ms);
            self.read_ms = (interval_ms > 0).then(|| next_period_ms(due_ms, interval_ms, now_ms));
        }
        Ok((readings, has_written))
    }
}

/// Publishes the error of a command. Returns whether the command was taken; a rejection is no failure.
pub(super) fn settle(
    device: &Device,
    result: Result<(), DriverError>,
) -> Result<bool, DriverError> {
    match result {
        Err(DriverError::Rejected(why)) => {
            device.refuse(&why);
            Ok(false)
        }
        result => result.inspect_err(|error| device.doubt(&error.to_string())).map(|()| true),
    }
}
