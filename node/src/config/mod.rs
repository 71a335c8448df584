//! The configuration: one TOML snapshot, checked as a whole before use.
//!
//! ```text
//! default  <  file  <  conf.d/*.toml beside it  <  push  <  OUTPOST_LISTEN__MQTT__BIND=…  <  --set listen.mqtt.bind=…
//! ```
//! Each key is declared once, in `keys.rs` or by its feature. The struct, the check with line and column, and
//! `docs/reference/config.md` come from that declaration.

mod access_checks;
mod api_access;
mod certificate_checks;
mod changes;
mod cross;
mod files;
mod fixed_interest;
mod foreign;
mod in_force;
mod issue;
mod keys;
mod limit_keys;
mod listener_checks;
mod paths;
mod pushed;
mod reference;
pub(crate) mod schema;
mod security;
mod shadow_policies;
mod source;
mod unchecked;

use std::path::{Path, PathBuf};

use serde::Deserialize;

pub use crate::features::bridge::config::{
    Bridge, BridgeDirection, BridgeProtocol, BridgeSide, BridgeTopic,
};
pub use crate::features::hardware::config::{Bias, Board, Device, Hardware, Parity, Serial};
pub use api_access::Jwt;
pub use changes::Changes;
pub use cross::{Checks, TOKEN_CHARS_MIN, first_line, line, line_of};
pub use files::{File, check_whole, sha256};
pub(crate) use in_force::{Layers, without_credentials};
pub use issue::{ConfigError, Issue, Origin, closest};
pub use keys::{
    Access, Acl, ClientCertificate, Cluster, ClusterInterest, Config, Durability, Effect, Limits,
    Listen, ListenHttp, ListenMqtt, Listener, Log, LogFormat, Node, OverloadPolicy, OverloadRule,
    PolicyKind, QueueFullPolicy, QueueFullRule, Role, Security, ShadowPolicy, Shadows, Transport,
    User, UserFrom, UserNames,
};
pub use listener_checks::{LISTENERS_MAX, MQTT_LISTENER};
pub use paths::has_store;
pub use pushed::{PUSHED_SECTIONS, Pushable};
pub use reference::reference;
pub use schema::{Applies, Field, Kind};
pub use source::{ENV_PREFIX, FILE_BYTES_MAX};

#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// TOML that a command brings along. It is read before the file.
    pub preset: Option<&'static str>,
    /// The file, with `conf.d/*.toml` beside it.
    pub file: Option<PathBuf>,
    /// Environment variables. [`Sources::with_env`] takes those of the process.
    pub env: Vec<(String, String)>,
    /// `key=value` texts.
    pub set: Vec<String>,
}

impl Sources {
    pub fn file(path: impl AsRef<Path>) -> Self {
        Self { file: Some(path.as_ref().to_owned()), ..Self::default() }
    }

    /// Adds the variables of this process, except those that are not UTF-8.
    pub fn with_env(mut self) -> Self {
        self.env = std::env::vars_os()
            .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
            .collect();
        self.env.sort();
        self
    }

    pub fn with_set(mut self, set: Vec<String>) -> Self {
        self.set = set;
        self
    }
}

/// A checked configuration with the places of its values.
pub(crate) struct Loaded {
    pub config: Config,
    tree: source::Tree,
}

impl Loaded {
    /// Checks `mixed`: this configuration with the running values of the keys that need a restart.
    pub fn check_until_restart(&mut self, mixed: &Config) -> Result<(), ConfigError> {
        cross::check(mixed, &mut self.tree);
        let mut issues = std::mem::take(&mut self.tree.issues);
        for issue in &mut issues {
            issue.help = Some("the running value of this key stays until a restart".into());
        }
        if issues.is_empty() { Ok(()) } else { Err(ConfigError(issues)) }
    }
}

impl Config {
    /// Reads, merges and checks the sources.
    ///
    /// # Errors
    /// [`ConfigError`] with all issues.
    pub fn load(sources: &Sources) -> Result<Self, ConfigError> {
        Self::load_and_warn(sources).map(|(config, _)| config)
    }

    /// Reads, merges and checks the sources. Also returns warnings about missing files, invalid certificates and absent
    /// devices. A node starts without them and uses them when they are there.
    ///
    /// # Errors
    /// [`ConfigError`] with all issues.
    pub fn load_and_warn(sources: &Sources) -> Result<(Self, Vec<Issue>), ConfigError> {
        let files = sources.file.as_deref().map(File::read_with_drop_ins).unwrap_or_default();
        Self::load_files(&files, None, sources).map(|loaded| (loaded.config, loaded.tree.warnings))
    }

    /// Merges and checks `files`, then `pushed`, then the variables and assignments of `sources`.
    pub(crate) fn load_files(
        files: &[File],
        pushed: Option<&File>,
        sources: &Sources,
    ) -> Result<Loaded, ConfigError> {
        let mut tree = source::Tree::read(files, pushed, sources);
        if let Some(file) = &sources.file {
            paths::resolve(file, &mut tree);
        }
        let config = match Self::deserialize(toml::Value::Table(tree.values.clone())) {
            Ok(config) => {
                cross::check(&config, &mut tree);
                Some(config)
            }
            Err(error) => {
                // The schema check has reported every wrong value, so this error has no other cause.
                if tree.issues.is_empty() {
                    tree.issue(Origin::Default, "", error.message().to_owned(), None);
                }
                None
            }
        };
        tree.issues.sort_by(|a, b| a.origin.cmp(&b.origin));
        tree.warnings.sort_by(|a, b| a.origin.cmp(&b.origin));
        match config {
            Some(config) if tree.issues.is_empty() => Ok(Loaded { config, tree }),
            _ => Err(ConfigError(tree.issues)),
        }
    }

    /// All keys with their values in force, as TOML.
    ///
    /// # Panics
    /// Never: every field has a TOML form.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("numbers, texts, lists and tables are all TOML knows")
    }

    /// A digest of the values. Equal values have equal digests, whatever their source.
    pub fn sha256(&self) -> String {
        sha256(self.to_toml().as_bytes())
    }
}

#[cfg(test)]
mod tests;
