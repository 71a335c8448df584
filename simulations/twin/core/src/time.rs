//! The true time of the world.

use outpost_chaos::dice::Dice;

/// Milliseconds since the start of the world, or a duration. The nodes are set up before 0.
pub type Ms = i64;

pub const SECOND: Ms = 1_000;
pub const MINUTE: Ms = 60 * SECOND;
pub const HOUR: Ms = 60 * MINUTE;
pub const DAY: Ms = 24 * HOUR;

/// A stretch of time. The start belongs to it, and the end does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub from: Ms,
    pub until: Ms,
}

impl Span {
    pub fn lasting(from: Ms, length: Ms) -> Self {
        Self { from, until: from + length }
    }

    pub fn length(self) -> Ms {
        self.until - self.from
    }

    pub fn has(self, at: Ms) -> bool {
        (self.from..self.until).contains(&at)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from < other.until && other.from < self.until
    }

    pub fn widened(self, before: Ms, after: Ms) -> Self {
        Self { from: self.from - before, until: self.until + after }
    }

    /// The start, and each `period` after it.
    pub fn every(self, period: Ms) -> impl Iterator<Item = Ms> {
        (self.from..self.until).step_by(period as usize)
    }
}

/// A whole number of seconds from `low` to `high`, with both ends.
pub(crate) fn draw(dice: &mut Dice, low: Ms, high: Ms) -> Ms {
    dice.between((low / SECOND) as u64, (high / SECOND) as u64) as Ms * SECOND
}

pub(crate) fn pick<T: Copy>(dice: &mut Dice, choices: &[T]) -> T {
    choices[dice.below(choices.len() as u64) as usize]
}
