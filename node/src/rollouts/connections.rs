//! Passes the broker's connections and changes of groups to the rollouts.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use outpost_actors::ports::Identity;
use outpost_model::{Meter, Observe};
use outpost_rollouts::Rollouts;
use parking_lot::Mutex;
use tokio::task::coop::consume_budget;
use tracing::info;

use crate::auth::devices::Devices;
use crate::data_thread::DataThreadHandle;
use crate::feature::Context;

/// Connects and disconnects that wait for the rollouts. With more, all connections are listed again
/// (`outpost_rollout_relistings_total`), and reconnects in between are missed. Higher: more memory in a storm of connects.
const CONNECTION_CHANGES_MAX: usize = 65_536;

const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Watcher {
    rollouts: Rollouts,
    devices: Devices,
    data_thread: DataThreadHandle,
    /// The device of each connected client id.
    connected: Mutex<HashMap<Arc<str>, Arc<str>>>,
    relistings: AtomicU64,
}

impl Watcher {
    pub fn new(node: &Context<'_>) -> Self {
        Self {
            rollouts: node.rollouts.clone(),
            devices: node.devices.clone(),
            data_thread: node.data_thread.clone(),
            connected: Mutex::default(),
            relistings: AtomicU64::new(0),
        }
    }

    pub async fn follow_connections(&self) {
        self.rollouts.in_use().await;
        loop {
            let watch =
                self.data_thread.with(|shard, _| shard.watch_connections(CONNECTION_CHANGES_MAX));
            let Ok((clients, mut changes)) = watch.await else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            self.replace(&clients).await;
            while let Some((client, is_connected)) = changes.recv().await {
                if is_connected { self.open(&client) } else { self.close(&client.client_id) }
            }
            tokio::time::sleep(RETRY).await;
            self.relistings.fetch_add(1, Relaxed);
            info!(
                "rollouts: listing all connections again, after CONNECTION_CHANGES_MAX or a restart of the shard"
            );
        }
    }

    pub async fn follow_groups(&self) {
        let mut devices = self.devices.watch();
        while devices.changed().await.is_ok() {
            self.rollouts.handle_new_groups();
        }
    }

    async fn replace(&self, clients: &[Identity]) {
        let ids: HashSet<&str> = clients.iter().map(|client| &*client.client_id).collect();
        let gone: Vec<_> =
            self.connected.lock().keys().filter(|id| !ids.contains(&***id)).cloned().collect();
        for id in gone {
            self.close(&id);
            consume_budget().await;
        }
        for client in clients {
            self.open(client);
            consume_budget().await;
        }
    }

    /// A listed device counts under its own name, whatever its client id.
    fn open(&self, client: &Identity) {
        let id: Arc<str> = Arc::from(&*client.client_id);
        let device = client
            .user
            .clone()
            .filter(|user| self.devices.get(user).is_some())
            .unwrap_or_else(|| Arc::clone(&id));
        let replaced = self.connected.lock().insert(id, Arc::clone(&device));
        self.rollouts.handle_connection(&device, true);
        if let Some(replaced) = replaced {
            self.rollouts.handle_connection(&replaced, false);
        }
    }

    fn close(&self, client_id: &str) {
        let device = self.connected.lock().remove(client_id);
        if let Some(device) = device {
            self.rollouts.handle_connection(&device, false);
        }
    }
}

impl Observe for Watcher {
    fn observe(&self, meter: &mut dyn Meter) {
        meter.set("rollout.relistings_total", self.relistings.load(Relaxed));
    }
}
