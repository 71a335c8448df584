//! The section `[hardware.edgex]`: a folder of EdgeX profiles and device lists.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use outpost_hardware::DeviceConfig;
use outpost_hardware::edgex::{self, Fault, Severity};
use outpost_system::follow::Version;
use serde_json::{Map, Value};
use tracing::warn;

use super::shadow::thing;
use crate::config::schema::section;
use crate::config::{Checks, Config, File};

const KEY: &str = "hardware.edgex.dir";

/// Entries of the EdgeX folder and its subfolders. A larger folder is rejected, because the node checks each file for
/// changes several times a second.
const ENTRIES_MAX: usize = 2_048;

/// The faults of the files in force.
pub(super) type Faults = Arc<parking_lot::Mutex<Vec<Fault>>>;

section! {
    /// Modbus devices from the files of EdgeX.
    pub struct Edgex {
        /// The folder with device profiles and device lists, such as `res` of a device service. Its direct subfolders
        /// are read too.
        pub dir: Option<PathBuf> = None;
        /// Settings of the driver `modbus` for all of these devices, such as `late_ms`.
        pub settings: Map<String, Value> = Map::new();
    }
}

pub(super) fn add_devices(config: &Config, devices: &mut Vec<DeviceConfig>) -> Vec<Fault> {
    let Edgex { dir: Some(dir), settings } = &config.hardware.edgex else { return Vec::new() };
    let paths = match paths(dir) {
        Ok(paths) => paths,
        Err(cause) => return vec![unreadable(dir, &cause.to_string())],
    };
    let (mut files, mut faults) = (Vec::new(), Vec::new());
    for path in paths {
        match File::read(&path).text() {
            Ok(text) => files.push((path.display().to_string(), text)),
            Err(cause) => faults.push(unreadable(&path, &cause)),
        }
    }
    let (template, count) =
        (DeviceConfig { settings: settings.clone(), ..DeviceConfig::default() }, devices.len());
    faults.extend(edgex::add_devices(
        &files,
        &template,
        &|name| thing(&config.node.name, name),
        devices,
    ));
    if faults.is_empty() && devices.len() == count {
        faults.push(Fault {
            severity: Severity::Warning,
            ..unreadable(dir, "it has no device; add a device list")
        });
    }
    faults
}

/// A fault never keeps the node from starting.
pub(super) fn check(faults: &[Fault], checks: &mut Checks<'_>) {
    for fault in faults {
        match fault.severity {
            Severity::Error => checks.absent(KEY, fault),
            Severity::Warning => checks.warn(KEY, fault.to_string()),
        }
    }
}

/// Logs the faults that a reload has brought.
pub(super) fn replace_faults(known: &mut Vec<Fault>, faults: Vec<Fault>) {
    for fault in faults.iter().filter(|fault| !known.contains(fault)) {
        warn!("{KEY}: {fault}");
    }
    *known = faults;
}

/// The entry for the list of problems.
pub(super) fn problem(faults: &[Fault]) -> Option<(String, String)> {
    let mut errors = faults.iter().filter(|fault| fault.severity == Severity::Error);
    let cause =
        format!("{} (1 of {}; see `outpost config check`)", errors.next()?, errors.count() + 1);
    Some((format!("{} files of EdgeX", super::DEVICE_ROLE), cause))
}

/// A text that changes with each file of the folder.
pub(crate) fn stamps(dir: &Path) -> String {
    let stamp = |path: PathBuf| (Version::of(&[&path]), path);
    format!("{:?}\n", paths(dir).map(|paths| paths.into_iter().map(stamp).collect::<Vec<_>>()))
}

fn paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    list(dir, &mut paths)?;
    for folder in paths.clone().iter().filter(|path| path.is_dir()) {
        list(folder, &mut paths)?;
    }
    paths.retain(|path| {
        let end = path.extension().unwrap_or_default();
        let is_known =
            ["yaml", "yml", "json", "toml"].iter().any(|known| end.eq_ignore_ascii_case(known));
        is_known && path.is_file() && path.with_extension("") != dir.join("configuration")
    });
    paths.sort();
    Ok(paths)
}

/// Hidden entries are left out: editors and Kubernetes keep copies there.
fn list(dir: &Path, paths: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if paths.len() >= ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "it has more than {ENTRIES_MAX} entries (ENTRIES_MAX)"
            )));
        }
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            paths.push(entry.path());
        }
    }
    Ok(())
}

fn unreadable(path: &Path, cause: &str) -> Fault {
    let (file, message) = (path.display().to_string(), format!("cannot be used: {cause}"));
    Fault { severity: Severity::Error, file, line: 1, field: "file".into(), message }
}
