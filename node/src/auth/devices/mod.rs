//! The devices that may log in at this node: those of the device file and those of the registry.

mod file;

use std::path::Path;
use std::sync::Arc;

use outpost_security::devices::{Device, DeviceFile};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::registry::Registry;

pub use file::read_text;

const PREFIX: &str = "device/";
const ROWS: &str = "device/row/";

/// The devices of a node. Clones share them.
#[derive(Clone)]
pub struct Devices(Arc<Inner>);

struct Inner {
    registry: Registry,
    /// The last good content. `None` while the file has been unreadable since the start.
    content: RwLock<Option<Arc<DeviceFile>>>,
    /// Locked while the file is read.
    file: Mutex<file::Watched>,
    changed: watch::Sender<u64>,
}

impl Devices {
    pub fn new(registry: &Registry) -> Self {
        Self(Arc::new(Inner {
            registry: registry.clone(),
            content: RwLock::new(Some(Arc::default())),
            file: Mutex::default(),
            changed: registry.notifier(PREFIX),
        }))
    }

    /// Sets `security.devices_file`, and reads the file if the path is new. Blocks meanwhile.
    ///
    /// If the file of the first call is unreadable, no device logs in until it is mended: it might override any row.
    pub fn set_file(&self, path: Option<&Path>) {
        self.0.file.lock().set_path(path, self);
    }

    /// The device with this user name. The caller checks `key`, `client_id`, `until_ms` and `off`.
    pub fn get(&self, name: &str) -> Option<Device> {
        match self.content()?.record(name) {
            Some(record) => Device::from_record(record),
            None => Device::from_record(&self.0.registry.get(&[ROWS, name].concat())?),
        }
    }

    /// Whether this node certainly has no device.
    pub fn is_empty(&self) -> bool {
        self.content().is_some_and(|file| file.is_empty())
            && self.0.registry.scan(ROWS, None, 1).is_empty()
    }

    /// A number that grows when devices change, in the file or in the registry.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    fn content(&self) -> Option<Arc<DeviceFile>> {
        self.0.content.read().clone()
    }

    fn set_content(&self, content: Option<DeviceFile>) {
        // The old content is freed outside the lock.
        let old = std::mem::replace(&mut *self.0.content.write(), content.map(Arc::new));
        self.0.changed.send_modify(|count| *count += 1);
        drop(old);
    }
}
