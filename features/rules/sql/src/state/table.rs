//! The rows of one rule, within its limits, and their changes for the store.
//!
//! A stored value is `[format][number of its last use: 8][CBOR][checksum of key and value: 8]`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use outpost_model::Time;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::hold::Hold;
use super::row::{Due, Key, Memories, Row};
use super::window::LATEST_MS;
use super::{Moment, Program, Sources};
use crate::EvalError;

const FORMAT: u8 = 1;

/// The key under which [`State::closed_ms`] is stored.
const CLOSED_KEY: &[u8] = b"c";

/// The key under which [`State::stepped_ms`] is stored.
const STEPPED_KEY: &[u8] = b"j";

/// The memory of a row's entries in the maps of a [`State`].
const ROW_OVERHEAD_BYTES: usize = 224;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateLimits {
    pub bytes: usize,
    /// Groups and partitions.
    pub keys: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateFigures {
    pub keys: usize,
    pub bytes: usize,
    /// Keys that were dropped at a limit since [`State::new`].
    pub evicted: u64,
}

/// The state of one plan. At a limit, the least recently used key goes.
#[derive(Debug)]
pub struct State {
    limits: StateLimits,
    entries: BTreeMap<Key, Entry>,
    by_use: BTreeSet<(u64, Key)>,
    by_due: BTreeMap<Option<Sources>, BTreeSet<(u64, Key)>>,
    /// Keys that are present or stored, so the set is bounded even if the changes are never taken.
    changed: BTreeMap<Key, Stored>,
    bytes: usize,
    /// The rows of held values. They count as bytes and not as keys, because their group or series has a key already.
    holds: usize,
    evicted: u64,
    closed_ms: u64,
    closed_changed: bool,
    stepped_ms: u64,
    stepped_changed: bool,
    time: Option<Time>,
    /// During a step of the date: the windows that have begun by this time are due.
    pub(super) cut_ms: Option<u64>,
    /// The [version](crate::Host::removals_version) of the removals that have ended their held values.
    pub(super) removals_version: Option<u64>,
}

/// Whether the store has a row under a key.
type Stored = bool;

#[derive(Debug)]
struct Entry {
    bytes: Box<[u8]>,
    due: Option<Due>,
    used: u64,
}

impl State {
    pub fn new(limits: StateLimits) -> Self {
        Self {
            limits,
            entries: BTreeMap::new(),
            by_use: BTreeSet::new(),
            by_due: BTreeMap::new(),
            changed: BTreeMap::new(),
            bytes: 0,
            holds: 0,
            evicted: 0,
            closed_ms: 0,
            closed_changed: false,
            stepped_ms: 0,
            stepped_changed: false,
            time: None,
            cut_ms: None,
            removals_version: None,
        }
    }

    /// Lower limits evict keys at once.
    pub fn set_limits(&mut self, limits: StateLimits) {
        self.limits = limits;
        self.evict();
    }

    /// The time to which the rule has come. Without it, the dates of events count as those of an undisturbed node.
    pub fn set_time(&mut self, time: Time) {
        self.time = Some(time);
        self.cut_ms = None;
    }

    pub fn figures(&self) -> StateFigures {
        let keys = self.entries.len() - self.holds;
        StateFigures { keys, bytes: self.bytes, evicted: self.evicted }
    }

    /// The wall time at which the next window is due.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.by_due.values().filter_map(|groups| Some(groups.first()?.0)).min()
    }

    /// The rows that have changed since the last call. `None` deletes a row. Keys have at most 16 bytes.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let row = |key: Key| {
            let entry = self.entries.get(&key);
            (key.0.to_vec(), entry.map(|entry| seal(&key.0, entry.used, &entry.bytes)))
        };
        let mut changes: Vec<_> = std::mem::take(&mut self.changed).into_keys().map(row).collect();
        if std::mem::take(&mut self.closed_changed) {
            changes.push((CLOSED_KEY.into(), Some(seal(CLOSED_KEY, self.closed_ms, &[]))));
        }
        if std::mem::take(&mut self.stepped_changed) {
            changes.push((STEPPED_KEY.into(), Some(seal(STEPPED_KEY, self.stepped_ms, &[]))));
        }
        changes
    }

    pub(crate) fn restore(&mut self, program: &Program, key: &[u8], value: &[u8]) -> Option<()> {
        let (number, bytes) = unseal(key, value).filter(|(number, _)| *number <= LATEST_MS)?;
        if key == CLOSED_KEY {
            self.closed_ms = number;
            return Some(());
        }
        if key == STEPPED_KEY {
            self.stepped_ms = number;
            return Some(());
        }
        let key = Key(key.try_into().ok()?);
        let due = match key.kind() {
            Key::SERIES => minicbor::decode::<Memories>(bytes).ok().map(|_| None)?,
            Key::GROUP => {
                let grouping = program.grouping.as_ref()?;
                grouping.due(&grouping.decode(bytes)?)
            }
            Key::HOLD => {
                let due = minicbor::decode::<Hold>(bytes).ok()?.row().due;
                (due.is_none() || program.grouping.is_none()).then_some(due)?
            }
            _ => return None,
        };
        self.unlink(key);
        self.changed.remove(&key);
        self.link(key, Entry { bytes: bytes.into(), due, used: number });
        self.evict();
        Some(())
    }

    pub(super) fn get(&self, key: Key) -> Option<&[u8]> {
        self.entries.get(&key).map(|entry| &*entry.bytes)
    }

    pub(super) fn keys(&self, range: RangeInclusive<Key>) -> Vec<Key> {
        self.entries.range(range).map(|(key, _)| *key).collect()
    }

    /// All keys, the least recently used first.
    pub(super) fn keys_by_use(&self) -> Vec<Key> {
        self.by_use.iter().map(|(_, key)| *key).collect()
    }

    /// The time to which the rule has come, when it evaluates an event of this date.
    pub(super) fn time(&self, date_ms: u64) -> Time {
        self.time.unwrap_or(Time::undisturbed(date_ms))
    }

    pub(super) fn moment_at(&self, date_ms: u64) -> Moment {
        let time = self.time(date_ms);
        Moment::before(time, Duration::from_millis(time.date.unix_ms().saturating_sub(date_ms)))
    }

    /// The new date at the last step that has closed windows. A window around it lacks the messages of those.
    pub(super) fn stepped_ms(&self) -> u64 {
        self.stepped_ms
    }

    pub(super) fn set_stepped_ms(&mut self, stepped_ms: u64) {
        self.stepped_changed = true;
        self.stepped_ms = stepped_ms;
    }

    /// The group with the earliest window that has ended, and whose sources have reached that end.
    pub(super) fn earliest_due(
        &self,
        wall_ms: u64,
        reached_ms: &dyn Fn(Sources) -> u64,
    ) -> Option<Key> {
        let due = |(sources, groups): (&Option<Sources>, &BTreeSet<(u64, Key)>)| {
            let first = groups.first().copied().filter(|(end_ms, _)| *end_ms <= wall_ms)?;
            sources.is_none_or(|sources| first.0 <= reached_ms(sources)).then_some(first)
        };
        self.by_due.iter().filter_map(due).min().map(|(_, key)| key)
    }

    pub(super) fn latest_due(&self) -> Option<(u64, Key)> {
        self.by_due.values().filter_map(|groups| groups.last().copied()).max()
    }

    /// The end of the window that was closed last. After a short step back of the clock, a message goes into the next one.
    pub(super) fn closed_ms(&self) -> u64 {
        self.closed_ms
    }

    pub(super) fn set_closed_ms(&mut self, closed_ms: u64) {
        self.closed_changed |= closed_ms != self.closed_ms;
        self.closed_ms = closed_ms;
    }

    /// Rejects rows that would not fit even into an empty state.
    pub(super) fn admit(&self, rows: &[(Key, Option<Row>)]) -> Result<(), EvalError> {
        let sizes = rows.iter().filter_map(|(_, row)| Some(size_bytes(&row.as_ref()?.bytes)));
        let counted = rows.iter().filter(|(key, row)| row.is_some() && key.kind() != Key::HOLD);
        let StateLimits { bytes, keys } = self.limits;
        let (needed, limit, unit) = match (sizes.sum(), counted.count()) {
            (needed, _) if needed > bytes => (needed, bytes, "bytes"),
            (_, needed) if needed > keys => (needed, keys, "keys"),
            _ => return Ok(()),
        };
        Err(EvalError::Limit(format!(
            "the message needs {needed} {unit} of state, and the limit is {limit} (rules.state_{unit}_max)"
        )))
    }

    /// Replaces or deletes rows, and then evicts others.
    pub(super) fn write(&mut self, rows: Vec<(Key, Option<Row>)>) {
        for (key, row) in rows {
            self.replace(key, row);
        }
        self.evict();
    }

    fn evict(&mut self) {
        while (self.figures().keys > self.limits.keys || self.bytes > self.limits.bytes)
            && let Some((_, key)) = self.by_use.first()
        {
            self.replace(*key, None);
            self.evicted += 1;
        }
    }

    fn replace(&mut self, key: Key, row: Option<Row>) {
        let existed = self.unlink(key);
        let stored = *self.changed.entry(key).or_insert(existed);
        if let Some(Row { bytes, due }) = row {
            let used = self.by_use.last().map_or(0, |(used, _)| used + 1);
            self.link(key, Entry { bytes, due, used });
        } else if !stored {
            self.changed.remove(&key);
        }
    }

    fn link(&mut self, key: Key, entry: Entry) {
        self.bytes += size_bytes(&entry.bytes);
        self.holds += usize::from(key.kind() == Key::HOLD);
        self.by_use.insert((entry.used, key));
        if let Some((sources, due_ms)) = entry.due {
            self.by_due.entry(sources).or_default().insert((due_ms, key));
        }
        self.entries.insert(key, entry);
    }

    fn unlink(&mut self, key: Key) -> bool {
        let Some(entry) = self.entries.remove(&key) else { return false };
        self.bytes -= size_bytes(&entry.bytes);
        self.holds -= usize::from(key.kind() == Key::HOLD);
        self.by_use.remove(&(entry.used, key));
        if let Some((sources, due_ms)) = entry.due
            && let Some(groups) = self.by_due.get_mut(&sources)
        {
            groups.remove(&(due_ms, key));
            if groups.is_empty() {
                self.by_due.remove(&sources);
            }
        }
        true
    }
}

fn size_bytes(row: &[u8]) -> usize {
    ROW_OVERHEAD_BYTES + row.len()
}

fn seal(key: &[u8], number: u64, bytes: &[u8]) -> Vec<u8> {
    let mut value = [&[FORMAT][..], &number.to_be_bytes(), bytes].concat();
    value.extend(checksum(key, &value));
    value
}

fn unseal<'v>(key: &[u8], value: &'v [u8]) -> Option<(u64, &'v [u8])> {
    let (content, sum) = value.split_last_chunk()?;
    let (number, bytes) = content.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    (*sum == checksum(key, content)).then_some((u64::from_be_bytes(*number), bytes))
}

fn checksum(key: &[u8], content: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(content, xxh3_64(key)).to_be_bytes()
}
