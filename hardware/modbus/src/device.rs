//! One polled device: its next request, and the meaning of each outcome.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::master::{Failure, Outcome, Unit};
use crate::pdu::{Exception, Request};
use crate::plan::{Block, Joining, join};
use crate::register::{Patch, Register, Value};

/// Writes that wait for one Modbus device; further commands are rejected. Lower: a recipe of many values does not fit;
/// higher: commands take effect long after they were sent.
pub const WRITES_MAX: usize = 64;

/// Repetitions of a Modbus request after "busy" or an ambiguous response. The request then counts as failed.
const REPEATS_MAX: u32 = 5;

const BUSY_WAIT: Duration = Duration::from_millis(200);

/// First reads are spread over this time, and later reads over their interval.
const FIRST_READS: Duration = Duration::from_secs(1);

/// Each register has passed [`Register::check`].
#[derive(Debug, Clone, PartialEq)]
pub struct Device {
    pub unit: Unit,
    pub joining: Joining,
    pub registers: Vec<Register>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The unit has answered, with any number of values by register name.
    Values(Vec<(String, Value)>),
    /// A register has no value any more. Sent once for each cause.
    Invalid {
        register: String,
        cause: String,
    },
    /// A write was rejected or not confirmed. It is not repeated.
    WriteFailed {
        register: String,
        cause: String,
    },
    Failed(Failure),
    /// A unit has never answered, and its time-outs hold up working units on the line.
    Absent,
}

#[derive(Debug)]
pub(crate) struct Polled {
    pub unit: Unit,
    /// The last request failed.
    pub is_failing: bool,
    /// `None` before the first response.
    pub response_time: Option<Duration>,
    /// The end of the last request.
    pub served: Duration,
    registers: Vec<Register>,
    blocks: Vec<Block>,
    writes: VecDeque<(usize, Patch)>,
    causes: BTreeMap<usize, String>,
    added: Duration,
    phase: f64,
    /// The request in flight, or else the last one.
    job: Job,
    repeats: u32,
    resume_at: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Job {
    Read(usize),
    Write,
}

impl Polled {
    /// `phase` is the device's place within each interval, from 0 to 1.
    pub fn new(Device { unit, joining, registers }: Device, phase: f64, now: Duration) -> Self {
        let mut blocks = join(&registers, joining, now);
        for block in &mut blocks {
            block.due += block.first(&registers).interval.min(FIRST_READS).mul_f64(phase);
        }
        Self {
            unit,
            is_failing: false,
            response_time: None,
            served: now,
            registers,
            blocks,
            writes: VecDeque::new(),
            causes: BTreeMap::new(),
            added: now,
            phase,
            job: Job::Read(0),
            repeats: 0,
            resume_at: None,
        }
    }

    pub fn is_working(&self) -> bool {
        self.response_time.is_some() && !self.is_failing
    }

    pub fn writes_waiting(&self) -> usize {
        self.writes.len()
    }

    pub fn write(&mut self, name: &str, value: &str) -> Result<(), String> {
        let index = self.registers.iter().position(|register| register.name == name);
        let index = index.ok_or("the device has no such register")?;
        if self.writes.len() >= WRITES_MAX {
            return Err(format!("{WRITES_MAX} writes wait already (WRITES_MAX)"));
        }
        self.writes.push_back((index, self.registers[index].encode(value)?));
        Ok(())
    }

    /// The time of the next request. The device with the earliest time goes first.
    pub fn due(&self) -> Option<Duration> {
        let write = self.writes.front().map(|_| self.served);
        let read = || Some(self.blocks.iter().map(|block| block.due).min()?.max(self.served));
        self.resume_at.or(write).or_else(read)
    }

    /// Starts the request that is due. Writes and reads alternate, so neither starves.
    pub fn request(&mut self, now: Duration) -> Request {
        if self.resume_at.take().is_none() {
            let due = self.blocks.iter().enumerate().filter(|(_, block)| block.due <= now);
            let read = due.min_by_key(|(_, block)| block.due).map(|(index, _)| Job::Read(index));
            let is_turn_of_read = self.writes.is_empty() || self.job == Job::Write;
            self.job = read.filter(|_| is_turn_of_read).unwrap_or(Job::Write);
            self.repeats = 0;
        }
        match self.job {
            Job::Read(block) => self.blocks[block].request(&self.registers),
            Job::Write => self.write_request(),
        }
    }

    pub fn handle_outcome(
        &mut self,
        outcome: &Outcome,
        sent: Duration,
        now: Duration,
    ) -> Vec<Event> {
        self.served = now;
        self.resume_at = outcome.as_ref().err().and_then(|failure| self.repeat_at(*failure, now));
        if self.resume_at.is_some() {
            self.repeats += 1;
            return Vec::new();
        }
        let failure = outcome.as_ref().err().copied().filter(|failure| !is_rejection(*failure));
        self.is_failing = failure.is_some();
        if !self.is_failing {
            self.response_time = Some(now.saturating_sub(sent));
        }
        let mut events = match self.job {
            Job::Read(block) => self.handle_read(block, outcome, sent),
            Job::Write => self.handle_write(outcome, now),
        };
        if let Some(failure) = failure {
            events.extend(self.cancel_writes());
            events.push(Event::Failed(failure));
        }
        events
    }

    /// Gives up the waiting writes, so that none takes effect long after its command.
    fn cancel_writes(&mut self) -> impl Iterator<Item = Event> {
        self.writes.drain(..).map(|(index, _)| Event::WriteFailed {
            register: self.registers[index].name.clone(),
            cause: "the device failed while the write was waiting".to_owned(),
        })
    }

    fn write_request(&self) -> Request {
        let (index, Patch { words, kept }) = &self.writes[0];
        let Register { table, address, write_multiple: multiple, .. } = self.registers[*index];
        match kept {
            Some(kept) => Request::Read { table, address, count: kept.len() as u16 },
            None if table.holds_bits() => {
                Request::WriteCoil { address, on: words[0] == 1, multiple }
            }
            None => Request::WriteRegisters { address, words: words.clone(), multiple },
        }
    }

    /// Only "busy" proves that a write had no effect, so no other failure repeats one.
    fn repeat_at(&self, failure: Failure, now: Duration) -> Option<Duration> {
        let is_read = self.job != Job::Write || self.writes[0].1.kept.is_some();
        match failure {
            _ if self.repeats >= REPEATS_MAX => None,
            Failure::Ambiguous if is_read => Some(Duration::ZERO),
            Failure::Exception(Exception::BUSY) => Some(now + BUSY_WAIT),
            Failure::Exception(Exception::ACKNOWLEDGE) if is_read => Some(now + BUSY_WAIT),
            _ => None,
        }
    }

    fn handle_read(&mut self, block: usize, outcome: &Outcome, sent: Duration) -> Vec<Event> {
        if outcome.as_ref().is_err_and(|failure| is_rejection(*failure))
            && let Some(second) = self.blocks[block].split(&self.registers)
        {
            self.blocks.push(second);
            return Vec::new();
        }
        self.blocks[block].due = self.next_due(&self.blocks[block], sent);
        let block = &mut self.blocks[block];
        block.failures = if self.is_failing { block.failures.saturating_add(1) } else { 0 };
        // The other blocks can keep the device online, so a block that keeps failing loses its own values.
        if (1..=REPEATS_MAX).contains(&block.failures) {
            return Vec::new();
        }
        let start = block.first(&self.registers).address;
        let (mut events, mut values) = (Vec::new(), Vec::new());
        for &index in &block.members {
            let register = &self.registers[index];
            match value(register, start, outcome) {
                Ok(value) => {
                    self.causes.remove(&index);
                    values.push((register.name.clone(), value));
                }
                Err(cause) if self.causes.get(&index) == Some(&cause) => {}
                Err(cause) => {
                    self.causes.insert(index, cause.clone());
                    events.push(Event::Invalid { register: register.name.clone(), cause });
                }
            }
        }
        if !self.is_failing {
            events.insert(0, Event::Values(values));
        }
        events
    }

    /// The next point of a fixed grid, so that delays neither add up nor cause a burst.
    fn next_due(&self, block: &Block, sent: Duration) -> Duration {
        let interval = block.first(&self.registers).interval;
        let origin = self.added + interval.mul_f64(self.phase);
        let Some(elapsed) = sent.checked_sub(origin) else { return origin };
        let interval_ns = interval.as_nanos().max(1);
        sent + Duration::from_nanos((interval_ns - elapsed.as_nanos() % interval_ns) as u64)
    }

    fn handle_write(&mut self, outcome: &Outcome, now: Duration) -> Vec<Event> {
        let (index, mut patch) = self.writes.pop_front().expect("a write was in flight");
        if let (Ok(present), Some(kept)) = (outcome, patch.kept.take()) {
            for (word, (present, kept)) in patch.words.iter_mut().zip(present.iter().zip(kept)) {
                *word |= present & kept;
            }
            self.writes.push_front((index, patch));
            self.resume_at = Some(Duration::ZERO);
            return Vec::new();
        }
        // The value is read back, because a unit may limit or ignore a write that it confirms.
        for block in self.blocks.iter_mut().filter(|block| block.members.contains(&index)) {
            block.due = block.due.min(now);
        }
        let register = self.registers[index].name.clone();
        vec![match outcome {
            Ok(_) => Event::Values(Vec::new()),
            Err(failure) => Event::WriteFailed {
                register,
                cause: format!("the write was not confirmed: {failure}"),
            },
        }]
    }
}

fn is_rejection(failure: Failure) -> bool {
    matches!(failure, Failure::Exception(exception) if exception.is_rejection())
}

/// The value of a register in a read that began at `start`.
fn value(register: &Register, start: u16, outcome: &Outcome) -> Result<Value, String> {
    let address = register.address;
    let words = outcome
        .as_ref()
        .map_err(|failure| format!("address {address}, counted from 0: {failure}"))?;
    register.decode(&words[usize::from(address - start)..][..register.count().into()])
}
