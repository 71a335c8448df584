//! A configuration without its checks, for commands that only look for the running node.

use serde::Deserialize;

use super::{Config, Sources, paths, source};

impl Config {
    /// Reads the file, its `conf.d` and the environment. Keys with a mistake keep their defaults.
    pub fn load_unchecked(sources: &Sources) -> Self {
        let fields = Self::fields();
        let mut tree = source::Tree::default();
        if let Some(file) = &sources.file {
            tree.read_file(file, &fields);
            source::drop_ins(file).iter().flatten().for_each(|more| tree.read_file(more, &fields));
            paths::resolve(file, &mut tree);
        }
        tree.read_env(sources.env.iter().cloned(), &fields);
        Self::deserialize(toml::Value::Table(tree.values)).unwrap_or_default()
    }
}
