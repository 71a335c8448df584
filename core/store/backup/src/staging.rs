//! Unpacks an archive beside the present data, and exchanges the two when the archive has been checked.
//!
//! Everything happens inside the data directory, because that directory may be a mount point:
//! the archive goes to `restoring/`, and the present data to `replaced-N/`.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use outpost_store::{Batch, DiskStore, Op, Options, Space, Store as _};

use crate::{BaseFolder, Entry, STORE_FOLDER, is_left_alone};

/// Rows that share a sync.
const BATCH_BYTES: usize = 1 << 20;

/// A restore in progress. Dropping it leaves the data directory as it was.
pub struct Staging {
    store: Option<DiskStore>,
    batch: Batch,
    batch_bytes: usize,
    /// The file of the data directory that is being written.
    file: Option<File>,
    folders: Vec<PathBuf>,
    staged: Staged,
}

/// A complete copy that waits for [`Staged::commit`].
pub struct Staged {
    /// The entries outside the data directory, with their contents.
    pub configuration: Vec<(Entry, Vec<u8>)>,
    /// The owner of the data directory in the archive.
    pub owner: Option<(u32, u32)>,
    data_dir: PathBuf,
    is_new_dir: bool,
    /// Keeps a node from starting meanwhile.
    _lock: File,
}

impl Staging {
    /// Fails when a node uses the data directory.
    pub fn begin(data_dir: &Path) -> io::Result<Self> {
        let is_new_dir = !data_dir.exists();
        data_dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        create_folder(data_dir)?;
        let lock = File::options().create(true).append(true).open(data_dir.join("LOCK"))?;
        lock.try_lock().map_err(|why| match why {
            TryLockError::WouldBlock => io::Error::other("a node uses it; stop the node first"),
            TryLockError::Error(why) => why,
        })?;
        let data_dir = data_dir.to_owned();
        let staged =
            Staged { configuration: Vec::new(), owner: None, data_dir, is_new_dir, _lock: lock };
        staged.remove_folder()?; // an earlier restore was killed
        let options = Options { reserve_bytes: 0, ..Options::default() };
        let store = DiskStore::open(staged.folder(), options).map_err(io::Error::other)?;
        let folders = vec![staged.folder()];
        Ok(Self {
            store: Some(store),
            batch: Vec::new(),
            batch_bytes: 0,
            file: None,
            folders,
            staged,
        })
    }

    pub fn row(&mut self, space: Space, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.batch.push(Op::Put(space, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        self.batch_bytes += key.len() + value.len() + size_of::<Op>();
        if self.batch_bytes >= BATCH_BYTES { self.write_batch() } else { Ok(()) }
    }

    pub fn entry(&mut self, entry: Entry) -> io::Result<()> {
        self.end_file()?;
        let path = self.staged.folder().join(&entry.path);
        if entry.place != BaseFolder::Data {
            self.staged.configuration.push((entry, Vec::new()));
        } else if entry.is_folder {
            create_folder(&path)?;
            self.folders.push(path);
            self.staged.owner.get_or_insert(entry.owner);
        } else {
            self.file =
                Some(File::options().write(true).create_new(true).mode(entry.mode).open(path)?);
        }
        Ok(())
    }

    /// Takes the next piece of the last entry.
    pub fn content(&mut self, piece: &[u8]) -> io::Result<()> {
        match (&mut self.file, self.staged.configuration.last_mut()) {
            (Some(file), _) => file.write_all(piece)?,
            (None, Some((_, content))) => content.extend_from_slice(piece),
            (None, None) => {}
        }
        Ok(())
    }

    /// Returns when the copy is on disk.
    pub fn finish(mut self) -> io::Result<Staged> {
        self.end_file()?;
        self.write_batch()?;
        self.store = None;
        self.folders.iter().try_for_each(|folder| sync(folder))?;
        Ok(self.staged)
    }

    fn write_batch(&mut self) -> io::Result<()> {
        let store = self.store.as_ref().expect("it is open until the end");
        self.batch_bytes = 0;
        let written = store.submit(std::mem::take(&mut self.batch));
        written.and_then(|_| store.sync_unless_stalled()).map(drop).map_err(io::Error::other)
    }

    fn end_file(&mut self) -> io::Result<()> {
        self.file.take().map_or(Ok(()), |file| file.sync_all())
    }
}

impl Staged {
    /// Moves the copy into its place. Returns the folder with the former data, if there was any.
    pub fn commit(&mut self) -> io::Result<Option<PathBuf>> {
        self.replace(&|_| true)
    }

    /// Like [`Staged::commit`], but only the store is replaced. The history and the other files stay.
    pub fn commit_store(&mut self) -> io::Result<Option<PathBuf>> {
        self.replace(&|name| name == STORE_FOLDER)
    }

    fn replace(&mut self, is_replaced: &dyn Fn(&OsStr) -> bool) -> io::Result<Option<PathBuf>> {
        let numbered = (1..u32::MAX).map(|number| self.data_dir.join(format!("replaced-{number}")));
        let aside = { numbered }.find(|path| !path.exists()).expect("one of so many is free");
        let mut former = movable(&self.data_dir)?;
        former.retain(|name| is_replaced(name));
        for name in &former {
            create_folder(&aside)?;
            fs::rename(self.data_dir.join(name), aside.join(name))?;
        }
        for name in movable(&self.folder())? {
            fs::rename(self.folder().join(&name), self.data_dir.join(&name))?;
        }
        self.is_new_dir = false;
        self.remove_folder()?;
        let aside = (!former.is_empty()).then_some(aside);
        let changed = aside.as_deref().into_iter().chain(self.data_dir.ancestors().take(2));
        { changed }.try_for_each(sync)?;
        Ok(aside)
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    fn folder(&self) -> PathBuf {
        self.data_dir.join("restoring")
    }

    fn remove_folder(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.folder()) {
            Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

impl Drop for Staged {
    /// The next restore removes whatever remains after an error here.
    fn drop(&mut self) {
        let _ = self.remove_folder();
        if self.is_new_dir {
            let _ = fs::remove_dir_all(&self.data_dir);
        }
    }
}

fn movable(folder: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let names: io::Result<Vec<_>> = fs::read_dir(folder)?.map(|one| Ok(one?.file_name())).collect();
    Ok(names?.into_iter().filter(|name| !is_left_alone(&name.to_string_lossy())).collect())
}

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
