//! Finds the retained messages of a filter. Topics are sorted, so the search leaps over each range that cannot match.

use std::ops::Bound;
use std::sync::Arc;

use outpost_model::{Message, TopicFilter};

use crate::shard::Retained;

/// A part of the matching messages, in the order of their topics.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) messages: Vec<Arc<Message>>,
    /// The topic after which the search goes on. `None`: it is over.
    pub(crate) last: Option<String>,
    /// Topics that were looked at in vain.
    pub(crate) misses: usize,
}

impl Retained {
    /// At most `limit` messages whose topic matches and comes after `after`. The search pauses after `misses_max` other topics.
    pub(crate) fn search(
        &self,
        filter: &TopicFilter,
        after: &str,
        limit: usize,
        misses_max: usize,
    ) -> Found {
        let mut found = Found::default();
        let pattern = filter.pattern();
        if filter.is_exact() {
            found.messages.extend(self.map.get(pattern).map(|kept| Arc::clone(&kept.0)));
            return found;
        }
        let from = |bound| self.map.range::<str, _>((bound, Bound::Unbounded));
        let mut entries = from(Bound::Excluded(after));
        // No topic between the last miss and this one matches.
        let mut candidate = String::new();
        while let Some((topic, entry)) = entries.next() {
            if **topic < *candidate {
                let rest = (Bound::Included(&*candidate), Bound::Unbounded);
                let Some((next, _)) = self.map.range::<str, _>(rest).next() else { break };
                entries = from(Bound::Included(&**next));
                continue;
            }
            let is_match = filter.matches(topic);
            if let Some(kept) = entry.value.as_ref().filter(|_| is_match) {
                found.messages.push(Arc::clone(&kept.0));
            } else if is_match || next_candidate(pattern, topic, &mut candidate) {
                found.misses += 1;
            } else {
                break;
            }
            if found.messages.len() == limit || found.misses == misses_max {
                found.last = Some(topic.to_string());
                break;
            }
        }
        found
    }
}

/// For a topic that does not match: sets a text below which no later topic matches. `false`: no later topic does.
fn next_candidate(pattern: &str, topic: &str, candidate: &mut String) -> bool {
    candidate.clear();
    if topic.starts_with('$') && pattern.starts_with(['+', '#']) {
        candidate.push('%');
        return true;
    }
    // The start of the first level that is not known to match.
    let mut at = 0;
    for wanted in pattern.split('/') {
        let Some(rest) = topic.get(at..) else { return true };
        let level = rest.split('/').next().unwrap_or_default();
        if wanted == "+" || wanted == level {
            at += level.len() + 1;
            continue;
        }
        // A level such as `a-1` sorts between `a` and `a/1`.
        let end = match rest.strip_prefix(wanted) {
            None if rest < wanted => "",
            Some(tail) if tail < "/" => "/",
            _ => break,
        };
        candidate.extend([&topic[..at], wanted, end]);
        return true;
    }
    // Nothing else below the matching levels does. `0` follows `/`.
    let Some(end) = at.checked_sub(1) else { return false };
    candidate.extend([&topic[..end], "0"]);
    true
}

#[cfg(test)]
mod tests {
    use outpost_model::topic::pattern_matches;

    use super::*;

    fn all_paths(levels: &[&str]) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        for start in [0, levels.len()] {
            let longer = all[start..]
                .iter()
                .flat_map(|it| levels.iter().map(move |last| format!("{it}/{last}")));
            all.extend(longer.collect::<Vec<_>>());
        }
        all.sort();
        all
    }

    #[test]
    fn no_leap_passes_a_matching_topic() {
        let topics = all_paths(&["", "$a", "a", "a-1", "a0", "é"]);
        let mut candidate = String::new();
        let is_valid = |it: &String| TopicFilter::new(it.clone()).is_ok();
        for pattern in all_paths(&["", "$a", "a", "a-1", "+", "#"]).into_iter().filter(is_valid) {
            let mut next_match: Option<&String> = None;
            for topic in topics.iter().rev() {
                if pattern_matches(&pattern, topic) {
                    next_match = Some(topic);
                } else if next_candidate(&pattern, topic, &mut candidate) {
                    assert!(next_match.is_none_or(|it| candidate <= *it), "{pattern} at {topic}");
                } else {
                    assert_eq!(next_match, None, "{pattern} at {topic}");
                }
            }
        }
    }

    #[test]
    fn a_filter_leaps_over_the_other_devices() {
        let next = |topic| {
            let mut candidate = String::new();
            next_candidate("+/d5/cmd/#", topic, &mut candidate).then_some(candidate).unwrap()
        };
        let topics = ["dev/d0/state", "dev/d5-a/state", "dev/d5/state", "dev/d50/state"];
        assert_eq!(topics.map(next), ["dev/d5", "dev/d5/", "dev/d50", "dev0"]);
    }
}
