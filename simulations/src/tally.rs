//! Counts the cases that the checkers have judged, and those that they would have excused if they had gone wrong.
//!
//! A checker that excuses most cases cannot fail. So a sweep fails when it has judged too few cases of a kind.

use std::collections::BTreeMap;
use std::fmt;

/// Of each kind, a sweep judges at least so many cases in a hundred.
pub const JUDGED_PERCENT_MIN: u64 = 80;

/// From so many seeds on, a sweep has to reach that. A few seeds may be all faults.
pub const SWEEP_SEEDS_MIN: u64 = 100;

/// A promise, and its case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// An acknowledged message reaches a persistent subscription.
    Arrives,
    /// A delivery of QoS 2 is not repeated.
    Once,
    /// A delivery keeps the order of its publisher and topic.
    InOrder,
}

/// A promise to one kind of receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    pub promise: Promise,
    /// The receiver's session has moved in this run.
    pub has_moved: bool,
}

/// The cause of an excuse. `None`: the case is judged.
pub type Excuse = Option<&'static str>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<Kind, BTreeMap<Excuse, u64>>);

impl Tally {
    /// Counts a case. Returns whether it is judged.
    pub fn judges(&mut self, kind: Kind, excuse: Excuse) -> bool {
        *self.0.entry(kind).or_default().entry(excuse).or_default() += 1;
        excuse.is_none()
    }

    pub fn add(&mut self, other: &Self) {
        for (kind, counts) in &other.0 {
            for (excuse, count) in counts {
                *self.0.entry(*kind).or_default().entry(*excuse).or_default() += count;
            }
        }
    }

    /// The kinds of which less than [`JUDGED_PERCENT_MIN`] percent were judged.
    pub fn neglected(&self) -> Vec<Kind> {
        let is_neglected = |counts| percent_judged(counts) < JUDGED_PERCENT_MIN;
        self.0.iter().filter(|(_, counts)| is_neglected(counts)).map(|(kind, _)| *kind).collect()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let promise = match self.promise {
            Promise::Arrives => "arrives",
            Promise::Once => "once",
            Promise::InOrder => "in order",
        };
        f.pad(&format!("{promise}, {}", if self.has_moved { "moving" } else { "staying" }))
    }
}

/// A line for each kind.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, counts) in &self.0 {
            let judged = counts.get(&None).unwrap_or(&0);
            write!(f, "{kind:<18}{judged:>9} judged ({:>3} %)", percent_judged(counts))?;
            for (cause, count) in
                counts.iter().filter_map(|(cause, count)| Some(((*cause)?, count)))
            {
                write!(f, ", {count} excused by {cause}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

fn percent_judged(counts: &BTreeMap<Excuse, u64>) -> u64 {
    100 * counts.get(&None).unwrap_or(&0) / counts.values().sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_with_too_many_excuses_is_neglected_however_well_the_others_are_judged() {
        let [staying, moving] =
            [false, true].map(|has_moved| Kind { promise: Promise::Once, has_moved });
        let (mut sweep, mut run) = (Tally::default(), Tally::default());
        for (kind, excuse, count) in
            [(staying, None, 100), (moving, None, 4), (moving, Some("a cut"), 1)]
        {
            (0..count).for_each(|_| assert_eq!(run.judges(kind, excuse), excuse.is_none()));
        }
        sweep.add(&run);
        sweep.add(&run);
        assert_eq!(sweep.neglected(), []);
        assert!(sweep.to_string().ends_with("8 judged ( 80 %), 2 excused by a cut\n"), "{sweep}");
        sweep.judges(moving, Some("a crash"));
        assert_eq!(sweep.neglected(), [moving]);
    }
}
