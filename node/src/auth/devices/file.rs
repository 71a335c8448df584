//! Reads the device file again when it changes.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::{fs, io};

use outpost_security::devices::{DEVICE_FILE_BYTES_MAX, DeviceFile, FileError};
use outpost_security::text;
use outpost_system::follow::{Follower, Poller, blocking};
use tracing::info;

use super::Devices;
use crate::config::LiveConfig;
use crate::health::problems::Problems;
use crate::system::allocator;
use crate::system::replacements::Replacements;

/// Name among the node's problems.
const PART: &str = "security.devices_file";

#[derive(Default)]
pub(super) struct Watched {
    is_configured: bool,
    path: Option<PathBuf>,
    follower: Follower,
    replacements: Replacements,
    error: Option<String>,
    /// The file is in force in spite of the error, because it was replaced atomically.
    is_excused: bool,
}

/// The text of a device file. Errors of the content have the kind `InvalidData`.
pub fn read_text(path: &Path) -> io::Result<String> {
    let found = fs::metadata(path)?;
    if !found.is_file() {
        return Err(invalid("it is not a regular file"));
    }
    if found.len() > DEVICE_FILE_BYTES_MAX as u64 {
        return Err(invalid(FileError::TooLarge));
    }
    let bytes = fs::read(path)?;
    match text::decode(&bytes).map_err(invalid)? {
        Cow::Borrowed(text) if text.len() == bytes.len() => {
            String::from_utf8(bytes).map_err(invalid)
        }
        text => Ok(text.into_owned()),
    }
}

impl Devices {
    /// Follows the file, and lists its error among the problems.
    pub(crate) async fn follow_file(self, mut live: LiveConfig, problems: Problems, files: Poller) {
        let poll = move || self.poll(&problems);
        loop {
            let is_set = live.borrow_and_update().security.devices_file.is_some();
            let has_file = blocking(poll.clone()).await || is_set;
            let poll = poll.clone();
            tokio::select! {
                Ok(()) = live.changed() => {}
                () = files.until(move || !poll()), if has_file => {}
                else => return,
            }
        }
    }

    /// Reads a changed file without waiting for the next poll. Blocks.
    pub(crate) fn read_file_now(&self) -> Result<(), String> {
        let mut file = self.0.file.lock();
        file.read_if_changed(self);
        file.problem(self).filter(|_| !file.is_excused).map_or(Ok(()), Err)
    }

    /// `false`: no file is configured.
    fn poll(&self, problems: &Problems) -> bool {
        let file = &mut *self.0.file.lock();
        if let Some(path) = file.path.clone()
            && let Some(text) =
                file.follower.poll(&[&path], || file.replacements.read(&path, || read_text(&path)))
        {
            file.apply(&path, text, self);
        }
        match file.problem(self) {
            Some(problem) => problems.set(PART, problem),
            None => problems.clear(PART),
        }
        file.path.is_some()
    }
}

impl Watched {
    pub(super) fn set_path(&mut self, path: Option<&Path>, devices: &Devices) {
        if self.is_configured && self.path.as_deref() == path {
            return;
        }
        if path.is_none() {
            devices.set_content(Some(DeviceFile::default()));
        } else if !self.is_configured {
            devices.set_content(None);
        }
        *self = Self { is_configured: true, path: path.map(Path::to_owned), ..Self::default() };
        self.read_if_changed(devices);
    }

    fn read_if_changed(&mut self, devices: &Devices) {
        if let Some(path) = self.path.clone()
            && let Some(text) = self
                .follower
                .poll_now(&[&path], || self.replacements.read(&path, || read_text(&path)))
        {
            self.apply(&path, text, devices);
        }
    }

    fn apply(
        &mut self,
        path: &Path,
        (text, is_whole): (io::Result<String>, bool),
        devices: &Devices,
    ) {
        let mut excused = None;
        let content = text.and_then(|text| match DeviceFile::parse(&text) {
            Err(why @ (FileError::Empty | FileError::Unterminated(_))) if is_whole => {
                excused = Some(format!("{}: {why}", path.display()));
                DeviceFile::parse(&(text + "\n#\n")).map_err(invalid)
            }
            parsed => parsed.map_err(invalid),
        });
        self.is_excused = excused.is_some() && content.is_ok();
        match content {
            Ok(content) => {
                self.error = excused;
                if devices.content().as_deref() != Some(&content) {
                    info!("read {} devices from {}", content.len(), path.display());
                    devices.set_content(Some(content));
                }
                allocator::give_back();
            }
            Err(why) => {
                // Other errors, such as a lack of descriptors, may pass without a change of the file.
                if why.kind() != io::ErrorKind::InvalidData {
                    self.follower.retry();
                }
                self.error = Some(format!("{}: {why}", path.display()));
            }
        }
    }

    fn problem(&self, devices: &Devices) -> Option<String> {
        let state = match devices.content() {
            Some(_) if self.is_excused => {
                "The file is in force, but the next start would refuse it"
            }
            Some(_) => "The devices read before stay in force",
            None => "No device can log in until the file is readable",
        };
        Some(format!("{}. {state}", self.error.as_ref()?))
    }
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
