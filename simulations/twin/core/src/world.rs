//! The seeded world: what each device measures at each true time.
//!
//! The inputs depend on the seed and the time alone, so both runs get the same ones. They stay 30 s clear of each
//! deadline and of the edges of windows. Only the level of the tank depends on the node, and the lab computes it.

use outpost_chaos::dice::Dice;

use crate::names;
use crate::part::{Part, Parts};
use crate::time::{DAY, MINUTE, Ms, SECOND, Span, draw};

/// The time between two readings of a sensor, and between two polls of the meter.
pub const PERIOD: Ms = 10 * SECOND;
/// The hold time of the rule and of the check. It ends between two readings.
pub const HOLD: Ms = 125 * SECOND;
/// The door's configured limit of silence.
pub const SILENCE: Ms = 135 * SECOND;
pub const WINDOW: Ms = 2 * MINUTE;
/// The run goes on for this time after the last compared input.
pub const TAIL: Ms = 40 * SECOND;
/// A shorter world has no room for a long episode, a fault and a death.
pub const LENGTH_MIN: Ms = 10 * MINUTE;
/// Oven, valve, pump, boiler and orders repeat their story after this time.
pub const CYCLE: Ms = 4 * MINUTE;
/// The creation of the job. The latecomer is added one cycle later.
pub const JOB_AT: Ms = 30 * SECOND;
/// The worker has no power until then, so the job waits at the site.
pub const WORK_AT: Ms = MINUTE;

const CLEAR: Ms = 30 * SECOND;
/// 2036-05-17, in milliseconds since 1970.
const MIDNIGHT_DATE: i64 = 24_243 * DAY;

#[derive(Debug, Clone)]
pub struct World {
    pub seed: u64,
    pub parts: Parts,
    pub length: Ms,
    pub midnight: Ms,
    pub devices: Vec<Device>,
}

/// An MQTT client.
#[derive(Debug, Clone)]
pub struct Device {
    pub name: &'static str,
    pub role: Role,
    /// The time of the first reading.
    pub phase: Ms,
    /// Their meaning depends on the role.
    pub episodes: Vec<Span>,
    /// The device loses its power for ever.
    pub dies: Option<Ms>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Reads 0 bar in an episode, and otherwise 3.
    Pressure,
    /// Stays connected, and is silent in an episode.
    Door,
    /// Sends until it dies. The node must learn its limit of silence.
    Mote,
    /// Sends only in the middle of each window.
    Counter,
    /// Retains `online`, has the will `offline`, and has no power in an episode.
    Presence,
    /// Applies the delta of its shadow, and clears `desired`.
    Motor,
    /// Shows the state of the fan.
    Panel,
    /// Asks for jobs, and has no power in an episode.
    Worker,
}

/// A write to `desired` of the motor.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    pub at: Ms,
    pub is_from_cloud: bool,
    pub speed: i64,
}

impl World {
    /// The length is rounded down to whole windows, and is at least [`LENGTH_MIN`].
    pub fn new(seed: u64, parts: Parts, length: Ms) -> Self {
        let length = length.max(LENGTH_MIN) / WINDOW * WINDOW;
        let dice = &mut Dice::new(seed);
        let midnight = draw(dice, 2 * WINDOW, length - WINDOW) / WINDOW * WINDOW;
        let mut world = Self { seed, parts, length, midnight, devices: Vec::new() };
        // Each device is drawn, so that a choice of parts changes none of the others.
        let all = world.draw_devices(dice);
        world.devices = all.into_iter().filter(|device| world.needs(device)).collect();
        world
    }

    pub fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    /// The true date, in milliseconds since 1970.
    pub fn date(&self, at: Ms) -> i64 {
        MIDNIGHT_DATE - self.midnight + at
    }

    /// The time of the world at which a date is true.
    pub fn time_of(&self, date: i64) -> Ms {
        date - self.date(0)
    }

    /// The time whose inputs are compared.
    pub fn span(&self) -> Span {
        Span::lasting(0, self.length)
    }

    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Device> {
        self.devices.iter().filter(move |device| device.role == role)
    }

    /// The time and the value of each compared reading.
    pub fn readings(&self, device: &Device) -> Vec<(Ms, i64)> {
        let times = Span { from: device.phase, until: self.length }.every(PERIOD);
        times.filter_map(|at| Some((at, device.reading(at)?))).collect()
    }

    /// The episodes of low pressure at the wired gauge, which sits beside the first sensor.
    pub fn gauge_episodes(&self) -> &[Span] {
        self.with_role(Role::Pressure).next().map_or(&[], |sensor| &sensor.episodes)
    }

    /// A part of each whole cycle, in seconds from the start of the cycle.
    pub fn in_each_cycle(&self, seconds: (i64, i64)) -> impl Iterator<Item = Span> + use<> {
        let starts = Span::lasting(0, self.length / CYCLE * CYCLE).every(CYCLE);
        starts.map(move |at| Span { from: at + seconds.0 * SECOND, until: at + seconds.1 * SECOND })
    }

    pub fn is_in(&self, seconds: (i64, i64), at: Ms) -> bool {
        self.in_each_cycle(seconds).any(|span| span.has(at))
    }

    pub fn is_valve_open(&self, at: Ms) -> bool {
        self.is_in(cycle::VALVE_OPEN, at) || self.is_in(cycle::VALVE_FLICKS, at)
    }

    /// In each cycle, the cloud orders a speed, and a person at the site then orders another.
    pub fn orders(&self) -> Vec<Order> {
        let times = self.in_each_cycle(cycle::ORDERS).flat_map(|it| [it.from, it.until]);
        let order = |(at, speed)| Order { at, is_from_cloud: speed % 2 == 1, speed };
        times.zip(1..).map(order).collect()
    }

    fn draw_devices(&self, dice: &mut Dice) -> Vec<Device> {
        let mut all = Vec::new();
        let mut add = |dice: &mut Dice, name, role, episodes, dies| {
            let phase = draw(dice, SECOND, PERIOD - SECOND);
            all.push(Device { name, role, phase, episodes, dies });
        };
        for (name, begins_long) in names::PRESSURES.into_iter().zip([true, false]) {
            let episodes = self.draw_episodes(dice, begins_long);
            add(dice, name, Role::Pressure, episodes, None);
        }
        let begins_long = dice.below(3) > 0;
        let episodes = self.draw_episodes(dice, begins_long);
        add(dice, names::DOOR, Role::Door, episodes, None);
        // The node learns a limit from 17 readings.
        let death = self.length - draw(dice, 4 * MINUTE, 5 * MINUTE);
        add(dice, names::MOTE, Role::Mote, Vec::new(), Some(death));
        add(dice, names::COUNTER, Role::Counter, Vec::new(), None);
        // The plug first holds its connection for the ten minutes that make it steady.
        let starts = Span::lasting(11 * MINUTE, 8 * MINUTE).every(2 * MINUTE);
        let dropouts = starts.map(|at| Span::lasting(at, 90 * SECOND)).collect();
        add(dice, names::PLUG, Role::Presence, dropouts, Some(19 * MINUTE));
        add(dice, names::LAMP, Role::Presence, Vec::new(), None);
        add(dice, names::MOTOR, Role::Motor, Vec::new(), None);
        add(dice, names::PANEL, Role::Panel, Vec::new(), None);
        let [worker, shelved, latecomer] = names::WORKERS;
        add(dice, worker, Role::Worker, vec![Span::lasting(0, WORK_AT)], None);
        add(dice, shelved, Role::Worker, Vec::new(), Some(-DAY));
        let unborn = vec![Span { from: -DAY, until: JOB_AT + CYCLE }];
        add(dice, latecomer, Role::Worker, unborn, None);
        all
    }

    /// Episodes that are clearly shorter or clearly longer than the hold time, in turns. A pause between two is
    /// longer than any gap, so that the node sees each pause.
    fn draw_episodes(&self, dice: &mut Dice, begins_long: bool) -> Vec<Span> {
        let mut episodes = Vec::new();
        let mut from = draw(dice, MINUTE, 2 * MINUTE);
        let mut is_long = begins_long;
        loop {
            let length = if is_long {
                draw(dice, 2 * HOLD + CLEAR, 3 * HOLD)
            } else {
                draw(dice, MINUTE, HOLD - CLEAR - PERIOD)
            };
            if from + length > self.length - MINUTE {
                return episodes;
            }
            episodes.push(Span::lasting(from, length));
            from += length + draw(dice, 140 * SECOND, 3 * MINUTE);
            is_long = !is_long;
        }
    }

    fn needs(&self, device: &Device) -> bool {
        let parts: &[Part] = match device.role {
            Role::Pressure => {
                &[Part::Rows, Part::History, Part::Holds, Part::WiredHolds, Part::Alarms]
            }
            Role::Door | Role::Mote => &[Part::Alarms],
            Role::Counter => &[Part::Windows],
            Role::Presence if device.dies.is_some() => &[Part::Flapping],
            Role::Presence => &[Part::Presence, Part::NodeAlarms],
            Role::Motor => &[Part::Shadows],
            Role::Panel => &[Part::Relay],
            Role::Worker => &[Part::Jobs],
        };
        parts.iter().any(|part| self.has(*part))
    }
}

impl Device {
    /// The value that the device sends at this time.
    pub fn reading(&self, at: Ms) -> Option<i64> {
        if at < 0 || at % PERIOD != self.phase || !self.has_power(at) {
            return None;
        }
        match self.role {
            Role::Pressure => Some(if self.is_in_episode(at) { 0 } else { 3 }),
            Role::Door => (!self.is_in_episode(at)).then_some(1),
            Role::Mote => Some(at / PERIOD),
            Role::Counter => {
                (CLEAR..WINDOW - CLEAR).contains(&(at % WINDOW)).then_some(at / SECOND)
            }
            Role::Presence | Role::Motor | Role::Panel | Role::Worker => None,
        }
    }

    pub fn has_power(&self, at: Ms) -> bool {
        let is_off = matches!(self.role, Role::Presence | Role::Worker) && self.is_in_episode(at);
        !is_off && self.dies.is_none_or(|death| at < death)
    }

    /// The first time for a reading from `at` on.
    pub fn next_turn(&self, at: Ms) -> Ms {
        at + (self.phase - at).rem_euclid(PERIOD)
    }

    fn is_in_episode(&self, at: Ms) -> bool {
        self.episodes.iter().any(|episode| episode.has(at))
    }
}

/// The story of each cycle, in seconds from its start.
pub mod cycle {
    pub const OVEN_HOT: (i64, i64) = (40, 200);
    pub const VALVE_OPEN: (i64, i64) = (0, 130);
    pub const DEMAND: (i64, i64) = (30, 34);
    /// The valve opens for a moment, and a demand follows when it is closed again.
    pub const VALVE_FLICKS: (i64, i64) = (180, 182);
    pub const DEMAND_AT_CLOSED_VALVE: (i64, i64) = (185, 188);
    pub const BOILER_HOT: (i64, i64) = (60, 200);
    pub const PROBE_FAILS: (i64, i64) = (120, 160);
    /// The times of the cloud's order and of the site's.
    pub const ORDERS: (i64, i64) = (100, 135);
}

/// The press draws 100 kW for a fifth of the time.
pub fn power_of_press(at: Ms) -> u16 {
    let second = (at / SECOND).rem_euclid(20);
    if (8..12).contains(&second) { 90 + second as u16 } else { 0 }
}
