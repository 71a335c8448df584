//! Keeps the gate up to date with the configuration and the registry, and wakes the shard after each change.

use std::path::PathBuf;
use std::sync::Arc;

use outpost_actors::shard::Shard;
use outpost_store::disk::DiskStore;
use outpost_system::follow::blocking;
use tracing::warn;

use crate::audit::Audit;
use crate::auth::devices::Devices;
use crate::auth::dynsec::Dynsec;
use crate::auth::gate::NodeGate;
use crate::auth::jwt::Tokens;
use crate::auth::{api_keys, key_makers, revocations, stored, upkeep};
use crate::config::{Config, HTTP_LISTENER, LiveConfig};
use crate::health::problems::Problems;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::system::blocking::spawn_blocking;
use crate::system::tasks::Tasks;

#[derive(Clone)]
pub struct Access {
    pub gate: Arc<NodeGate>,
    pub dynsec: Arc<Dynsec>,
    /// Listeners with their revocation lists.
    lists: Vec<(String, PathBuf)>,
}

impl Access {
    pub fn new(
        config: &Config,
        devices: &Devices,
        tokens: &Tokens,
        registry: &Registry,
        problems: &Problems,
        audit: &Audit,
    ) -> Result<Self, String> {
        let gate = Arc::new(NodeGate::new(config, devices.clone(), tokens.clone())?);
        registry.send_down(stored::RULES_DOWN);
        let dynsec = Arc::new(Dynsec::new(&gate, registry, problems, audit));
        super::dynsec_init::create_if_new(config, registry);
        dynsec.set_file(config.security.dynsec_file.as_deref());
        let lists =
            config.listener.iter().filter_map(|l| Some((l.name.clone(), l.client_crl.clone()?)));
        let of_api = config.listen.http.client_crl.clone().map(|crl| (HTTP_LISTENER.into(), crl));
        Ok(Self { gate, dynsec, lists: lists.chain(of_api).collect() })
    }

    /// Puts a configuration in force. After an error the old one stays. Blocks.
    pub fn configure(&self, config: &Config) -> Result<(), String> {
        self.gate.configure(config)?;
        self.dynsec.set_file(config.security.dynsec_file.as_deref());
        Ok(())
    }

    /// Reads the offline entries of the login service, and starts the tasks for that service.
    pub async fn follow_service(
        &self,
        store: &Arc<DiskStore>,
        problems: &Problems,
        data_thread: &DataThreadHandle,
        tasks: &Tasks,
    ) {
        let gate = Arc::clone(&self.gate);
        let opened = Arc::clone(store);
        blocking(move || gate.services().restore(&opened)).await;
        let gate = Arc::clone(&self.gate);
        let problems = problems.clone();
        let shard = data_thread.clone();
        tasks.start("login-service", move || {
            Arc::clone(&gate).follow_service(problems.clone(), shard.clone())
        });
        let gate = Arc::clone(&self.gate);
        let store = Arc::downgrade(store);
        tasks.start("offline-logins", move || {
            let gate = Arc::clone(&gate);
            let store = store.clone();
            async move { gate.services().keep_offline_entries(store).await }
        });
    }

    pub fn follow(&self, live: &LiveConfig, data_thread: &DataThreadHandle, tasks: &Tasks) {
        let live = live.clone();
        let registry = self.gate.devices().registry().clone();
        tasks.start("access-upkeep", move || upkeep::run(live.clone(), registry.clone()));
        let access = self.clone();
        let shard = data_thread.clone();
        tasks.start("accounts", move || access.clone().follow_accounts(shard.clone()));
        if !self.lists.is_empty() {
            let Self { lists, gate, .. } = self.clone();
            let shard = data_thread.clone();
            tasks.start("revocations", move || {
                revocations::follow_all(lists.clone(), Arc::clone(&gate), shard.clone())
            });
        }
    }

    async fn refresh_stored(&self) {
        let gate = Arc::clone(&self.gate);
        let refreshed = spawn_blocking(move || gate.refresh_stored()).await;
        if let Err(why) = refreshed.unwrap_or_else(|why| Err(why.to_string())) {
            warn!("changes of stored people and access rules are not in force: {why}");
        }
    }

    async fn follow_accounts(self, data_thread: DataThreadHandle) {
        let mut devices = self.gate.devices().watch();
        let mut dynsec = self.dynsec.watch();
        let mut tokens = self.gate.tokens().watch();
        let mut people = self.gate.devices().registry().watch(stored::PREFIX);
        let mut keys = self.gate.devices().registry().watch(api_keys::PREFIX);
        let mut makers = self.gate.devices().registry().watch(key_makers::PREFIX);
        // Changes may have arrived before this task began, or while it was down.
        dynsec.mark_changed();
        devices.mark_changed();
        people.mark_changed();
        let mut seen = None;
        loop {
            tokio::select! {
                Ok(()) = devices.changed() => {
                    let (version, names) = self.gate.devices().changes_since(seen);
                    seen = Some(version);
                    match names {
                        Some(names) => self.gate.accounts_changed(&names),
                        None => self.gate.changed(),
                    }
                }
                Ok(()) = tokens.changed() => self.gate.changed(),
                Ok(()) = keys.changed() => self.gate.changed(),
                Ok(()) = makers.changed() => self.gate.changed(),
                Ok(()) = dynsec.changed() => self.dynsec.refresh().await,
                Ok(()) = people.changed() => self.refresh_stored().await,
                else => return,
            }
            // A shard that is restarting reads the gate at its start.
            let _ = data_thread.with(Shard::access_changed).await;
        }
    }
}
