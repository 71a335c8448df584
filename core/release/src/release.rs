//! The statement that operators sign: these files are this version, for these devices, until this time.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::digest::is_hex;
use crate::{Digest, compare_versions};

/// Files are verified in pieces of this size.
pub const PIECE_BYTES: u64 = 1 << 20;

/// Bytes of all files of a release. Higher: the digests of its pieces do not fit a row of the registry.
pub const RELEASE_BYTES_MAX: u64 = 8 << 30;
/// Files of a release. Higher: their list does not fit the buffers of update clients.
pub const RELEASE_FILES_MAX: usize = 32;
/// Characters of a release's name, version or file name. Higher: URLs do not fit the buffers of Zephyr and LwM2M.
pub const RELEASE_NAME_CHARS_MAX: usize = 80;

/// Unknown fields are errors, because a later field may restrict the release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Release {
    pub name: String,
    pub version: String,
    /// Attributes of a device, each with its allowed values.
    #[serde(rename = "for")]
    pub requires: BTreeMap<String, Vec<String>>,
    /// Lower versions of this name are never offered again.
    pub floor: Option<String>,
    /// Seconds since 1970.
    pub expires_s: Option<u64>,
    pub signed_s: u64,
    /// The `part` of hawkBit's device API.
    pub part: Option<String>,
    pub files: Vec<File>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub name: String,
    pub size: u64,
    pub sha256: Digest,
    /// For update clients only, like `md5`.
    pub sha1: String,
    pub md5: String,
    /// The file is served without credentials or ticket.
    pub public: bool,
    pub pieces: Vec<Digest>,
}

/// The reason why a device must not get a release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unsuited {
    #[error("the release depends on the attribute {attribute}, which the device has not reported")]
    Unknown { attribute: String },
    #[error("the release is for {attribute} {allowed:?}, and the device has {found:?}")]
    Other { attribute: String, allowed: Vec<String>, found: String },
    #[error("the device runs this version already")]
    Installed,
    #[error("the device runs the later version {installed:?}")]
    Downgrade { installed: String },
    #[error(
        "the device runs {installed:?}, which may be later, because a commit hash, a word beside the number or a date with the year last has no order; name the device with --device, or add --any-name"
    )]
    Unordered { installed: String },
    #[error(
        "the name of {file} is that of an image for another chip than the device's {chip}; if the image fits, sign the release with --for chip={chip}"
    )]
    OtherChip { file: String, chip: String },
    #[error(
        "{file} needs an ESP32 with two cores, and the device runs or needs tasmota32solo1; if the image fits, sign the release with --for chip=ESP32"
    )]
    TwoCores { file: String },
    #[error(
        "{file} is another variant than the release's name says; name the release like the file, or sign it with --for variant=… for the devices that are to change"
    )]
    OtherVariant { file: String },
    #[error(
        "the device has to run version {step} first, or it loses its settings; roll that version out"
    )]
    TooFar { step: String },
    #[error(
        "the device runs releases named {name:?}; to change that, name the device with --device, or add --any-name"
    )]
    OtherName { name: String },
    #[error(
        "the release has no --for, and the device could also run {rival:?}; choose its devices with --device or --group, or add --any-name"
    )]
    UnknownName { rival: String },
    #[error("the release is not addressed to the site {site}; see `outpost firmware send`")]
    NotAtSite { site: String },
}

impl Release {
    pub fn id(&self) -> String {
        format!("{}@{}", self.name, self.version)
    }

    /// A digest of the files' names and contents. A renewed signature leaves it unchanged.
    pub fn content(&self) -> Digest {
        let lines: Vec<_> =
            self.files.iter().map(|file| format!("{} {}", file.sha256, file.name)).collect();
        Digest::of(lines.join("\n").as_bytes())
    }

    pub fn file(&self, name: &str) -> Option<&File> {
        self.files.iter().find(|file| file.name == name)
    }

    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.size))
    }

    pub fn is_expired(&self, wall_ms: u64) -> bool {
        self.expires_s.is_some_and(|expires_s| wall_ms / 1_000 >= expires_s)
    }

    /// Checks a device's attributes and version. Only an `undo` may go to a lower version.
    pub fn suits(
        &self,
        device: &dyn Fn(&str) -> Option<String>,
        installed: Option<&str>,
        undo: bool,
    ) -> Result<(), Unsuited> {
        for (attribute, allowed) in &self.requires {
            let found = device(attribute)
                .ok_or_else(|| Unsuited::Unknown { attribute: attribute.clone() })?;
            if !allowed.contains(&found) {
                return Err(Unsuited::Other {
                    attribute: attribute.clone(),
                    allowed: allowed.clone(),
                    found,
                });
            }
        }
        let Some(installed) = installed else { return Ok(()) };
        match compare_versions(&self.version, installed) {
            Ordering::Equal => Err(Unsuited::Installed),
            Ordering::Less if !undo => Err(Unsuited::Downgrade { installed: installed.to_owned() }),
            _ => Ok(()),
        }
    }

    /// Checks the form. Names of a checked release are safe in paths, URLs, headers and logs.
    pub fn check(&self) -> Result<(), String> {
        check_name("name", &self.name)?;
        check_name("version", &self.version)?;
        self.part.iter().try_for_each(|part| check_name("part", part))?;
        self.requires.keys().try_for_each(|attribute| check_name("attribute", attribute))?;
        if let Some(floor) = &self.floor {
            check_name("floor", floor)?;
            if compare_versions(floor, &self.version).is_gt() {
                return Err(format!(
                    "the floor {floor} is above the version {}; lower the floor",
                    self.version
                ));
            }
        }
        if !(1..=RELEASE_FILES_MAX).contains(&self.files.len()) || self.bytes() > RELEASE_BYTES_MAX
        {
            return Err(format!(
                "a release has 1 to {RELEASE_FILES_MAX} files with at most {RELEASE_BYTES_MAX} bytes together"
            ));
        }
        let mut names = BTreeSet::new();
        match self.files.iter().find(|file| !names.insert(&file.name)) {
            Some(twin) => Err(format!("two files have the name {:?}; rename one", twin.name)),
            None => self.files.iter().try_for_each(File::check),
        }
    }
}

impl File {
    /// The length of the piece that begins at `offset`.
    pub fn piece_len(&self, offset: u64) -> usize {
        self.size.saturating_sub(offset).min(PIECE_BYTES) as usize
    }

    /// Whether `bytes` are the signed piece that begins at `offset`.
    pub fn has_piece(&self, offset: u64, bytes: &[u8]) -> bool {
        offset.is_multiple_of(PIECE_BYTES)
            && bytes.len() == self.piece_len(offset)
            && self.pieces.get((offset / PIECE_BYTES) as usize) == Some(&Digest::of(bytes))
    }

    fn check(&self) -> Result<(), String> {
        check_name("file name", &self.name)?;
        if self.size == 0 {
            return Err(format!("{} is empty; check the build that made it", self.name));
        }
        let has_all_pieces = self.pieces.len() as u64 == self.size.div_ceil(PIECE_BYTES);
        if !has_all_pieces || !is_hex(&self.sha1, 40) || !is_hex(&self.md5, 32) {
            return Err(format!("the digests of {} are incomplete", self.name));
        }
        Ok(())
    }
}

fn check_name(what: &str, name: &str) -> Result<(), String> {
    if name.len() <= RELEASE_NAME_CHARS_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-+~".contains(c))
    {
        return Ok(());
    }
    Err(format!(
        "the {what} {:?} is not allowed; use 1 to {RELEASE_NAME_CHARS_MAX} letters, digits and ._-+~, beginning with a letter or digit",
        format!("{name:.100}")
    ))
}
