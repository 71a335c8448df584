//! Revokes the keys of removed names that only a file of this node has: pre-shared keys, and the lines of a site's device file.
//!
//! The node never writes these files, so each revocation is a row of the registry.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use outpost_devices::{Fleet, Removal, Source};
use outpost_security::devices::{KeyHash, KeyId};
use outpost_security::psk::PskTable;
use outpost_system::follow::blocking;
use tracing::warn;

use super::Removals;
use crate::config::read_psk_file;

/// The keys of one listener.
struct Keys {
    table: PskTable,
    /// The time of the file's last change, in milliseconds since 1970.
    changed_ms: u64,
}

impl Removals {
    /// Whether a listener has a key for this name that is not revoked.
    pub(super) async fn has_pre_shared_key(&self, name: &str) -> bool {
        let all = self.read_keys().await;
        let file = self.devices.content().unwrap_or_default();
        let mut ids = all.iter().flat_map(|keys| self.key_ids(keys, name));
        ids.any(|id| !self.devices.with_file(&file, |fleet| fleet.is_key_revoked(id)))
    }

    /// A file that has changed since a removal may have the key of the next device, so its keys stay.
    pub(super) async fn revoke_pre_shared_keys(&self, removals: &[Removal]) -> Result<(), String> {
        let mut rows = Vec::new();
        for keys in self.read_keys().await {
            for Removal { name, .. } in removals.iter().filter(|it| keys.changed_ms <= it.at_ms) {
                rows.extend(
                    self.key_ids(&keys, name).into_iter().map(|id| Fleet::revoke_key(name, id)),
                );
            }
        }
        if rows.is_empty() { Ok(()) } else { self.write_rows(rows).await }
    }

    /// A hub does not know the device file of its site, so its removal cannot name the key there.
    pub(super) async fn revoke_lines_of_site(&self, removals: &[Removal]) -> Result<(), String> {
        let registry = self.devices.registry();
        let is_of_hub = |removal: &&Removal| removal.rows.iter().any(|row| registry.is_of_hub(row));
        let of_hub: Vec<_> = removals.iter().filter(is_of_hub).collect();
        let path = self.live.borrow().security.devices_file.clone();
        let Some(path) = path.filter(|_| !of_hub.is_empty()) else { return Ok(()) };
        let changed_ms = blocking(move || changed_ms(&path)).await;
        let file = self.devices.content().unwrap_or_default();
        let revocation = |Removal { name, .. }: &Removal| {
            self.devices.with_file(&file, |fleet| match fleet.find(name)? {
                (device, Source::File) => {
                    Some(Fleet::revoke_key(name, KeyId::new(name, &device.key)))
                }
                _ => None,
            })
        };
        let later = of_hub.into_iter().filter(|removal| changed_ms <= removal.at_ms);
        let rows: Vec<_> = later.filter_map(revocation).collect();
        if rows.is_empty() { Ok(()) } else { self.write_rows(rows).await }
    }

    fn key_ids(&self, keys: &Keys, name: &str) -> Vec<KeyId> {
        let identities = [&self.devices.whole_name(name), self.devices.short_name(name)];
        let id = |identity| Some(KeyId::new(identity, &KeyHash::of(keys.table.get(identity)?)));
        identities.into_iter().filter_map(id).collect()
    }

    async fn read_keys(&self) -> Vec<Keys> {
        let paths: Vec<PathBuf> =
            self.live.borrow().listener.iter().filter_map(|it| it.psk_file.clone()).collect();
        if paths.is_empty() {
            return Vec::new();
        }
        blocking(move || paths.iter().filter_map(|path| read(path)).collect()).await
    }
}

fn read(path: &Path) -> Option<Keys> {
    let table = read_psk_file(path)
        .inspect_err(|why| warn!("the pre-shared keys of removed names are not revoked: {why}"))
        .ok()?;
    Some(Keys { table, changed_ms: changed_ms(path) })
}

fn changed_ms(path: &Path) -> u64 {
    let changed = std::fs::metadata(path).and_then(|file| file.modified()).ok();
    // A time in the future is from a wrong clock, and says nothing.
    let changed = changed.filter(|time| *time <= crate::system::clock::machine_time());
    let since_1970 = changed.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since_1970.unwrap_or_default().as_millis() as u64
}
