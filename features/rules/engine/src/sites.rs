//! Rules that are addressed to sites. A site gets a row of its own, with neither earlier versions nor the names of other sites.

use outpost_sites::{Change, Kind, RULE_ROWS, Selector};

use crate::{Definition, History, Program, Version};

/// The address of a stored rule, and its row for sites. Both are removals if `history` is `None`, or if the rule is for
/// members. `None`: this node cannot read the rule, and leaves the rows to a node that can.
pub fn site_rows(name: &str, history: Option<&History>) -> Option<[Change; 2]> {
    let key = format!("{RULE_ROWS}{name}");
    let definition = history.map(History::definition).transpose().ok()?.unwrap_or_default();
    let Some(history) = history.filter(|_| !definition.sites.is_empty()) else {
        return Some([(Kind::Rule.key(name), None), (key, None)]);
    };
    let sites = Selector::parse_all(&definition.sites).ok()?;
    let program = Program::compile(definition.clone()).ok()?;
    let rows_of = |module: &&str| format!("{}{module}/", outpost_wasm::rows::ROWS);
    let needs: Vec<_> = program.plan.modules().iter().map(rows_of).collect();
    let address = Kind::Rule.change(name, &history.revision(), &sites, &needs);
    let alone = history.with_only(Definition { sites: Vec::new(), ..definition })?;
    Some([address, (key, Some(alone.encode()))])
}

impl History {
    /// The version, as a site reports it.
    pub fn revision(&self) -> String {
        revision(self.version(), self.enabled)
    }

    /// The row from the hub, as the site `node` runs it. A row that cannot be read stays as it is.
    #[must_use]
    pub fn at_site(self, node: &str) -> Self {
        let here =
            |definition| self.with_only(Definition { nodes: vec![node.into()], ..definition });
        self.definition().ok().and_then(here).unwrap_or(self)
    }

    fn with_only(&self, definition: Definition) -> Option<Self> {
        let Version { version, changed_ms, .. } = *self.versions.last()?;
        let rule = serde_json::to_value(definition).ok()?;
        let changed_by = "the hub".into();
        let versions = vec![Version { version, changed_ms, changed_by, rule, each_node: false }];
        Some(Self { versions, ..*self })
    }
}

/// A rule keeps its version when it is disabled, and a site that has missed that must not pass for up to date.
pub fn revision(version: u64, enabled: bool) -> String {
    format!("{version}{}", if enabled { "" } else { " (off)" })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn history(versions: &[Value]) -> History {
        let mut history = History::new();
        for rule in versions {
            let program = Program::load(serde_json::from_value(rule.clone()).unwrap()).unwrap();
            history.push(&program, "alice", 1, 2);
        }
        history
    }

    fn rule(sql: &str, sites: &[&str]) -> Value {
        json!({ "sql": sql, "dialect": "aws", "sites": sites })
    }

    #[test]
    fn no_member_of_any_release_runs_a_rule_for_sites() {
        let history = history(&[rule("SELECT t FROM 'a'", &["region=north", "cloud-1"])]);
        let stored = &history.versions[0].rule;
        assert_eq!(stored["nodes"], json!(["site:region=north", "site:cloud-1"]));
        assert_eq!(stored.get("sites"), None, "earlier releases reject unknown fields");
        assert!(!history.definition().unwrap().runs_on("cloud-1"));
    }

    #[test]
    fn a_site_gets_only_the_version_in_force_and_runs_it_alone() {
        let mut last = rule("SELECT t FROM 'a'", &["site-7", "site-8"]);
        last["once"] = true.into();
        let history = history(&[rule("SELECT secret FROM 'a'", &[]), last]);
        let [address, (_, row)] = site_rows("hot", Some(&history)).unwrap();
        assert_eq!(address.1.unwrap(), b"2\nsite-7 site-8\n");
        let text = String::from_utf8(row.unwrap()).unwrap();
        assert!(["secret", "site-8", "alice"].iter().all(|word| !text.contains(word)), "{text}");
        let here = History::decode(text.as_bytes()).at_site("site-7");
        let program = Program::compile(here.definition().unwrap()).unwrap();
        let Definition { once, cluster, .. } = *program.definition();
        assert_eq!((here.version(), once, cluster), (2, false, true));
        assert!(program.definition().runs_on("site-7"));
    }

    #[test]
    fn a_rule_that_returns_to_the_members_leaves_the_sites() {
        let history = history(&[rule("SELECT t FROM 'a'", &["*"]), rule("SELECT t FROM 'a'", &[])]);
        for history in [Some(&history), None] {
            assert!(site_rows("hot", history).unwrap().iter().all(|(_, value)| value.is_none()));
        }
    }

    #[test]
    fn a_rule_for_members_and_sites_or_with_a_bad_selector_is_refused() {
        let mut both = rule("SELECT t FROM 'a'", &["*"]);
        both["nodes"] = json!(["cloud-1"]);
        for (rule, cause) in [(both, "second rule"), (rule("SELECT t FROM 'a'", &["a b"]), "a b")] {
            let refusal = Program::load(serde_json::from_value(rule).unwrap()).unwrap_err();
            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}
