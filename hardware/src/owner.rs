//! The owner of a port: an actor with a thread of its own, which gives the port's devices their turns.
//!
//! ```text
//!  resolve the address ─► claim the port ─► open it ─► turns … ─► stop the drivers, close, release the devices
//!                           └─ owned already: pass the devices to that owner
//! ```
//! An owner serves one opening of its port. Its state lies outside its thread, so a new thread continues when one hangs.

mod inquiries;
mod protocol;
mod turn;
mod waker;
mod worker;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use outpost_peripherals::health::Fault;
use parking_lot::Mutex;

use crate::context::Context;
use crate::device::{Device, HungThreads};
use crate::driver::{DeviceId, Protocol};
use crate::port::StreamEnd;
use crate::port::address::{Address, Identity};
use crate::port::lease::Lease;
use crate::{Open, Port, PortKind};
use turn::Running;
pub(crate) use waker::Waker;
use worker::Worker;

/// A server that closes a connection sooner than this is refusing it.
const CONNECTION_LASTED: Duration = Duration::from_millis(500);

/// The owners of a node. Locks are taken in the order: this list, a watch, the seats, a device.
pub(crate) type Owners = Arc<Mutex<Vec<Arc<Owner>>>>;

pub(crate) struct Owner {
    context: Arc<Context>,
    owners: Owners,
    /// The device whose settings the port is opened with.
    first: Arc<Device>,
    started: Instant,
    waker: Arc<Waker>,
    claim: OnceLock<Claim>,
    port: Mutex<Option<Port>>,
    protocol: Mutex<Option<Box<dyn Protocol>>>,
    protocol_lease: Lease,
    inquiries: inquiries::Mailbox,
    seats: Mutex<Vec<Arc<Seat>>>,
    is_closing: AtomicBool,
    /// The watch of the current thread. `None` when a thread is to be started.
    watch: Mutex<Option<Arc<Mutex<Watch>>>>,
}

struct Claim {
    resolved: Address,
    identities: Vec<Identity>,
    inode: Option<u64>,
}

/// The place of a device on its port.
struct Seat {
    device: Arc<Device>,
    /// Empty during a call, so that a hung thread keeps nothing but the driver.
    running: Mutex<Option<Running>>,
    lease: Mutex<Option<Lease>>,
    /// Set while a protocol serves the device.
    id: Mutex<Option<DeviceId>>,
}

/// The state of a thread as the supervisor sees it.
enum Watch {
    Idle,
    /// Without a device, the call is one of the whole port.
    Calling {
        device: Option<Arc<Device>>,
        began: Instant,
        limit: Duration,
    },
    CutOff {
        _counted: Vec<HungThreads>,
    },
}

impl Owner {
    /// Starts an owner for devices with the same address.
    pub fn start(devices: &[Arc<Device>], context: &Arc<Context>, owners: &Owners) {
        let waker = match Waker::new() {
            Ok(waker) => Arc::new(waker),
            Err(error) => {
                let cause = format!("cannot start the owner of the port: {error}");
                return devices.iter().for_each(|one| one.handle_fault(Fault::Unreachable, &cause));
            }
        };
        let owner = Arc::new(Self {
            context: Arc::clone(context),
            owners: Arc::clone(owners),
            first: Arc::clone(&devices[0]),
            started: Instant::now(),
            waker,
            claim: OnceLock::new(),
            port: Mutex::default(),
            protocol: Mutex::default(),
            protocol_lease: Lease::default(),
            inquiries: inquiries::Mailbox::default(),
            seats: Mutex::default(),
            is_closing: AtomicBool::new(false),
            watch: Mutex::default(),
        });
        devices.iter().for_each(|device| owner.admit(device));
        owners.lock().push(Arc::clone(&owner));
        owner.supervise();
    }

    pub fn is_open(&self) -> bool {
        self.port.lock().is_some()
    }

    /// The name of an open port that devices can share, and the names of its devices.
    pub fn describe(&self) -> Option<(String, Vec<String>)> {
        let address = &self.claim.get()?.resolved;
        let devices = self.devices().iter().map(|device| device.config.name.clone()).collect();
        let is_listed = self.is_open() && !matches!(address, Address::Own { .. });
        is_listed.then(|| (address.to_string(), devices))
    }

    /// Replaces a thread whose call is overdue, and closes a GPIO chip that is gone.
    pub fn supervise(self: &Arc<Self>) {
        // Linux 6.1 reports no event on the lines of a removed chip.
        if self.first.spec.port == PortKind::Gpio && !self.is_closing() && self.is_unplugged() {
            self.disconnect(&format!("{} was removed", self.first.address));
            self.waker.wake();
        }
        let mut current = self.watch.lock();
        if current.as_ref().is_some_and(|watch| !self.cut_off_overdue(&mut watch.lock())) {
            return;
        }
        let watch = Arc::new(Mutex::new(Watch::Idle));
        let worker = Worker {
            owner: Arc::clone(self),
            watch: Arc::clone(&watch),
            protocol_due: None.into(),
        };
        let thread = std::thread::Builder::new().name("outpost-port".into());
        *current = match thread.spawn(move || worker.run()) {
            Ok(_) => Some(watch),
            Err(error) => {
                self.fail(Fault::Unreachable, &format!("cannot start the port's thread: {error}"));
                None
            }
        };
    }

    fn cut_off_overdue(&self, watch: &mut Watch) -> bool {
        let Watch::Calling { device, began, limit } = watch else { return false };
        if began.elapsed() <= *limit {
            return false;
        }
        let blamed = device.take().map_or_else(|| self.close(), |device| vec![device]);
        let hang = |device: &Arc<Device>| {
            device.handle_hang(&format!("driver {} hung for more than {limit:?}", device.spec.name))
        };
        *watch = Watch::CutOff { _counted: blamed.iter().map(hang).collect() };
        true
    }

    /// Gives a device a seat, or returns the device to the supervisor.
    fn admit(&self, device: &Arc<Device>) {
        let mut seats = self.seats.lock();
        if self.is_closing() {
            return device.set_owner(None);
        }
        if let Some(cause) = seats.first().and_then(|seat| conflict(&seat.device, device)) {
            device.handle_fault(Fault::Unreachable, &cause);
            return device.set_owner(None);
        }
        let (running, lease, id) = Default::default();
        seats.push(Arc::new(Seat { device: Arc::clone(device), running, lease, id }));
        device.set_owner(Some(Arc::clone(&self.waker)));
    }

    fn dismiss(&self, seat: &Arc<Seat>) {
        let mut seats = self.seats.lock();
        if seats.len() == 1 {
            // The last device leaves after the port has closed, so that its successor finds the port free.
            return self.is_closing.store(true, Ordering::SeqCst);
        }
        seats.retain(|other| !Arc::ptr_eq(other, seat));
        seat.device.set_owner(None);
    }

    /// `false`: the port has an owner under another name, which has got the devices.
    fn claim(&self, claim: Claim) -> bool {
        let owners = self.owners.lock();
        let is_same =
            |other: &Claim| other.identities.iter().any(|id| claim.identities.contains(id));
        let Some(other) = owners.iter().find(|other| other.claim.get().is_some_and(is_same)) else {
            return self.claim.set(claim).is_ok();
        };
        self.close();
        let seats = std::mem::take(&mut *self.seats.lock());
        seats.iter().for_each(|seat| other.admit(&seat.device));
        false
    }

    /// Whether the device file is gone, or is that of another device by now.
    fn is_unplugged(&self) -> bool {
        self.claim.get().is_some_and(|claim| claim.resolved.inode() != claim.inode)
    }

    fn disconnect(&self, cause: &str) {
        // A serial server closes idle connections. A protocol redials by itself.
        let is_serial_server = matches!(
            (&self.first.address, self.first.spec.port, self.first.spec.open),
            (Address::Tcp(_), PortKind::Stream, Open::Driver(_))
        );
        if is_serial_server
            && self.stream_end() == Some(StreamEnd::Closed)
            && self.started.elapsed() >= CONNECTION_LASTED
        {
            return self.fail(Fault::Closed, cause);
        }
        let is_remote = matches!(self.first.address, Address::Tcp(_) | Address::Own { .. });
        self.fail(if is_remote { Fault::Unreachable } else { Fault::Unplugged }, cause);
    }

    fn stream_end(&self) -> Option<StreamEnd> {
        match &*self.port.lock() {
            Some(Port::Stream(stream)) => stream.end(),
            _ => None,
        }
    }

    fn fail(&self, fault: Fault, cause: &str) {
        self.close().iter().for_each(|device| device.handle_fault(fault, cause));
    }

    /// Admits no further device, and returns the present ones.
    fn close(&self) -> Vec<Arc<Device>> {
        self.is_closing.store(true, Ordering::SeqCst);
        self.devices()
    }

    fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }

    fn seats(&self) -> Vec<Arc<Seat>> {
        self.seats.lock().clone()
    }

    fn devices(&self) -> Vec<Arc<Device>> {
        self.seats.lock().iter().map(|seat| Arc::clone(&seat.device)).collect()
    }
}

/// The reason why a new device cannot share the port of a present one.
fn conflict(present: &Device, new: &Device) -> Option<String> {
    let is_stream = new.spec.port == PortKind::Stream;
    let is_one_protocol =
        matches!(new.spec.open, Open::Protocol(_)) && new.spec.name == present.spec.name;
    let is_one_kind =
        (present.spec.port, present.config.board) == (new.spec.port, new.config.board);
    let remedy = if !is_one_kind || (is_stream && !is_one_protocol) {
        "their drivers cannot share a port"
    } else if present.config.serial != new.config.serial && !matches!(new.address, Address::Tcp(_))
    {
        "give both the same serial settings"
    } else {
        return None;
    };
    let port = &new.address;
    let device = &present.config.name;
    Some(format!("{port} is the port of device {device} ({}); {remedy}", present.address))
}
