//! The origin of a shadow's values, and their conflicts.
//!
//! Values and rivals are the shadow's own state, so they are the same at every node. Only the history is this node's.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cleared::Loss;
use crate::history::{Entry, UNKNOWN_NODE, aws_name, cut, node_of};
use crate::key::ShadowKey;
use crate::section::Section;
use crate::service::ShadowService;

/// A value and its origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Default)]
pub struct Reason {
    /// `desired` or `reported` and the keys below it.
    pub path: Vec<String>,
    /// JSON text; `None`: it was deleted.
    pub value: Option<String>,
    /// Time of the write in milliseconds since 1970.
    pub written_ms: u64,
    /// The node that accepted it.
    pub node: String,
    pub rivals: Vec<Rival>,
    /// Its history on this node, newest first.
    pub history: Vec<Entry>,
}

/// A value that has lost against a write which had not seen it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rival {
    /// Differs from the winner's path when one of the two wrote an object there.
    pub path: Vec<String>,
    /// JSON text.
    pub value: String,
    pub written_ms: u64,
    pub node: String,
}

impl ShadowService {
    /// The values at and below a path (empty: all), and the removals there that the history still has. When the limit cuts the
    /// list, the values with a conflict stay.
    pub fn why(&self, key: &ShadowKey, path: &[String], limit: usize) -> Vec<Reason> {
        let Some(shadow) = self.shadows.get(key) else { return Vec::new() };
        let mut reasons: BTreeMap<Vec<String>, Reason> = BTreeMap::new();
        for field in shadow.sections().into_iter().flat_map(Section::live) {
            let reason = reasons.entry(aws_name(&field.path)).or_default();
            reason.value = field.value.as_deref().map(cut);
            reason.written_ms = field.stamp.hlc.ms();
            reason.node = node_of(field.stamp);
        }
        for (winner, loser) in shadow.sections().into_iter().flat_map(Section::conflicts) {
            reasons.entry(aws_name(&winner.path)).or_default().rivals.push(Rival {
                path: aws_name(&loser.path),
                value: loser.value.as_deref().map_or_default(cut),
                written_ms: loser.stamp.hlc.ms(),
                node: node_of(loser.stamp),
            });
        }
        for Loss { winner, loser } in shadow.losses() {
            let path = aws_name(winner.as_ref().map_or(loser.path, |winner| winner.path));
            let reason = reasons.entry(path).or_insert_with(|| Reason {
                written_ms: winner.as_ref().map_or(shadow.touched, |it| it.stamp).hlc.ms(),
                node: winner.map_or(UNKNOWN_NODE.to_owned(), |it| node_of(it.stamp)),
                ..Reason::default()
            });
            reason.rivals.push(Rival {
                path: aws_name(loser.path),
                value: loser.text.unwrap_or_default(),
                written_ms: loser.stamp.hlc.ms(),
                node: node_of(loser.stamp),
            });
        }
        let entries: Vec<Entry> = self.history.entries_of(key).collect();
        let changes = entries.iter().flat_map(|entry| &entry.changes);
        for removal in changes.filter(|change| change.value.is_none() && !change.conflict) {
            let written_ms = removal.written_ms;
            let node = removal.node.clone();
            reasons.entry(removal.path.clone()).or_insert(Reason {
                written_ms,
                node,
                ..Reason::default()
            });
        }
        let is_asked = |it: &Reason| {
            it.path.starts_with(path) || it.rivals.iter().any(|it| it.path.starts_with(path))
        };
        let mut reasons: Vec<Reason> =
            reasons.into_iter().map(|(path, it)| Reason { path, ..it }).filter(is_asked).collect();
        reasons.sort_by_key(|reason| (reason.rivals.is_empty(), reason.value.is_none()));
        reasons.truncate(limit);
        reasons.sort_by(|a, b| a.path.cmp(&b.path));
        for Reason { path, history, .. } in &mut reasons {
            let has_path = |entry: &&Entry| entry.changes.iter().any(|change| change.path == *path);
            *history = entries.iter().filter(has_path).cloned().collect();
        }
        reasons
    }
}
