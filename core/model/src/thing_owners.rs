//! Finds the leaves whose share has a thing, without visiting every share.

use std::collections::BTreeMap;

use crate::ids::NodeId;
use crate::share::{Share, thing_matches};

/// The `things` of many shares.
#[derive(Debug, Clone, Default)]
pub struct ThingOwners {
    /// Each pattern without its `*`, whether it had one, and its leaf. Sorted.
    patterns: Vec<(Box<str>, bool, NodeId)>,
    /// The lengths that a pattern has had, sorted. A fleet's names have few different lengths.
    lengths: Vec<usize>,
    /// The leaves that except a name.
    excepted: BTreeMap<Box<str>, Vec<NodeId>>,
}

impl ThingOwners {
    pub fn insert(&mut self, leaf: NodeId, share: &Share) {
        for name in share.excepted_things() {
            self.excepted.entry(name.into()).or_default().push(leaf);
        }
        for pattern in distinct_patterns(share) {
            let start = pattern.trim_end_matches('*');
            let entry = (Box::from(start), start != pattern, leaf);
            if let Err(at) = self.patterns.binary_search(&entry) {
                self.patterns.insert(at, entry);
            }
            if let Err(at) = self.lengths.binary_search(&start.len()) {
                self.lengths.insert(at, start.len());
            }
        }
    }

    pub fn remove(&mut self, leaf: NodeId) {
        self.patterns.retain(|(_, _, owner)| *owner != leaf);
        self.excepted.retain(|_, leaves| {
            leaves.retain(|other| *other != leaf);
            !leaves.is_empty()
        });
    }

    /// The leaves that have this thing, each once. There are two only if two members have added overlapping shares at once.
    pub fn of<'a>(&'a self, thing: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        self.lengths.iter().filter_map(move |length| thing.get(..*length)).flat_map(move |start| {
            let first = self.patterns.partition_point(|(other, ..)| **other < *start);
            let equal =
                self.patterns[first..].iter().take_while(move |(other, ..)| **other == *start);
            equal
                .filter(move |(_, is_open, _)| *is_open || start == thing)
                .map(|(_, _, leaf)| *leaf)
                .filter(move |leaf| self.excepted.get(thing).is_none_or(|all| !all.contains(leaf)))
        })
    }
}

/// The patterns of `things` that no other pattern of the share includes. A name matches one of them at most, and may
/// still be an exception.
pub fn distinct_patterns(share: &Share) -> impl Iterator<Item = &str> {
    let all = share.thing_patterns();
    all.clone().filter(move |pattern| {
        let start = pattern.trim_end_matches('*');
        !all.clone()
            .any(|other| other != *pattern && other.ends_with('*') && thing_matches(other, start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_agrees_with_each_share() {
        let things =
            [&["a*", "ab*", "a", "abc"][..], &["b", "ba*", "!bab"], &["bb", "ba"], &["*", "!c"]];
        let shares = things.map(|patterns| {
            let patterns = patterns.iter().map(ToString::to_string).collect();
            Share::new(Vec::new(), Vec::new(), patterns).unwrap()
        });
        let mut owners = ThingOwners::default();
        (0..).zip(&shares).for_each(|(leaf, share)| owners.insert(NodeId(leaf), share));
        for left in [4, 3] {
            for thing in ["a", "ab", "abc", "b", "ba", "bab", "bb", "bbb", "c", "ä"] {
                let mut found: Vec<u64> = owners.of(thing).map(|leaf| leaf.0).collect();
                found.sort_unstable();
                let has = |leaf: &u64| shares[*leaf as usize].has_thing(thing);
                assert_eq!(found, (0..left).filter(has).collect::<Vec<_>>(), "{thing}");
            }
            owners.remove(NodeId(3));
        }
    }
}
