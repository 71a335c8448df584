//! The supervisor of all devices: starts them, restarts failed ones and quarantines those that fail too often.
//!
//! It never waits for a device: lines are opened in the device's own turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outpost_flow::restart::{Health, RestartDecision, RestartPolicy, RestartState};
use parking_lot::Mutex;
use ractor::{
    Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, SpawnErr,
    SupervisionEvent,
};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::SharedBus;
use crate::board::Boards;
use crate::config::{ConfigError, DeviceConfig, HardwareConfig};
use crate::device::{DeviceActor, DeviceArgs, DeviceMsg};
use crate::driver::Drivers;

/// Time [`Hardware::stop`] gives devices to set their outputs to the initial state. Lower: a slow bus leaves lamps
/// on; higher: a stuck driver delays the end of the node.
const STOP_WAIT: Duration = Duration::from_secs(2);

/// Exit reason of a supervisor stopped by [`Hardware::stop`]. Any other end is a failure.
pub const STOPPED: &str = "stop";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceStatus {
    pub name: String,
    pub driver: String,
    /// Running, waiting for a restart, or in quarantine; times in milliseconds since [`Hardware::start`].
    pub health: Health,
    pub restarts: u64,
    pub last_cause: Option<String>,
}

/// Called for each status request; may panic in the supervisor's place. For tests only.
pub type Probe = Arc<dyn Fn() + Send + Sync>;

/// The devices of a node. The handle survives restarts of their supervisor.
#[derive(Clone)]
pub struct Hardware {
    devices: Arc<[DeviceArgs]>,
    policy: Arc<RestartPolicy>,
    epoch: Instant,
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
        policy: RestartPolicy,
    ) -> Result<Self, ConfigError> {
        config.check(drivers)?;
        let epoch = Instant::now();
        let args = |device: &DeviceConfig| {
            Some(DeviceArgs {
                config: Arc::new(device.clone()),
                open: drivers.get(&device.driver)?, // checked above
                board: boards.get(device.board),
                bus: Arc::clone(bus),
                epoch,
            })
        };
        let devices = config.device.iter().filter_map(args).collect();
        let (policy, supervisor) = (Arc::new(policy), Arc::default());
        Ok(Self { devices, policy, epoch, probe: None, supervisor })
    }

    /// For tests only, before the start.
    pub fn set_probe(&mut self, probe: Probe) {
        self.probe = Some(probe);
    }

    /// Starts the supervisor and all devices. A device whose line cannot be opened does not stop the others.
    pub async fn start(&self, parent: Option<ActorCell>) -> Result<ActorCell, SpawnErr> {
        let devices = self.devices.iter().map(|args| {
            let restarts = RestartState::new(Arc::clone(&self.policy));
            (args.config.name.clone(), Child { args: args.clone(), actor: None, restarts })
        });
        let (devices, probe) = (devices.collect(), self.probe.clone());
        let children = Children { devices, epoch: self.epoch, probe };
        let (supervisor, _) = match parent {
            Some(parent) => Actor::spawn_linked(None, Supervisor, children, parent).await?,
            None => Actor::spawn(None, Supervisor, children).await?,
        };
        *self.supervisor.lock() = Some(supervisor.clone());
        Ok(supervisor.get_cell())
    }

    /// Status of each device, by name. Empty without a running supervisor.
    pub async fn status(&self) -> Vec<DeviceStatus> {
        let Some(supervisor) = self.supervisor() else { return Vec::new() };
        ractor::call!(supervisor, SupervisorMsg::Status).unwrap_or_default()
    }

    /// Ends the quarantine or back-off of a device. `false` when it was not waiting.
    pub async fn release(&self, device: &str) -> bool {
        let Some(supervisor) = self.supervisor() else { return false };
        ractor::call!(supervisor, SupervisorMsg::Release, device.to_owned()).unwrap_or(false)
    }

    /// Stops all devices; outputs return to their initial state.
    pub async fn stop(&self) {
        let Some(supervisor) = self.supervisor() else { return };
        // A supervisor that has ended has no devices left to stop.
        if supervisor.cast(SupervisorMsg::StopAll).is_ok() {
            let _ = supervisor.wait(None).await;
        }
    }

    fn supervisor(&self) -> Option<ActorRef<SupervisorMsg>> {
        self.supervisor.lock().clone()
    }
}

pub(crate) enum SupervisorMsg {
    /// From its own timer: a device's wait may be over.
    Due(String),
    /// From the HTTP API.
    Status(RpcReplyPort<Vec<DeviceStatus>>),
    /// From an operator.
    Release(String, RpcReplyPort<bool>),
    /// From [`Hardware::stop`].
    StopAll,
}

struct Supervisor;

struct Children {
    devices: BTreeMap<String, Child>,
    epoch: Instant,
    probe: Option<Probe>,
}

struct Child {
    args: DeviceArgs,
    actor: Option<ActorRef<DeviceMsg>>,
    restarts: RestartState,
}

impl Actor for Supervisor {
    type Msg = SupervisorMsg;
    type State = Children;
    type Arguments = Children;

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorMsg>,
        all: Children,
    ) -> Result<Children, ActorProcessingErr> {
        let mut all = all;
        let names: Vec<String> = all.devices.keys().cloned().collect();
        for name in names {
            all.start(&name, &myself).await;
        }
        Ok(all)
    }

    async fn handle(
        &self,
        myself: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        all: &mut Children,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SupervisorMsg::Due(name) => all.due(&name, &myself).await,
            // An error returned here would end the supervisor and all devices; a closed reply port is none.
            SupervisorMsg::Status(reply) => drop(reply.send(all.status())),
            SupervisorMsg::Release(name, reply) => {
                drop(reply.send(all.release(&name, &myself).await));
            }
            SupervisorMsg::StopAll => {
                all.devices.clear(); // none of them has failed
                myself.get_cell().stop_children_and_wait(None, Some(STOP_WAIT)).await;
                myself.stop(Some(STOPPED.to_owned()));
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        all: &mut Children,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(who, cause) => {
                all.failed(&who, &cause.to_string(), &myself).await;
            }
            SupervisionEvent::ActorTerminated(who, _, cause) => {
                all.failed(&who, cause.as_deref().unwrap_or("it ended by itself"), &myself).await;
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {}
        }
        Ok(())
    }
}

impl Children {
    async fn start(&mut self, name: &str, myself: &ActorRef<SupervisorMsg>) {
        let Some(child) = self.devices.get_mut(name) else { return };
        match Actor::spawn_linked(None, DeviceActor, child.args.clone(), myself.get_cell()).await {
            Ok((actor, _)) => child.actor = Some(actor),
            Err(error) => self.handle_failure(name, &error.to_string(), myself, false).await,
        }
    }

    async fn failed(&mut self, who: &ActorCell, cause: &str, myself: &ActorRef<SupervisorMsg>) {
        if let Some(name) = self.forget_and_name(who.get_id()) {
            self.handle_failure(&name, cause, myself, true).await;
        }
    }

    /// `may_start` is `false` directly after a failed start, to avoid recursion.
    async fn handle_failure(
        &mut self,
        name: &str,
        cause: &str,
        myself: &ActorRef<SupervisorMsg>,
        may_start: bool,
    ) {
        let now_ms = self.now_ms();
        let Some(child) = self.devices.get_mut(name) else { return };
        match child.restarts.handle_failure(cause, now_ms) {
            RestartDecision::RestartNow => {
                info!(device = name, cause, "device failed and is restarted");
                if may_start {
                    Box::pin(self.start(name, myself)).await;
                } else {
                    wake(myself, name, Duration::ZERO);
                }
            }
            RestartDecision::RestartAfter(ms) => {
                info!(device = name, cause, after_ms = ms, "device failed and will be restarted");
                wake(myself, name, Duration::from_millis(ms));
            }
            RestartDecision::Quarantine { until_ms, cause } => {
                let for_ms = until_ms.saturating_sub(now_ms);
                warn!(device = name, %cause, for_ms, "device failed too often and is in quarantine");
                wake(myself, name, Duration::from_millis(for_ms));
            }
        }
    }

    async fn due(&mut self, name: &str, myself: &ActorRef<SupervisorMsg>) {
        let now_ms = self.now_ms();
        let Some(child) = self.devices.get_mut(name) else { return };
        let waited = child.restarts.handle_timeout(now_ms);
        let runs_without_actor = child.actor.is_none() && child.restarts.poll_timeout().is_none();
        if child.actor.is_none() && (waited || runs_without_actor) {
            self.start(name, myself).await;
        }
    }

    async fn release(&mut self, name: &str, myself: &ActorRef<SupervisorMsg>) -> bool {
        let now_ms = self.now_ms();
        let released =
            self.devices.get_mut(name).is_some_and(|child| child.restarts.release(now_ms));
        if released {
            self.start(name, myself).await;
        }
        released
    }

    fn status(&self) -> Vec<DeviceStatus> {
        if let Some(probe) = &self.probe {
            probe();
        }
        let status = |(name, child): (&String, &Child)| DeviceStatus {
            name: name.clone(),
            driver: child.args.config.driver.clone(),
            health: child.restarts.health(),
            restarts: child.restarts.restarts(),
            last_cause: child.restarts.last_cause().map(str::to_owned),
        };
        self.devices.iter().map(status).collect()
    }

    fn forget_and_name(&mut self, id: ActorId) -> Option<String> {
        let (name, child) = self
            .devices
            .iter_mut()
            .find(|(_, child)| child.actor.as_ref().is_some_and(|a| a.get_id() == id))?;
        child.actor = None;
        Some(name.clone())
    }

    fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }
}

/// One timer per failure, and a device fails at most once per start: there are few.
fn wake(myself: &ActorRef<SupervisorMsg>, name: &str, after: Duration) {
    let (myself, name) = (myself.clone(), name.to_owned());
    tokio::spawn(async move {
        // One millisecond more: the timer's resolution must not wake us early.
        tokio::time::sleep(after + Duration::from_millis(1)).await;
        let _ = myself.cast(SupervisorMsg::Due(name)); // the supervisor has stopped
    });
}
