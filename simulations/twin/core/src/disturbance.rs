//! The kinds of disturbed runs, and which of them are switched on.

use crate::part::Part;
use crate::part::Switch::{self, Needs, On};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disturbance {
    /// A second calm node, which tests the lab and the judge.
    Calm,
    Restart,
    /// A kill and a new boot. The clock is then right, stands at the cut, is far behind, or is in 1970.
    PowerCut,
    /// A step of the clock of a running node, and its correction.
    WrongClock,
    /// A lone node boots with the time of its power cut, and chrony sets the clock before the sink's server is back.
    StoppedClock,
    Freeze,
    Cut,
    /// Restarts, power cuts, wrong clocks, freezes and cuts in one run.
    Mixed,
    /// One gateway publishes for all sensors.
    OneConnection,
    /// The site is a leaf with `--alike`, and restarts.
    Alike,
    /// The devices are spread over two members.
    Members,
    /// The rules have `--once`, and members restart.
    Once,
    /// Each reading reaches one of two members, on a new connection.
    Balancer,
    /// A member is cut off or dies, and its devices move to the other member.
    Move,
    /// A spare with an empty disk replaces the gateway.
    Replace,
    /// A spare gets a backup in which the job still waits.
    Restore,
    /// Bursts of other keys exceed the limit of a rule's state, during a hold time and in an open window.
    Ballast,
    /// The devices are spread over two members, and one member lacks the sink's section.
    Uneven,
    /// A step of the hub's clock, and its correction. In some runs, a cut ends between the two.
    WrongHubClock,
    /// A member dies, and its devices move to the other member. This tests only the alarm of that member.
    MemberDies,
}

pub const DISTURBANCES: [(Disturbance, &str, Switch); 20] = [
    (Disturbance::Calm, "calm", On),
    (Disturbance::Restart, "restart", On),
    (Disturbance::PowerCut, "power-cut", On),
    (Disturbance::WrongClock, "wrong-clock", On),
    (Disturbance::StoppedClock, "stopped-clock", On),
    (Disturbance::Freeze, "freeze", On),
    (Disturbance::WrongHubClock, "wrong-hub-clock", On),
    (Disturbance::Cut, "cut", On),
    (Disturbance::Mixed, "mixed", On),
    (Disturbance::Alike, "alike", On),
    (Disturbance::OneConnection, "one-connection", On),
    (Disturbance::Members, "members", On),
    (Disturbance::Once, "once", On),
    (Disturbance::Balancer, "balancer", On),
    (Disturbance::Move, "move", Needs("only one side of an even cut acts")),
    (Disturbance::MemberDies, "member-dies", On),
    (Disturbance::Replace, "replace", On),
    (Disturbance::Restore, "restore", On),
    (Disturbance::Ballast, "ballast", On),
    (Disturbance::Uneven, "uneven", On),
];

impl Disturbance {
    pub fn name(self) -> &'static str {
        DISTURBANCES.iter().find(|(own, ..)| *own == self).expect("the table has each one").1
    }

    pub fn named(name: &str) -> Option<Self> {
        DISTURBANCES.iter().find(|(_, own, _)| *own == name).map(|(own, ..)| *own)
    }

    pub fn switched_on() -> Vec<Self> {
        DISTURBANCES.iter().filter(|(.., switch)| *switch == On).map(|(own, ..)| *own).collect()
    }

    pub fn moves_devices(self) -> bool {
        matches!(self, Self::Move | Self::MemberDies)
    }

    /// Whether any node could get this part right under the disturbance.
    pub fn can_test(self, part: Part) -> bool {
        match self {
            // The node has no reason to doubt its clock. It can only correct the rows that still wait.
            Self::StoppedClock => part == Part::Rows,
            // Alarms of the sensors behind a gateway depend on that gateway.
            Self::OneConnection => part != Part::Alarms,
            // The spare lacks the history, the queues and the state of rules from the old disk.
            Self::Replace | Self::Restore => matches!(part, Part::Shadows | Part::Jobs),
            // `Move` has the same fault, and judges all parts.
            Self::MemberDies => part == Part::NodeAlarms,
            _ => true,
        }
    }
}
