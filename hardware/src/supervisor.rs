//! The handle of all devices, and the actor that supervises the owners of their ports.
//!
//! The supervisor never waits for hardware. Devices keep running while it restarts.

mod inquiries;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use outpost_model::{Meter, Observe};
pub use outpost_peripherals::health::Policy;
use parking_lot::Mutex;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, SpawnErr};
use tokio::sync::broadcast;
use tracing::warn;

use crate::context::{Context, Counters, EXPORT_EVENTS_MAX};
use crate::device::Device;
use crate::roster::Roster;
use crate::{Boards, ConfigError, DeviceStatus, Drivers, Event, HardwareConfig, SharedBus};

/// Time [`Hardware::stop`] gives devices to reach their safe states. It covers the default deadline of a hung driver.
/// Lower: the neighbours of that driver stay on; higher: a stuck driver delays the end of the node.
const STOP_WAIT: Duration = Duration::from_secs(7);

/// Time [`Hardware::stop`] first gives held outputs to reach their safe values. It covers one lost frame. Lower: a machine may run
/// on without its node; higher: a dead unit delays the end of the node.
const HOLDS_STOP_WAIT: Duration = Duration::from_secs(4);

/// Exit reason of a supervisor stopped by [`Hardware::stop`]. Any other end is a failure.
pub const STOPPED: &str = "stop";

/// Called for each status request; may panic in the supervisor's place. For tests only.
pub type Probe = Arc<dyn Fn() + Send + Sync>;

/// The devices of a node. The handle survives restarts of their supervisor.
#[derive(Clone)]
pub struct Hardware {
    pub(crate) context: Arc<Context>,
    drivers: Arc<Drivers>,
    roster: Arc<Mutex<Roster>>,
    probe: Option<Probe>,
    supervisor: Arc<Mutex<Option<ActorRef<SupervisorMsg>>>>,
}

impl Hardware {
    /// Checks the configuration; starts no device yet.
    pub fn new(
        config: &HardwareConfig,
        drivers: &Drivers,
        boards: &Boards,
        bus: &SharedBus,
        policy: Policy,
    ) -> Result<Self, ConfigError> {
        let context = Arc::new(Context {
            bus: Arc::clone(bus),
            boards: boards.clone(),
            policy,
            sysfs_dir: config.sysfs_dir.clone(),
            dev_dir: config.dev_dir.clone(),
            epoch: Instant::now(),
            events: OnceLock::new(),
            counters: Counters::default(),
            totals: Mutex::default(),
            outputs: Mutex::default(),
            holders: Mutex::default(),
            resets: Mutex::default(),
        });
        let roster = Arc::new(Mutex::new(Roster::new(Arc::clone(&context))));
        let drivers = Arc::new(drivers.clone());
        let hardware = Self { context, drivers, roster, probe: None, supervisor: Arc::default() };
        hardware.configure(config).map(|()| hardware)
    }

    /// For tests only, before the start.
    pub fn set_probe(&mut self, probe: Probe) {
        self.probe = Some(probe);
    }

    /// Starts the supervisor and all devices. A device whose port cannot be opened does not stop the others.
    pub async fn start(&self, parent: Option<ActorCell>) -> Result<ActorCell, SpawnErr> {
        let (supervisor, _) = match parent {
            Some(parent) => Actor::spawn_linked(None, Supervisor, self.clone(), parent).await?,
            None => Actor::spawn(None, Supervisor, self.clone()).await?,
        };
        Ok(supervisor.get_cell())
    }

    /// Starts new devices, stops deleted ones and restarts changed ones. After an error nothing has changed.
    pub fn configure(&self, config: &HardwareConfig) -> Result<(), ConfigError> {
        let checked = config.checked(&self.drivers)?;
        self.roster.lock().configure(checked);
        if let Some(supervisor) = self.supervisor() {
            let _ = supervisor.cast(SupervisorMsg::Configured); // its successor begins with a tick
        }
        Ok(())
    }

    /// All devices, sorted by name.
    pub fn devices(&self) -> Vec<DeviceStatus> {
        self.roster.lock().devices().map(|device| device.status()).collect()
    }

    pub fn device(&self, name: &str) -> Option<DeviceStatus> {
        self.roster.lock().get(name).map(|device| device.status())
    }

    /// The devices under supervision: none while the supervisor is down.
    pub async fn status(&self) -> Vec<DeviceStatus> {
        let Some(supervisor) = self.supervisor() else { return Vec::new() };
        ractor::call!(supervisor, SupervisorMsg::Status).unwrap_or_default()
    }

    /// The open ports, each with the names of its devices.
    pub fn ports(&self) -> Vec<(String, Vec<String>)> {
        self.roster.lock().owners().iter().filter_map(|owner| owner.describe()).collect()
    }

    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.context.events.get_or_init(|| broadcast::Sender::new(EXPORT_EVENTS_MAX)).subscribe()
    }

    /// Queues a command, like a message on the resource's `set` topic.
    pub fn command(&self, device: &str, resource: &str, payload: &[u8]) -> Result<(), String> {
        self.device_named(device)?.command(resource, payload)
    }

    /// Queues a command that was published `age_ms` ago: all its payloads, each for the resource beside it, or none of them.
    pub fn command_all(
        &self,
        device: &str,
        values: &[(String, String)],
        age_ms: u64,
    ) -> Result<(), String> {
        self.device_named(device)?.command_all(values, age_ms)
    }

    pub(crate) fn find_device(&self, is_it: impl Fn(&Device) -> bool) -> Option<Arc<Device>> {
        self.roster.lock().devices().find(|device| is_it(device)).cloned()
    }

    pub(crate) fn device_named(&self, name: &str) -> Result<Arc<Device>, String> {
        let found = self.roster.lock().get(name).cloned();
        found.ok_or_else(|| format!("there is no device {name:.64?}"))
    }

    /// Queues a value of `desired`. The value is written once, and the result follows its outcome.
    pub fn wish(&self, device: &str, resource: &str, payload: &str) -> Option<Arc<crate::Wish>> {
        let found = self.roster.lock().get(device).cloned();
        Some(found?.wish(resource, payload))
    }

    /// Whether a topic is one on which only a device publishes.
    pub fn owns_topic(&self, topic: &str) -> bool {
        let is_value = |topic: &str| {
            let device = topic.rsplit_once('/').filter(|(_, level)| *level != "set");
            device.and_then(|(device, _)| device.rsplit_once('/')).is_some_and(|(prefix, name)| {
                self.device_named(name).is_ok_and(|device| device.config.topic_prefix == prefix)
            })
        };
        is_value(topic) || topic.strip_suffix("/result").is_some_and(is_value)
    }

    /// Publishes the availability and the values of a device again.
    pub fn publish_again(&self, device: &str) {
        self.device_named(device).iter().for_each(|device| device.publish_again());
    }

    /// Ends the pause, quarantine or back-off of a device, and forgets its failed commands. `false` when it had none of these.
    pub fn release(&self, device: &str) -> bool {
        self.roster.lock().get(device).is_some_and(|device| device.release())
    }

    /// Stops all devices. Held outputs get their safe value, and pins return to their initial state.
    pub async fn stop(&self) {
        let devices: Vec<_> = self.roster.lock().devices().cloned().collect();
        end_holds(&devices).await;
        devices.iter().for_each(|device| device.retire());
        if let Some(supervisor) = self.supervisor() {
            let _ = supervisor.stop_and_wait(Some(STOPPED.to_owned()), None).await; // it may be down
        }
        let began = Instant::now();
        while self.has_open_ports() {
            if began.elapsed() > STOP_WAIT {
                warn!(ports = ?self.ports(), "devices have not stopped; their outputs may still be on");
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
            self.roster.lock().tick();
        }
        devices.iter().for_each(|device| device.finish());
    }

    fn has_open_ports(&self) -> bool {
        self.roster.lock().owners().iter().any(|owner| owner.is_open())
    }

    fn supervisor(&self) -> Option<ActorRef<SupervisorMsg>> {
        self.supervisor.lock().clone()
    }
}

async fn end_holds(devices: &[Arc<Device>]) {
    devices.iter().for_each(|device| device.end_holds());
    let began = Instant::now();
    let is_unsafe = |device: &Arc<Device>| !device.unsafe_outputs().is_empty();
    while devices.iter().any(is_unsafe) && began.elapsed() < HOLDS_STOP_WAIT {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for device in devices.iter().filter(|device| is_unsafe(device)) {
        device
            .report_unsafe(&format!("no confirmation for {}", device.unsafe_outputs().join(", ")));
    }
}

impl Observe for Hardware {
    fn observe(&self, meter: &mut dyn Meter) {
        let Counters {
            commands_rejected,
            edges_dropped,
            readings_dropped,
            unsafe_stops,
            hold_troubles,
            outcomes,
            modbus,
        } = &self.context.counters;
        let count = |word| (word, outcomes.lock().get(word).copied().unwrap_or(0));
        let by_outcome = ["done", "refused", "unconfirmed"].map(count);
        meter.set_by("hardware.commands_total", "outcome", by_outcome);
        meter.set("hardware.hold_troubles_total", hold_troubles.load(Relaxed));
        meter.set("hardware.commands_rejected_total", commands_rejected.load(Relaxed));
        meter.set("hardware.edges_dropped_total", edges_dropped.load(Relaxed));
        meter.set("hardware.readings_dropped_total", readings_dropped.load(Relaxed));
        meter.set("hardware.unsafe_stops_total", unsafe_stops.load(Relaxed));
        crate::modbus::observe(*modbus.lock(), meter);
        let hung: usize = self.roster.lock().devices().map(|device| device.hung_threads()).sum();
        meter.set("hardware.hung_calls", hung);
        let devices = self.devices();
        let mut by_device = |name: &str, figure: fn(&DeviceStatus) -> u64| {
            meter.set_by(
                name,
                "device",
                devices.iter().map(|one| (&*one.config.name, figure(one))),
            );
        };
        by_device("hardware.online", |device| device.is_online.into());
        by_device("hardware.failures_total", |device| device.failures);
    }
}

enum SupervisorMsg {
    /// From its own timer, which runs only while there are devices.
    Tick,
    /// From [`Hardware::configure`].
    Configured,
    /// From the HTTP API.
    Status(RpcReplyPort<Vec<DeviceStatus>>),
}

struct Supervisor;

struct Supervision {
    hardware: Hardware,
    has_timer: bool,
}

impl Actor for Supervisor {
    type Msg = SupervisorMsg;
    type State = Supervision;
    type Arguments = Hardware;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMsg>,
        hardware: Hardware,
    ) -> Result<Supervision, ActorProcessingErr> {
        *hardware.supervisor.lock() = Some(myself.clone());
        let mut state = Supervision { hardware, has_timer: false };
        state.tick(&myself);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        state: &mut Supervision,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SupervisorMsg::Tick => {
                state.has_timer = false;
                state.tick(&myself);
            }
            SupervisorMsg::Configured => state.tick(&myself),
            // The caller may be gone, which must not fail the supervisor.
            SupervisorMsg::Status(reply) => drop(reply.send(state.status())),
        }
        Ok(())
    }
}

impl Supervision {
    fn tick(&mut self, myself: &ActorRef<SupervisorMsg>) {
        let mut roster = self.hardware.roster.lock();
        roster.tick();
        if !self.has_timer && !roster.is_empty() {
            self.has_timer = true;
            let period = Duration::from_millis(self.hardware.context.policy.retry_ms);
            myself.send_after(period, || SupervisorMsg::Tick);
        }
    }

    fn status(&self) -> Vec<DeviceStatus> {
        self.hardware.probe.iter().for_each(|probe| probe());
        self.hardware.devices()
    }
}
