//! How this program was built: the commit of its sources, and its Cargo features, for messages about the missing ones.

use std::sync::OnceLock;

use crate::docs;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Called once at the start of the program, because only the program's own package knows the commit.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// `None` in an embedded node, and in a program that was built without a checkout.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().filter(|commit| !commit.is_empty())
}

/// The version of this program with its commit, for example `0.3.0 (1a2b3c4d)`.
pub fn long_version() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| with_commit(env!("CARGO_PKG_VERSION"), commit()))
}

/// A version, followed by the commit if that is known.
pub fn with_commit(version: &str, commit: Option<&str>) -> String {
    commit.map_or_else(|| version.to_owned(), |commit| format!("{version} ({commit})"))
}

/// A part of the node that a build can leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Optional {
    Rules,
    Sinks,
    Firmware,
    Gateways,
    Hardware,
}

impl Optional {
    pub const ALL: [Self; 5] =
        [Self::Rules, Self::Sinks, Self::Firmware, Self::Gateways, Self::Hardware];

    /// The parts that this build lacks.
    pub fn missing() -> Vec<Self> {
        Self::ALL.into_iter().filter(|part| !part.is_built()).collect()
    }

    /// The name of the Cargo feature.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rules => "rules",
            Self::Sinks => "sinks",
            Self::Firmware => "firmware",
            Self::Gateways => "gateways",
            Self::Hardware => "hardware",
        }
    }

    pub const fn is_built(self) -> bool {
        match self {
            Self::Rules => cfg!(feature = "rules"),
            Self::Sinks => cfg!(feature = "sinks"),
            Self::Firmware => cfg!(feature = "firmware"),
            Self::Gateways => cfg!(feature = "gateways"),
            Self::Hardware => cfg!(feature = "hardware"),
        }
    }
}

/// The build that lacks these parts, in words: `the smallest build`, or `the build without rules, sinks`.
pub fn name(missing: &[Optional]) -> String {
    match missing.len() {
        0 => "the full build".to_owned(),
        count if count == Optional::ALL.len() => "the smallest build".to_owned(),
        _ => format!("the build without {}", names(missing)),
    }
}

/// The advice at the end of a message about a missing feature.
pub fn remedy() -> String {
    format!("use a build with that feature, see {}", docs::url("guides/install.md"))
}

/// A note for an unknown route, which may belong to a missing feature. Empty when the node has all features.
pub(crate) fn note_on_routes() -> String {
    match &Optional::missing()[..] {
        [] => String::new(),
        missing => {
            format!("; this node is {}, and has no routes of {}", name(missing), names(missing))
        }
    }
}

fn names(parts: &[Optional]) -> String {
    parts.iter().map(|part| part.name()).collect::<Vec<_>>().join(", ")
}
