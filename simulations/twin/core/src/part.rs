//! The parts of the world, and which of them are switched on.

use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Rows,
    Polls,
    Windows,
    Holds,
    WiredHolds,
    Ticks,
    Alarms,
    History,
    Relay,
    Interlock,
    Tank,
    Probe,
    Means,
    Shadows,
    Jobs,
    Flapping,
    NodeAlarms,
    Presence,
}

pub type Parts = BTreeSet<Part>;

/// Whether a part or a disturbance runs when the command names none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    On,
    /// The text says what the node must do first.
    Needs(&'static str),
}

use Switch::{Needs, On};

pub const PARTS: [(Part, &str, Switch); 18] = [
    (Part::Rows, "rows", On),
    (Part::Polls, "polls", On),
    (Part::Windows, "windows", On),
    (Part::Holds, "holds", On),
    (Part::WiredHolds, "wired-holds", On),
    (Part::Ticks, "ticks", On),
    (Part::Alarms, "alarms", On),
    (Part::History, "history", On),
    (Part::Relay, "relay", On),
    (Part::Interlock, "interlock", On),
    (Part::Tank, "tank", On),
    (Part::Probe, "probe", On),
    (Part::Means, "means", Needs("the mean of a wired value is right under each disturbance")),
    (Part::Shadows, "shadows", On),
    (Part::Jobs, "jobs", On),
    (Part::Flapping, "flapping", On),
    (Part::NodeAlarms, "node-alarms", On),
    (Part::Presence, "presence", Needs("the disturbance `move` is on")),
];

impl Part {
    pub fn name(self) -> &'static str {
        PARTS.iter().find(|(part, ..)| *part == self).expect("the table has each part").1
    }

    pub fn named(name: &str) -> Option<Self> {
        PARTS.iter().find(|(_, own, _)| *own == name).map(|(part, ..)| *part)
    }

    pub fn switched_on() -> Parts {
        PARTS.iter().filter(|(.., switch)| *switch == On).map(|(part, ..)| *part).collect()
    }
}
