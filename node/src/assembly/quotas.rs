//! Default limits for waiting messages, computed from the machine's disk and memory.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use outpost_store::disk::own_bytes;

use crate::config::Limits;

/// The defaults that version 0.1.0 wrote into configuration files. In such a file they count as unset.
const RELEASED: Quotas = Quotas {
    queue_messages: 10_000,
    queue_bytes: 16 << 20,
    node_queue_messages: 10_000_000,
    node_queue_bytes: 1 << 30,
    outbox_messages: 1_000_000,
    outbox_bytes: 256 << 20,
    // That version had no leaves. These two apply when the size of the machine is unknown.
    leaf_outboxes_messages: 4_000_000,
    leaf_outboxes_bytes: 1 << 30,
};

/// Limits for waiting messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quotas {
    pub queue_messages: u64,
    pub queue_bytes: u64,
    pub node_queue_messages: u64,
    pub node_queue_bytes: u64,
    pub outbox_messages: u64,
    pub outbox_bytes: u64,
    pub leaf_outboxes_messages: u64,
    pub leaf_outboxes_bytes: u64,
}

/// The unit of `st_blocks` on every file system.
const BLOCK_BYTES: u64 = 512;

impl Quotas {
    /// The configured limits, and computed ones for unset keys.
    pub fn new(limits: &Limits, data_dir: &Path, memory_bytes: u64) -> Self {
        let disk = disk_bytes(data_dir, limits.disk_reserve_bytes);
        let fitting = Self::fitting(disk, memory_bytes);
        let or = |configured: Option<u64>, released: u64, fitting: u64| {
            configured.filter(|limit| *limit != released).unwrap_or(fitting)
        };
        let is = RELEASED;
        Self {
            queue_messages: or(
                limits.queue_messages_max.map(|limit| limit as u64),
                is.queue_messages,
                fitting.queue_messages,
            ),
            queue_bytes: or(limits.queue_bytes_max, is.queue_bytes, fitting.queue_bytes),
            node_queue_messages: or(
                limits.node_queue_messages_max.map(|limit| limit as u64),
                is.node_queue_messages,
                fitting.node_queue_messages,
            ),
            node_queue_bytes: or(
                limits.node_queue_bytes_max,
                is.node_queue_bytes,
                fitting.node_queue_bytes,
            ),
            outbox_messages: or(
                limits.outbox_messages_max.map(|limit| limit as u64),
                is.outbox_messages,
                fitting.outbox_messages,
            ),
            outbox_bytes: or(limits.outbox_bytes_max, is.outbox_bytes, fitting.outbox_bytes),
            leaf_outboxes_messages: limits
                .leaf_outboxes_messages_max
                .map_or(fitting.leaf_outboxes_messages, |limit| limit as u64),
            leaf_outboxes_bytes: limits
                .leaf_outboxes_bytes_max
                .unwrap_or(fitting.leaf_outboxes_bytes),
        }
    }

    /// Limits in bytes depend on the disk. Limits in messages depend on memory, because each waiting message has a
    /// table entry there.
    fn fitting(disk_bytes: Option<u64>, memory_bytes: u64) -> Self {
        let messages = |bytes_each: u64, released: u64| match memory_bytes {
            0 => released,
            _ => (memory_bytes / bytes_each).clamp(10_000, u32::MAX.into()),
        };
        let bytes =
            |part: u64, released| disk_bytes.map_or(released, |all| (all / part).max(1 << 20));
        Self {
            queue_messages: messages(1_024, RELEASED.queue_messages),
            queue_bytes: bytes(8, RELEASED.queue_bytes),
            node_queue_messages: messages(256, RELEASED.node_queue_messages),
            node_queue_bytes: bytes(2, RELEASED.node_queue_bytes),
            outbox_messages: messages(512, RELEASED.outbox_messages),
            outbox_bytes: bytes(4, RELEASED.outbox_bytes),
            leaf_outboxes_messages: messages(512, RELEASED.leaf_outboxes_messages),
            leaf_outboxes_bytes: bytes(4, RELEASED.leaf_outboxes_bytes),
        }
    }
}

/// Disk space for the store's rows: free space and the data directory's size, minus the store's reserve and journal.
fn disk_bytes(data_dir: &Path, reserve_bytes: u64) -> Option<u64> {
    let existing = data_dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let found = rustix::fs::statvfs(existing).ok()?;
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    let all = free.saturating_add(size_of_folder(data_dir));
    Some(all.saturating_sub(own_bytes(existing, reserve_bytes)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_fits_a_gateway_and_a_cloud_machine() {
        let gateway = Quotas::fitting(Some(4 << 30), 16 << 20);
        assert_eq!((gateway.queue_messages, gateway.queue_bytes), (16_384, 512 << 20));
        assert_eq!((gateway.outbox_messages, gateway.outbox_bytes), (32_768, 1 << 30));
        let cloud = Quotas::fitting(Some(800 << 30), 8 << 30);
        assert_eq!((cloud.queue_messages, cloud.queue_bytes), (8 << 20, 100 << 30));
        assert_eq!((cloud.node_queue_messages, cloud.node_queue_bytes), (32 << 20, 400 << 30));
        assert_eq!(Quotas::fitting(None, 0), RELEASED);
    }

    #[test]
    fn a_file_with_the_released_defaults_asks_for_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let unset = Quotas::new(&Limits::default(), folder.path(), 1 << 30);
        let as_written = Limits {
            queue_messages_max: Some(RELEASED.queue_messages as usize),
            outbox_bytes_max: Some(RELEASED.outbox_bytes),
            ..Limits::default()
        };
        let written = Quotas::new(&as_written, folder.path(), 1 << 30);
        assert_eq!(written.queue_messages, unset.queue_messages);
        assert!(
            written.outbox_bytes > RELEASED.outbox_bytes,
            "{written:?}: has this disk no room?"
        );
        let own = Limits { queue_messages_max: Some(7), ..Limits::default() };
        assert_eq!(Quotas::new(&own, folder.path(), 1 << 30).queue_messages, 7);
    }
}
