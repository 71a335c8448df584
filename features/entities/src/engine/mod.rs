//! The steps of one kind in one run: messages, reminders and retries.

mod orders;
mod origins;
mod reminders;
mod steps;
mod trouble;

use std::collections::VecDeque;
use std::ops::AddAssign;

use outpost_keyed::{Change, Rows, Unreadable};

pub use orders::Order;
pub use trouble::{
    ASIDE_BYTES_MAX, ASIDE_MESSAGES_MAX, MESSAGE_ATTEMPTS_MAX, PARKED_BYTES_MAX,
    PARKED_MESSAGES_MAX,
};

use crate::code::{Output, Program};
use crate::guard::Guard;
use crate::rows::{self, KeyRow, Reminder, Summary, Table};

/// Bytes of a key. A message for a longer one is set aside (`outpost_entities_set_aside_total`).
pub const KEY_BYTES_MAX: usize = 512;

/// Bytes of rows and outputs after which a turn handles no further message. Reminders and retries stop at half of them.
const TURN_BYTES: usize = 1 << 20;

/// What outlasts a turn. Open it again after a turn that was not stored.
#[derive(Debug)]
pub struct Engine {
    summary: Summary,
    /// No key has work before this time. Scans begin here, behind the deleted rows.
    due_ms: Option<u64>,
    orders: VecDeque<orders::Open>,
}

#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The [job's time](outpost_keyed::Job::time_ms).
    pub now_ms: u64,
    pub epoch: u64,
}

/// A message for the engine.
#[derive(Debug, Clone, Copy)]
pub struct Mail<'a> {
    /// An encoded [`Letter`](crate::Letter).
    pub body: &'a [u8],
    /// The node that has accepted the message.
    pub source: u64,
    pub accepted_ms: u64,
    pub is_repeat: bool,
}

/// The result of a turn. All of it belongs into one batch.
#[derive(Debug, Default)]
pub struct Work {
    pub changes: Vec<Change>,
    pub outputs: Vec<Output>,
    /// The orders that have ended, each with the number of messages or keys that it has met.
    pub orders: Vec<(u64, u64)>,
    pub tally: Tally,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub steps: u64,
    pub failed: u64,
    pub set_aside: u64,
    pub dropped: u64,
    pub expired: u64,
    /// Messages of a leaf that a second hub has accepted too.
    pub doubles: u64,
}

pub struct Turn<'a> {
    engine: &'a mut Engine,
    program: &'a Program,
    guard: &'a mut Guard,
    table: Table<'a>,
    moment: Moment,
    summary_before: Summary,
    output_bytes: usize,
    /// The guard has ended this turn.
    is_ended: bool,
    work: Work,
}

/// The row of a key while a turn works on it, with the facts that other rows have about it.
struct Loaded<'k> {
    key: &'k str,
    row: KeyRow,
    is_stored: bool,
    due_ms: Option<u64>,
    is_troubled: bool,
    is_changed: bool,
}

impl Engine {
    pub fn open(rows: &dyn Rows) -> Result<Self, Unreadable> {
        Ok(Self { summary: Summary::read(rows)?, due_ms: Some(0), orders: VecDeque::new() })
    }

    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// The job's time at which a key may have work.
    pub fn due_ms(&self) -> Option<u64> {
        self.due_ms
    }

    /// Begins with the orders of operators.
    pub fn begin_turn<'a>(
        &'a mut self,
        (program, guard): (&'a Program, &'a mut Guard),
        rows: &'a dyn Rows,
        moment: Moment,
    ) -> Result<Turn<'a>, Unreadable> {
        let mut turn = Turn {
            summary_before: self.summary,
            engine: self,
            program,
            guard,
            table: Table::new(rows),
            moment,
            output_bytes: 0,
            is_ended: false,
            work: Work::default(),
        };
        turn.carry_out_order()?;
        if program.pattern.is_singleton() && !turn.engine.summary.is_started {
            turn.engine.summary.is_started = true;
            let mut loaded = turn.load("")?;
            let start = Reminder { due_ms: moment.now_ms, period_ms: None, retry: None };
            loaded.change().reminders.insert(String::new(), start);
            turn.store(loaded);
        }
        Ok(turn)
    }
}

impl Turn<'_> {
    pub fn finish(mut self) -> Work {
        if self.engine.summary != self.summary_before {
            self.engine.summary.write(&mut self.table);
        }
        Work { changes: self.table.into_changes(), ..self.work }
    }

    fn has_room(&self, bytes: usize) -> bool {
        !self.is_ended && self.table.written_bytes + self.output_bytes < bytes
    }

    fn load<'k>(&self, key: &'k str) -> Result<Loaded<'k>, Unreadable> {
        let row: Option<KeyRow> = self.table.get(&rows::of_key(key))?;
        let is_stored = row.is_some();
        let row = row.unwrap_or_default();
        let (due_ms, is_troubled) = (row.due_ms(), row.trouble().is_some());
        Ok(Loaded { key, row, is_stored, due_ms, is_troubled, is_changed: false })
    }

    /// Writes the row, and the rows that follow from it.
    fn store(&mut self, loaded: Loaded<'_>) {
        let Loaded { key, row, is_stored, due_ms, is_troubled, is_changed } = loaded;
        if !is_changed {
            return;
        }
        let summary = &mut self.engine.summary;
        summary.keys = summary.keys.saturating_sub(is_stored.into()) + u64::from(!row.is_empty());
        if row.trouble().is_some() != is_troubled {
            summary.troubled =
                summary.troubled.saturating_add_signed(if is_troubled { -1 } else { 1 });
            self.table.set(rows::troubled(key), (!is_troubled).then(Vec::new));
        }
        if row.due_ms() != due_ms {
            due_ms.into_iter().for_each(|due_ms| self.table.set(rows::due(due_ms, key), None));
            if let Some(due_ms) = row.due_ms() {
                self.table.set(rows::due(due_ms, key), Some(Vec::new()));
                self.engine.due_ms = Some(self.engine.due_ms.map_or(due_ms, |it| it.min(due_ms)));
            }
        }
        self.table.set(rows::of_key(key), (!row.is_empty()).then(|| outpost_keyed::encode(&row)));
    }
}

impl Loaded<'_> {
    fn change(&mut self) -> &mut KeyRow {
        self.is_changed = true;
        &mut self.row
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, more: Self) {
        self.steps += more.steps;
        self.failed += more.failed;
        self.set_aside += more.set_aside;
        self.dropped += more.dropped;
        self.expired += more.expired;
        self.doubles += more.doubles;
    }
}
