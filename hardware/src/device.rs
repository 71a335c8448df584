//! One configured device: its health, its waiting commands and edges, and its published values.
//!
//! The device outlives its driver and its port. No driver runs under its lock, so a status never waits for hardware.

mod holds;
mod inbox;
mod outbox;
mod outcomes;
mod outputs;
mod polls;
mod texts;
mod topics;
mod totals;
mod values;
mod wishes;

use std::collections::VecDeque;
use std::sync::Arc;

use outpost_flow::log_limit::LimitNotices;
use outpost_peripherals::health::{Fault, Health};
use parking_lot::Mutex;
use tracing::{debug, info, warn};

use crate::board::Edge;
use crate::config::{Checked, DeviceConfig};
use crate::context::Context;
use crate::owner::Waker;
use crate::port::address::Address;
use crate::{DeviceState, DeviceStatus, DriverSpec, Handover, Readings};
pub use inbox::COMMANDS_WAITING_MAX;
use outbox::Outbox;
pub(crate) use outcomes::Command;
use outcomes::Outcomes;
use outputs::Outputs;
pub(crate) use outputs::Row as OutputsRow;
use polls::PollPace;
pub use texts::text_resources;
use topics::Topics;
pub(crate) use values::check_safe;
use wishes::Wishes;
pub use wishes::{Fate, Wish};

/// Threads that may hang in the driver of one device. The device then stays in quarantine until one of them returns.
/// Lower: one stuck call ends a device; higher: more stacks stay in memory, and the neighbours wait more often.
pub const HUNG_THREADS_MAX: usize = 3;

/// Each thread that hangs in a device's driver holds a clone.
pub(crate) type HungThreads = Arc<()>;

pub(crate) struct Device {
    pub config: Arc<DeviceConfig>,
    pub spec: DriverSpec,
    pub address: Address,
    context: Arc<Context>,
    created_ms: u64,
    inner: Mutex<Inner>,
}

struct Inner {
    health: Health,
    hung: HungThreads,
    /// Wakes the owner of the port, while the device has one.
    owner: Option<Arc<Waker>>,
    is_retired: bool,
    /// The held outputs go to their safe values, because the device is about to stop.
    is_ending: bool,
    /// The time of the driver's last successful call.
    answered_ms: u64,
    pace: PollPace,
    /// Only the connection has ended, so the next start of the driver is none for the device.
    is_resuming: bool,
    attempts: u64,
    failures: u64,
    /// The state of the last warning. A device that stays down is logged once.
    warned: Option<DeviceState>,
    notices: LimitNotices,
    /// See [`crate::Driver::problem`].
    problem: Option<String>,
    handover: Handover,
    commands: VecDeque<Command>,
    outcomes: Outcomes,
    outputs: Outputs,
    wishes: Wishes,
    edges: Vec<Edge>,
    topics: Topics,
    outbox: Outbox,
    /// The time from which the store has lacked the newest totals.
    unstored_since_ms: Option<u64>,
}

impl Device {
    pub fn new(config: &DeviceConfig, checked: Checked, context: &Arc<Context>) -> Self {
        let Checked { spec, address, resources } = checked;
        let inner = Mutex::new(Inner {
            health: Health::new(context.policy.clone()),
            hung: Arc::default(),
            owner: None,
            is_retired: false,
            is_ending: false,
            answered_ms: 0,
            pace: PollPace::default(),
            is_resuming: false,
            attempts: 0,
            failures: 0,
            warned: None,
            notices: LimitNotices::default(),
            problem: None,
            handover: Handover::default(),
            commands: VecDeque::new(),
            outcomes: Outcomes::default(),
            outputs: Outputs::default(),
            wishes: Wishes::default(),
            edges: Vec::new(),
            topics: Topics::new(resources, config, &spec),
            outbox: Outbox::default(),
            unstored_since_ms: None,
        });
        Self {
            config: Arc::new(config.clone()),
            spec,
            address,
            context: Arc::clone(context),
            created_ms: context.now_ms(),
            inner,
        }
    }

    pub fn status(&self) -> DeviceStatus {
        self.status_of(&self.inner.lock())
    }

    fn status_of(&self, inner: &Inner) -> DeviceStatus {
        DeviceStatus {
            config: Arc::clone(&self.config),
            port: self.address.to_string(),
            state: inner.health.state(),
            is_online: inner.health.is_online(),
            restarts: inner.attempts.saturating_sub(1),
            failures: inner.failures,
            last_cause: inner.health.last_cause().map(str::to_owned),
            withdrawn: inner.problems(),
            loss: inner.outbox.loss(self.context.now_ms()),
            commands_waiting: inner.commands.len(),
            resources: inner.topics.values(),
            readings: inner.topics.readings(),
            outputs: self.output_states(inner),
            slow_polls: inner.pace.slow().filter(|_| inner.health.is_online()),
        }
    }

    pub fn is_online(&self) -> bool {
        self.inner.lock().health.is_online()
    }

    /// Follows the time, at each tick of the supervisor.
    pub fn review(&self) {
        let inner = &mut *self.inner.lock();
        self.open_outputs(inner);
        self.expire_waiting(inner);
        self.review_outcomes(inner);
        self.follow_holders(inner);
        self.review_holds(inner);
    }

    pub fn state(&self) -> DeviceState {
        self.inner.lock().health.state()
    }

    pub fn set_owner(&self, owner: Option<Arc<Waker>>) {
        let mut inner = self.inner.lock();
        inner.owner = owner;
        inner.wake();
    }

    pub fn has_owner(&self) -> bool {
        self.inner.lock().owner.is_some()
    }

    /// Asks the owner of the port to stop the driver for good.
    pub fn retire(&self) {
        let mut inner = self.inner.lock();
        inner.is_retired = true;
        self.reject_waiting(&mut inner);
        inner.wishes.give_up("the device is stopped");
        inner.wake();
    }

    pub fn is_retired(&self) -> bool {
        self.inner.lock().is_retired
    }

    /// The time of the next attempt to open the driver. `None` while too many of its threads hang.
    pub fn due_ms(&self) -> Option<u64> {
        let inner = self.inner.lock();
        (inner.hung_threads() < HUNG_THREADS_MAX).then(|| inner.health.due_ms())
    }

    pub fn hung_threads(&self) -> usize {
        self.inner.lock().hung_threads()
    }

    pub fn release(&self) -> bool {
        let mut inner = self.inner.lock();
        inner.wake();
        let now_ms = self.context.now_ms();
        inner.hung_threads() < HUNG_THREADS_MAX
            && (Self::clear_failures(&mut inner) | inner.health.release(now_ms))
    }

    pub fn handle_attempt(&self) {
        let mut inner = self.inner.lock();
        inner.attempts += 1;
        inner.edges.clear();
        inner.health.handle_attempt(self.context.now_ms());
    }

    /// Publishes the result of a successful call. After an error nothing was published.
    pub fn handle_readings(&self, readings: Readings, has_answered: bool) -> Result<(), String> {
        let inner = &mut *self.inner.lock();
        inner.answered_ms = self.context.now_ms();
        self.show_holds(inner, &readings);
        let read_back = inner.outcomes.awaited(&readings);
        let values = inner.topics.check(readings)?;
        inner.health.handle_success(has_answered || !values.is_empty());
        self.publish_values(inner, values);
        // After the values, so that a sender who has its result also has the new value.
        self.read_back(inner, &read_back);
        if inner.warned.take().is_some() {
            info!(device = self.config.name, "device works again");
        }
        Ok(())
    }

    pub fn handover(&self) -> Handover {
        self.inner.lock().handover
    }

    pub fn set_handover(&self, handover: Handover) {
        self.inner.lock().handover = handover;
    }

    pub fn set_problem(&self, problem: Option<String>) {
        let inner = &mut *self.inner.lock();
        if let (None, Some(cause)) = (&inner.problem, &problem)
            && inner.notices.admit("problem", self.context.now_ms())
        {
            warn!(device = self.config.name, cause, "device has a problem");
        }
        inner.problem = problem;
    }

    pub fn handle_fault(&self, fault: Fault, cause: &str) {
        let inner = &mut *self.inner.lock();
        inner.health.handle_fault(fault, cause, self.context.now_ms());
        let state = inner.health.state();
        inner.is_resuming = fault == Fault::Closed && inner.health.is_online();
        if inner.hung_threads() >= HUNG_THREADS_MAX {
            inner.health.quarantine();
        }
        inner.failures += u64::from(matches!(fault, Fault::Failure | Fault::Pause | Fault::Crash));
        let is_aside =
            matches!(inner.health.state(), DeviceState::Paused | DeviceState::Quarantined);
        if is_aside && inner.warned != Some(inner.health.state()) {
            self.context.bus.quarantined(&self.config.name, cause);
        }
        self.log_fault(inner, fault, cause);
        if fault == Fault::Crash || !state.takes_commands() {
            self.reject_waiting(inner);
        }
        self.announce(inner);
    }

    /// Counts a hung thread until the result is dropped.
    pub fn handle_hang(&self, cause: &str) -> HungThreads {
        let hung = Arc::clone(&self.inner.lock().hung);
        let count = self.hung_threads();
        let cause =
            format!("{cause}; hung threads: {count} of {HUNG_THREADS_MAX} (HUNG_THREADS_MAX)");
        self.handle_fault(Fault::Crash, &cause);
        hung
    }

    fn log_fault(&self, inner: &mut Inner, fault: Fault, cause: &str) {
        let device = &self.config.name;
        let driver = self.spec.name;
        let state = inner.health.state();
        let is_news = !state.takes_commands() && inner.warned != Some(state);
        if is_news || fault == Fault::Crash {
            inner.warned = Some(state);
            warn!(device, driver, cause, "device is {}", state.name());
        } else {
            debug!(device, driver, cause, "device is {}", state.name());
        }
    }
}

impl Inner {
    /// The faults of single resources, and of commands from the shadow.
    fn problems(&self) -> Option<String> {
        let values = self.problem.clone().or_else(|| self.topics.withdrawn());
        let all: Vec<_> = values.into_iter().chain(self.wishes.problems()).collect();
        (!all.is_empty()).then(|| all.join(" | "))
    }

    fn wake(&self) {
        self.owner.iter().for_each(|owner| owner.wake());
    }

    fn hung_threads(&self) -> usize {
        Arc::strong_count(&self.hung) - 1
    }
}
