//! The state of a device, and the time of its next attempt.
//!
//! ```text
//!  failure (the device) ─► Restarting ── five in a row ─► Paused ── one attempt after the pause
//!  crash (the driver) ───► Restarting ── too often ─────► Quarantined, by `outpost_flow::restart`
//!  loss (the port) ──────► Disconnected ── the port is back ─► Starting
//! ```

use std::sync::Arc;

use outpost_flow::backoff::exponential_ms;
use outpost_flow::restart::{CAUSE_BYTES_MAX, RestartDecision, RestartPolicy, RestartState};

/// Failures in a row that pause a device. Lower: noise takes a device out; higher: a dead device delays its neighbours.
pub const DEVICE_FAILURES_MAX: u32 = 5;

/// Longest wait between two attempts to connect. Lower: more traffic to a dead host; higher: its devices return late.
pub const RECONNECT_MS_MAX: u64 = 5_000;

/// The longest time between two attempts on a paused or disconnected device that a rule needs, or whose output must become safe.
/// Lower: a dead unit delays its neighbours; higher: a unit that returns is without control for longer.
pub const CONTROL_RETRY_MS_MAX: u64 = 5_000;

#[derive(Debug, Clone)]
pub struct Policy {
    /// The wait after a first failure, and the period in which missing ports and hung calls are noticed.
    pub retry_ms: u64,
    pub pause_ms: u64,
    /// Applies to panics and hung calls.
    pub restart: Arc<RestartPolicy>,
}

impl Default for Policy {
    fn default() -> Self {
        // A hung call takes seconds, so six of them would not fit the usual window.
        let restart = RestartPolicy { window_ms: 60_000, ..RestartPolicy::default() };
        Self { retry_ms: 250, pause_ms: 60_000, restart: Arc::new(restart) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceState {
    /// The device has not answered yet.
    Starting,
    Running,
    /// The port is missing or cannot be opened.
    Disconnected,
    /// The last attempt failed, and another follows.
    Restarting,
    /// The device failed five times in a row.
    Paused,
    /// The driver panicked or hung too often.
    Quarantined,
    Stopped,
}

impl DeviceState {
    pub fn takes_commands(self) -> bool {
        matches!(self, Self::Starting | Self::Running | Self::Restarting)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Disconnected => "disconnected",
            Self::Restarting => "restarting",
            Self::Paused => "paused",
            Self::Quarantined => "quarantined",
            Self::Stopped => "stopped",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// No answer, or a wrong one.
    Failure,
    /// A failure that pauses the device at once.
    Pause,
    /// The driver panicked or hung.
    Crash,
    /// The device file is gone. Its return ends a pause, because replugging is the usual repair.
    Unplugged,
    /// The port cannot be had now. Attempts back off.
    Unreachable,
    /// The other side has closed a working connection. The device stays online for one attempt.
    Closed,
}

#[derive(Debug)]
pub struct Health {
    policy: Policy,
    state: DeviceState,
    is_online: bool,
    due_ms: u64,
    /// The earliest time for [`Health::try_soon`].
    early_from_ms: u64,
    /// The attempts on a waiting device since its last answer.
    early_attempts: u32,
    failures: u32,
    reconnects: u32,
    crashes: RestartState,
    cause: Option<String>,
}

impl Health {
    pub fn new(policy: Policy) -> Self {
        Self {
            crashes: RestartState::new(Arc::clone(&policy.restart)),
            policy,
            state: DeviceState::Starting,
            is_online: false,
            due_ms: 0,
            early_from_ms: 0,
            early_attempts: 0,
            failures: 0,
            reconnects: 0,
            cause: None,
        }
    }

    pub fn state(&self) -> DeviceState {
        self.state
    }

    /// Whether the device has answered, and has not been given up since.
    pub fn is_online(&self) -> bool {
        self.is_online
    }

    /// The earliest time of the next attempt.
    pub fn due_ms(&self) -> u64 {
        self.due_ms
    }

    pub fn last_cause(&self) -> Option<&str> {
        self.cause.as_deref()
    }

    /// The driver is about to be opened.
    pub fn handle_attempt(&mut self, now_ms: u64) {
        self.crashes.release(now_ms);
        if self.is_waiting() {
            let wait_ms =
                exponential_ms(self.policy.retry_ms, CONTROL_RETRY_MS_MAX, self.early_attempts);
            self.early_from_ms = now_ms + wait_ms;
            self.early_attempts = self.early_attempts.saturating_add(1);
        }
        self.state = match self.state {
            DeviceState::Starting | DeviceState::Disconnected => DeviceState::Starting,
            _ => DeviceState::Restarting,
        };
    }

    /// A call has succeeded. Only an answer of the device ends a row of failures.
    pub fn handle_success(&mut self, has_answered: bool) {
        self.state = DeviceState::Running;
        self.is_online = true;
        self.due_ms = 0;
        if has_answered {
            self.failures = 0;
            self.reconnects = 0;
            self.early_attempts = 0;
        }
    }

    pub fn handle_fault(&mut self, fault: Fault, cause: &str, now_ms: u64) {
        let keeps_waiting = match fault {
            Fault::Unplugged => self.crashes.poll_timeout().is_some(),
            Fault::Unreachable | Fault::Closed => !self.state.takes_commands(),
            _ => false,
        };
        if keeps_waiting && now_ms < self.due_ms {
            return;
        }
        let (state, wait_ms) = match fault {
            Fault::Failure => self.count_failures(1),
            Fault::Pause => self.count_failures(DEVICE_FAILURES_MAX),
            Fault::Crash => self.count_crash(cause, now_ms),
            Fault::Closed => (DeviceState::Restarting, 0),
            Fault::Unplugged => {
                self.failures = 0;
                (DeviceState::Disconnected, 0)
            }
            Fault::Unreachable => {
                let wait_ms =
                    exponential_ms(self.policy.retry_ms, RECONNECT_MS_MAX, self.reconnects);
                self.reconnects = self.reconnects.saturating_add(1);
                (DeviceState::Disconnected, wait_ms)
            }
        };
        self.state = state;
        self.due_ms = now_ms + wait_ms;
        self.is_online &=
            matches!(fault, Fault::Failure | Fault::Closed) && state == DeviceState::Restarting;
        self.cause = Some(cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned());
    }

    /// Quarantines the device until the caller makes an attempt.
    pub fn quarantine(&mut self) {
        self.state = DeviceState::Quarantined;
        self.is_online = false;
    }

    pub fn stop(&mut self) {
        self.state = DeviceState::Stopped;
        self.is_online = false;
    }

    /// Ends a wait by an operator's request. `false`: the device was not waiting.
    pub fn release(&mut self, now_ms: u64) -> bool {
        std::mem::take(&mut self.due_ms) > now_ms
    }

    /// Shortens a pause, because a rule needs the device or an output must become safe. `false`: the device is quarantined or stopped.
    pub fn try_soon(&mut self, now_ms: u64) -> bool {
        if self.is_waiting() {
            self.due_ms = self.due_ms.min(now_ms.max(self.early_from_ms));
        }
        self.is_waiting() || self.state.takes_commands()
    }

    fn is_waiting(&self) -> bool {
        matches!(self.state, DeviceState::Paused | DeviceState::Disconnected)
    }

    fn count_failures(&mut self, count: u32) -> (DeviceState, u64) {
        let Policy { retry_ms, pause_ms, .. } = self.policy;
        self.failures = self.failures.saturating_add(count);
        if self.failures >= DEVICE_FAILURES_MAX {
            return (DeviceState::Paused, pause_ms);
        }
        (DeviceState::Restarting, exponential_ms(retry_ms, pause_ms, self.failures - 1))
    }

    fn count_crash(&mut self, cause: &str, now_ms: u64) -> (DeviceState, u64) {
        self.crashes.handle_timeout(now_ms);
        match self.crashes.handle_failure(cause, now_ms) {
            RestartDecision::RestartNow => (DeviceState::Restarting, 0),
            RestartDecision::RestartAfter(wait_ms) => (DeviceState::Restarting, wait_ms),
            RestartDecision::Quarantine { until_ms, .. } => {
                (DeviceState::Quarantined, until_ms.saturating_sub(now_ms))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceState::{Disconnected, Paused, Quarantined, Restarting};
    use super::*;

    #[test]
    fn five_failures_pause_a_device_for_a_minute_and_an_answer_ends_the_row() {
        let mut health = running();
        for wait_ms in [250, 500, 1_000, 2_000] {
            assert_eq!(attempt(&mut health, Fault::Failure), (Restarting, wait_ms));
            assert!(health.is_online());
        }
        assert_eq!(attempt(&mut health, Fault::Failure), (Paused, 60_000));
        assert!(!health.is_online());
        health.handle_success(false);
        assert_eq!(attempt(&mut health, Fault::Failure), (Paused, 60_000));
        health.handle_success(true);
        assert_eq!(attempt(&mut health, Fault::Failure), (Restarting, 250));
    }

    #[test]
    fn replugging_ends_a_pause_and_a_lost_connection_does_not() {
        let mut health = running();
        assert_eq!(attempt(&mut health, Fault::Pause), (Paused, 60_000));
        health.handle_fault(Fault::Unreachable, "closed", 10);
        assert_eq!((health.state(), health.due_ms()), (Paused, 60_000));
        health.handle_fault(Fault::Unplugged, "gone", 20);
        assert_eq!((health.state(), health.due_ms()), (Disconnected, 20));
    }

    #[test]
    fn the_sixth_crash_leads_to_a_quarantine_that_outlasts_replugging() {
        let mut health = running();
        (0..5).for_each(|_| assert_eq!(attempt(&mut health, Fault::Crash).0, Restarting));
        assert_eq!(attempt(&mut health, Fault::Crash), (Quarantined, 1_000));
        health.handle_fault(Fault::Unplugged, "gone", health.due_ms() - 1);
        assert_eq!(health.state(), Quarantined);
        assert_eq!(attempt(&mut health, Fault::Crash), (Quarantined, 2_000));
    }

    #[test]
    fn control_ends_a_pause_at_once_and_backs_off_to_five_seconds() {
        let mut health = running();
        attempt(&mut health, Fault::Pause);
        for due_ms in [100, 350, 850, 1_850, 3_850, 7_850, 12_850] {
            assert!(health.try_soon(100));
            assert_eq!(health.due_ms(), due_ms);
            assert_eq!(attempt(&mut health, Fault::Failure), (Paused, 60_000));
        }
    }

    #[test]
    fn connections_back_off() {
        let mut health = running();
        let waits = [(); 7].map(|()| attempt(&mut health, Fault::Unreachable).1);
        assert_eq!(waits, [250, 500, 1_000, 2_000, 4_000, 5_000, 5_000]);
    }

    fn running() -> Health {
        let mut health = Health::new(Policy::default());
        health.handle_success(true);
        health
    }

    /// Fails the next attempt, and returns the state and the wait after it.
    fn attempt(health: &mut Health, fault: Fault) -> (DeviceState, u64) {
        let now_ms = health.due_ms();
        health.handle_attempt(now_ms);
        health.handle_fault(fault, "cause", now_ms);
        (health.state(), health.due_ms() - now_ms)
    }
}
