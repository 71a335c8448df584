//! Detects the change of a file without reading it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Differs after a write, a change of owner or mode, a rename over the file, or a swapped symlink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStamp {
    /// Device and inode number.
    pub inode: (u64, u64),
    pub bytes: u64,
    times: [i64; 4],
}

impl FileStamp {
    /// `None` for a missing file.
    pub fn of(path: &Path) -> Option<Self> {
        let found = std::fs::metadata(path).ok()?;
        let times = [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()];
        Some(Self { inode: (found.dev(), found.ino()), bytes: found.len(), times })
    }
}
