//! Faults in files, each with its place and remedy.

use std::fmt;

use crate::document::Node;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The faulty part is left out.
    Error,
    Warning,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub severity: Severity,
    pub file: String,
    pub line: usize,
    pub field: String,
    /// The cause and the remedy.
    pub message: String,
}

impl Fault {
    /// An error that gets its file from [`Faults`].
    pub(crate) fn at(line: usize, field: &str, message: String) -> Self {
        Self {
            severity: Severity::Error,
            file: String::new(),
            line,
            field: field.to_owned(),
            message,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}: {}", self.file, self.line, self.field.escape_debug(), self.message)
    }
}

/// Collects the faults of one file.
pub(crate) struct Faults<'a> {
    pub file: &'a str,
    pub all: &'a mut Vec<Fault>,
}

impl Faults<'_> {
    pub fn keep<T>(&mut self, result: Result<T, Fault>) -> Option<T> {
        result.map_err(|fault| self.all.push(Fault { file: self.file.to_owned(), ..fault })).ok()
    }

    pub fn warn(&mut self, node: &Node, message: impl Into<String>) {
        self.keep::<()>(Err(Fault { severity: Severity::Warning, ..node.fault(message) }));
    }

    /// Warns of each key that is not among the words of `known`.
    pub fn unknown_keys(&mut self, map: &Node, known: &str) {
        for entry in map.entries() {
            if !known.split(' ').any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                self.warn(entry, format!("is unknown and ignored; the keys here are: {known}"));
            }
        }
    }
}
