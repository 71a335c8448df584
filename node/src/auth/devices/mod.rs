//! The devices that may log in at this node: those of the device file and those of the registry.

mod endpoint;
mod file;
mod removed;
pub(crate) mod sharing;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use outpost_api::features::devices::DeviceInfo;
use outpost_devices::{Fleet, PREFIX, RecentChanges, Source};
use outpost_model::SiteNames;
use outpost_security::devices::{Device, DeviceFile, format_date, key_from};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::config::Config;
use crate::registry::{Change, Registry, Writers};
use crate::system::clock;

pub use crate::config::DEFAULT_ROLE;
pub use endpoint::endpoint;
pub use file::read_text;

/// Devices in one page of a list, and in one write of an import. Lower: more requests and syncs; higher: logins wait
/// longer for the registry.
pub const DEVICES_PAGE_MAX: usize = 1_000;

/// The devices of a node. Clones share them.
#[derive(Clone)]
pub struct Devices(Arc<Inner>);

struct Inner {
    registry: Registry,
    /// This node's name, if it is part of a cluster.
    node: OnceLock<String>,
    /// Present at an alike site.
    site: OnceLock<SiteNames>,
    /// The last good content. `None` while the file has been unreadable since the start.
    content: RwLock<Option<Arc<DeviceFile>>>,
    /// Locked while the file is read.
    file: Mutex<file::Watched>,
    changed: watch::Sender<u64>,
    /// Of the registry's keys.
    recent: Arc<Mutex<RecentChanges>>,
    /// The rows of the removals whose names this node has cleared. `None` until they are read from the store.
    cleared: RwLock<Option<BTreeSet<String>>>,
}

impl Devices {
    pub fn new(registry: &Registry) -> Self {
        outpost_devices::DOWN.into_iter().for_each(|down| registry.send_down(down));
        let recent = Arc::new(Mutex::new(RecentChanges::default()));
        let noted = Arc::clone(&recent);
        registry.follow(PREFIX, Writers::All, Box::new(move |key| noted.lock().note(key)));
        Self(Arc::new(Inner {
            recent,
            registry: registry.clone(),
            node: OnceLock::new(),
            site: OnceLock::new(),
            content: RwLock::new(Some(Arc::default())),
            file: Mutex::default(),
            changed: registry.notifier(PREFIX),
            cleared: RwLock::default(),
        }))
    }

    /// Sets `security.devices_file`, and reads the file if the path is new. Blocks meanwhile.
    ///
    /// If the file of the first call is unreadable, no device logs in until it is mended: it might override any row.
    pub fn set_file(&self, path: Option<&Path>) {
        self.0.file.lock().set_path(path, self);
    }

    /// Makes this node an alike site. Its devices then have whole names, and are found by their short names too.
    pub(crate) fn set_site(&self, site: SiteNames) {
        self.0.site.get_or_init(|| site);
    }

    /// The name that a device has in its identity, and in the cloud.
    pub fn whole_name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        self.0.site.get().map_or(name.into(), |site| site.whole(name))
    }

    /// The name that a device uses for itself.
    pub fn short_name<'a>(&self, name: &'a str) -> &'a str {
        self.0.site.get().map_or(name, |site| site.short(name))
    }

    /// The device with this user name. The caller checks `key`, `client_id`, `until_ms` and `off`.
    pub fn get(&self, name: &str) -> Option<Device> {
        self.with_file(&*self.content()?, |fleet| {
            let found =
                self.0.site.get().map_or_else(|| fleet.find(name), |it| fleet.find_at(it, name));
            Some(found?.0)
        })
    }

    /// A device under the name of its key, for lists. A key that the cloud has overruled counts as disabled.
    pub(crate) fn listed<'a>(&self, fleet: Fleet<'a>, name: &str) -> Option<(Device, Source<'a>)> {
        let (mut device, source) = fleet.find(name)?;
        device.off |= self.0.site.get().is_some_and(|site| fleet.is_overruled(site, name));
        Some((device, source))
    }

    /// A page of the whole names greater than `after`, including those whose key is revoked.
    pub fn names(&self, after: &str) -> Vec<String> {
        let names = |fleet: Fleet<'_>| match self.0.site.get() {
            Some(site) => fleet.whole_names(site, after, DEVICES_PAGE_MAX),
            None => fleet.names(after, DEVICES_PAGE_MAX).into_iter().map(str::to_owned).collect(),
        };
        self.content().map_or_default(|file| self.with_file(&file, names))
    }

    /// Whether this node certainly has no device.
    pub fn is_empty(&self) -> bool {
        self.content()
            .is_some_and(|file| self.with_file(&file, |fleet| fleet.names("", 1).is_empty()))
    }

    /// A number that grows when devices change, in the file or in the registry.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    /// The present version of the devices, and the whole and short names that have changed after the version `seen`. `None`: any
    /// device may have changed.
    pub(crate) fn changes_since(&self, seen: Option<u64>) -> (u64, Option<BTreeSet<String>>) {
        let recent = self.0.recent.lock();
        let version = recent.version();
        let keys = seen.and_then(|seen| recent.since(seen));
        drop(recent);
        let names = match keys {
            Some(keys) if !keys.is_empty() => {
                self.with_file(&DeviceFile::default(), |fleet| fleet.names_of_rows(&keys))
            }
            unknown_or_none => unknown_or_none,
        };
        let both = |name: &String| [self.whole_name(name).into(), self.short_name(name).to_owned()];
        (version, names.map(|names| names.iter().flat_map(both).collect()))
    }

    pub(crate) fn with_file<T>(&self, file: &DeviceFile, read: impl FnOnce(Fleet<'_>) -> T) -> T {
        self.0.registry.read(|table| read(Fleet { file, table, node: self.node() }))
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.0.registry
    }

    /// Shares the lines of the device file under this node's name, in a cluster.
    pub(crate) fn set_node(&self, name: &str) {
        self.0.node.get_or_init(|| name.to_owned());
        let inner = Arc::downgrade(&self.0);
        self.0.registry.amend_with(Box::new(move |key, value| {
            let devices = Self(inner.upgrade()?);
            Fleet::returned_line(
                &devices.content().unwrap_or_default(),
                devices.node()?,
                key,
                value,
            )
        }));
    }

    fn node(&self) -> Option<&str> {
        self.0.node.get().map(String::as_str)
    }

    pub(crate) fn file_devices(&self) -> usize {
        self.content().map_or(0, |file| file.len())
    }

    pub(crate) fn content(&self) -> Option<Arc<DeviceFile>> {
        self.0.content.read().clone()
    }

    fn set_content(&self, content: Option<DeviceFile>) {
        // The old content is freed outside the lock.
        let old = std::mem::replace(&mut *self.0.content.write(), content.map(Arc::new));
        self.0.recent.lock().note_all();
        self.0.changed.send_modify(|count| *count += 1);
        drop(old);
    }
}

/// A device as the API shows it, without the hash of its key.
pub fn describe(name: &str, device: &Device, source: Source<'_>) -> DeviceInfo {
    let state = match device.until_ms {
        _ if device.off => "disabled",
        Some(until_ms) if until_ms <= clock::now().wall_ms => "expired",
        _ => "enabled",
    };
    let (source, peer) = match source {
        Source::File => ("file", None),
        Source::Store => ("store", None),
        Source::Peer(peer) => ("peer", peer),
    };
    DeviceInfo {
        name: name.to_owned(),
        state: state.to_owned(),
        roles: device.roles.iter().map(ToString::to_string).collect(),
        client_id: device.client_id.as_deref().map(str::to_owned),
        until: device.until_ms.map(format_date),
        source: source.to_owned(),
        peer: peer.map(str::to_owned),
        leaf: None,
    }
}

/// A new random key for a device.
pub fn new_key() -> String {
    let mut random = [0; 32];
    aws_lc_rs::rand::fill(&mut random).expect("the operating system has entropy");
    key_from(&random)
}

/// Refuses the name of a user for a new device, which would get that user's rules.
pub fn check_no_user(config: &Config, name: &str) -> Result<(), String> {
    if config.security.user.iter().any(|user| user.name == name) {
        return Err(name_of_user(name));
    }
    Ok(())
}

/// The refusal of [`check_no_user`].
pub fn name_of_user(name: &str) -> String {
    format!("{name:?} is the name of a [[security.user]] or of a person; choose another name")
}

pub(crate) fn with_bytes(changes: Vec<outpost_devices::Change>) -> Vec<Change> {
    changes.into_iter().map(|(key, value)| (key, value.map(Into::into))).collect()
}

#[cfg(test)]
mod crash_tests;
