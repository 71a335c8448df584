//! The configuration: one TOML snapshot, checked as a whole before use.
//!
//! ```text
//! default  <  file  <  conf.d/*.toml beside it  <  OUTPOST_LISTEN__MQTT__BIND=…  <  --set listen.mqtt.bind=…
//! ```
//! Each key is declared once, in `keys.rs` or by its feature. The struct, the check with line and column, and
//! `docs/reference/config.md` come from that declaration.

mod cross;
mod issue;
mod keys;
mod limit_keys;
mod listener_checks;
mod paths;
mod reference;
pub(crate) mod schema;
mod security;
mod shadow_policies;
mod source;
mod unchecked;

use std::path::{Path, PathBuf};

use serde::Deserialize;
use sha2::{Digest, Sha256};

pub use crate::bridge::config::{Bridge, BridgeDirection, BridgeProtocol, BridgeSide, BridgeTopic};
pub use crate::hardware::config::{Bias, Board, Device, Hardware};
pub use cross::{Checks, TOKEN_CHARS_MIN, first_line, line};
pub use issue::{ConfigError, Issue, Origin, closest};
pub use keys::{
    Access, Acl, ClientCertificate, Cluster, Config, Durability, Effect, Limits, Listen,
    ListenHttp, ListenMqtt, Listener, Log, LogFormat, Node, OverloadPolicy, OverloadRule,
    PolicyKind, QueueFullPolicy, QueueFullRule, Security, ShadowPolicy, Shadows, Transport, User,
    UserFrom,
};
pub use listener_checks::{LISTENERS_MAX, MQTT_LISTENER};
pub use paths::has_store;
pub use reference::reference;
pub use schema::{Field, Kind};
pub use source::{ENV_PREFIX, FILE_BYTES_MAX};

#[derive(Debug, Clone, Default)]
pub struct Sources {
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
        let fields = Self::fields();
        let mut tree = source::Tree::default();
        if let Some(file) = &sources.file {
            tree.read_file(file, &fields);
            match source::drop_ins(file) {
                Ok(more) => more.iter().for_each(|path| tree.read_file(path, &fields)),
                Err(cause) => {
                    let origin =
                        Origin::File { path: file.with_file_name("conf.d"), line: 1, column: 1 };
                    tree.issue(origin, "", format!("cannot read this directory: {cause}"), None);
                }
            }
        }
        tree.read_env(sources.env.iter().cloned(), &fields);
        sources.set.iter().for_each(|assignment| tree.read_set(assignment, &fields));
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
            Some(config) if tree.issues.is_empty() => Ok((config, tree.warnings)),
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
        let digest = Sha256::digest(self.to_toml().as_bytes());
        digest.iter().fold(String::with_capacity(64), |mut text, byte| {
            use std::fmt::Write;
            write!(text, "{byte:02x}").expect("writing to a String does not fail");
            text
        })
    }
}

#[cfg(test)]
mod tests;
