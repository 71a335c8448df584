//! Calm periods: all nodes run, all links are up, and no disk or client is slow. Only then can a cluster equal one broker.

use outpost_chaos::judge::AFTERMATH;

use crate::clock::{Micros, SECOND};

/// Time after a disturbance in which the nodes catch up with each other.
const SETTLE: Micros = 2 * SECOND;

/// Time in which a change reaches every node and client of a calm cluster.
pub const TRANSIT: Micros = SECOND;

#[derive(Debug, Default)]
pub struct Calm {
    /// Beginning and end of each disturbance.
    disturbances: Vec<(Micros, Micros)>,
    /// The times of the faults of nodes, disks, clocks and links. Orderly stops and drains are not accidents.
    accidents: Vec<Micros>,
}

impl Calm {
    pub fn disturb(&mut self, from: Micros, to: Micros) {
        match self.disturbances.last_mut() {
            Some((_, end)) if from <= *end + SETTLE => *end = to.max(*end),
            _ => self.disturbances.push((from, to)),
        }
    }

    /// The contract gives the nodes more time after an accident.
    pub fn note_accident(&mut self, at: Micros, until: Micros) {
        self.disturb(at, until + AFTERMATH - SETTLE);
        self.accidents.push(at);
    }

    pub fn is_before_accidents(&self, at: Micros) -> bool {
        self.accidents.first().is_none_or(|first| at < *first)
    }

    pub fn covers(&self, from: Micros, to: Micros) -> bool {
        self.disturbances.iter().all(|(begin, end)| *begin > to || *end + SETTLE < from)
    }

    /// Everything that a node accepted before the returned time has reached the other nodes at `at`.
    pub fn replicated_until(&self, at: Micros) -> Micros {
        let ends = self.disturbances.iter().map(|(begin, _)| begin.saturating_sub(1)).chain([at]);
        let calm_ends = ends.filter(|end| *end <= at && self.covers(*end, *end));
        calm_ends.max().unwrap_or(0).saturating_sub(TRANSIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calm_begins_some_time_after_a_disturbance_and_ends_with_the_next() {
        let mut calm = Calm::default();
        calm.disturb(0, SECOND);
        calm.disturb(10 * SECOND, 11 * SECOND);
        assert!(!calm.covers(2 * SECOND, 4 * SECOND));
        assert!(calm.covers(4 * SECOND, 9 * SECOND));
        assert!(!calm.covers(4 * SECOND, 10 * SECOND));
        assert_eq!(calm.replicated_until(2 * SECOND), 0);
        assert_eq!(calm.replicated_until(12 * SECOND), 9 * SECOND - 1);
        assert_eq!(calm.replicated_until(20 * SECOND), 19 * SECOND);
    }
}
