//! At a leaf: the file with the push that is on trial, and with the push before it. [`outpost_sites::trial`] has the decision.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::push;
use crate::config::Config;

/// Sections that cannot cut a site off. They stay, because an outage must neither give a removed user access again, nor take
/// a running machine from its rule.
const KEPT: [&str; 6] = ["hardware", "history", "security", "shadows", "sink", "watch"];

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OnTrial {
    /// The id of the push.
    pub id: String,
    /// The last text that has passed its trial.
    pub before: Option<String>,
    pub starts: u32,
    /// The reason why the push was taken back.
    pub taken_back: Option<String>,
}

impl OnTrial {
    pub fn read(config: &Config) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path(config)).ok()?).ok()
    }

    /// `None` removes the file.
    pub fn save(trial: Option<&Self>, config: &Config) -> io::Result<()> {
        let text = trial.map(|trial| serde_json::to_string(trial).expect("texts and a number"));
        push::save_copy(&path(config), text.as_deref())
    }

    /// The text in force when the push with this text is taken back.
    pub fn instead_of(&self, text: Option<&str>) -> Option<String> {
        let mut sections = part(self.before.as_deref(), false);
        sections.extend(part(text, true));
        (!sections.is_empty()).then(|| sections.to_string())
    }
}

/// Whether two pushes differ in a section that could cut a site off.
pub(super) fn needs_trial(before: Option<&str>, after: Option<&str>) -> bool {
    part(before, false) != part(after, false)
}

fn part(text: Option<&str>, is_kept: bool) -> toml::Table {
    let mut sections: toml::Table = text.unwrap_or_default().parse().unwrap_or_default();
    sections.retain(|section, _| KEPT.contains(&section) == is_kept);
    sections
}

fn path(config: &Config) -> PathBuf {
    push::copy_path(config).with_file_name("pushed-trial.json")
}
