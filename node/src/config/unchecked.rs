//! A configuration without its checks, for commands that only look for the running node.

use serde::Deserialize;

use super::{Config, File, Issue, Sources, paths, source};

impl Config {
    /// Reads the file, its `conf.d` and the environment. Keys with a mistake keep their defaults.
    pub fn load_unchecked(sources: &Sources) -> Self {
        Self::load_with_skipped(sources).0
    }

    /// Also returns the mistakes in the files for which keys were skipped.
    pub fn load_with_skipped(sources: &Sources) -> (Self, Vec<Issue>) {
        let fields = Self::fields();
        let mut tree = source::Tree::default();
        if let Some(file) = &sources.file {
            File::read_with_drop_ins(file).iter().for_each(|file| tree.read_file(file, &fields));
            paths::resolve(file, &mut tree);
        }
        let skipped = std::mem::take(&mut tree.issues);
        tree.read_env(sources.env.iter().cloned(), &fields);
        (Self::deserialize(toml::Value::Table(tree.values)).unwrap_or_default(), skipped)
    }
}
