//! What rules, settings and releases share when they are addressed to sites.

use bytes::Bytes;
use outpost_sites::{Change, Selector};

use crate::leaves::Leaves;
use crate::registry;

/// Checks the values of `--site`. The error is a sentence for the operator.
pub(crate) fn selectors(leaves: &Leaves, texts: &[String]) -> Result<Vec<Selector>, String> {
    if leaves.is_leaf() && !texts.is_empty() {
        return Err("this node is a leaf, and has no sites; use --site at its hub".to_owned());
    }
    Selector::parse_all(texts)
}

/// A sentence for each selector that matches no site.
pub(crate) fn warnings(leaves: &Leaves, selectors: &[Selector]) -> Vec<String> {
    let all = leaves.all();
    let is_idle = |one: &&Selector| !all.values().any(|leaf| one.matches(&leaf.name, &leaf.labels));
    let warning = |one: &Selector| {
        format!(
            "--site {} matches no site now, and holds for sites that match later; `outpost leaf ls` shows names and labels",
            one.as_str()
        )
    };
    selectors.iter().filter(is_idle).map(warning).collect()
}

pub(crate) fn change((key, value): Change) -> registry::Change {
    (key, value.map(Bytes::from))
}
