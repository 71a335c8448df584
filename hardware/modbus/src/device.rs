//! One polled device: its next request, and the meaning of each outcome.
//!
//! Silence can mean a dead unit or one bad register. After repeated failures the device therefore reads a *witness*,
//! another block or a single register. A block that fails while witnesses are answered is split, until the bad register
//! is alone and loses its value.

mod polls;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::master::{Failure, Outcome, Unit};
use crate::pdu::{Exception, Request};
use crate::plan::{Block, Joining, join};
use crate::register::{Patch, Register, Value};

/// Writes that wait for one Modbus device; further commands stay in the device's queue. Higher: commands take effect long
/// after they were sent.
pub const WRITES_MAX: usize = 64;

/// Repetitions of a Modbus request after "busy" or an ambiguous response. The request then counts as failed.
pub(crate) const REPEATS_MAX: u32 = 5;

const BUSY_WAIT: Duration = Duration::from_millis(200);

/// The wait after a first failed read. It doubles three times.
const RETRY_WAIT: Duration = Duration::from_millis(250);

/// Failures of a block, each after an answer to another read, that show the block to be at fault.
const OWN_FAILURES: u32 = 2;

/// The wait before a register that the unit does not deliver is read again. Each attempt may cost a time-out.
const BAD_REGISTER_WAIT: Duration = Duration::from_secs(30);

/// Blocks that were split for silence are joined again after this time, because noise may have been the cause.
const REJOIN_WAIT: Duration = Duration::from_hours(1);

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
    /// A register has no value any more. Sent once for each cause, and again after a write.
    Invalid {
        register: String,
        cause: String,
    },
    /// The unit has answered a write to a readable register. Its next read gives `Values` or `Invalid`.
    Written {
        register: String,
        /// The reading of a register that holds the written words, if they are a valid value.
        expected: Option<Value>,
    },
    /// A write was rejected or not confirmed. It is not repeated.
    WriteFailed {
        register: String,
        cause: String,
        /// The write was sent, and the unit has neither confirmed nor rejected it.
        may_have_acted: bool,
    },
    Failed(Failure),
    /// A poll has ended. The last reads of the registers in `missed` had no answer.
    Polled {
        missed: Vec<String>,
    },
    /// A unit has never answered, and its time-outs hold up working units on the line.
    Absent,
}

#[derive(Debug)]
pub(crate) struct Polled {
    pub unit: Unit,
    /// Requests in a row that have failed.
    failures: u32,
    answers: u64,
    /// `None` before the first response.
    pub response_time: Option<Duration>,
    /// The end of the last request.
    pub served: Duration,
    registers: Vec<Register>,
    joining: Joining,
    blocks: Vec<Block>,
    /// The begin of the present or the next poll.
    poll_at: Duration,
    rejoin_at: Option<Duration>,
    /// The time at which a witness is to be read.
    witness_at: Option<Duration>,
    /// Counts the witnesses that have failed, so that the next one is another.
    failed_witnesses: usize,
    writes: VecDeque<Write>,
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
    /// A block as a witness.
    Witness(usize),
    /// A single register as a witness.
    Probe(usize),
    Write,
}

#[derive(Debug)]
struct Write {
    register: usize,
    step: WriteStep,
    /// The content of the scale register, once it has been read.
    exponent: Option<u16>,
    /// The write must not be sent after this time.
    expires: Duration,
}

#[derive(Debug)]
enum WriteStep {
    /// The value waits for the scale factor at this address.
    Scale(u16, String),
    Words(Patch),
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
            failures: 0,
            answers: 0,
            response_time: None,
            served: now,
            registers,
            joining,
            poll_at: blocks.iter().map(|block| block.due).max().unwrap_or(now),
            blocks,
            rejoin_at: None,
            witness_at: None,
            failed_witnesses: 0,
            writes: VecDeque::new(),
            causes: BTreeMap::new(),
            added: now,
            phase,
            job: Job::Read(0),
            repeats: 0,
            resume_at: None,
        }
    }

    /// The last request failed.
    pub fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub fn is_working(&self) -> bool {
        self.response_time.is_some() && !self.is_failing()
    }

    /// The unit has never answered, and that is not the fault of one register.
    pub fn seems_absent(&self) -> bool {
        self.response_time.is_none() && (self.failures > 1 || self.witness_at.is_none())
    }

    pub fn writes_waiting(&self) -> usize {
        self.writes.len()
    }

    pub fn write(&mut self, name: &str, value: &str, expires: Duration) -> Result<(), String> {
        let index = self.registers.iter().position(|register| register.name == name);
        let index = index.ok_or("the device has no such register")?;
        if self.writes.len() >= WRITES_MAX {
            return Err(format!("{WRITES_MAX} writes wait already (WRITES_MAX)"));
        }
        let register = &self.registers[index];
        let step = match register.scale_register {
            Some(address) if register.writable => WriteStep::Scale(address, value.to_owned()),
            _ => WriteStep::Words(register.encode(value)?),
        };
        self.writes.push_back(Write { register: index, step, exponent: None, expires });
        Ok(())
    }

    /// Gives up the next write if it has waited too long. No request of the device may be in flight.
    pub fn take_expired(&mut self, now: Duration) -> Option<Event> {
        let write = self.writes.pop_front_if(|write| write.expires < now)?;
        if self.job == Job::Write {
            self.resume_at = None;
        }
        Some(self.write_failed(&write, "the command is older than command_expiry_s".to_owned()))
    }

    /// The time of the next request. The device with the earliest time goes first.
    pub fn due(&self) -> Option<Duration> {
        let write = self.writes.front().map(|_| self.served);
        let reads = self.blocks.iter().map(|block| block.due).chain(self.witness_at);
        self.resume_at.or(write).or_else(|| Some(reads.min()?.max(self.served)))
    }

    /// Starts the request that is due. Writes and reads alternate, so neither starves.
    pub fn request(&mut self, now: Duration) -> Request {
        if self.resume_at.take().is_none() {
            let is_turn_of_read = self.writes.is_empty() || self.job == Job::Write;
            self.job = is_turn_of_read.then(|| self.next_read(now)).flatten().unwrap_or(Job::Write);
            self.repeats = 0;
        }
        match self.job {
            Job::Read(block) | Job::Witness(block) => self.blocks[block].request(&self.registers),
            Job::Probe(register) => Block::of(register, now).request(&self.registers),
            Job::Write => self.write_request(),
        }
    }

    fn next_read(&mut self, now: Duration) -> Option<Job> {
        let is_due = self.witness_at.is_some_and(|at| at <= now)
            || self.blocks.iter().any(|block| block.due <= now);
        if !is_due {
            return None;
        }
        if self.witness_at.take().is_some() {
            return self.witness();
        }
        if self.rejoin_at.is_some_and(|at| at <= now)
            && self.blocks.iter().all(|block| block.failures == 0)
        {
            self.blocks = join(&self.registers, self.joining, now);
            self.rejoin_at = None;
        }
        self.blocks
            .iter()
            .enumerate()
            .min_by_key(|(_, block)| block.due)
            .map(|(index, _)| Job::Read(index))
    }

    /// The read that is most likely to be answered. Bad addresses are often neighbours, so the choice jumps.
    fn witness(&self) -> Option<Job> {
        let rank = |block: &Block| (block.own_failures, block.failures > 0, !block.has_answered);
        let best = self.blocks.iter().map(rank).min()?;
        let mut candidates = Vec::new();
        for (index, block) in
            self.blocks.iter().enumerate().filter(|(_, block)| rank(block) == best)
        {
            match block.members[..] {
                [_, _, ..] if block.failures > 0 => {
                    candidates.extend(block.members.iter().map(|one| Job::Probe(*one)))
                }
                _ => candidates.push(Job::Witness(index)),
            }
        }
        Some(candidates[[candidates.len() - 1, 0, candidates.len() / 2][self.failed_witnesses % 3]])
    }

    pub fn handle_outcome(
        &mut self,
        outcome: &Outcome,
        sent: Duration,
        now: Duration,
    ) -> Vec<Event> {
        self.served = now;
        if *outcome == Err(Failure::Ambiguous) {
            self.response_time.get_or_insert(now.saturating_sub(sent));
        }
        self.resume_at = outcome.as_ref().err().and_then(|failure| self.repeat_at(*failure, now));
        if self.resume_at.is_some() {
            self.repeats += 1;
            return Vec::new();
        }
        let Some(failure) =
            outcome.as_ref().err().copied().filter(|failure| !is_rejection(*failure))
        else {
            self.failures = 0;
            self.response_time = Some(now.saturating_sub(sent));
            self.answers += 1;
            return match self.job {
                Job::Read(block) | Job::Witness(block) => self.handle_answer(block, outcome, sent),
                Job::Probe(register) => self.values(&Block::of(register, now), outcome),
                Job::Write => self.handle_write(outcome, now),
            };
        };
        let mut events = match self.job {
            Job::Read(block) | Job::Witness(block) if self.is_own_failure(block) => {
                return self.handle_own_failure(block, outcome, now);
            }
            Job::Write => self.handle_write(outcome, now),
            _ => {
                self.handle_silence(sent, now);
                Vec::new()
            }
        };
        self.failures = self.failures.saturating_add(1);
        // The writes behind an unconfirmed one may depend on it. After a missed read they wait, until they expire.
        for write in self.writes.drain(..if self.job == Job::Write { self.writes.len() } else { 0 })
        {
            events.push(Event::WriteFailed {
                register: self.registers[write.register].name.clone(),
                cause: "the device failed while the write was waiting".to_owned(),
                may_have_acted: false,
            });
        }
        events.push(Event::Failed(failure));
        events
    }

    fn write_failed(&self, write: &Write, cause: String) -> Event {
        let register = self.registers[write.register].name.clone();
        Event::WriteFailed { register, cause, may_have_acted: false }
    }

    fn write_request(&self) -> Request {
        let Write { register, step, .. } = &self.writes[0];
        let Register { table, address, write_multiple: multiple, .. } = self.registers[*register];
        match step {
            WriteStep::Scale(address, _) => Request::Read { table, address: *address, count: 1 },
            WriteStep::Words(Patch { kept: Some(kept), .. }) => {
                Request::Read { table, address, count: kept.len() as u16 }
            }
            WriteStep::Words(Patch { words, .. }) if table.holds_bits() => {
                Request::WriteCoil { address, on: words[0] == 1, multiple }
            }
            WriteStep::Words(Patch { words, .. }) => {
                Request::WriteRegisters { address, words: words.clone(), multiple }
            }
        }
    }

    /// Only "busy" proves that a write had no effect, so no other failure repeats one.
    fn repeat_at(&self, failure: Failure, now: Duration) -> Option<Duration> {
        let is_read =
            self.job != Job::Write || matches!(self.write_request(), Request::Read { .. });
        match failure {
            _ if self.repeats >= REPEATS_MAX => None,
            Failure::Ambiguous if is_read => Some(Duration::ZERO),
            // The unit may have closed the connection just as the request left.
            Failure::Closed if is_read && self.repeats == 0 => Some(Duration::ZERO),
            Failure::Exception(Exception::BUSY) => Some(now + BUSY_WAIT),
            Failure::Exception(Exception::ACKNOWLEDGE) if is_read => Some(now + BUSY_WAIT),
            _ => None,
        }
    }

    /// The unit has sent values, or has rejected the read.
    fn handle_answer(&mut self, index: usize, outcome: &Outcome, sent: Duration) -> Vec<Event> {
        let due = self.next_due(&self.blocks[index], sent);
        let block = &mut self.blocks[index];
        block.failures = 0;
        block.own_failures = 0;
        block.has_answered = true;
        if outcome.is_err()
            && let Some(second) = block.split(&self.registers)
        {
            self.blocks.push(second);
            return Vec::new();
        }
        block.due = if outcome.is_ok() { due } else { due.min(sent + BAD_REGISTER_WAIT) };
        let block = block.clone();
        self.values(&block, outcome)
    }

    /// Whether the unit works, as far as its other reads show, while this block fails again.
    fn is_own_failure(&self, index: usize) -> bool {
        let block = &self.blocks[index];
        let is_known = |block: &Block| block.own_failures >= OWN_FAILURES;
        let is_known_beside_others = is_known(block) && !self.blocks.iter().all(is_known);
        let has_witness = block.failures > 0 && self.answers > block.answers_at_failure;
        !self.is_failing() && (has_witness || is_known_beside_others)
    }

    fn handle_own_failure(&mut self, index: usize, outcome: &Outcome, now: Duration) -> Vec<Event> {
        let block = &mut self.blocks[index];
        block.own_failures = (block.own_failures + 1).min(OWN_FAILURES);
        block.answers_at_failure = self.answers;
        block.due = now + RETRY_WAIT;
        if block.own_failures == OWN_FAILURES {
            let Some(mut second) = block.split(&self.registers) else {
                block.due = now + BAD_REGISTER_WAIT;
                let block = block.clone();
                // The first event would report an answer.
                return self.values(&block, outcome).split_off(1);
            };
            block.own_failures = OWN_FAILURES - 1;
            second.own_failures = OWN_FAILURES - 1;
            self.blocks.push(second);
            self.rejoin_at = Some(now + REJOIN_WAIT);
        }
        self.witness_at = Some(now);
        Vec::new()
    }

    /// A read has failed, and the unit may be gone. The next attempt does not wait for a long interval.
    fn handle_silence(&mut self, sent: Duration, now: Duration) {
        let retry_at = now + RETRY_WAIT * (1 << self.failures.min(3));
        let mut wants_witness = self.is_failing() || self.response_time.is_none();
        if let Job::Read(index) | Job::Witness(index) = self.job {
            let due = self.next_due(&self.blocks[index], sent).min(retry_at);
            let block = &mut self.blocks[index];
            wants_witness |= block.failures > 0;
            block.failures = block.failures.saturating_add(1);
            block.answers_at_failure = self.answers;
            block.due = due;
        } else {
            // The block of a probe has failed too, and must not cut the wait short.
            self.blocks
                .iter_mut()
                .filter(|block| block.failures > 0)
                .for_each(|block| block.due = block.due.max(retry_at));
        }
        self.failed_witnesses += usize::from(!matches!(self.job, Job::Read(_)));
        let has_choice = self.registers.iter().filter(|register| register.readable).count() > 1;
        self.witness_at = (wants_witness && has_choice).then_some(retry_at);
    }

    /// The values of an answer, and then the registers that have newly lost theirs.
    fn values(&mut self, block: &Block, outcome: &Outcome) -> Vec<Event> {
        let start = block.first(&self.registers).start();
        let mut events = Vec::new();
        let mut values = Vec::new();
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
        events.insert(0, Event::Values(values));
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
        let mut write = self.writes.pop_front().expect("a write was in flight");
        let next = match (outcome, &mut write.step) {
            (Ok(present), WriteStep::Scale(_, value)) => {
                write.exponent = Some(present[0]);
                let register = self.registers[write.register].with_exponent(present[0]);
                Some(register.and_then(|register| register.encode(value)))
            }
            (Ok(present), WriteStep::Words(Patch { words, kept: Some(kept) })) => {
                let kept = present.iter().zip(kept.iter()).map(|(present, kept)| present & kept);
                let words = words.iter().zip(kept).map(|(word, kept)| word | kept).collect();
                Some(Ok(Patch { words, kept: None }))
            }
            _ => None,
        };
        match next {
            Some(Ok(patch)) => {
                self.writes.push_front(Write { step: WriteStep::Words(patch), ..write });
                self.resume_at = Some(Duration::ZERO);
                self.repeats = 0;
                return Vec::new();
            }
            Some(Err(cause)) => return vec![self.write_failed(&write, cause)],
            None => {}
        }
        // The value is read back, because a unit may limit or ignore a write that it confirms.
        for block in self.blocks.iter_mut().filter(|block| block.members.contains(&write.register))
        {
            block.due = block.due.min(now);
        }
        match outcome {
            Ok(_) => [Event::Values(Vec::new())].into_iter().chain(self.written(&write)).collect(),
            Err(failure) => {
                let was_sent = matches!(write.step, WriteStep::Words(Patch { kept: None, .. }));
                vec![Event::WriteFailed {
                    register: self.registers[write.register].name.clone(),
                    cause: format!("the write was not confirmed: {failure}"),
                    may_have_acted: was_sent && !is_rejection(*failure),
                }]
            }
        }
    }

    fn written(&mut self, write: &Write) -> Option<Event> {
        let register = Some(&self.registers[write.register]).filter(|one| one.readable)?;
        let WriteStep::Words(Patch { words, .. }) = &write.step else { return None };
        let expected = match write.exponent {
            Some(word) => register.with_exponent(word).and_then(|scaled| scaled.decode(words)),
            None => register.decode(words),
        };
        self.causes.remove(&write.register);
        Some(Event::Written { register: register.name.clone(), expected: expected.ok() })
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
    register.decode_from(start, words)
}
