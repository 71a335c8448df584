//! The wired side of the world: Modbus units behind one TCP gateway, and the tank that the pump fills.

use std::io;
use std::net::SocketAddr;

use outpost_twin_core::names;
use outpost_twin_core::part::Part;
use outpost_twin_core::record::Signal;
use outpost_twin_core::time::{Ms, SECOND};
use outpost_twin_core::world::{self, World, cycle};

use crate::wire::Server;

pub const METER: u8 = 1;
pub const DOSER: u8 = 2;
pub const OVEN: u8 = 3;
pub const VALVE: u8 = 4;
pub const PUMP: u8 = 5;
pub const TANK: u8 = 6;
pub const BOILER: u8 = 7;
pub const PRESS: u8 = 8;
pub const GAUGE: u8 = 9;

/// The level moves by one each second. The rule stops the pump above 90.
const LEVEL_EMPTY: u16 = 20;
const LEVEL_OVERFLOWS: u16 = 120;

const HEAD_BYTES: usize = 7;
const READ_REGISTERS: u8 = 3;
const WRITE_REGISTER: u8 = 6;
const DEVICE_FAILURE: u8 = 4;

#[derive(Debug)]
pub struct Plant {
    server: Server,
    units: Units,
}

#[derive(Debug, Default)]
struct Units {
    level: u16,
    pump: u16,
    heater: u16,
    stops: u32,
}

impl Plant {
    pub fn open() -> io::Result<Self> {
        Ok(Self { server: Server::open()?, units: Units::default() })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// Call it once a second. At an overflow, a person stops the pump.
    pub fn flow(&mut self, now: Ms, signals: &mut Vec<Signal>) {
        let units = &mut self.units;
        units.level = if units.pump == 1 { units.level + 1 } else { units.level.saturating_sub(1) };
        units.level = units.level.max(LEVEL_EMPTY);
        if units.level == LEVEL_OVERFLOWS {
            signals.push(Signal { at: now, name: names::OVERFLOW, value: 1 });
            units.pump = 0;
        }
    }

    /// Answers all requests. Returns whether there were any.
    pub fn pump(&mut self, world: &World, now: Ms, signals: &mut Vec<Signal>) -> bool {
        let is_heard = self.server.receive();
        for wire in &mut self.server.wires {
            while let Some(frame) = take_frame(&mut wire.inbox) {
                let unit = frame[HEAD_BYTES - 1];
                let answer = self.units.answer(world, now, unit, &frame[HEAD_BYTES..], signals);
                if let Some(answer) = answer {
                    let length = (answer.len() as u16 + 1).to_be_bytes();
                    wire.send(&[&frame[..4], &length, &[unit], &answer].concat());
                }
            }
        }
        is_heard
    }
}

impl Units {
    /// `None` for a request that gets lost.
    fn answer(
        &mut self,
        world: &World,
        now: Ms,
        unit: u8,
        request: &[u8],
        signals: &mut Vec<Signal>,
    ) -> Option<Vec<u8>> {
        let &[function, a, b, c, d] = request.first_chunk()?;
        let address = u16::from_be_bytes([a, b]);
        let word = u16::from_be_bytes([c, d]);
        let mut signal =
            |name, value: u16| signals.push(Signal { at: now, name, value: value.into() });
        if function == WRITE_REGISTER {
            signal(self.write(world, unit, address, word)?, word);
            return Some(request.to_vec());
        }
        let words = (address..address + word).map(|address| self.read(world, now, unit, address));
        let words = words.collect::<Option<Vec<u16>>>().filter(|_| function == READ_REGISTERS);
        let Some(words) = words else { return Some(vec![function | 0x80, DEVICE_FAILURE]) };
        if unit == METER {
            signal(names::METER, words[0]);
        }
        let bytes = words.iter().flat_map(|word| word.to_be_bytes());
        Some([function, 2 * word as u8].into_iter().chain(bytes).collect())
    }

    fn read(&self, world: &World, now: Ms, unit: u8, address: u16) -> Option<u16> {
        let is_in = |seconds| world.is_in(seconds, now);
        Some(match (unit, address) {
            (METER, 0) => (now.max(0) / SECOND) as u16,
            (DOSER, _) => 0,
            (GAUGE, 0) if world.gauge_episodes().iter().any(|episode| episode.has(now)) => 0,
            (GAUGE, 0) => 3,
            (GAUGE, _) => 0,
            (OVEN, 0) if is_in(cycle::OVEN_HOT) => 90,
            (OVEN, 0) => 50,
            (VALVE, 0) => world.is_valve_open(now).into(),
            (PUMP, 0) => {
                let tempts = world.has(Part::Interlock) && is_in(cycle::DEMAND_AT_CLOSED_VALVE);
                (is_in(cycle::DEMAND) || tempts).into()
            }
            (PUMP, 1) => self.pump,
            (TANK, 0) => self.level,
            (BOILER, 0) if is_in(cycle::PROBE_FAILS) => return None,
            (BOILER, 0) if is_in(cycle::BOILER_HOT) => 80,
            (BOILER, 0) => 40,
            (BOILER, 10) => self.heater,
            (PRESS, 0) => world::power_of_press(now),
            _ => return None,
        })
    }

    /// Returns the name of the register, unless the request gets lost.
    fn write(&mut self, world: &World, unit: u8, address: u16, word: u16) -> Option<&'static str> {
        match (unit, address) {
            (DOSER, 0) => Some(names::DOSE_MINUTE),
            (DOSER, 1) => Some(names::DOSE_DAY),
            (GAUGE, 1 | 2) => Some(names::WIRED_HOLDS[usize::from(address) - 1].1),
            (PUMP, 1) => {
                let is_stop = word == 0 && self.pump == 1;
                self.stops += u32::from(is_stop);
                if is_stop && world.has(Part::Tank) && self.stops.is_multiple_of(2) {
                    return None;
                }
                self.pump = word;
                Some(names::PUMP)
            }
            (BOILER, 10) => {
                self.heater = word;
                Some(names::HEATER)
            }
            _ => None,
        }
    }
}

fn take_frame(inbox: &mut Vec<u8>) -> Option<Vec<u8>> {
    let length = 6 + usize::from(u16::from_be_bytes(*inbox.get(4..)?.first_chunk()?));
    (HEAD_BYTES..=inbox.len()).contains(&length).then(|| inbox.drain(..length).collect())
}
