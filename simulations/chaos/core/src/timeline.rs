//! What the lab did to the nodes, and when.

use serde::Serialize;

use crate::judge::{AFTERMATH, CONTACT};
use crate::scenario::{Fault, NodeIndex};

/// Microseconds since the run began, on the lab's monotonic clock.
pub type Micros = u64;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Timeline {
    /// In the order of their start.
    pub episodes: Vec<Episode>,
    pub crashes: Vec<Crash>,
    /// When the clients were at work, and the plan began.
    pub began: Micros,
    /// The time by which the plan is late, because starts and drains have lasted longer than planned.
    pub late: Micros,
    /// When the last fault had healed.
    pub healed: Option<Micros>,
    /// When all nodes were linked and their outboxes were empty. `None` at the end is a violation.
    pub settled: Option<Micros>,
    /// The condition that was still false when the lab stopped waiting.
    pub unsettled: Option<String>,
}

/// One fault as it happened.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Episode {
    pub fault: Fault,
    /// The fault in the words of a script, such as `partition edge cloud for 60s`.
    pub text: String,
    /// Taken before the fault was injected.
    pub began: Micros,
    /// Taken after the fault has healed, and a stopped node serves again.
    pub ended: Option<Micros>,
    /// What the lab observed, such as `312 packets dropped`.
    pub effect: String,
    /// False if the lab observed nothing, such as no packet on a cut path.
    pub took_effect: bool,
    /// The node came back without data that no other node had taken over.
    pub lost_data: bool,
    /// The node came back with this copy instead of an empty disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// The copy has all that was acknowledged before this time.
    pub at: Micros,
    /// The node that was copied. Another node than that of the fault makes a clone.
    pub of: NodeIndex,
    /// The copy was put back without `outpost restore`.
    pub is_silent: bool,
}

/// A node ended or panicked by itself, did not stop, or did not start again. Each is a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Crash {
    pub node: NodeIndex,
    pub at: Micros,
    /// Such as `ended by itself with signal 6`.
    pub what: String,
    /// The lines of the node's log that belong to it.
    pub log: Vec<String>,
}

impl Timeline {
    /// The time before which the copy of a lost disk must have everything, by the faults alone. The beginning counts as a fault.
    pub fn copied_until(&self, loss: usize) -> Micros {
        let mut until = self.episodes[loss].began;
        for earlier in self.episodes[..loss].iter().rev() {
            if earlier.ended.is_none_or(|ended| ended + AFTERMATH + CONTACT > until) {
                until = until.min(earlier.began);
            }
        }
        if until < self.began + AFTERMATH + CONTACT { 0 } else { until - CONTACT }
    }

    /// Whether all faults so far are over, with some time for their backlogs.
    pub fn is_calm(&self, at: Micros) -> bool {
        self.episodes
            .iter()
            .all(|it| it.ended.is_some_and(|ended| ended + AFTERMATH + CONTACT < at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SECOND;

    #[test]
    fn a_copy_has_what_three_calm_seconds_have_followed() {
        let copied_s = |earlier: &[(u64, u64)]| {
            let episode = |&(began, ended): &(u64, u64)| Episode {
                fault: Fault::Kill { node: 0 },
                text: String::new(),
                began: began * SECOND,
                ended: Some(ended * SECOND),
                effect: String::new(),
                took_effect: true,
                lost_data: false,
                backup: None,
            };
            let episodes = earlier.iter().chain(&[(100, 101)]).map(episode).collect();
            Timeline { episodes, ..Timeline::default() }.copied_until(earlier.len()) / SECOND
        };
        assert_eq!([copied_s(&[]), copied_s(&[(70, 82)]), copied_s(&[(70, 83)])], [97, 97, 67]);
        assert_eq!([copied_s(&[(50, 60), (70, 83)]), copied_s(&[(10, 90)])], [47, 0]);
    }
}
