//! The room for waiting messages on the disk.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use outpost_actors::shard::DiskShare;
use outpost_backup::STORE_FOLDER;
use outpost_store::disk::{held_bytes, own_bytes};

use crate::config::Config;

/// The unit of `st_blocks` on every file system.
const BLOCK_BYTES: u64 = 512;

/// The room for waiting messages: a share of the free space and the store's files, without its reserve and journal.
/// The history, firmware images and other files of the node give no room. Blocks.
pub(crate) fn room_bytes(config: &Config) -> Option<u64> {
    let data_dir = &config.node.data_dir;
    let existing = data_dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let found = rustix::fs::statvfs(existing).ok()?;
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    let stored = size_of_folder(&data_dir.join(STORE_FOLDER)) + held_bytes(data_dir);
    let all = free.saturating_add(stored);
    Some(
        all.saturating_sub(own_bytes(existing, config.limits.disk_reserve_bytes))
            / DiskShare::PARTS,
    )
}

/// Disk space of a folder's files, as far as it is readable. A new journal is mostly a sparse file.
fn size_of_folder(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size_of_folder(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    entries.map(size).sum()
}
