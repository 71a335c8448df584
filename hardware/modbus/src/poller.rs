//! Gives the devices of one line or connection their turns.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::device::{Device, Event, Polled};
use crate::master::{Counts, Failure, Framing, Master, Unit};

/// Multiples of the golden ratio spread any number of devices evenly.
const PHASE_STEP: f64 = 0.618_033_988_749_895;

/// A failing unit gets twice its last response time and this margin, even on a full line.
const RETRY_MARGIN: Duration = Duration::from_millis(20);

/// Time-outs in a row on a TCP connection without a working unit. The connection is then opened again.
const TIMEOUTS_MAX: u32 = 3;

/// After each change, the caller drains [`Self::poll_transmit`] and [`Self::poll_event`].
#[derive(Debug)]
pub struct Poller {
    master: Master,
    devices: BTreeMap<u64, Polled>,
    /// Device and time of each pending request, by unit id.
    in_flight: BTreeMap<u8, (u64, Duration)>,
    events: VecDeque<(u64, Event)>,
    phase: f64,
    last_failure: Duration,
    /// Time-outs since the last bytes. `None` before the first bytes.
    timeouts: Option<u32>,
}

impl Poller {
    pub fn new(framing: Framing, now: Duration) -> Self {
        Self {
            master: Master::new(framing, now),
            devices: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            events: VecDeque::new(),
            phase: 0.0,
            last_failure: now,
            timeouts: None,
        }
    }

    pub fn framing(&self) -> Framing {
        self.master.framing()
    }

    pub fn is_empty(&self) -> bool {
        self.devices.is_empty()
    }

    /// Adds or replaces a device. Several devices may share a unit id.
    pub fn add(&mut self, id: u64, device: Device, now: Duration) {
        self.remove(id);
        if !device.registers.iter().any(|register| register.readable) {
            self.events.push_back((id, Event::Values(Vec::new())));
        }
        self.devices.insert(id, Polled::new(device, self.phase, now));
        self.phase = (self.phase + PHASE_STEP).fract();
    }

    /// The unit's late window outlasts the device.
    pub fn remove(&mut self, id: u64) {
        self.in_flight.retain(|_, (device, _)| *device != id);
        self.devices.remove(&id);
    }

    /// The writes that [`Self::remove`] would leave without an outcome.
    pub fn writes_waiting(&self, id: u64) -> usize {
        self.devices.get(&id).map_or(0, Polled::writes_waiting)
    }

    /// Queues a write of a value or label.
    pub fn write(&mut self, id: u64, register: &str, value: &str) -> Result<(), String> {
        self.devices.get_mut(&id).ok_or("the device is not polled")?.write(register, value)
    }

    pub fn handle_input(&mut self, bytes: &[u8], now: Duration) {
        self.timeouts = Some(0);
        self.master.handle_input(bytes, now);
        self.take_outcomes(now);
    }

    /// Ends overdue requests and returns the next frame. All input up to `now` must have been handled.
    pub fn poll_transmit(&mut self, now: Duration) -> Option<Vec<u8>> {
        self.master.handle_timeout(now);
        self.take_outcomes(now);
        let (id, _) = self.next_turn().filter(|(_, start)| *start <= now)?;
        let unit = self.timing(&self.devices[&id], now);
        let request = self.devices.get_mut(&id)?.request(now);
        self.in_flight.insert(unit.id, (id, now));
        Some(self.master.send(unit, &request, now))
    }

    /// See [`Master::handle_written`].
    pub fn handle_written(&mut self, now: Duration) {
        self.master.handle_written(now);
    }

    pub fn poll_timeout(&self) -> Option<Duration> {
        self.next_turn().map(|(_, start)| start).into_iter().chain(self.master.poll_timeout()).min()
    }

    pub fn poll_event(&mut self) -> Option<(u64, Event)> {
        self.events.pop_front()
    }

    pub fn take_counts(&mut self) -> Counts {
        self.master.take_counts()
    }

    /// The port has worked, and now no unit answers. A TCP connection in this state is probably half open.
    pub fn has_fallen_silent(&self) -> bool {
        self.timeouts >= Some(TIMEOUTS_MAX) && !self.devices.values().any(Polled::is_working)
    }

    /// The longest-waiting device, and the time of its request. The line stays idle for that device's delay, which
    /// busy neighbours would otherwise restart for ever. Working devices catch up between any two failures.
    fn next_turn(&self) -> Option<(u64, Duration)> {
        let waiting = self.devices.iter().filter_map(|(id, device)| {
            let due = device.due()?;
            let since = due.max(self.master.held_until(&device.unit)?);
            let since = if device.is_working() { since } else { since.max(self.last_failure) };
            Some((since, due, *id))
        });
        let (since, .., id) = waiting.min()?;
        Some((id, self.master.ready_at(&self.devices[&id].unit)?.max(since)))
    }

    /// On a serial line, the retry of a failing unit takes only the time that working units leave free. The rest of
    /// its time-out moves into its late window.
    fn timing(&self, device: &Polled, now: Duration) -> Unit {
        let unit = device.unit;
        if !device.is_failing || !self.is_serial() {
            return unit;
        }
        let others =
            self.devices.values().filter(|other| !other.is_failing && other.unit.id != unit.id);
        let Some(next) = others.filter_map(Polled::due).min() else { return unit };
        let needed = device.response_time.unwrap_or_default() * 2 + RETRY_MARGIN;
        let timeout = next.saturating_sub(now + RETRY_MARGIN).max(needed).min(unit.timeout);
        Unit { timeout, late: unit.late + unit.timeout.saturating_sub(timeout), ..unit }
    }

    fn take_outcomes(&mut self, now: Duration) {
        while let Some((unit, outcome)) = self.master.poll_outcome() {
            let Some((id, sent)) = self.in_flight.remove(&unit) else { continue };
            let is_timeout = outcome == Err(Failure::Timeout);
            let held_up_others =
                is_timeout && self.is_serial() && self.devices.values().any(Polled::is_working);
            self.timeouts = self.timeouts.map(|count| count.saturating_add(is_timeout.into()));
            let device = self.devices.get_mut(&id).expect("a removed device has nothing in flight");
            let events = device.handle_outcome(&outcome, sent, now);
            let is_absent = held_up_others && device.response_time.is_none();
            self.events.extend(events.into_iter().map(|event| match event {
                Event::Failed(_) if is_absent => (id, Event::Absent),
                event => (id, event),
            }));
            if device.is_failing {
                self.last_failure = now;
            }
        }
    }

    fn is_serial(&self) -> bool {
        matches!(self.framing(), Framing::Rtu { .. })
    }
}
