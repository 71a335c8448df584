//! `outpost restore`: checks a backup, and brings a stopped node back to it.

mod from_member;

use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use clap::Args;
use outpost_actors::shard::restore_marks;
use outpost_backup::{BaseFolder, Entry, Manifest, Staged, Staging, Visitor};
use outpost_node::config::{Config, Sources};
use outpost_store::Space;
use outpost_system::replace_file_as;

use super::backup::summary;
use super::failure::Failure;
use super::{local, output, service_user, store};

/// Appended to the name of a configuration file that the backup replaces.
pub const FORMER: &str = ".before-restore";

const MOUNTED: &str = "differs from the backup, and stays because it is mounted or read-only";

/// Bring a stopped node back to a backup, or to its copy at another member
///
/// Configuration and data return to the folders that they came from. Nothing changes unless the whole file is sound, and
/// nothing is deleted: the present data moves to `replaced-N` in the data directory.
///
/// With --from, only the store is replaced. A member with an empty disk and seeds fetches its current copy by itself.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost restore edge-1.tar.gz --check
  sudo outpost restore edge-1.tar.gz
  outpost restore edge-1.tar.gz --dir /tmp/drill
  sudo outpost restore --from cloud-3")]
pub struct Restore {
    /// A file of `outpost backup`, or - for standard input
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
    #[command(flatten)]
    member: from_member::FromMember,
    /// Only check the file, and say what it contains
    #[arg(long, conflicts_with_all = ["dir", "data_dir"])]
    check: bool,
    /// Restore configuration and data into this folder, and change nothing outside it
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Restore the data into this directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl Restore {
    pub fn run(self) -> Result<(), Failure> {
        let Some(path) = &self.file else { return self.member.run() };
        let name = path.display();
        let mut file: Box<dyn Read> = match path.to_str() {
            Some("-") => Box::new(io::stdin()),
            _ => Box::new(
                File::open(path)
                    .map_err(|why| Failure::new(format!("cannot read {name}: {why}")))?,
            ),
        };
        if self.check {
            let (manifest, contents) = outpost_backup::read(&mut file, &mut ())
                .map_err(|why| Failure::new(format!("{name}: {why}")))?;
            return output::print(&format!("{name} is sound: {}\n", summary(&manifest, &contents)));
        }
        let unchanged = |why: &dyn std::fmt::Display| {
            Failure::new(format!("cannot restore {name}: {why}. Nothing was changed"))
        };
        let mut unpacking = Unpacking { verb: &self, staging: None };
        let (manifest, contents) =
            outpost_backup::read(&mut file, &mut unpacking).map_err(|why| unchanged(&why))?;
        let staged = unpacking.finish().map_err(|why| unchanged(&why))?;
        let report = self.commit(&manifest, staged).map_err(|why| {
            Failure::new(format!("the restore is incomplete: {why}; correct that, and run it again before you start the node"))
        })?;
        output::print(&format!("restored {}\n{report}", summary(&manifest, &contents)))
    }

    fn data_dir(&self, manifest: &Manifest) -> io::Result<PathBuf> {
        let folder = manifest.config_file.as_deref().and_then(Path::parent);
        let beside_config = folder.and_then(|folder| manifest.data_dir.strip_prefix(folder).ok());
        std::path::absolute(match (&self.data_dir, &self.dir) {
            (Some(data_dir), _) => data_dir.clone(),
            (None, Some(dir)) => dir.join(beside_config.unwrap_or(Path::new("outpost-data"))),
            (None, None) => manifest.data_dir.clone(),
        })
    }

    /// Returns the lines for the user.
    fn commit(&self, manifest: &Manifest, mut staged: Staged) -> io::Result<String> {
        let data_dir = staged.data_dir().to_owned();
        let mut report = String::new();
        if let Some(aside) = staged.commit()? {
            let _ = writeln!(
                report,
                "The former data is in {}; delete that folder when the node works.",
                aside.display()
            );
        }
        if let Some(owner) = staged.owner.and_then(|owner| local_owner(manifest, owner)) {
            // A directory that the machine has prepared, such as a volume, keeps its owner.
            let found = fs::metadata(&data_dir)?;
            let owner = if found.uid() == 0 { owner } else { (found.uid(), found.gid()) };
            lchown(data_dir.canonicalize()?, Some(owner.0), Some(owner.1))?;
            store::give_back(&data_dir, owner)?;
        }
        let config_file = match (&manifest.config_file, &self.dir) {
            (Some(file), Some(dir)) => {
                Some(std::path::absolute(dir)?.join(file.file_name().unwrap_or_default()))
            }
            (file, _) => file.clone(),
        };
        let folder = config_file.as_deref().and_then(Path::parent);
        let mut restored = Vec::new();
        for (entry, content) in
            staged.configuration.iter().filter(|(entry, _)| !is_of_volume(&entry.path))
        {
            let path = match (entry.place, folder) {
                (BaseFolder::Config, Some(folder)) => folder.join(&entry.path),
                _ => match &self.dir {
                    Some(dir) => dir.join("other").join(&entry.path),
                    None => Path::new("/").join(&entry.path),
                },
            };
            let done = self.put_back(&path, entry, content, local_owner(manifest, entry.owner));
            let remark = match done {
                Err(why) if is_mounted(&why) => (!entry.is_folder)
                    .then(|| format!("{MOUNTED}; `restore --dir` unpacks the backup's file.")),
                done => done.map_err(|why| {
                    io::Error::other(format!("cannot write {}: {why}", path.display()))
                })?,
            };
            report.extend(remark.map(|remark| format!("{} {remark}\n", path.display())));
            restored.push(path);
        }
        let elsewhere = format!(" --set node.data_dir={}", local::shell_word(&data_dir));
        let start = match &config_file {
            Some(file) => {
                set_aside_drop_ins(&file.with_file_name("conf.d"), &restored, &mut report)?;
                let config = Config::load_unchecked(&Sources::file(file).with_env());
                report.extend(advice_on_copy(&config, &data_dir));
                if config.node.data_dir.canonicalize().ok() == Some(data_dir.canonicalize()?) {
                    local::start_command(file)
                } else {
                    format!("outpost node -c {}{elsewhere}", local::shell_word(file))
                }
            }
            None => format!("outpost node{elsewhere}"),
        };
        let _ = writeln!(
            report,
            "Make sure that the original node is off, and start this one:\n  {start}"
        );
        Ok(report)
    }

    /// Restores one entry of the configuration. Returns a remark on it.
    fn put_back(
        &self,
        path: &Path,
        entry: &Entry,
        content: &[u8],
        owner: Option<(u32, u32)>,
    ) -> io::Result<Option<String>> {
        let is_there = if entry.is_folder {
            path.is_dir()
        } else {
            fs::read(path).is_ok_and(|found| found == content)
        };
        if is_there {
            return Ok(None);
        }
        // Other programs may use a file outside the node's folder, and may have renewed it.
        if entry.place == BaseFolder::Other && path.exists() && self.dir.is_none() {
            let remark = format!(
                "was left as it is. The backup has other content, as `other{}`.",
                path.display()
            );
            return Ok((!entry.is_folder).then_some(remark));
        }
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        if entry.is_folder {
            DirBuilder::new().mode(entry.mode).create(path)?;
            return lchown(path, owner.map(|ids| ids.0), owner.map(|ids| ids.1)).map(|()| None);
        }
        let remark = path.exists().then(|| set_aside(path)).transpose()?;
        replace_file_as(path, content, entry.mode, owner).map(|()| remark)
    }
}

struct Unpacking<'a> {
    verb: &'a Restore,
    staging: Option<Staging>,
}

impl Unpacking<'_> {
    fn staging(&mut self) -> &mut Staging {
        self.staging.as_mut().expect("the manifest comes first")
    }

    fn finish(mut self) -> io::Result<Staged> {
        let now_ms = outpost_node::system::clock::now().wall_ms;
        for (key, value) in restore_marks(now_ms, self.verb.dir.is_some()) {
            self.staging().row(Space::Meta, key, &value)?;
        }
        self.staging.take().expect("it was used above").finish()
    }
}

impl Visitor for Unpacking<'_> {
    fn manifest(&mut self, manifest: &Manifest) -> io::Result<()> {
        let dir = self.verb.data_dir(manifest)?;
        let staging = check_data_dir(&dir).and_then(|()| Staging::begin(&dir)).map_err(|why| {
            let help = if why.kind() == io::ErrorKind::PermissionDenied {
                "; use sudo, or --dir"
            } else {
                ""
            };
            io::Error::other(format!("{}: {why}{help}", dir.display()))
        })?;
        self.staging = Some(staging);
        Ok(())
    }

    fn row(&mut self, space: Space, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.staging().row(space, key, value)
    }

    fn entry(&mut self, entry: Entry) -> io::Result<()> {
        self.staging().entry(entry)
    }

    fn content(&mut self, piece: &[u8]) -> io::Result<()> {
        self.staging().content(piece)
    }
}

/// Kubernetes keeps the files of a volume in folders such as `..2026_01_01_00_00_00.1`, behind links with their real names.
pub fn is_of_volume(path: &Path) -> bool {
    path.iter().any(|name| name != ".." && name.as_encoded_bytes().starts_with(b".."))
}

/// A member fetches its second copy only into an empty data directory.
fn advice_on_copy(config: &Config, data_dir: &Path) -> Option<String> {
    let has_seeds = config.cluster.as_ref().is_some_and(|cluster| !cluster.seeds.is_empty());
    (config.keeps_copies() && has_seeds).then(|| {
        format!(
            "Another member may have a newer copy of this store. To start from that copy, move {} away first.\n",
            data_dir.display()
        )
    })
}

/// In a container, the configuration is often a read-only volume or a single mounted file, which cannot be renamed.
fn is_mounted(why: &io::Error) -> bool {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(why.kind(), ReadOnlyFilesystem | ResourceBusy | PermissionDenied)
}

/// A restore moves everything in the data directory aside, so a mistyped `--data-dir` must not get that far.
fn check_data_dir(dir: &Path) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(dir) else { return Ok(()) };
    let has_files = entries.flatten().any(|entry| entry.file_name() != "lost+found");
    if has_files && !dir.join("LOCK").exists() && !dir.join("data/keyspaces").exists() {
        return Err(io::Error::other(
            "it has files and is no data directory; name an empty one with --data-dir",
        ));
    }
    Ok(())
}

/// The ids on this machine for an owner in the backup. `None`: only root can give files away.
fn local_owner(manifest: &Manifest, (uid, gid): (u32, u32)) -> Option<(u32, u32)> {
    let owner = match manifest.service_ids.zip(service_user::ids()) {
        Some((there, here)) => {
            (if uid == there.0 { here.0 } else { uid }, if gid == there.1 { here.1 } else { gid })
        }
        None => (uid, gid),
    };
    service_user::is_root().then_some(owner)
}

/// Files that were added to `conf.d` after the backup would change the restored configuration.
fn set_aside_drop_ins(folder: &Path, restored: &[PathBuf], report: &mut String) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(folder) else { return Ok(()) };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "toml")
            && !restored.contains(&path)
        {
            let remark = match set_aside(&path) {
                Err(why) if is_mounted(&why) => format!("{MOUNTED}; the backup has no such file."),
                remark => remark?,
            };
            let _ = writeln!(report, "{} {remark}", path.display());
        }
    }
    Ok(())
}

/// Returns a remark. An earlier restore's file keeps its name.
fn set_aside(path: &Path) -> io::Result<String> {
    let mut aside = path.as_os_str().to_owned();
    while Path::new(&aside).symlink_metadata().is_ok() {
        aside.push(FORMER);
    }
    fs::rename(path, &aside)?;
    Ok(format!("differed from the backup; the former file is {}.", aside.display()))
}
