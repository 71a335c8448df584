//! Counts events that strangers can cause, so that each kind and address takes one line.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Act, Entry};

/// Follows the first name in a line that counts several.
const OTHERS: &str = " and others";

/// Counted audit lines a minute. Further addresses share one line for each kind of event. Higher: a flood from many
/// addresses replaces older events sooner.
pub const COUNTED_LINES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Tally(BTreeMap<(&'static str, Option<IpAddr>, Option<String>), Entry>);

impl Tally {
    /// Counts one event.
    pub fn count(
        &mut self,
        kind: &'static str,
        from: Option<IpAddr>,
        event: impl FnOnce() -> Entry,
    ) {
        let Entry { at, act, .. } = event();
        let who = act.who.clone();
        // The names in security events are proved, and each needs attention.
        let key = (kind, from, kind.starts_with("security.").then(|| who.clone()));
        let has_room = self.0.len() < COUNTED_LINES_MAX || self.0.contains_key(&key);
        let key @ (_, from, _) = if has_room { key } else { (kind, None, None) };
        let first = Entry { at, act: Act { from, did: kind.to_owned(), ..act }, count: None };
        let entry = self.0.entry(key).or_insert(first);
        if entry.act.who != who && !entry.act.who.ends_with(OTHERS) {
            entry.act.who += OTHERS;
        }
        *entry.count.get_or_insert(0) += 1;
    }

    /// Returns the lines in the order of their time, and empties the tally.
    pub fn take(&mut self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = std::mem::take(&mut self.0).into_values().collect();
        entries.sort_by(|a, b| a.at.cmp(&b.at));
        entries
    }
}
