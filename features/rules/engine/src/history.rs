//! The stored form of a rule: its last versions. All nodes share it as one row.

use outpost_keyed::Place;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Definition, Program};

/// Versions of a rule that are kept for a rollback. A new version replaces the oldest.
pub const RULE_VERSIONS_MAX: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    pub enabled: bool,
    /// Names the rule's state. It changes with the SQL, so a rule never gets the state of another text or of a removed rule.
    pub state_id: u64,
    /// Names the rule's job. It changes whenever the members begin to share the rule.
    #[serde(default)]
    pub job_id: u64,
    /// The last one is in force.
    pub versions: Vec<Version>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Version {
    pub version: u64,
    pub changed_ms: u64,
    pub changed_by: String,
    /// A [`Definition`]. A newer node may have written members that this one rejects.
    pub rule: Value,
    /// That of the definition. It stands outside, because release 0.3 would reject it there, and runs each rule so anyway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub each_node: bool,
}

impl History {
    pub fn new() -> Self {
        Self { enabled: true, ..Self::default() }
    }

    /// A damaged row gives a history without versions.
    pub fn decode(row: &[u8]) -> Self {
        serde_json::from_slice(row).unwrap_or_else(|_| Self::new())
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a history has only texts as keys")
    }

    /// The number of the version in force.
    pub fn version(&self) -> u64 {
        self.versions.last().map_or(0, |last| last.version)
    }

    pub fn definition(&self) -> Result<Definition, String> {
        self.versions.last().ok_or("the stored rule is damaged; add it again")?.definition()
    }

    /// Puts a program in force, unless it is already.
    pub fn push(&mut self, program: &Program, changed_by: &str, changed_ms: u64, random: u64) {
        let before = self.definition().ok();
        if before == Some(Definition { disabled: false, ..program.definition().clone() }) {
            return;
        }
        let before = before.and_then(|definition| Program::compile(definition).ok());
        if before.as_ref().is_none_or(|before| before.place() == Place::EachNode) {
            self.job_id = random;
        }
        if before.is_none_or(|before| before.plan.hash() != program.plan.hash()) {
            self.state_id = random;
        }
        let mut stored = program.definition().clone().stored();
        let each_node = std::mem::take(&mut stored.each_node);
        let rule = serde_json::to_value(stored).expect("it has only texts as keys");
        let version = self.version() + 1;
        let changed_by = changed_by.to_owned();
        self.versions.push(Version { version, changed_ms, changed_by, rule, each_node });
        self.versions.drain(..self.versions.len().saturating_sub(RULE_VERSIONS_MAX));
    }

    /// The definition of an earlier version; without a number, of the one before the last.
    pub fn earlier(&self, number: Option<u64>) -> Result<Definition, String> {
        let wanted = number.unwrap_or(self.version().saturating_sub(1));
        match self.versions.iter().find(|one| one.version == wanted) {
            Some(found) => found.definition(),
            None if self.versions.len() < 2 => Err("the rule has no earlier version".to_owned()),
            None => Err(format!(
                "version {wanted} is not kept; the rule has {} to {}",
                self.versions[0].version,
                self.version()
            )),
        }
    }
}

impl Version {
    fn definition(&self) -> Result<Definition, String> {
        Definition::deserialize(&self.rule)
            .map(|definition| Definition { each_node: self.each_node, ..definition }.plain())
            .map_err(|why| format!("this node cannot read the rule: {why}; upgrade the node"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::Action;

    /// The row of release 0.3 for a rule that was added with the actions `republish` and `webhook`.
    const ROW: &str = r#"{"enabled":true,"state_id":8422447790236251273,"versions":[{"version":1,"changed_ms":1799216839533,
        "changed_by":"local","rule":{"actions":[{"publish":{"qos":1,"topic":"out"}},{"sink":"out"}],"dialect":"aws",
        "sql":"SELECT n FROM 'in'"}}]}"#;

    #[test]
    fn a_rule_that_was_added_with_the_former_names_of_its_actions_is_read() {
        let rule = History::decode(ROW.as_bytes()).definition().unwrap();
        assert!(matches!(rule.actions[..], [Action::Publish(_), Action::Sink(_)]), "{rule:?}");
    }
}
