//! Finds a step that ends the whole process, for example by a stack overflow. It would otherwise end each keeper in turn, for ever.
//!
//! A run begins with a row that says "the backlog is being handled". If the next run finds that row, it writes the digest of each step
//! before the step. A step that was the open one at two further deaths is not run again.

use minicbor::{Decode, Encode};
use outpost_keyed::{Unreadable, decode, encode};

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

/// The default guards nothing.
#[derive(Debug, Default)]
pub struct Guard {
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

impl Guard {
    pub(crate) fn open(row: Option<&[u8]>) -> Result<Self, Unreadable> {
        let stored: Option<Row> = row.map(|row| decode("the guard", row)).transpose()?;
        let suspect = stored.and_then(|Row { open, suspect }| {
            let Some(step) = open else { return suspect };
            Some((step, 1 + suspect.filter(|it| it.0 == step).map_or(0, |it| it.1)))
        });
        let careful_steps = stored.map_or(0, |_| CAREFUL_STEPS);
        Ok(Self { stored, wanted: stored, suspect, careful_steps, is_on: true, is_armed: false })
    }

    pub(crate) fn admit(&mut self, digest: impl FnOnce() -> u64) -> Verdict {
        if !self.is_on {
            return Verdict::Run;
        }
        let open = (self.careful_steps > 0).then(digest);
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
