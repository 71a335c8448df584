//! A poller and simulated units under a virtual clock.

use std::collections::BTreeMap;
use std::time::Duration;

use outpost_modbus::{Device, Event, Format, Framing, Joining, Poller, Register, Table, Unit};

pub const TCP: Framing = Framing::Tcp { overtake: true };

pub fn rtu() -> Framing {
    Framing::rtu(115_200)
}

pub fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A device with a time-out of 150 ms, whose registers are named after their addresses and read each 100 ms.
pub fn device(id: u8, addresses: &[u16]) -> Device {
    let register = |at: &u16| Register {
        interval: ms(100),
        writable: true,
        ..Register::new(&at.to_string(), Table::Holding, *at, Format::U16)
    };
    let unit = Unit { timeout: ms(150), late: ms(300), ..Unit::new(id) };
    Device {
        unit,
        joining: Joining::default(),
        registers: addresses.iter().map(register).collect(),
    }
}

/// A request as a unit receives it.
#[derive(Debug, Clone)]
pub struct Asked {
    pub at: Duration,
    pub frame: Vec<u8>,
    pub transaction: Option<[u8; 2]>,
    pub unit: u8,
    pub function: u8,
    pub address: u16,
    /// The value of a single write.
    pub count: u16,
}

impl Asked {
    pub fn reply(&self, pdu: &[u8]) -> Vec<u8> {
        let body = [&[self.unit], pdu].concat();
        match self.transaction {
            Some([high, low]) => [vec![high, low, 0, 0, 0, body.len() as u8], body].concat(),
            None => [&body[..], &modbus_core::rtu::crc16(&body).to_be_bytes()].concat(),
        }
    }

    pub fn words(&self, word: impl Fn(u16) -> u16) -> Vec<u8> {
        let mut pdu = vec![self.function, self.count as u8 * 2];
        pdu.extend((0..self.count).flat_map(|n| word(self.address + n).to_be_bytes()));
        self.reply(&pdu)
    }

    /// Each register holds its address.
    pub fn plain(&self) -> Replies {
        vec![(ms(1), self.words(|address| address))]
    }
}

/// Bytes, each with their delay.
pub type Replies = Vec<(Duration, Vec<u8>)>;

pub struct Wire {
    pub poller: Poller,
    pub now: Duration,
    pub asked: Vec<Asked>,
    pub events: Vec<(Duration, u64, Event)>,
    arrivals: BTreeMap<Duration, Vec<u8>>,
}

impl Wire {
    /// The id of each device is its unit id.
    pub fn new(framing: Framing, devices: impl IntoIterator<Item = Device>) -> Self {
        let mut poller = Poller::new(framing, ms(0));
        devices.into_iter().for_each(|device| poller.add(device.unit.id.into(), device, ms(0)));
        Self {
            poller,
            now: ms(0),
            asked: Vec::new(),
            events: Vec::new(),
            arrivals: BTreeMap::new(),
        }
    }

    pub fn run(&mut self, for_ms: u64, mut units: impl FnMut(&Asked) -> Replies) {
        let end = self.now + ms(for_ms);
        while self.now < end {
            if let Some(bytes) = self.arrivals.remove(&self.now) {
                self.poller.handle_input(&bytes, self.now);
            }
            while let Some(frame) = self.poller.poll_transmit(self.now) {
                let asked = self.parse(frame);
                for (delay, bytes) in units(&asked) {
                    self.arrivals.entry(self.now + delay).or_default().extend(bytes);
                }
                self.asked.push(asked);
            }
            while let Some((id, event)) = self.poller.poll_event() {
                if event == Event::Absent {
                    self.poller.remove(id);
                }
                self.events.push((self.now, id, event));
            }
            let wake = self.poller.poll_timeout().unwrap_or(end);
            assert!(wake > self.now, "the poller would spin");
            self.now = wake.min(*self.arrivals.keys().next().unwrap_or(&end)).min(end);
        }
    }

    /// Time, unit, register and value of all readings.
    pub fn values(&self) -> Vec<(Duration, u64, u16, String)> {
        let mut all = Vec::new();
        for (at, id, event) in &self.events {
            let Event::Values(values) = event else { continue };
            all.extend(
                values
                    .iter()
                    .map(|(name, value)| (*at, *id, name.parse().unwrap(), value.to_string())),
            );
        }
        all
    }

    /// The times between the requests to a unit.
    pub fn periods(&self, unit: u8) -> Vec<Duration> {
        let asked: Vec<_> = self.asked.iter().filter(|asked| asked.unit == unit).collect();
        asked.windows(2).map(|pair| pair[1].at.abs_diff(pair[0].at)).collect()
    }

    pub fn requests(&self) -> Vec<(u8, u16, u16)> {
        self.asked.iter().map(|asked| (asked.function, asked.address, asked.count)).collect()
    }

    pub fn count(&self, is_it: fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|(_, _, event)| is_it(event)).count()
    }

    fn parse(&self, frame: Vec<u8>) -> Asked {
        let is_tcp = matches!(self.poller.framing(), Framing::Tcp { .. });
        let body = &frame[if is_tcp { 6 } else { 0 }..];
        let word = |at: usize| u16::from_be_bytes([body[at], body[at + 1]]);
        let transaction = is_tcp.then(|| [frame[0], frame[1]]);
        Asked {
            at: self.now,
            transaction,
            unit: body[0],
            function: body[1],
            address: word(2),
            count: word(4),
            frame,
        }
    }
}
