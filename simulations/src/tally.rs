//! Adds up the deliveries that the judge has judged, and those that the contract would have excused if they had gone wrong.
//!
//! A judge that excuses most cases cannot fail. So a sweep fails when it has judged too few cases of a kind.

use std::collections::BTreeMap;
use std::fmt;

use outpost_chaos::judge::{Coverage, Verdict};

/// Of each kind, a sweep judges at least so many cases in a hundred.
pub const JUDGED_PERCENT_MIN: u64 = 80;

/// From so many seeds on, a sweep has to reach that. A few seeds may be all faults.
pub const SWEEP_SEEDS_MIN: u64 = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// By kind, such as `once, moving`.
    kinds: BTreeMap<String, Coverage>,
    /// The wrong results that the contract allows, by check and line.
    allowed: BTreeMap<(&'static str, &'static str), u64>,
}

impl Tally {
    pub fn of(verdict: &Verdict) -> Self {
        let mut tally = Self::default();
        for outcome in &verdict.checks {
            let name = outcome.check.name();
            let kinds = ["staying", "moving"].into_iter().zip(outcome.coverage);
            let kinds = kinds.filter(|(_, it)| *it != Coverage::default());
            tally.kinds.extend(kinds.map(|(clients, it)| (format!("{name}, {clients}"), it)));
            tally.allowed.extend(outcome.excused.iter().map(|it| ((name, it.limit), it.count)));
        }
        tally
    }

    pub fn add(&mut self, other: &Self) {
        for (kind, more) in &other.kinds {
            let sum = self.kinds.entry(kind.clone()).or_default();
            sum.judged += more.judged;
            sum.excusable += more.excusable;
        }
        for (key, count) in &other.allowed {
            *self.allowed.entry(*key).or_default() += count;
        }
    }

    /// The kinds of which less than [`JUDGED_PERCENT_MIN`] percent were judged.
    pub fn neglected(&self) -> Vec<&str> {
        let kinds = self.kinds.iter().filter(|(_, it)| percent_judged(it) < JUDGED_PERCENT_MIN);
        kinds.map(|(kind, _)| kind.as_str()).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((check, limit), count) in &self.allowed {
            writeln!(f, "{check:<18}{count:>9} allowed. {limit}")?;
        }
        for (kind, it) in &self.kinds {
            writeln!(f, "{kind:<18}{:>9} judged ({:>3} %)", it.judged, percent_judged(it))?;
        }
        Ok(())
    }
}

fn percent_judged(it: &Coverage) -> u64 {
    100 * it.judged / (it.judged + it.excusable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_with_too_many_excuses_is_neglected_however_well_the_others_are_judged() {
        let run = |kind: &str, judged, excusable| Tally {
            kinds: [(kind.to_owned(), Coverage { judged, excusable })].into(),
            ..Tally::default()
        };
        let mut sweep = run("staying", 100, 0);
        sweep.add(&run("moving", 8, 2));
        assert_eq!(sweep.neglected(), [""; 0]);
        assert!(sweep.to_string().contains("8 judged ( 80 %)\n"), "{sweep}");
        sweep.add(&run("moving", 0, 1));
        assert_eq!(sweep.neglected(), ["moving"]);
    }
}
