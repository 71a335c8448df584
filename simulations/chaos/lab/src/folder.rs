//! The folder of a run, which is removed even if the lab is killed.
//!
//! A shell waits for the end of a pipe, and then removes the folder. The lab and each node hold the pipe open. So the
//! shell acts when the last of them has ended.

use std::fs::Permissions;
use std::io::{self, PipeWriter};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

const JANITOR: &str = r#"trap '' HUP INT TERM; while read -r line; do :; done; rm -rf -- "$1""#;

#[derive(Debug)]
pub struct Folder {
    temporary: TempDir,
    pipe: PipeWriter,
    /// `None` for a folder that is kept, and on a system without a shell.
    janitor: Option<Child>,
    is_kept: bool,
}

impl Folder {
    pub fn new(keep: bool) -> Result<Self, String> {
        Self::below(&std::env::temp_dir(), keep)
    }

    pub fn below(parent: &Path, keep: bool) -> Result<Self, String> {
        let mut folder = Self::create(parent).map_err(|why| {
            format!("cannot make a temporary folder: {why}; TMPDIR names another place")
        })?;
        if keep {
            folder.keep();
        }
        Ok(folder)
    }

    fn create(parent: &Path) -> io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("outpost-lab-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let (reader, pipe) = io::pipe()?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", JANITOR, "outpost-lab"]).arg(folder.path()).process_group(0);
        let janitor = shell.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        Ok(Self { temporary: folder, pipe, janitor, is_kept: false })
    }

    pub fn path(&self) -> &Path {
        self.temporary.path()
    }

    /// The folder stays after the run.
    pub fn keep(&mut self) {
        self.is_kept = true;
        self.temporary.disable_cleanup(true);
        self.dismiss_janitor();
    }

    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// For the standard output of a node, which writes nothing there.
    pub(crate) fn pipe(&self) -> io::Result<PipeWriter> {
        self.pipe.try_clone()
    }

    fn dismiss_janitor(&mut self) {
        if let Some(mut janitor) = self.janitor.take() {
            let _ = janitor.kill().and_then(|()| janitor.wait());
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.is_kept {
            // Before the janitor ends, so that a kill in this moment leaves nothing either.
            let _ = std::fs::remove_dir_all(self.path());
        }
        self.dismiss_janitor();
    }
}
