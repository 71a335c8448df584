//! Finds third-party programs, and runs `tests/peers` to fetch the missing ones into the target folder.
//!
//! The tests of the store include this file too, so it uses only the standard library.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

pub static DEBIAN: Archive = Archive::new("debian");

/// An installed program, or else a fetched one. The error says why there is neither.
pub fn find(name: &str) -> Result<Command, String> {
    // Debian keeps servers in a folder that only root looks into.
    let folders = path();
    let own = std::env::split_paths(&folders).chain([PathBuf::from("/usr/sbin")]);
    if let Some(file) = own.map(|folder| folder.join(name)).find(|file| file.is_file()) {
        return Ok(Command::new(file));
    }
    let programs = DEBIAN.fetch(name)?;
    let fetched = ["usr/bin", "usr/sbin", "bin"].map(|folder| programs.join(folder).join(name));
    let file = fetched.iter().find(|file| file.is_file());
    let mut command = Command::new(file.ok_or(format!("tests/peers did not bring {name}"))?);
    command.env("LD_LIBRARY_PATH", libraries());
    Ok(command)
}

/// One of the archives from which `tests/peers` fetches. A test program tries each archive once.
pub struct Archive {
    name: &'static str,
    outcome: OnceLock<Result<(), String>>,
}

impl Archive {
    pub const fn new(name: &'static str) -> Self {
        Self { name, outcome: OnceLock::new() }
    }

    /// The folder with the archive's packages. `wanted` is for the error.
    pub fn fetch(&self, wanted: &str) -> Result<&'static Path, String> {
        match self.outcome.get_or_init(|| self.run_script()) {
            Ok(()) => Ok(folder()),
            Err(cause) => Err(format!(
                "{wanted} is not installed, and `tests/peers {}` failed: {cause}",
                self.name
            )),
        }
    }

    /// The file that the script writes last.
    pub fn mark(&self) -> PathBuf {
        folder().join(format!("complete.{}", self.name))
    }

    fn run_script(&self) -> Result<(), String> {
        // The mark is a copy of the script, so a new package is fetched too.
        if std::fs::read(self.mark()).is_ok_and(|mark| mark == include_bytes!("../peers")) {
            return Ok(());
        }
        let above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
        let script = above.map(|folder| folder.join("tests/peers")).find(|file| file.is_file());
        let mut script = Command::new(script.expect("the package lies in the checkout"));
        let done = script.arg(self.name).arg(folder()).stdin(Stdio::null()).output();
        let done = done.map_err(|error| error.to_string())?;
        if done.status.success() {
            return Ok(());
        }
        let errors = String::from_utf8_lossy(&done.stderr);
        Err(errors.trim().lines().last().unwrap_or_default().to_owned())
    }
}

pub fn folder() -> &'static Path {
    Path::new(concat!(env!("CARGO_TARGET_TMPDIR"), "/peers"))
}

/// The `LD_LIBRARY_PATH` of fetched programs.
pub fn libraries() -> OsString {
    let own = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
    // Chromium needs the last two.
    let all = [format!("usr/{own}"), format!("usr/{own}/pulseaudio"), own];
    std::env::join_paths(all.map(|path| folder().join(path))).expect("the path has no colon")
}

pub fn path() -> OsString {
    std::env::var_os("PATH").expect("there is a path")
}
