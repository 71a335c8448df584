//! The results of a device's checks. Each check raises and ends an alarm of its own.

use minicbor::{Decode, Encode};

use crate::entry::{HUSHED, MIGRATED};
use crate::{Cause, Health, Id, Thing};

/// The key of a check from the row of an earlier release, which has only the name of the check.
const NO_KEY: u32 = 0;

/// Bytes of the values that the failure of one check names.
const FAILURE_BYTES: usize = 240;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Passes,
    /// With the values that the check has read.
    Fails(String),
    /// A value is missing, so the last result stands.
    Unread,
}

#[derive(Debug, Clone)]
pub struct CheckResult<'a> {
    /// Stands for the check also after a restart. Never 0.
    pub key: u32,
    pub name: &'a str,
    pub outcome: Outcome,
}

/// A check that has had a result. The one that began to fail last comes first.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Check {
    #[n(0)]
    key: u32,
    /// Empty until the check fails.
    #[n(1)]
    name: String,
    #[n(2)]
    failure: Option<String>,
    /// The last event has named the check as failing.
    #[n(3)]
    is_announced: bool,
}

impl Health {
    /// The outcomes of all checks of a device. `is_new_kind`: earlier releases did not read values like these.
    pub fn handle_checks(&mut self, id: Id, results: Vec<CheckResult<'_>>, is_new_kind: bool) {
        let mut checks = self.checks.remove(&id).unwrap_or_default();
        let is_hushed = is_new_kind && self.at(id).is(MIGRATED) && checks.is_empty();
        let keys: Vec<u32> = results.iter().map(|result| result.key).collect();
        let mut has_news = false;
        for CheckResult { key, name, outcome } in results {
            let is_it = |it: &Check| it.key == key || (it.key == NO_KEY && it.name == name);
            let at = match checks.iter().position(is_it) {
                Some(at) => at,
                None if outcome == Outcome::Unread => continue,
                None => {
                    checks.push(Check {
                        key,
                        name: String::new(),
                        failure: None,
                        is_announced: false,
                    });
                    checks.len() - 1
                }
            };
            let check = &mut checks[at];
            check.key = key;
            match outcome {
                Outcome::Unread => {}
                Outcome::Passes => has_news |= check.failure.take().is_some(),
                Outcome::Fails(mut values) => {
                    values.truncate(values.floor_char_boundary(FAILURE_BYTES));
                    if check.failure.replace(values.replace(char::is_control, " ")).is_none() {
                        (check.name, has_news) = (name.to_owned(), true);
                        checks[..=at].rotate_right(1);
                    }
                }
            }
        }
        for removed in checks.iter_mut().filter(|check| !keys.contains(&check.key)) {
            has_news |= removed.failure.take().is_some();
        }
        checks.retain(|check| check.is_announced || keys.contains(&check.key));
        let entry = self.at_mut(id);
        entry.set(MIGRATED, entry.is(MIGRATED) && !keys.is_empty() && checks.is_empty());
        entry.set(HUSHED, entry.is(HUSHED) || (is_hushed && has_news));
        match failures(checks.iter()) {
            Some(note) => self.set_fault(id, Cause::Check, &note),
            None => self.clear_fault(id, Cause::Check),
        }
        if has_news {
            self.publish(id);
        }
        self.keep_checks(id, checks);
    }

    /// Devices that have failed a check without an event, right after an upgrade has made their values readable.
    pub fn hushed(&self) -> u64 {
        self.hushed
    }

    /// The sentence about the checks that have changed since the last event, and whether one of them has begun to fail.
    pub(crate) fn take_check_news(&mut self, id: Id) -> Option<(String, bool)> {
        let checks = self.checks.get_mut(&id)?;
        let began = failures(checks.iter().filter(|check| !check.is_announced));
        let ended = checks.iter().filter(|check| check.is_announced && check.failure.is_none());
        let ended: Vec<&str> = ended.map(|check| &*check.name).collect();
        let ended = ended.join(" and the check ");
        checks.iter_mut().for_each(|check| check.is_announced = check.failure.is_some());
        Some(match (began, &*ended) {
            (None, "") => return None,
            (None, _) => (format!("No longer fails the check {ended}"), false),
            (Some(began), "") => (format!("Fails the check {began}"), true),
            (Some(began), _) => {
                (format!("Fails the check {began}; no longer fails the check {ended}"), true)
            }
        })
    }

    pub(crate) fn keep_checks(&mut self, id: Id, mut checks: Vec<Check>) {
        if !checks.is_empty() {
            checks.shrink_to_fit();
            self.checks.insert(id, checks);
        }
    }

    /// The row of an earlier release has the first failing check in a note, as `NAME: VALUES`.
    pub(crate) fn restore_noted_check(&mut self, id: Id) {
        let Some((name, values)) = self.note(id, Some(Cause::Check)).split_once(": ") else {
            return;
        };
        let (name, failure) = (name.to_owned(), Some(values.to_owned()));
        self.keep_checks(id, vec![Check { key: NO_KEY, name, failure, is_announced: true }]);
    }
}

impl<'a> Thing<'a> {
    /// The names of the checks that fail.
    pub fn failing_checks(self) -> impl Iterator<Item = &'a str> {
        self.checks().filter(|check| check.failure.is_some()).map(|check| &*check.name)
    }

    /// Whether the check with this key has ever found its values.
    pub fn has_result(self, key: u32) -> bool {
        self.checks().any(|check| check.key == key || check.key == NO_KEY)
    }

    fn checks(self) -> impl Iterator<Item = &'a Check> {
        self.health.checks.get(&self.id).into_iter().flatten()
    }
}

/// The failing ones of these checks, to follow the words "Fails the check".
fn failures<'a>(checks: impl Iterator<Item = &'a Check>) -> Option<String> {
    let text = |check: &Check| Some(format!("{}: {}", check.name, check.failure.as_ref()?));
    let all: Vec<String> = checks.filter_map(text).collect();
    (!all.is_empty()).then(|| all.join("; and the check "))
}
