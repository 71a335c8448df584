//! Finds the leaves whose share has a thing, without visiting every share.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::NodeId;
use crate::share::Share;

/// The `things` of many shares.
#[derive(Debug, Clone, Default)]
pub struct ThingOwners {
    shares: BTreeMap<NodeId, Share>,
    /// The leaves of each whole name.
    names: Index,
    /// The leaves of each pattern, without its `*`.
    starts: Index,
    /// The lengths that a key of `starts` has had. A fleet's patterns have few different lengths.
    lengths: BTreeSet<usize>,
}

/// The leaves of each key are sorted.
type Index = BTreeMap<Box<str>, Vec<NodeId>>;

impl ThingOwners {
    /// Sets the things of a leaf. That takes no time if they are unchanged.
    pub fn insert(&mut self, leaf: NodeId, share: &Share) {
        if self.shares.get(&leaf).is_some_and(|it| it.things_digest() == share.things_digest()) {
            return;
        }
        self.remove(leaf);
        for pattern in distinct_patterns(share) {
            self.lengths.extend(pattern.strip_suffix('*').map(str::len));
            let (index, key) = self.place_of(pattern);
            let leaves = index.entry(key.into()).or_insert_with(|| Vec::with_capacity(1));
            leaves.insert(leaves.partition_point(|other| *other < leaf), leaf);
        }
        self.shares.insert(leaf, Share::default().with_things_of(share));
    }

    pub fn remove(&mut self, leaf: NodeId) {
        let Some(share) = self.shares.remove(&leaf) else { return };
        for pattern in distinct_patterns(&share) {
            let (index, key) = self.place_of(pattern);
            let Some(leaves) = index.get_mut(key) else { continue };
            leaves.retain(|other| *other != leaf);
            if leaves.is_empty() {
                index.remove(key);
            }
        }
    }

    /// The leaves that have this thing, each once. There are two only if two members have added overlapping shares at once.
    pub fn of<'a>(&'a self, thing: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        let open = self.lengths.iter().filter_map(|end| self.starts.get(thing.get(..*end)?));
        let found = open.chain(self.names.get(thing)).flatten().copied();
        found.filter(|leaf| self.shares.get(leaf).is_some_and(|share| !share.excepts(thing)))
    }

    fn place_of<'a>(&mut self, pattern: &'a str) -> (&mut Index, &'a str) {
        match pattern.strip_suffix('*') {
            Some(start) => (&mut self.starts, start),
            None => (&mut self.names, pattern),
        }
    }
}

/// The patterns of `things` that no other pattern of the share includes. A name matches one of them at most, and may
/// still be an exception.
pub fn distinct_patterns(share: &Share) -> impl Iterator<Item = &str> {
    share.thing_patterns().filter(|it| share.open_pattern_of(it).is_none_or(|widest| widest == *it))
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
