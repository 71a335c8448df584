//! Registrations in the store, as rows `lwm2m/LISTENER/ENDPOINT`.

use std::sync::{Arc, Weak};

use outpost_gateway_coap::lwm2m::{Directory, News, Slice};
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use tracing::warn;

use super::Updater;
use crate::auth::devices::Devices;
use crate::config::Config;
use crate::reload::LiveConfig;
use crate::things::{Fact, Protocol, Things};

#[derive(Clone)]
pub(super) struct NodeDirectory {
    pub store: Weak<DiskStore>,
    pub devices: Devices,
    pub things: Things,
    pub live: LiveConfig,
    pub prefix: String,
    /// `None` in a build without firmware.
    pub updater: Option<Arc<dyn Updater>>,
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

/// The endpoint name that a DTLS identity may register.
pub(super) fn endpoint_of(devices: &Devices, user: &str) -> String {
    let bound = devices.get(user).and_then(|device| device.client_id);
    bound.as_deref().unwrap_or(devices.short_name(user)).to_owned()
}

/// A listed device counts under its own name. A registration without DTLS cannot act for it.
pub(super) fn device_of<'a>(
    devices: &Devices,
    endpoint: &'a str,
    user: Option<&'a str>,
) -> Option<&'a str> {
    match user {
        Some(user) if devices.get(user).is_some() => Some(user),
        _ => devices.get(endpoint).is_none().then_some(endpoint),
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
        if let Some((updater, device)) =
            self.updater.as_ref().zip(device_of(&self.devices, endpoint, user))
        {
            updater.handle_news(device, news);
        }
    }

    fn handle_lease(&self, endpoint: &str, user: Option<&str>, lifetime_s: u32) {
        if let Some(device) = device_of(&self.devices, endpoint, user) {
            self.things.tell(device, Fact::Lease { protocol: Protocol::Lwm2m, lifetime_s });
        }
    }

    fn read_firmware(&self, start: &str, ticket: &str, offset: u64, length: u64) -> Option<Slice> {
        self.updater.as_ref()?.read(start, ticket, offset, length)
    }
}
