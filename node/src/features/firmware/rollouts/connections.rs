//! Passes the broker's connections and changes of groups to the rollouts.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use outpost_actors::shard::{ConnectionChange, Present};
use outpost_model::{Meter, Observe};
use outpost_rollouts::Rollouts;
use parking_lot::Mutex;
use tokio::task::coop::consume_budget;
use tracing::info;

use crate::auth::devices::Devices;
use crate::feature::Context;
use crate::mqtt::data_thread::DataThreadHandle;

/// Connects and disconnects that wait for the rollouts. With more, all connections are listed again
/// (`outpost_rollout_relistings_total`), and reconnects in between are missed. Higher: more memory in a storm of connects.
const CONNECTION_CHANGES_MAX: usize = 65_536;

const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Watcher {
    rollouts: Rollouts,
    devices: Devices,
    data_thread: DataThreadHandle,
    /// By client id.
    connected: Mutex<HashMap<Arc<str>, Client>>,
    relistings: AtomicU64,
}

/// The devices that count as connected through one client.
struct Client {
    device: Arc<str>,
    /// Things without credentials whose job notifications the client has subscribed to.
    things: Vec<Arc<str>>,
}

impl Watcher {
    pub fn new(node: &Context<'_>, rollouts: &Rollouts) -> Self {
        Self {
            rollouts: rollouts.clone(),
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
            while let Some(change) = changes.recv().await {
                match change {
                    ConnectionChange::Opened(client) => self.open(&client),
                    ConnectionChange::Closed(client_id) => self.close(&client_id),
                    ConnectionChange::Thing { client_id, thing, is_subscribed } => {
                        self.handle_thing(&client_id, &thing, is_subscribed);
                    }
                }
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

    async fn replace(&self, clients: &[Present]) {
        let ids: HashSet<&str> = clients.iter().map(|client| &*client.identity.client_id).collect();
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
    fn open(&self, Present { identity, things }: &Present) {
        let id: Arc<str> = Arc::from(&*identity.client_id);
        let user = identity.user.clone().filter(|user| self.is_listed(user));
        let device = user.unwrap_or_else(|| Arc::clone(&id));
        let things = things.iter().filter(|thing| !self.is_listed(thing)).cloned().collect();
        let client = Client { device, things };
        self.count(&client, true);
        let replaced = self.connected.lock().insert(id, client);
        replaced.inspect(|replaced| self.count(replaced, false));
    }

    fn close(&self, client_id: &str) {
        let client = self.connected.lock().remove(client_id);
        client.inspect(|client| self.count(client, false));
    }

    /// Clients of AWS IoT Jobs often have a client id other than their thing's name.
    fn handle_thing(&self, client_id: &str, thing: &Arc<str>, is_subscribed: bool) {
        let mut connected = self.connected.lock();
        let Some(Client { things, .. }) = connected.get_mut(client_id) else { return };
        if is_subscribed && !self.is_listed(thing) {
            things.push(Arc::clone(thing));
        } else if !is_subscribed && let Some(at) = things.iter().position(|one| one == thing) {
            things.swap_remove(at);
        } else {
            return;
        }
        self.rollouts.handle_connection(thing, is_subscribed);
    }

    fn count(&self, client: &Client, is_open: bool) {
        for device in client.things.iter().chain([&client.device]) {
            self.rollouts.handle_connection(device, is_open);
        }
    }

    fn is_listed(&self, name: &str) -> bool {
        self.devices.get(name).is_some()
    }
}

impl Observe for Watcher {
    fn observe(&self, meter: &mut dyn Meter) {
        meter.set("rollout.relistings_total", self.relistings.load(Relaxed));
    }
}
