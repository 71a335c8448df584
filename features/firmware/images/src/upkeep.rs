//! Keeps the folder in step with the releases: room for new files, removal of old ones, and checks for damage.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_release::catalog::Catalog;
use outpost_release::{Digest, PIECE_BYTES, Trust};
use tracing::{error, info, warn};

use crate::blob::Blob;
use crate::{Error, Images, blocking};

/// An upload without a request for this time gives up its room when other files need it.
const UPLOAD_IDLE: Duration = Duration::from_mins(10);
/// The files of an abandoned upload are kept for this time.
const ABANDONED_FOR: Duration = Duration::from_hours(24);
const INSPECT_EVERY: Duration = Duration::from_secs(10);
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

impl Images {
    /// Verifies the registry's rows and puts them into force. Blocks.
    ///
    /// # Errors
    /// The folder cannot be read or written. No release is trusted while the kept floors cannot be read.
    pub fn load(&self, trust: Trust, rows: &[(String, Bytes)]) -> io::Result<()> {
        let _layout = self.0.layout.lock();
        let folder = &self.0.folder;
        let kept = folder.floors();
        let trust = if kept.is_ok() { trust } else { Trust::default() };
        let rows = rows.iter().map(|(key, value)| (key.as_str(), &value[..]));
        let new = Arc::new(Catalog::new(trust, rows, kept.as_deref().unwrap_or_default()));
        let old = std::mem::replace(&mut *self.0.catalog.write(), Arc::clone(&new));
        log_untrusted(&old, &new);
        self.0.uploads.lock().retain(|id, (release, _)| new.trusted(id) != Ok(release));
        self.update_blobs();
        self.0.changed.send_replace(());
        let kept = kept?;
        for (name, floor) in new.floors.iter().filter(|(_, floor)| !kept.contains(&floor.envelope))
        {
            folder.keep_floor(name, &floor.envelope)?;
        }
        old.named_files(None)
            .difference(&self.needed_files())
            .try_for_each(|file| folder.remove(*file))?;
        self.sweep(ABANDONED_FOR)
    }

    /// Fetches missing files and checks stored ones. Never returns.
    pub async fn run(&self, wall_ms: impl Fn() -> u64) {
        tokio::join!(self.fetch(wall_ms), self.inspect());
    }

    /// Reads verified bytes, at most to the next multiple of 1 MiB.
    pub async fn read(&self, sha256: Digest, offset: u64, length: u64) -> io::Result<Bytes> {
        let images = self.clone();
        let blob = self.blob(sha256).ok_or(ErrorKind::NotFound)?;
        let _reader = self.0.readers.acquire().await;
        blocking(move || {
            blob.read(offset, length).inspect_err(|why| images.note_damage(&blob, why))
        })
        .await
        .map(Bytes::from)
    }

    /// Reads a file that has changed on disk, or was not read for long. It rests `rest` times as long as it reads.
    pub(crate) async fn scrub(&self, blob: &Arc<Blob>, rest: u32) {
        let Some(stamp) = self.with_blob(blob, |_, blob| blob.due_scrub()).await else { return };
        for offset in (0..blob.file.size).step_by(PIECE_BYTES as usize) {
            let began = Instant::now();
            if self.read(blob.file.sha256, offset, 1).await.is_err() {
                return;
            }
            tokio::time::sleep(began.elapsed() * rest).await;
        }
        blob.set_scrubbed(stamp);
    }

    /// Gives a file its room, and takes the next pieces that are on disk already.
    pub(crate) async fn resume(&self, blob: &Arc<Blob>) -> Result<(), Error> {
        if !blob.is_placed() {
            self.with_blob(blob, Self::place).await?;
        }
        while self.with_blob(blob, |_, blob| blob.adopt_next()).await? {}
        Ok(())
    }

    pub(crate) async fn put(
        &self,
        blob: &Arc<Blob>,
        offset: u64,
        piece: Vec<u8>,
    ) -> Result<(), Error> {
        self.with_blob(blob, move |images, blob| {
            images.check_disk(blob, piece.len() as u64)?;
            blob.put(offset, &piece)
        })
        .await
    }

    /// Runs blocking work, and notifies the watchers when it makes the file whole.
    pub(crate) async fn with_blob<T: Send + 'static>(
        &self,
        blob: &Arc<Blob>,
        work: impl FnOnce(&Self, &Blob) -> T + Send + 'static,
    ) -> T {
        let images = self.clone();
        let blob = Arc::clone(blob);
        blocking(move || {
            let was_whole = blob.is_whole();
            let done = work(&images, &blob);
            if blob.is_whole() && !was_whole {
                info!("firmware: {} is stored whole as {}", blob.file.name, blob.file.sha256);
                images.0.changed.send_replace(());
            }
            done
        })
        .await
    }

    /// Blocks, and needs the lock `layout`. The oldest release defines the pieces of a file.
    pub(crate) fn update_blobs(&self) {
        let mut releases = self.releases();
        releases.reverse();
        let mut uploads = self.0.uploads.lock();
        uploads.retain(|_, (_, active)| active.elapsed() < UPLOAD_IDLE);
        releases.extend(uploads.values().map(|(release, _)| Arc::clone(release)));
        drop(uploads);
        let mut blobs = BTreeMap::new();
        for file in releases.iter().flat_map(|release| &release.files) {
            blobs.entry(file.sha256).or_insert_with(|| {
                let known = self.blob(file.sha256).filter(|blob| blob.has_pieces_of(file));
                known.unwrap_or_else(|| Arc::new(Blob::open(&self.0.folder, file)))
            });
        }
        *self.0.blobs.write() = blobs;
    }

    /// Removes files of this age that no release and no upload names. Blocks, and needs the lock `layout`.
    pub(crate) fn sweep(&self, age: Duration) -> io::Result<()> {
        let needed = self.needed_files();
        let mut stored = 0;
        for (file, found) in self.0.folder.files()? {
            let written = outpost_system::clock::machine_time().duration_since(found.modified()?);
            if needed.contains(&file) || written.unwrap_or_default() < age {
                stored += found.len();
            } else {
                info!("firmware: removing the file {file}, which no release names");
                self.0.folder.remove(file)?;
            }
        }
        self.0.counters.stored_bytes.store(stored, Relaxed);
        Ok(())
    }

    async fn inspect(&self) {
        let mut changed = self.watch();
        loop {
            while self.0.counters.stored_bytes.load(Relaxed) == 0 {
                changed.changed().await.expect("the handle holds the sender");
            }
            let blobs: Vec<_> = self.0.blobs.read().values().cloned().collect();
            for blob in blobs {
                self.scrub(&blob, 4).await;
            }
            tokio::time::sleep(INSPECT_EVERY).await;
            let images = self.clone();
            let swept = blocking(move || {
                let _layout = images.0.layout.lock();
                images.update_blobs();
                images.sweep(ABANDONED_FOR)
            });
            if let Err(why) = swept.await {
                self.note_refusal(&why.into());
            }
        }
    }

    fn needed_files(&self) -> BTreeSet<Digest> {
        let mut needed = self.catalog().named_files(None);
        needed.extend(self.0.blobs.read().keys());
        needed
    }

    fn place(&self, blob: &Blob) -> Result<(), Error> {
        let _layout = self.0.layout.lock();
        self.blob(blob.file.sha256).ok_or(Error::UnknownFile)?;
        self.0.folder.create()?;
        if self.check_room(blob).is_err() {
            self.sweep(Duration::ZERO)?;
            self.check_room(blob)?;
        }
        blob.place()?;
        self.sweep(ABANDONED_FOR)?;
        self.0.changed.send_replace(());
        Ok(())
    }

    fn check_room(&self, blob: &Blob) -> Result<(), Error> {
        let needed = blob.file.size;
        let mut left = self.0.settings.read().store_bytes_max;
        let mut written = 0;
        for (file, found) in self.0.folder.files()? {
            if file == blob.file.sha256 {
                written = found.blocks() * BLOCK_BYTES;
            } else {
                left = left.saturating_sub(found.len());
            }
        }
        if needed > left {
            return Err(Error::Quota { name: blob.file.name.clone(), needed, left });
        }
        self.check_disk(blob, needed.saturating_sub(written))
    }

    /// Blocks.
    pub(crate) fn check_disk(&self, blob: &Blob, needed: u64) -> Result<(), Error> {
        let settings = self.0.settings.read().clone();
        let left = self.0.folder.spare_bytes(settings.broker_bytes, settings.free_bytes_min)?;
        if needed > left {
            Err(Error::DiskFull { name: blob.file.name.clone(), needed, left })
        } else {
            Ok(())
        }
    }

    fn note_damage(&self, blob: &Blob, why: &io::Error) {
        if why.kind() == ErrorKind::InvalidData
            && self.blob(blob.file.sha256).is_some()
            && blob.set_damaged()
        {
            let problem = format!(
                "{} is damaged on disk: {why}; it is not offered until a peer or `outpost firmware add` restores it",
                blob.file.name
            );
            error!("firmware: {problem}");
            blob.problems.lock().damage = Some(problem);
            self.0.counters.damaged.fetch_add(1, Relaxed);
            self.0.changed.send_replace(());
        }
    }
}

/// A node without keys takes no part in firmware, and logs nothing.
fn log_untrusted(old: &Catalog, new: &Catalog) {
    for (id, entry) in new.entries.iter().filter(|_| !new.trust.keys.is_empty()) {
        if let Err(why) = &entry.signers
            && old.entries.get(id).is_none_or(|old| old.signers != entry.signers)
        {
            warn!("firmware: the release {id:?} is not offered: {why}");
        }
    }
}
