//! The file of a backup. It is a tar archive in gzip, so `tar -tzf` lists it.
//!
//! ```text
//!  backup.json       the node, the time, and the places of its folders
//!  store/00000001 …  the rows of the store, see outpost_store::rows
//!  data/…            the other files of the data directory
//!  config/…          the files in the folder of the configuration
//!  other/…           files elsewhere that the configuration names, by absolute path
//!  end               empty; a backup that has failed lacks it
//! ```
//! The checksum of gzip at the end covers everything.

mod read;
mod staging;
mod write;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use read::{Contents, Entry, ReadError, Visitor, read};
pub use staging::{Staged, Staging};
pub use write::Writer;

/// Version of the archive's layout. It increases when older programs cannot restore the archive.
pub const FORMAT: u64 = 1;

/// Bytes of the files of a configuration together. A restore holds them in memory until the archive is checked.
pub const CONFIG_BYTES_MAX: u64 = 256 << 20;

/// The folder of the data directory with the copies of other members' stores. They are no part of this node's backup.
pub const COPIES_FOLDER: &str = "copies";

/// The folder of the data directory with the store.
pub const STORE_FOLDER: &str = "data";

const MANIFEST: &str = "backup.json";
const ROWS: &str = "store";
const END: &str = "end";

/// The first entry of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u64,
    pub store_format: u64,
    /// The version of the program that wrote the archive.
    pub version: String,
    pub node: String,
    pub time_ms: u64,
    /// Absolute. `None`: the node runs without a file.
    pub config_file: Option<PathBuf>,
    /// Absolute.
    pub data_dir: PathBuf,
    /// The ids of the system user `outpost`, which differ between machines.
    pub service_ids: Option<(u32, u32)>,
}

/// The folder from which the path of an entry starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaseFolder {
    Data,
    Config,
    /// The root of the file system.
    Other,
}

impl BaseFolder {
    const ALL: [Self; 3] = [Self::Data, Self::Config, Self::Other];

    fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Config => "config",
            Self::Other => "other",
        }
    }
}

/// Whether an entry of the data directory stays out of backups, and in its place during a restore.
fn is_left_alone(name: &str) -> bool {
    ["LOCK", COPIES_FOLDER, "lost+found", "probe", "reserve", "restoring"].contains(&name)
        || name.starts_with("replaced-")
}

#[cfg(test)]
mod tests;
