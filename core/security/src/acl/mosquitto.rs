//! Pairs of rules that Mosquitto's `acl_file` would decide the other way round.
//!
//! Mosquitto does not compare filters. It asks a client's own `deny` lines first, then the client's other lines, then the
//! denying patterns, and the other patterns last. Here a rule for `everyone` stands for a pattern.

use std::collections::HashMap;

use outpost_model::Role;

use super::partial::shared_topics;
use super::{Acl, Action, Effect, Rule, Subject, Who};

impl Acl {
    /// Pairs of indexes: a rule that decides on some topic, and the opposite rule that would decide in Mosquitto.
    ///
    /// Each denying rule is in one pair at most. Rules of different priorities are in the order that their author chose.
    pub fn unlike_mosquitto(&self, roles_of: impl Fn(&str) -> Vec<Role>) -> Vec<(usize, usize)> {
        let of_effect = |effect| {
            self.rules
                .iter()
                .enumerate()
                .filter(move |(_, rule)| rule.effect == effect)
                .map(|(at, _)| at)
        };
        let mut allowing: HashMap<(u8, Option<&str>), Vec<usize>> = HashMap::new();
        let mut of_priority: HashMap<u8, Vec<usize>> = HashMap::new();
        for at in of_effect(Effect::Allow) {
            let rule = &self.rules[at];
            allowing.entry((rule.priority, user_of(rule))).or_default().push(at);
            of_priority.entry(rule.priority).or_default().push(at);
        }
        let first_pair = |deny: usize| {
            let rule = &self.rules[deny];
            let of_user = |user| allowing.get(&(rule.priority, user));
            let lists = match (&rule.who, user_of(rule)) {
                (Who::Everyone, _) => [of_priority.get(&rule.priority), None],
                (Who::Anonymous, _) => [of_user(None), None],
                (_, Some(user)) => [of_user(Some(user)), of_user(None)],
                _ => return None,
            };
            lists
                .into_iter()
                .flatten()
                .flatten()
                .find_map(|allow| self.reversed(deny, *allow, &roles_of))
        };
        of_effect(Effect::Deny).filter_map(first_pair).collect()
    }

    /// Tries a client and the topics that both rules match.
    fn reversed(
        &self,
        deny: usize,
        allow: usize,
        roles_of: &impl Fn(&str) -> Vec<Role>,
    ) -> Option<(usize, usize)> {
        let rules = [&self.rules[deny], &self.rules[allow]];
        let (here, there) = match (&rules[0].who, &rules[1].who) {
            (Who::Everyone, Who::User(_) | Who::Anonymous) => (deny, allow),
            (Who::Everyone, Who::Role(_) | Who::Client(_)) => return None,
            _ => (allow, deny),
        };
        let is_anonymous = rules.iter().any(|rule| rule.who == Who::Anonymous);
        let user = rules.into_iter().find_map(user_of).unwrap_or("user");
        let [denied, allowed] =
            rules.map(|rule| rule.filter.replace("%c", "client").replace("%u", user));
        let topics = shared_topics(&denied, &allowed);
        if topics.is_empty() {
            return None;
        }
        let listeners = rules.iter().flat_map(|rule| rule.listeners.iter().flatten());
        let mut listeners = listeners.map(|name| Role::at_listener(name));
        let is_shared = |role: &Role| {
            rules
                .iter()
                .all(|rule| super::is_at(rule.listeners.as_deref(), std::slice::from_ref(role)))
        };
        let roles = if is_anonymous { Vec::new() } else { roles_of(user) };
        let who = Subject {
            client_id: "client".into(),
            user: (!is_anonymous).then(|| user.into()),
            roles: roles.into_iter().chain(listeners.find(is_shared)).collect(),
            site: None,
        };
        let is_reversed = |action| {
            self.fits(there, &who, action)
                && topics.iter().any(|topic| self.decide(&who, action, topic).rule == Some(here))
        };
        [Action::Read, Action::Write].into_iter().any(is_reversed).then_some((here, there))
    }
}

/// The one user that a rule names.
fn user_of(rule: &Rule) -> Option<&str> {
    rule.who.name().filter(|_| matches!(rule.who, Who::User(_)))
}
