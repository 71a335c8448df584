//! The parts of the node that rollouts use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_images::Images;
use outpost_model::Now;
use outpost_registry::Table;
use outpost_rollout_plan::{Gateway, PREFIX, Row, State, Summary};
use outpost_rollouts::{Answer, Host, Rollouts};
use outpost_shadow::{RequestKind, ShadowKey};
use outpost_sites::Kind;
use serde_json::Value;

use crate::audit::{Act, Audit};
use crate::auth::devices::{DEVICES_PAGE_MAX, Devices, check_no_user};
use crate::auth::doors;
use crate::cluster::fetched;
use crate::cluster::peers::Peers;
use crate::feature::Context;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::{REGISTRY_BYTES_MAX, Registry};
use crate::reload::LiveConfig;
use crate::shadow::{ShadowCommand, ShadowHandle};
use crate::system::clock::{self, Clock};
use crate::things::Things;

struct NodeHost {
    live: LiveConfig,
    registry: Registry,
    leaves: Leaves,
    peers: Peers,
    data_thread: DataThreadHandle,
    devices: Devices,
    shadows: ShadowHandle,
    things: Things,
    audit: Audit,
    clock: Clock,
    fetched_store: Option<u64>,
}

/// The rollouts of a node, which all update protocols share.
pub(crate) fn open(node: &Context<'_>, images: &Images) -> Rollouts {
    let host = NodeHost {
        live: node.live.clone(),
        registry: node.registry.clone(),
        leaves: node.leaves.clone(),
        peers: node.peers.clone(),
        data_thread: node.data_thread.clone(),
        devices: node.devices.clone(),
        shadows: node.shadows.clone(),
        things: node.things.clone(),
        audit: node.audit.clone(),
        clock: node.data_thread.clock().clone(),
        fetched_store: fetched::continued_store(node.store),
    };
    Rollouts::new(&node.config.node.name, images.clone(), Arc::new(host))
}

impl Host for NodeHost {
    fn now(&self) -> Now {
        Now { wall_ms: self.clock.date_ms(), ..clock::now() }
    }

    fn devices_max(&self) -> usize {
        self.live.borrow().rollout.devices_max
    }

    fn has_room(&self) -> bool {
        self.registry.read(Table::bytes) < REGISTRY_BYTES_MAX / 8 * 7
    }

    fn row(&self, key: &str) -> Option<Vec<u8>> {
        self.registry.get(key).map(Vec::from)
    }

    fn keys(&self, after: &str) -> Vec<String> {
        let after = Some(after).filter(|after| !after.is_empty());
        self.registry.read(|table| {
            table
                .scan(PREFIX, after)
                .take(DEVICES_PAGE_MAX)
                .map(|(key, _)| key.to_owned())
                .collect()
        })
    }

    fn write(&self, rows: Vec<Row>) -> Answer<'_, Result<(), String>> {
        let changes = rows.into_iter().map(|(key, value)| (key, value.map(Bytes::from))).collect();
        Box::pin(async { self.registry.write(changes).await.map_err(|why| why.to_string()) })
    }

    fn devices(&self, after: &str) -> Vec<String> {
        self.devices.names(after)
    }

    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool {
        self.devices
            .get(device)
            .is_some_and(|device| device.roles.iter().any(|role| groups.contains(&**role)))
    }

    fn reported<'a>(&'a self, device: &'a str) -> Answer<'a, Option<Value>> {
        Box::pin(async move {
            let key = ShadowKey::classic(device);
            let kind = RequestKind::Get;
            let payload = Bytes::new();
            match self
                .shadows
                .ask(|reply| ShadowCommand::HttpRequest { key, kind, payload, reply })
                .await?
            {
                (200, body) => {
                    let mut shadow: Value = serde_json::from_slice(&body).ok()?;
                    Some(shadow.pointer_mut("/state/reported").map_or_default(Value::take))
                }
                (400 | 404, _) => Some(Value::Null),
                _ => None,
            }
        })
    }

    fn select<'a>(&'a self, condition: &'a str) -> Answer<'a, Result<Vec<String>, String>> {
        Box::pin(self.things.select(condition))
    }

    fn removed_ms(&self, device: &str) -> Option<u64> {
        self.devices.passed_on_ms(device)
    }

    fn has_sites(&self) -> bool {
        !self.leaves.all().is_empty()
    }

    fn site_of(&self, device: &str) -> Option<String> {
        Some(self.leaves.owner_of(device)?.name.clone())
    }

    fn hub_of(&self, site: &str) -> Option<String> {
        Some(self.leaves.get(site)?.hub.clone())
    }

    fn site_without(&self, device: &str, release: &str) -> Option<String> {
        let leaf = self.leaves.owner_of(device)?;
        let is_addressed = self.registry.read(|table| {
            let address = Kind::Release.address(table, release);
            address.is_some_and(|address| address.reaches(&leaf.name, &leaf.labels))
        });
        (!is_addressed).then(|| leaf.name.clone())
    }

    fn is_linked(&self, node: &str) -> bool {
        self.peers.is_linked(node)
    }

    fn gateways(&self) -> Answer<'_, BTreeMap<String, Gateway>> {
        Box::pin(async {
            let stores = self.data_thread.with(|shard, _| shard.site_stores()).await;
            let gateway = |(id, store)| {
                let has_all_rows = self.registry.has_sent_all_to(id);
                Some((self.leaves.by_id(id)?.name.clone(), Gateway { store, has_all_rows }))
            };
            stores.into_iter().flatten().filter_map(gateway).collect()
        })
    }

    fn store(&self) -> Option<u64> {
        Some(self.shadows.store_id()).filter(|id| *id != 0)
    }

    fn fetched_store(&self) -> Option<u64> {
        self.fetched_store
    }

    fn is_unhealthy(&self, device: &str) -> bool {
        self.things.is_unhealthy(device)
    }

    fn may_be_device(&self, name: &str) -> bool {
        let config = Arc::clone(&self.live.borrow());
        let doors = doors::in_force(config.doors(), &self.devices);
        let listeners = config.listeners();
        listeners.iter().any(|listener| doors.opens_listener(listener.reach(), listener.anonymous))
            || check_no_user(&config, name).is_err()
            || self.things.knows(name)
    }

    fn audit(&self, decision: &Summary) {
        let did = match decision.state {
            State::Stopped => "rollout.stop",
            State::Canceling | State::Canceled => "rollout.abort",
            State::Completed => "rollout.complete",
            _ => "rollout.wave",
        };
        self.audit
            .note(Act::of_node(did, format!("{}: {}", decision.plan.name, decision.sentence)));
    }
}
