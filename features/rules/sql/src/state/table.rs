//! The rows of one rule, and their changes for the store. Memory has a cache of the rows, and the end of each open window.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use outpost_keyed::Unreadable;
use outpost_model::Time;

use super::cache::{Cache, memory_bytes};
use super::ending::Ending;
use super::hold::Hold;
use super::row::{Key, Memories, Row};
use super::stored::{StoredRows, seal, unseal};
use super::window::LATEST_MS;
use super::{Moment, Program, Sources};
use crate::EvalError;

/// The key under which [`State::closed_ms`] is stored.
const CLOSED_KEY: &[u8] = b"c";

/// The key under which [`State::stepped_ms`] is stored.
const STEPPED_KEY: &[u8] = b"j";

/// The key and the seal of a row in the store.
const STORED_OVERHEAD_BYTES: usize = 53;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateLimits {
    /// Of the rows in memory, like `keys`.
    pub bytes: usize,
    pub keys: usize,
    /// Of all rows. A message that needs a new row then fails.
    pub disk_bytes: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateFigures {
    /// Groups and partitions.
    pub keys: usize,
    /// Of all rows in the store.
    pub bytes: usize,
    pub rows_in_memory: usize,
}

/// The state of one plan. It never drops a row to make room.
#[derive(Debug)]
pub struct State {
    limits: StateLimits,
    cache: Cache,
    /// `None`: all rows stay in memory.
    stored: Option<StoredRows>,
    totals: Totals,
    has_refused: Cell<bool>,
    closed_ms: u64,
    closed_changed: bool,
    stepped_ms: u64,
    stepped_changed: bool,
    time: Option<Time>,
    /// During a step of the date: the windows that have begun by this time are due.
    pub(super) cut_ms: Option<u64>,
    pub(super) ending: Option<Ending>,
    /// The [version](crate::Host::removals_version) of the removals that have ended their held values.
    pub(super) removals_version: Option<u64>,
}

/// What the state knows of all rows, in memory or not.
#[derive(Debug, Default)]
struct Totals {
    rows: usize,
    /// The rows of held values. They are no keys, because their group or series has a key already.
    holds: usize,
    bytes: usize,
    by_due: BTreeMap<Option<Sources>, BTreeSet<(u64, Key)>>,
}

impl State {
    /// A state whose rows all stay in memory.
    pub fn new(limits: StateLimits) -> Self {
        Self::with_store(limits, None)
    }

    /// An empty state. If the store has rows, each must be [restored](crate::Plan::restore) first.
    pub fn with_store(limits: StateLimits, stored: Option<StoredRows>) -> Self {
        Self {
            limits,
            cache: Cache::default(),
            stored,
            totals: Totals::default(),
            has_refused: Cell::new(false),
            closed_ms: 0,
            closed_changed: false,
            stepped_ms: 0,
            stepped_changed: false,
            time: None,
            cut_ms: None,
            ending: None,
            removals_version: None,
        }
    }

    pub fn set_limits(&mut self, limits: StateLimits) {
        self.limits = limits;
        self.trim();
    }

    /// After a failed read, no result or change of this state may be used.
    pub fn failure(&self) -> Option<&Unreadable> {
        self.stored.as_ref()?.failure()
    }

    /// Whether rows could leave memory after [`Self::handle_sync`].
    pub fn needs_sync(&self) -> bool {
        self.stored.is_some() && self.cache.needs_sync(self.limits)
    }

    /// The store shows all changes that were taken.
    pub fn handle_sync(&mut self) {
        self.cache.handle_sync();
        self.trim();
    }

    /// Whether the changes that the store lacks take so much memory that the rule must wait for the disk.
    pub fn is_overfull(&self) -> bool {
        self.cache.bytes() / 2 > self.limits.bytes
    }

    /// Whether a run has failed at [`StateLimits::disk_bytes`] since the last call.
    pub fn take_refusal(&mut self) -> bool {
        self.has_refused.take()
    }

    /// The time to which the rule has come. Without it, the dates of events count as those of an undisturbed node.
    pub fn set_time(&mut self, time: Time) {
        self.time = Some(time);
        self.cut_ms = None;
    }

    pub fn figures(&self) -> StateFigures {
        let Totals { rows, holds, bytes, .. } = self.totals;
        StateFigures { keys: rows - holds, bytes, rows_in_memory: self.cache.len() }
    }

    /// Whether a window may close.
    pub fn has_deadline(&self) -> bool {
        !self.totals.by_due.is_empty() || self.ending.is_some()
    }

    /// The wall time at which the next window is due.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.totals.by_due.values().filter_map(|groups| Some(groups.first()?.0)).min()
    }

    /// The rows that have changed since the last call. `None` deletes a row. Keys have at most 16 bytes.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut changes = self.cache.take_changes();
        if std::mem::take(&mut self.closed_changed) {
            changes.push((CLOSED_KEY.into(), Some(seal(CLOSED_KEY, self.closed_ms, &[]))));
        }
        if std::mem::take(&mut self.stepped_changed) {
            changes.push((STEPPED_KEY.into(), Some(seal(STEPPED_KEY, self.stepped_ms, &[]))));
        }
        changes
    }

    /// `None`: the row is damaged, and counts as deleted.
    pub(crate) fn restore(&mut self, program: &Program, key: &[u8], value: &[u8]) -> Option<()> {
        let content = unseal(key, value).filter(|(number, _)| *number <= LATEST_MS);
        if key == CLOSED_KEY {
            self.closed_ms = content?.0;
            return Some(());
        }
        if key == STEPPED_KEY {
            self.stepped_ms = content?.0;
            return Some(());
        }
        let key = Key(key.try_into().ok()?);
        self.cache.get(key).inspect(|former| self.totals.remove(key, former));
        let read = |(used, bytes): (u64, &[u8])| Some((used, program.row_of(key, bytes.into())?));
        let Some((used, row)) = content.and_then(read) else {
            self.cache.change(key, None, true);
            return None;
        };
        self.totals.add(key, &row);
        self.cache.load(key, used, row);
        self.trim();
        Some(())
    }

    pub(super) fn get(&self, key: Key) -> Option<Cow<'_, [u8]>> {
        let cached = self.cache.get(key).map(|row| Cow::Borrowed(&*row.bytes));
        cached.or_else(|| self.read(key).map(Cow::Owned))
    }

    pub(super) fn keys(&self, range: RangeInclusive<Key>) -> Vec<Key> {
        let mut keys = self.store_with_more().map_or_default(|stored| stored.keys(&range));
        keys.retain(|key| self.cache.get(*key).is_none() && !self.cache.is_ahead(*key));
        keys.extend(self.cache.keys(range));
        keys.sort_unstable();
        keys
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
        self.totals.by_due.iter().filter_map(due).min().map(|(_, key)| key)
    }

    pub(super) fn latest_due(&self) -> Option<(u64, Key)> {
        self.totals.by_due.values().filter_map(|groups| groups.last().copied()).max()
    }

    /// The end of the window that was closed last. After a short step back of the clock, a message goes into the next one.
    pub(super) fn closed_ms(&self) -> u64 {
        self.closed_ms
    }

    pub(super) fn set_closed_ms(&mut self, closed_ms: u64) {
        self.closed_changed |= closed_ms != self.closed_ms;
        self.closed_ms = closed_ms;
    }

    /// Rejects rows that would not fit into memory, and new rows of a full state. The present rows may grow to twice the limit.
    pub(super) fn admit(&self, rows: &[(Key, Option<Row>)]) -> Result<(), EvalError> {
        let StateLimits { bytes, disk_bytes, .. } = self.limits;
        let mut written = rows.iter().filter_map(|(key, row)| Some((*key, row.as_ref()?)));
        let needed: usize = written.clone().map(|(_, row)| memory_bytes(row)).sum();
        if needed > bytes {
            return Err(EvalError::Limit(format!(
                "the message needs {needed} bytes of state, and the limit is {bytes} (rules.state_bytes_max)"
            )));
        }
        let lacks_room = |(key, row): (Key, &Row)| {
            let grows = |former: Cow<'_, [u8]>| former.len() < row.bytes.len();
            self.get(key).is_none_or(|former| self.totals.bytes / 2 >= disk_bytes && grows(former))
        };
        if self.totals.bytes >= disk_bytes && written.any(lacks_room) {
            self.has_refused.set(true);
            return Err(EvalError::Limit(format!(
                "the rule's state is full at {disk_bytes} bytes (rules.state_disk_bytes_max); raise the limit, or give the rule fewer keys"
            )));
        }
        Ok(())
    }

    /// Replaces or deletes rows.
    pub(super) fn write(&mut self, program: &Program, rows: Vec<(Key, Option<Row>)>) {
        for (key, row) in rows {
            let is_cached = self.cache.get(key).is_some();
            let stored =
                (!is_cached).then(|| program.row_of(key, self.read(key)?.into())).flatten();
            let former = self.cache.get(key).or(stored.as_ref());
            let existed = former.inspect(|former| self.totals.remove(key, former)).is_some();
            row.iter().for_each(|row| self.totals.add(key, row));
            self.cache.change(key, row, existed);
        }
        self.trim();
    }

    /// The store, if it has rows that are not in memory.
    fn store_with_more(&self) -> Option<&StoredRows> {
        self.stored.as_ref().filter(|_| self.totals.rows > self.cache.len())
    }

    /// A row that is not in memory.
    fn read(&self, key: Key) -> Option<Vec<u8>> {
        self.store_with_more().filter(|_| !self.cache.is_ahead(key))?.get(key)
    }

    fn trim(&mut self) {
        if self.stored.is_some() {
            self.cache.trim(self.limits);
        }
    }
}

impl Program {
    /// `None`: this rule cannot have written these bytes.
    fn row_of(&self, key: Key, bytes: Box<[u8]>) -> Option<Row> {
        let due = match key.kind() {
            Key::SERIES => minicbor::decode::<Memories>(&bytes).ok().map(|_| None)?,
            Key::GROUP => {
                let grouping = self.grouping.as_ref()?;
                grouping.due(&grouping.decode(&bytes)?)
            }
            Key::HOLD => {
                let due = minicbor::decode::<Hold>(&bytes).ok()?.row().due;
                (due.is_none() || self.grouping.is_none()).then_some(due)?
            }
            _ => return None,
        };
        Some(Row { bytes, due })
    }
}

impl Totals {
    fn add(&mut self, key: Key, row: &Row) {
        self.rows += 1;
        self.holds += usize::from(key.kind() == Key::HOLD);
        self.bytes += STORED_OVERHEAD_BYTES + row.bytes.len();
        if let Some((sources, due_ms)) = row.due {
            self.by_due.entry(sources).or_default().insert((due_ms, key));
        }
    }

    fn remove(&mut self, key: Key, row: &Row) {
        self.rows -= 1;
        self.holds -= usize::from(key.kind() == Key::HOLD);
        self.bytes -= STORED_OVERHEAD_BYTES + row.bytes.len();
        if let Some((sources, due_ms)) = row.due
            && let Some(groups) = self.by_due.get_mut(&sources)
        {
            groups.remove(&(due_ms, key));
            if groups.is_empty() {
                self.by_due.remove(&sources);
            }
        }
    }
}
