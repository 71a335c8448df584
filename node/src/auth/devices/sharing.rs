//! Copies the revocations of the device file into the registry and, in a cluster, its lines. Records changes of the
//! file in the audit log.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_devices::{Before, Change, Fleet};
use outpost_security::devices::DeviceFile;
use outpost_store::{DiskStore, Op, Space, Store as _, SubmitError};
use tokio::task::JoinError;
use tracing::warn;

use super::{DEVICES_PAGE_MAX, Devices, with_bytes};
use crate::audit::{Act, Audit};
use crate::registry::RegistryError;
use crate::system::blocking::spawn_blocking;

/// In `Space::Meta`: the node name under which the lines of this store's node are shared.
const OWNER_KEY: &[u8] = b"devices/owner";

/// The row for a store that begins from a copy. The copy lacks the device file, so a line that the new file lacks was not deleted.
pub(crate) fn row_without_owner() -> (&'static [u8], Vec<u8>) {
    (OWNER_KEY, Vec::new())
}

const RETRY_AFTER: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Sharing {
    devices: Devices,
    store: Arc<DiskStore>,
    /// The file of the last complete pass.
    shared: Arc<DeviceFile>,
    missing: BTreeSet<String>,
    /// The value of [`OWNER_KEY`].
    owner: Option<String>,
    audit: Audit,
    /// The file as the audit log has it.
    audited: Arc<DeviceFile>,
}

impl Sharing {
    /// Must precede the first link, see [`Fleet::missing_lines`].
    pub fn new(devices: &Devices, store: &Arc<DiskStore>, audit: &Audit) -> Self {
        let row = store.get(Space::Meta, OWNER_KEY).map(|row| row.filter(|name| !name.is_empty()));
        let has_shared = !matches!(row, Ok(None));
        let stored = row.ok().flatten();
        let stored = stored.as_deref().and_then(|name| str::from_utf8(name).ok());
        let file = devices.content().unwrap_or_default();
        let node = devices.node();
        let missing =
            |owner| devices.0.registry.read(|table| Fleet::missing_lines(&file, table, owner));
        let is_renamed = stored.is_some() && stored != node;
        Self {
            devices: devices.clone(),
            store: Arc::clone(store),
            audit: audit.clone(),
            audited: Arc::clone(&file),
            // Without a stored owner, all copies have come from peers, and so none stands for a deleted line.
            missing: stored.or(node).filter(|_| has_shared).map_or_default(missing),
            // After a rename all lines count as new, and so get their new owner.
            shared: if is_renamed { Arc::default() } else { file },
            owner: stored.map(str::to_owned),
        }
    }

    pub async fn run(&mut self) {
        let mut changes = self.devices.watch();
        loop {
            let began = Instant::now();
            if let Err(why) = self.pass().await.map_err(|why| why.to_string()) {
                warn!("cannot share the device file, and trying again: {why}");
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
            // An import changes the registry all the time, and the passes must not take its CPU.
            tokio::time::sleep(LONGEST_PAUSE.min(4 * began.elapsed())).await;
            let _ = changes.changed().await;
        }
    }

    async fn pass(&mut self) -> Result<(), Box<dyn Error + Send + Sync>> {
        let Some(file) = self.devices.content() else {
            if self.devices.node().is_some() {
                self.share_lines(None).await?;
            }
            return Ok(());
        };
        self.record_changes(&file).await?;
        for ids in file.revoked().chunks(DEVICES_PAGE_MAX) {
            self.write(self.devices.with_file(&file, |fleet| fleet.revoke(ids))).await?;
        }
        if self.devices.node().is_some() {
            // The first owner is stored before any line. After a rename, the old owner stays until no line has that owner.
            if self.owner.is_none() {
                self.store_owner(&file)?;
            }
            self.share_lines(Some(&file)).await?;
            self.store_owner(&file)?;
        } else if !Arc::ptr_eq(&self.shared, &file) {
            self.record_deleted_lines(&file).await?;
        }
        self.shared = file;
        self.missing = BTreeSet::new();
        Ok(())
    }

    async fn record_deleted_lines(&self, file: &DeviceFile) -> Result<(), RegistryError> {
        let mut before = self.shared.after("").peekable();
        while before.peek().is_some() {
            let page = before.by_ref().take(DEVICES_PAGE_MAX);
            self.write(self.devices.with_file(file, |fleet| fleet.deleted_lines(page))).await?;
        }
        Ok(())
    }

    fn store_owner(&mut self, file: &DeviceFile) -> Result<(), SubmitError> {
        if let Some(node) = self.devices.node()
            && self.owner.as_deref() != Some(node)
            && !file.is_empty()
        {
            let row = Op::Put(Space::Meta, OWNER_KEY.into(), node.to_owned().into());
            self.store.submit(vec![row])?;
            self.owner = Some(node.to_owned());
        }
        Ok(())
    }

    /// An editor or `outpost device` changes the file without a request that names the act.
    async fn record_changes(&mut self, file: &Arc<DeviceFile>) -> Result<(), JoinError> {
        let earlier = std::mem::replace(&mut self.audited, Arc::clone(file));
        let file = Arc::clone(file);
        if !Arc::ptr_eq(&earlier, &file) {
            let changes = spawn_blocking(move || file.changes_since(&earlier)).await?;
            if !changes.is_empty() {
                self.audit
                    .note(Act { how: "file".into(), ..Act::of_node("devices.change", changes) });
            }
        }
        Ok(())
    }

    /// `None`: the file could not be read since the start.
    async fn share_lines(&self, file: Option<&DeviceFile>) -> Result<(), RegistryError> {
        let empty = DeviceFile::default();
        let before = Before { file: &self.shared, missing: &self.missing };
        let mut next = Some(String::new());
        while let Some(after) = next.take() {
            let changes = self.devices.with_file(file.unwrap_or(&empty), |fleet| {
                let share = if file.is_some() { Fleet::share } else { Fleet::share_unread };
                let (changes, last) = share(fleet, before, &after, DEVICES_PAGE_MAX);
                next = last.map(str::to_owned);
                changes
            });
            self.write(changes).await?;
        }
        Ok(())
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), RegistryError> {
        if changes.is_empty() {
            tokio::task::yield_now().await;
            return Ok(());
        }
        self.devices.0.registry.write(with_bytes(changes)).await
    }
}
