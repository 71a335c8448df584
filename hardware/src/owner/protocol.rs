//! The turn of a port whose protocol schedules the devices. A panic or a hung call closes the whole port.

use std::sync::Arc;
use std::time::Instant;

use outpost_peripherals::health::Fault;

use super::Seat;
use super::turn::settle;
use super::worker::{Next, OPEN_DEADLINE, Worker, earliest};
use crate::DeviceState;
use crate::device::Device;
use crate::driver::{DeviceId, Line, OpenProtocol, Outcome, Protocol};
use crate::port::{Port, stream};

impl Worker {
    pub(super) fn turn_of_protocol(&self, open: OpenProtocol, last_id: &mut DeviceId) -> Next {
        let owner = &self.owner;
        let mut protocol = owner.protocol.lock().take();
        if protocol.is_none() {
            let stream = owner.protocol_lease.lend(&self.port()).stream();
            let open = || stream.map(|stream| open(stream, &owner.first.config));
            protocol = self.call_port(self.deadline(), open)?;
        }
        let Some(mut protocol) = protocol else { return Ok(None) };
        let next = self.exchange(&mut *protocol, last_id)?;
        let next = earliest(next, self.follow_line(&mut *protocol)?);
        *owner.protocol.lock() = Some(protocol);
        Ok(next)
    }

    fn exchange(&self, protocol: &mut dyn Protocol, last_id: &mut DeviceId) -> Next {
        let seats = self.owner.seats();
        let mut next = None;
        self.owner.pass_inquiries(protocol);
        for seat in &seats {
            next = earliest(next, self.attend(protocol, seat, last_id)?);
            if self.owner.is_closing() {
                return Ok(None);
            }
        }
        let mut outcomes = Vec::new();
        let began = Instant::now();
        let planned = self.protocol_due.take().map_or(began, |due| due.min(began));
        let turn = || (protocol.turn(Instant::now(), &mut outcomes), protocol.take_counts());
        let Some((result, counts)) = self.call(None, self.deadline(), turn)? else {
            return Ok(None);
        };
        *self.owner.context.counters.modbus.lock() += counts;
        for (id, mut outcome) in outcomes {
            if let Some(seat) = seats.iter().find(|seat| *seat.id.lock() == Some(id)) {
                // A reply that has waited through a freeze would pass for a new reading.
                if let Outcome::Read(readings) = &mut outcome {
                    seat.device.drop_late(readings, planned.elapsed());
                }
                self.handle_outcome(&seat.device, outcome);
            }
        }
        for seat in seats.iter().filter(|seat| seat.device.is_busy()) {
            let Some(id) = *seat.id.lock() else { continue };
            if self.call(None, self.deadline(), || protocol.commands_waiting(id))? == Some(0) {
                seat.device.handle_idle(seat.device.state() == DeviceState::Running);
            }
        }
        let due = result.map_err(|error| self.owner.disconnect(&error.to_string()));
        self.protocol_due.set(due.ok().flatten());
        Ok(earliest(next, self.protocol_due.get()))
    }

    /// Closes or opens a TCP connection as the protocol asks. The port stays claimed, and its devices notice nothing.
    fn follow_line(&self, protocol: &mut dyn Protocol) -> Next {
        let owner = &self.owner;
        let line = self.call(None, self.deadline(), || protocol.line())?.unwrap_or(Line::Open);
        if line == Line::Open || owner.is_closing() {
            return Ok(None);
        }
        *owner.port.lock() = Some(Port::None);
        if line == Line::Closed {
            return Ok(None);
        }
        let began = Instant::now();
        let dial = || stream::open(&owner.first.address, &owner.first.config).map(Port::Stream);
        let Some(dialed) = self.call(None, OPEN_DEADLINE, dial)? else { return Ok(None) };
        let stream = dialed.map_err(String::from).and_then(|port| {
            let stream = owner.protocol_lease.lend(&port).stream();
            *owner.port.lock() = Some(port);
            stream.map_err(|error| error.to_string())
        });
        self.call_port(self.deadline(), || protocol.handle_dialed(stream, began))?;
        Ok(Some(began))
    }

    pub(super) fn close_protocol(&self, mut protocol: Box<dyn Protocol>) {
        for seat in self.owner.seats() {
            let id = seat.id.lock().take();
            id.into_iter().for_each(|id| remove(&mut *protocol, id, &seat.device));
        }
    }

    /// Adds or removes a device, or passes a command on.
    fn attend(
        &self,
        protocol: &mut dyn Protocol,
        seat: &Arc<Seat>,
        last_id: &mut DeviceId,
    ) -> Next {
        let device = &seat.device;
        let is_retired = device.is_retired();
        let leaves = is_retired || !device.state().takes_commands();
        let leaving = seat.id.lock().take_if(|_| leaves);
        if let Some(id) = leaving {
            self.call(None, self.deadline(), || remove(protocol, id, device))?;
        }
        if is_retired {
            self.owner.dismiss(seat);
            return Ok(None);
        }
        let is_absent = seat.id.lock().is_none();
        let next = if is_absent { self.add(protocol, seat, last_id)? } else { None };
        // A command for the safe value goes before the first read, whose failure would pause the device again.
        let Some(id) = *seat.id.lock() else { return Ok(next) };
        if let Some(command) = device.take_command() {
            let expires =
                self.owner.context.instant(command.expires_ms).unwrap_or_else(Instant::now);
            let write = || {
                settle(
                    device,
                    protocol.write_before(id, &command.order.resource, &command.value, expires),
                )
            };
            if let Some(Err(error)) = self.call(None, self.deadline(), write)? {
                self.handle_error(device, &error);
            }
        }
        Ok(next)
    }

    fn add(&self, protocol: &mut dyn Protocol, seat: &Seat, last_id: &mut DeviceId) -> Next {
        let device = &seat.device;
        let now = Instant::now();
        let due = device.due_ms().and_then(|due_ms| self.owner.context.instant(due_ms));
        if due.is_none_or(|due| due > now) {
            return Ok(due);
        }
        device.handle_attempt();
        *last_id += 1;
        match self.call(None, self.deadline(), || protocol.add(*last_id, &device.config, now))? {
            Some(Ok(())) => {
                *seat.id.lock() = Some(*last_id);
                device.queue_on_start();
            }
            Some(Err(error)) => self.handle_error(device, &error),
            None => {}
        }
        Ok(Some(now))
    }

    fn handle_outcome(&self, device: &Device, outcome: Outcome) {
        let (fault, cause) = match outcome {
            Outcome::Rejected(why) => return device.refuse(&why),
            Outcome::Unconfirmed(why) => return device.doubt(&why),
            Outcome::Written { resource, expected } => {
                return device.handle_written(&resource, expected);
            }
            _ if !device.state().takes_commands() => return,
            Outcome::Read(readings) => match device.handle_readings(readings, true) {
                Ok(()) => return,
                Err(cause) => (Fault::Failure, cause),
            },
            Outcome::Invalid { resource, cause } => {
                device.handle_unread(&resource, &cause);
                return device.withdraw(&resource, &cause);
            }
            Outcome::Polled { missed } => return device.handle_poll(&missed),
            Outcome::Failed(cause) => (Fault::Failure, cause),
            Outcome::Pause(cause) => (Fault::Pause, cause),
        };
        device.handle_fault(fault, &cause);
        self.owner.waker.wake(); // the next turn removes a paused device
    }
}

fn remove(protocol: &mut dyn Protocol, id: DeviceId, device: &Device) {
    for _ in 0..protocol.commands_waiting(id) {
        device.doubt("the write was not confirmed before the device or its port stopped");
    }
    protocol.remove(id);
}
