//! What the far ends have seen in one run. The judge knows nothing else about the nodes.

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
    /// Its part and its cause.
    pub text: String,
}

/// The time between two questions for the problems of a node.
pub const STATUS_EVERY: Ms = 20_000;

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
    /// Whether it shows a device as down or degraded. That says nothing about an alarm that has not come.
    pub fn is_state_of_device(&self) -> bool {
        self.text.contains("down (") || self.text.contains("degraded (")
    }

    pub fn names(&self, name: &str) -> bool {
        let mut words = self.text.split(|it: char| !it.is_alphanumeric() && it != '-');
        words.any(|word| word == name)
    }
}
