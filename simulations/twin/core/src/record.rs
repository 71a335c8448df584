//! What the far ends have seen in one run. The judge knows nothing else about the nodes.

use std::fmt::{self, Display, Formatter};

use serde_json::Value;

use crate::time::Ms;

#[derive(Debug, Clone, Default)]
pub struct Record {
    pub sent: Vec<Sent>,
    /// The lines that the sink's server has got, in their order.
    pub rows: Vec<Row>,
    /// The history of each node at the end, by the node's place.
    pub exports: Vec<Vec<Row>>,
    pub signals: Vec<Signal>,
    pub problems: Vec<Problem>,
    /// Nodes that have ended or panicked by themselves.
    pub crashes: Vec<String>,
}

/// A reading that a sensor has written to its connection.
#[derive(Debug, Clone)]
pub struct Sent {
    pub device: &'static str,
    pub at: Ms,
    pub is_acknowledged: bool,
}

#[derive(Debug, Clone)]
pub struct Row {
    pub arrived: Ms,
    pub id: String,
    pub topic: String,
    pub payload: Value,
    /// The time that the node has given the row, in milliseconds since 1970.
    pub date: i64,
    pub is_uncertain: bool,
}

/// A read or a write of a register, a state of a relay, an applied value or the run of a job.
#[derive(Debug, Clone)]
pub struct Signal {
    pub at: Ms,
    /// A register from [`crate::names`], or the name of a device.
    pub name: &'static str,
    pub value: i64,
}

/// An error or a warning in one answer of `status`.
#[derive(Debug, Clone)]
pub struct Problem {
    pub at: Ms,
    /// The place, such as `sink archive` or the name of a device.
    pub part: String,
    pub cause: String,
}

/// The time between two questions for the problems of a node.
pub const STATUS_EVERY: Ms = 20_000;

/// The start of the cause for a device whose alarm waits after a gap. No field of the API tells this problem from
/// the device's own state.
const OVERDUE: &str = "has not been heard since this node was down or frozen";
/// The words before the name in the part of a rule or a sink.
const KINDS_OF_PARTS: [&str; 3] = ["rule ", "results of rule ", "sink "];

impl Row {
    /// A number in the payload.
    pub fn number(&self, pointer: &str) -> Option<i64> {
        let value = self.payload.pointer(pointer)?;
        value.as_i64().or_else(|| Some(value.as_f64()?.round() as i64))
    }

    /// Whether the row or its payload has the mark.
    pub fn has_any_mark(&self) -> bool {
        self.is_uncertain || self.payload["time_uncertain"] == true
    }
}

impl Problem {
    /// Whether it is a reason for a late alarm or stop that depends on this device, rule or sink.
    ///
    /// Only known problems count, so a new wording makes the judge stricter. A device's own state is no reason, or a
    /// lost alarm would excuse itself.
    pub fn explains_wait_for(&self, name: &str) -> bool {
        match self.part.strip_suffix(name) {
            Some("") => self.cause.starts_with(OVERDUE),
            Some(kind) => KINDS_OF_PARTS.contains(&kind),
            None => false,
        }
    }

    pub fn names(&self, name: &str) -> bool {
        let is_separator = |it: char| !it.is_alphanumeric() && it != '-';
        self.part.split(is_separator).chain(self.cause.split(is_separator)).any(|word| word == name)
    }
}

impl Display for Problem {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.part, self.cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_problem_explains_a_wait() {
        check("door", "door", &format!("{OVERDUE}; its alarm waits"), true);
        check("archive", "sink archive", "refuses connections", true);
        check("dry-run", "results of rule dry-run", "9 of 16 have failed", true);
        check("door", "door", "down (silent). Is silent", false);
        check("door", "door", "is down, because it is silent", false);
        check("door", "door", "is overdue, in new words", false);
        check("door", "back-door", OVERDUE, false);
        check("door", "site hall", "failing; door is down", false);
        check("door", "sink archive", "has rejected a row of door", false);
    }

    #[track_caller]
    fn check(name: &str, part: &str, cause: &str, explains: bool) {
        let problem = Problem { at: 0, part: part.to_owned(), cause: cause.to_owned() };
        assert_eq!(problem.explains_wait_for(name), explains, "{problem}");
    }
}
