//! A folder of YAML, JSON and TOML files that a feature reads, such as the profiles of EdgeX.

use std::io;
use std::path::{Path, PathBuf};

use outpost_system::follow::Version;

/// Entries of the EdgeX folder and its subfolders. A larger folder is rejected, because the node checks each file for
/// changes several times a second.
const ENTRIES_MAX: usize = 2_048;

/// The files of the folder and of its direct subfolders, sorted.
pub(crate) fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    list(dir, &mut paths)?;
    for folder in paths.clone().iter().filter(|path| path.is_dir()) {
        list(folder, &mut paths)?;
    }
    paths.retain(|path| {
        let end = path.extension().unwrap_or_default();
        let is_known =
            ["yaml", "yml", "json", "toml"].iter().any(|known| end.eq_ignore_ascii_case(known));
        is_known && path.is_file()
    });
    paths.sort();
    Ok(paths)
}

/// A text that changes with each file of the folder.
pub(crate) fn stamps(dir: &Path) -> String {
    let stamp = |path: PathBuf| (Version::of(&[&path]), path);
    format!("{:?}\n", files(dir).map(|paths| paths.into_iter().map(stamp).collect::<Vec<_>>()))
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
