//! Registrations in the store, as rows `lwm2m/LISTENER/ENDPOINT`.

use std::sync::{Arc, Weak};

use outpost_gateway_coap::lwm2m::{Directory, News, Slice};
use outpost_images::Images;
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use outpost_update_clients::lwm2m::{Updates, file_at};
use tokio::runtime::Handle;
use tracing::warn;

use super::updates::{device_of, endpoint_of};
use crate::auth::devices::Devices;
use crate::config::Config;
use crate::reload::LiveConfig;

#[derive(Clone)]
pub(super) struct NodeDirectory {
    pub store: Weak<DiskStore>,
    pub devices: Devices,
    pub live: LiveConfig,
    pub prefix: String,
    pub updates: Arc<Updates>,
    pub images: Images,
    /// Reads images beside the data thread.
    pub runtime: Handle,
}

const PREFIX: &str = "lwm2m/";

pub(super) fn prefix(listener: &str) -> String {
    format!("{PREFIX}{listener}/")
}

/// Deletes the rows of listeners that are no longer configured. After a failure the next start tries again.
pub(super) fn remove_orphans(store: &DiskStore, config: &Config) {
    let prefixes: Vec<_> = config.listener.iter().map(|one| prefix(&one.name)).collect();
    let mut batch = Vec::new();
    _ = store.visit(Space::Meta, PREFIX.as_bytes(), &mut |key, _| {
        if !prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes())) {
            batch.push(Op::Delete(Space::Meta, key.to_vec().into()));
        }
    });
    if !batch.is_empty() {
        _ = store.submit(batch);
    }
}

impl Directory for NodeDirectory {
    fn load(&self, each: &mut dyn FnMut(&[u8])) {
        let Some(store) = self.store.upgrade() else { return };
        if let Err(why) = store.visit(Space::Meta, self.prefix.as_bytes(), &mut |_, row| each(row))
        {
            warn!("{why}; LwM2M devices have to register again");
        }
    }

    fn write(&self, endpoint: &str, row: Option<Vec<u8>>) -> Option<u64> {
        let key = format!("{}{endpoint}", self.prefix).into();
        let change = match row {
            Some(row) => Op::Put(Space::Meta, key, row.into()),
            None => Op::Delete(Space::Meta, key),
        };
        Some(self.store.upgrade()?.submit(vec![change]).ok()?.0)
    }

    fn is_durable(&self, write: u64) -> bool {
        self.store.upgrade().is_some_and(|store| store.synced().0 >= write)
    }

    fn endpoint_of(&self, user: &str) -> String {
        endpoint_of(&self.devices, user)
    }

    fn registrations_max(&self) -> usize {
        self.live.borrow().lwm2m.registrations_max
    }

    fn handle_news(&self, endpoint: &str, user: Option<&str>, news: News) {
        match (device_of(&self.devices, endpoint, user), news) {
            (Some(device), News::Registered) => self.updates.handle_registration(device),
            (Some(device), News::Notified) => self.updates.handle_notification(device),
            (None, _) => {}
        }
    }

    fn read_firmware(&self, start: &str, ticket: &str, offset: u64, length: u64) -> Option<Slice> {
        let (file, size) = file_at(&self.images, start, ticket)?;
        let (images, runtime) = (self.images.clone(), self.runtime.clone());
        let read = async move { images.block(file, offset, length).await.ok() };
        Some((size, Box::pin(async move { runtime.spawn(read).await.ok()? })))
    }
}
