//! Rules that can never decide. Only rules with the same filter are compared, as a wider filter is less specific.

use std::collections::HashMap;

use super::{Action, Effect, Rule, Who, glob_matches};

/// The index of each rule that never decides, with those of the rules that decide in its place.
pub fn hidden_rules(rules: &[Rule]) -> Vec<(usize, Vec<usize>)> {
    let mut alike: HashMap<(&str, Option<&str>), Vec<usize>> = HashMap::new();
    for (index, rule) in rules.iter().enumerate() {
        alike.entry((&rule.filter, rule.who.name())).or_default().push(index);
    }
    let hiders = |(index, rule): (usize, &Rule)| {
        let lists = [None, rule.who.name()].map(|name| alike.get(&(&*rule.filter, name)));
        let hider = |action| {
            lists.into_iter().flatten().flatten().copied().find(|at| {
                let other = &rules[*at];
                let wins = if other.priority != rule.priority {
                    other.priority > rule.priority
                } else if other.effect == rule.effect {
                    *at < index
                } else {
                    other.effect == Effect::Deny
                };
                let is_everywhere = other.listeners.is_none() || other.listeners == rule.listeners;
                wins && is_everywhere && other.access.includes(action) && includes(other, &rule.who)
            })
        };
        let actions =
            [Action::Read, Action::Write].into_iter().filter(|a| rule.access.includes(*a));
        let mut found = actions.map(hider).collect::<Option<Vec<_>>>()?;
        found.dedup();
        Some((index, found))
    };
    rules.iter().enumerate().filter_map(hiders).collect()
}

/// Whether a rule applies to all subjects of `who`.
fn includes(rule: &Rule, who: &Who) -> bool {
    match (&rule.who, who) {
        (Who::Everyone, _) => rule.effect == Effect::Deny || *who != Who::Anonymous,
        (Who::User(wide), Who::User(name)) | (Who::Client(wide), Who::Client(name)) => {
            glob_matches(wide, name)
        }
        (wide, _) => wide == who,
    }
}
