//! The latest changes of a set of named things, so that a follower visits only those.

use std::collections::{BTreeMap, BTreeSet};

/// Names that are remembered. With a further one, each follower visits everything once.
const NAMES: usize = 1_024;

#[derive(Debug, Default)]
pub struct RecentChanges {
    version: u64,
    /// The last version at which anything may have changed.
    all_at: u64,
    /// Each name with the version of its last change.
    names: BTreeMap<String, u64>,
}

impl RecentChanges {
    /// A number that grows with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn note(&mut self, name: &str) {
        if self.names.len() >= NAMES {
            return self.note_all();
        }
        self.version += 1;
        self.names.insert(name.to_owned(), self.version);
    }

    pub fn note_all(&mut self) {
        self.version += 1;
        self.all_at = self.version;
        self.names.clear();
    }

    /// The names that have changed after a version. `None`: anything may have changed.
    pub fn since(&self, version: u64) -> Option<BTreeSet<String>> {
        let later = self.names.iter().filter(|(_, at)| **at > version);
        (version >= self.all_at).then(|| later.map(|(name, _)| name.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_gets_the_names_since_its_version_or_must_visit_everything() {
        let mut changes = RecentChanges::default();
        ["a", "b", "a"].into_iter().for_each(|name| changes.note(name));
        assert_eq!(changes.since(1), Some(["a", "b"].map(str::to_owned).into()));
        assert_eq!(changes.since(2), Some(["a".to_owned()].into()));
        (0..NAMES).for_each(|number| changes.note(&number.to_string()));
        assert_eq!(changes.since(3), None);
        assert_eq!(changes.since(changes.version()), Some([].into()));
        let seen = changes.version();
        changes.note_all();
        assert_eq!(changes.since(seen), None);
    }
}
