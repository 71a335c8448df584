//! The files of the history on disk. The folder is made with the first file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use outpost_history::{Folder, Room};
use outpost_store::disk::private::create_private;

pub(super) struct DiskFolder {
    data_dir: PathBuf,
    path: PathBuf,
}

impl DiskFolder {
    pub fn below(data_dir: PathBuf) -> Self {
        Self { path: data_dir.join("history"), data_dir }
    }

    fn named(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
    }

    fn try_append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if !self.path.is_dir() {
            create_private(&self.path)?;
            File::open(&self.data_dir)?.sync_all()?;
        }
        let mut file =
            OpenOptions::new().append(true).create(true).mode(0o600).open(self.path.join(name))?;
        let is_new = file.metadata()?.len() == 0;
        if is_new && !bytes.starts_with(outpost_history::MAGIC) {
            // Later blocks depend on the first ones.
            return Err(io::Error::other(format!("{name} was deleted while it was written")));
        }
        file.write_all(bytes)?;
        file.sync_data()?;
        if is_new { File::open(&self.path)?.sync_all() } else { Ok(()) }
    }
}

impl Folder for DiskFolder {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| self.named(&error))?,
        };
        let listed = |entry: io::Result<fs::DirEntry>| {
            let entry = entry.map_err(|error| self.named(&error))?;
            // A file without a length counts as damaged when it is read.
            let bytes = entry.metadata().map_or(0, |found| found.len());
            Ok((entry.file_name().to_string_lossy().into_owned(), bytes))
        };
        entries.map(listed).collect()
    }

    fn read(&self, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        File::open(self.path.join(name))?.read_exact_at(&mut bytes, at)?;
        Ok(bytes)
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.try_append(name, bytes).map_err(|error| self.named(&error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name)).map_err(|error| self.named(&error))
    }

    fn room(&self) -> Option<Room> {
        let found = rustix::fs::statvfs(&self.path)
            .or_else(|_| rustix::fs::statvfs(&self.data_dir))
            .ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        (found.f_blocks > 0)
            .then(|| Room { free_bytes: bytes(found.f_bavail), total_bytes: bytes(found.f_blocks) })
    }
}
