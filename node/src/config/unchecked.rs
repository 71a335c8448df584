//! A configuration without its checks, for commands that only look for the running node.

use serde::Deserialize;

use super::{Config, File, Sources, paths, source};

impl Config {
    /// Reads the file, its `conf.d` and the environment. Keys with a mistake keep their defaults.
    pub fn load_unchecked(sources: &Sources) -> Self {
        let fields = Self::fields();
        let mut tree = source::Tree::default();
        if let Some(file) = &sources.file {
            File::read_with_drop_ins(file).iter().for_each(|file| tree.read_file(file, &fields));
            paths::resolve(file, &mut tree);
        }
        tree.read_env(sources.env.iter().cloned(), &fields);
        Self::deserialize(toml::Value::Table(tree.values)).unwrap_or_default()
    }
}
