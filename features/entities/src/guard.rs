//! Finds a step that ends the whole process, for example by a stack overflow. It would otherwise end each keeper in turn, for ever.
//!
//! A run begins with a row that says "the backlog is being handled". If the next run finds that row, it writes the digest of each step
//! before the step. A step that was the open one at two further deaths is not run again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use minicbor::{Decode, Encode};
use outpost_keyed::{Change, Unreadable, decode, encode, rows_of_job};

/// Steps that wait for a write of their own, after a death. They cover the entries of a turn.
const CAREFUL_STEPS: u32 = 4_096;

const DEATHS: u32 = 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Row {
    /// `None`: any step of the backlog.
    #[n(0)]
    open: Option<u64>,
    /// A step, and the deaths at which it was open before.
    #[n(1)]
    suspect: Option<(u64, u32)>,
}

/// The step whose handler runs now, for another thread to see.
#[derive(Debug, Default)]
pub struct OpenStep {
    digest: AtomicU64,
    /// Counts the calls of handlers and their returns.
    edges: AtomicU64,
}

/// The default guards nothing.
#[derive(Debug, Default)]
pub struct Guard {
    step: Arc<OpenStep>,
    stored: Option<Row>,
    wanted: Option<Row>,
    suspect: Option<(u64, u32)>,
    careful_steps: u32,
    is_on: bool,
    /// The stored row is from this run.
    is_armed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Run,
    /// The turn has to end, so that the row is stored.
    Wait,
    Deadly,
}

pub(crate) fn key_of(job: &str) -> Vec<u8> {
    [&rows_of_job(job)[..], b"d"].concat()
}

impl OpenStep {
    /// `None` between two steps.
    pub fn number(&self) -> Option<u64> {
        Some(self.edges.load(Relaxed)).filter(|edges| edges % 2 == 1)
    }

    /// With this row, the next run of the job does not take the open step again.
    pub fn deadly_row(&self, job: &str) -> Change {
        let row = Row { open: None, suspect: Some((self.digest.load(Relaxed), DEATHS)) };
        Change { key: key_of(job), value: Some(encode(&row)) }
    }
}

impl Guard {
    pub(crate) fn open(row: Option<&[u8]>, step: Arc<OpenStep>) -> Result<Self, Unreadable> {
        let stored: Option<Row> = row.map(|row| decode("the guard", row)).transpose()?;
        let suspect = stored.and_then(|Row { open, suspect }| {
            let Some(step) = open else { return suspect };
            Some((step, 1 + suspect.filter(|it| it.0 == step).map_or(0, |it| it.1)))
        });
        let careful_steps = stored.map_or(0, |_| CAREFUL_STEPS);
        Ok(Self {
            step,
            stored,
            wanted: stored,
            suspect,
            careful_steps,
            is_on: true,
            is_armed: false,
        })
    }

    pub(crate) fn admit(&mut self, digest: u64) -> Verdict {
        self.step.digest.store(digest, Relaxed);
        if !self.is_on {
            return Verdict::Run;
        }
        let open = (self.careful_steps > 0).then_some(digest);
        if self.suspect.is_some_and(|(step, deaths)| Some(step) == open && deaths >= DEATHS) {
            return Verdict::Deadly;
        }
        let row = Some(Row { open, suspect: self.suspect });
        if !self.is_armed || self.stored != row || self.wanted != row {
            self.wanted = row;
            self.is_armed = true;
            return Verdict::Wait;
        }
        if open.is_some() {
            self.careful_steps -= 1;
            self.wanted = Some(Row { open: None, suspect: self.suspect });
        }
        Verdict::Run
    }

    /// Runs the handler of the step that was admitted last.
    pub(crate) fn watch<T>(&self, handler: impl FnOnce() -> T) -> T {
        self.step.edges.fetch_add(1, Relaxed);
        let result = handler();
        self.step.edges.fetch_add(1, Relaxed);
        result
    }

    /// The backlog is handled.
    pub(crate) fn end(&mut self) {
        self.is_on = false;
        self.wanted = None;
    }

    /// Returns whether the row has changed in this turn.
    pub(crate) fn end_turn(&mut self) -> bool {
        std::mem::replace(&mut self.stored, self.wanted) != self.wanted
    }

    pub(crate) fn row(&self) -> Option<Vec<u8>> {
        self.stored.as_ref().map(encode)
    }
}
