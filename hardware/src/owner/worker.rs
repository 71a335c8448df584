//! The thread of a port. Everything that may block or panic runs inside `Worker::call`.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_peripherals::health::Fault;
use parking_lot::Mutex;

use super::{Claim, Owner, Watch};
use crate::device::Device;
use crate::port::open::open;
use crate::{DriverError, Open, Port};

/// Time for finding, opening or closing a port. Linux gives a closing serial line 30 s to send its bytes.
pub(super) const OPEN_DEADLINE: Duration = Duration::from_secs(40);

pub(super) struct Worker {
    pub owner: Arc<Owner>,
    pub watch: Arc<Mutex<Watch>>,
    /// The time for which the port's protocol has planned its next turn.
    pub protocol_due: Cell<Option<Instant>>,
}

/// Another thread has taken over. This thread must end without touching the port or its devices.
pub(super) struct CutOff;

/// The time of the next turn.
pub(super) type Next = Result<Option<Instant>, CutOff>;

impl Worker {
    pub fn run(self) {
        if self.serve().and_then(|()| self.close()).is_err() {
            // A quarantined device may be waiting for the return of this thread.
            drop(self.watch);
            self.owner.owners.lock().iter().for_each(|owner| owner.waker.wake());
        }
    }

    /// Runs `call` under a deadline. `None`: it panicked, and the device, or else the whole port, has crashed.
    pub fn call<T>(
        &self,
        device: Option<&Arc<Device>>,
        limit: Duration,
        call: impl FnOnce() -> T,
    ) -> Result<Option<T>, CutOff> {
        *self.watch.lock() =
            Watch::Calling { device: device.cloned(), began: Instant::now(), limit };
        let result = catch_unwind(AssertUnwindSafe(call));
        match &mut *self.watch.lock() {
            Watch::CutOff { .. } => return Err(CutOff),
            watch => *watch = Watch::Idle,
        }
        Ok(result.map_err(|panic| self.handle_panic(device, &*panic)).ok())
    }

    fn handle_panic(&self, device: Option<&Arc<Device>>, panic: &dyn std::any::Any) {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        let cause =
            format!("driver {} panicked: {text}", device.unwrap_or(&self.owner.first).spec.name);
        match device {
            Some(device) => device.handle_fault(Fault::Crash, &cause),
            None => self.owner.fail(Fault::Crash, &cause),
        }
    }

    /// A call of the whole port. `None`: it failed, and the port closes.
    pub fn call_port<T, E: ToString>(
        &self,
        limit: Duration,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<Option<T>, CutOff> {
        let result = self.call(None, limit, call)?;
        Ok(result.and_then(|result| result.map_err(|e| self.owner.disconnect(&e.to_string())).ok()))
    }

    /// The caller must not keep the port during a call of a driver, or a hung thread would keep the port open.
    pub fn port(&self) -> Port {
        self.owner.port.lock().clone().unwrap_or(Port::None)
    }

    fn serve(&self) -> Result<(), CutOff> {
        let owner = &self.owner;
        if owner.claim.get().is_none() && !owner.is_closing() {
            self.open()?;
        }
        let mut is_readable = false;
        let mut last_id = 0;
        while !owner.is_closing() {
            let next = match owner.first.spec.open {
                Open::Driver(_) => self.turn_of_drivers(is_readable)?,
                Open::Protocol(open) => self.turn_of_protocol(open, &mut last_id)?,
            };
            is_readable = !owner.is_closing() && owner.waker.wait(self.port().fd(), next);
        }
        Ok(())
    }

    fn open(&self) -> Result<(), CutOff> {
        let Owner { context, first, .. } = &*self.owner;
        let resolve = || first.address.resolve(&context.sysfs_dir, &context.dev_dir);
        let identify = || {
            let resolved = resolve()?;
            Ok::<_, String>(Claim {
                identities: resolved.identities(),
                inode: resolved.inode(),
                resolved,
            })
        };
        let Some(claim) = self.call_port(OPEN_DEADLINE, identify)? else { return Ok(()) };
        let resolved = claim.resolved.clone();
        if !self.owner.claim(claim) {
            return Ok(());
        }
        let port = self.call_port(OPEN_DEADLINE, || {
            let port = open(
                &resolved,
                first.spec.port,
                &first.config,
                &context.boards,
                &context.sysfs_dir,
            )?;
            // Another adapter may have got the file's name meanwhile.
            if resolve()? == resolved {
                Ok(port)
            } else {
                Err(format!("{} was replugged", first.address))
            }
        })?;
        *self.owner.port.lock() = port;
        Ok(())
    }

    fn turn_of_drivers(&self, is_readable: bool) -> Next {
        let mut next = self.poll_port(is_readable)?;
        self.owner.waker.reset();
        let has_bytes = is_readable && matches!(self.port(), Port::Stream(_));
        for seat in self.owner.seats() {
            if !self.owner.is_closing() {
                next = earliest(next, self.turn(&seat, has_bytes)?);
            }
        }
        Ok(next)
    }

    fn poll_port(&self, is_readable: bool) -> Next {
        let is_unread = || self.owner.seats().iter().all(|seat| seat.running.lock().is_none());
        let poll = || -> Result<_, DriverError> {
            match self.port() {
                Port::Gpio(board) => board.poll(),
                // The bytes of a paused device would be stale at its return.
                Port::Stream(stream) if is_readable && is_unread() => {
                    stream.read(&mut [0; 1_024], Duration::ZERO).map(|_| None)
                }
                _ => Ok(None),
            }
        };
        let wait = self.call_port(self.deadline(), poll)?.flatten();
        Ok(wait.and_then(|wait| Instant::now().checked_add(wait)))
    }

    /// The deadline for a call of the whole port: that of its most patient device, and no less than a second.
    pub fn deadline(&self) -> Duration {
        let seats = self.owner.seats.lock();
        seats
            .iter()
            .map(|seat| seat.device.config.deadline())
            .fold(Duration::from_secs(1), Ord::max)
    }

    /// Each step takes its object first, so the next thread continues behind a step that hangs.
    fn close(&self) -> Result<(), CutOff> {
        let owner = &self.owner;
        owner.seats().iter().try_for_each(|seat| self.stop(seat))?;
        let protocol = owner.protocol.lock().take();
        self.call(None, self.deadline(), || {
            protocol.map(|protocol| self.close_protocol(protocol))
        })?;
        let port = owner.port.lock().take();
        self.call(None, OPEN_DEADLINE, || {
            owner.protocol_lease.revoke();
            drop(port);
        })?;
        owner.owners.lock().retain(|other| !Arc::ptr_eq(other, owner));
        owner.seats.lock().drain(..).for_each(|seat| seat.device.set_owner(None));
        Ok(())
    }
}

pub(super) fn earliest<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}
