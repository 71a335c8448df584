//! Gives the rows of leaves to the shard and the shadow service, and closes each link whose row has changed.
//!
//! A row reaches both parts before a link can be admitted with that row.

use std::sync::{Arc, Weak};
use std::time::Duration;

use outpost_actors::shard::{Forgotten, LeafSpec, Shard};
use outpost_cluster::leaf::join::LEAF_FILE;
use outpost_membership::leaf::placement::{
    Greeting, HUB_PREFIX, HubRow, PLACEMENT_PREFIX, Welcome,
};
use outpost_membership::leaf::{LEAF_PREFIX, Metering};
use outpost_model::{NodeId, Share};
use outpost_registry::Down;
use outpost_sites::POLICY_ROWS;
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use tracing::{error, info, warn};

use super::hubs::{hub_rows, lag_of};
use super::policies;
use super::table::TableReader;
use crate::cluster::links::Links;
use crate::config::Config;
use crate::leaves::{Difference, Leaf, LeafTable, Leaves};
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::shadow::{ShadowHandle, Sites};

/// The key of a leaf's own row in `Space::Meta`.
const OWN_ROW: &str = "own-leaf";
/// Interval of attempts while the shard restarts, or a former member is still linked.
const RETRY: Duration = Duration::from_millis(100);

pub(crate) struct Follower {
    leaves: Leaves,
    registry: Registry,
    pub(super) store: Weak<DiskStore>,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    pub(super) links: Links,
    applied: tokio::sync::Mutex<Applied>,
}

struct Applied {
    reader: TableReader,
    /// Whether this node was a standby when the shard got the present table. `None`: the shard needs the whole table.
    as_standby: Option<bool>,
}

/// The row of a leaf at its start: from its last link, or from its joining. `None` at a member.
pub(crate) fn own_row(config: &Config, store: &DiskStore) -> Option<Leaf> {
    let name = config.node.name.clone();
    let hub = config.hub()?.to_owned();
    let cert = config.cluster.as_ref().and_then(|cluster| cluster.cert.as_ref());
    let joined = cert.and_then(|cert| std::fs::read(cert.with_file_name(LEAF_FILE)).ok());
    let stored = store.get(Space::Meta, OWN_ROW.as_bytes()).ok().flatten();
    let rows = [joined.as_deref(), stored.as_deref()].into_iter().flatten();
    let rows = rows.filter_map(|row| Leaf::decode(row).ok());
    // Of two rows that were added at the same time, the stored row is the later one.
    let latest = rows.filter(|row| row.name == name).max_by_key(|row| row.added_wall_ms);
    let share = Share::default();
    let labels = std::collections::BTreeMap::new();
    let metering = Metering::default();
    let unknown = Leaf { name, hub, share, labels, added_wall_ms: 0, alike: false, metering };
    Some(latest.unwrap_or(unknown))
}

impl Follower {
    /// Reads the rows, so that features and the shadow service have them at their start.
    pub fn new(
        id: NodeId,
        registry: &Registry,
        store: &Arc<DiskStore>,
        data_thread: &DataThreadHandle,
        shadows: &ShadowHandle,
        links: &Links,
    ) -> Arc<Self> {
        let leaves = links.leaves();
        let counting = links.leaves().clone();
        let note = Arc::new(move |leaf: NodeId, what: &str| counting.note_outside(leaf, what));
        shadows.on_outside(note.clone());
        registry.on_outside(note);
        // A leaf compares its copies again when its hub no longer lags.
        registry
            .send_down(Down::all(HUB_PREFIX).depends_on(|row| row.key().starts_with(HUB_PREFIX)));
        registry.keep_while_hub_lags(id, lag_of);
        let mut reader = TableReader::default();
        leaves.set_table(if leaves.is_leaf() { Arc::default() } else { reader.read(registry) });
        shadows.set_sites(match leaves.own() {
            Some(own) => own_site(registry, &own),
            None => Sites::Member(leaves.all()),
        });
        Arc::new(Self {
            leaves: leaves.clone(),
            registry: registry.clone(),
            store: Arc::downgrade(store),
            data_thread: data_thread.clone(),
            shadows: shadows.clone(),
            links: links.clone(),
            applied: Applied { reader, as_standby: None }.into(),
        })
    }

    pub async fn run(self: Arc<Self>) {
        let mut changes = [LEAF_PREFIX, PLACEMENT_PREFIX, HUB_PREFIX, POLICY_ROWS]
            .map(|it| self.registry.watch(it));
        loop {
            changes.iter_mut().for_each(tokio::sync::watch::Receiver::mark_unchanged);
            let [rows, placements, hubs, policies] = &mut changes;
            if !self.apply().await {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            tokio::select! {
                _ = rows.changed() => {}
                _ = placements.changed() => {}
                _ = hubs.changed() => {}
                _ = policies.changed() => {}
                () = self.leaves.reapply().notified() => self.applied.lock().await.as_standby = None,
            }
        }
    }

    /// Puts the present rows in force. `false`: the call has to be repeated.
    pub async fn apply(&self) -> bool {
        let mut applied = self.applied.lock().await;
        if let Some(own) = self.leaves.own() {
            return self.set_hub(own).await;
        }
        let before = self.leaves.all();
        let after = applied.reader.read(&self.registry);
        let me = self.leaves.node_name();
        let is_standby = self.registry.get(&format!("{HUB_PREFIX}{me}")).is_some();
        let is_whole = applied.as_standby.take() != Some(is_standby);
        let difference = Difference::between(&before, &after);
        let given = if is_whole { after.values().collect() } else { difference.changed.clone() };
        let can_move = |leaf: &Leaf| applied.reader.can_move(leaf.id());
        let (kept, left): (Vec<_>, Vec<_>) =
            given.into_iter().partition(|leaf| leaf.hub == me || (is_standby && can_move(leaf)));
        let spec = |leaf: &Arc<Leaf>| LeafSpec {
            was_linked: can_move(leaf),
            id: leaf.id(),
            name: leaf.name.clone(),
            share: leaf.share.clone(),
            standby_for: (leaf.hub != me).then(|| leaf.hub_id()),
        };
        let specs = kept.into_iter().map(spec).collect();
        let gone: Vec<_> = left.iter().chain(&difference.gone).map(|leaf| leaf.id()).collect();
        let has_news = is_whole || !(difference.changed.is_empty() && gone.is_empty());
        let names =
            has_news.then(|| after.iter().map(|(id, leaf)| (*id, leaf.name.clone())).collect());
        let standbys = self.other_hubs().map(|(name, _)| NodeId::from_name(&name)).collect();
        let give = move |shard: &mut Shard, now| {
            shard.set_standbys(standbys);
            names.into_iter().for_each(|names| shard.name_leaves(names));
            if is_whole {
                shard.set_leaves(specs, now);
            } else {
                shard.change_leaves(specs, &gone, now);
            }
        };
        if self.data_thread.with(give).await.is_err() {
            return false;
        }
        self.shadows.set_sites(Sites::Member(Arc::clone(&after)));
        self.leaves.set_table(Arc::clone(&after));
        self.links.close_outdated();
        let visited = if is_whole { before.values().collect() } else { difference.gone };
        visited.iter().chain(&difference.changed).for_each(|leaf| self.forget_unless_own(leaf));
        report_conflicts(&difference.changed, &before, &after);
        let is_done = self.forget_former_members().await;
        applied.as_standby = is_done.then_some(is_standby);
        is_done
    }

    /// At a leaf: the first words on a connection.
    pub fn greeting(&self) -> Greeting {
        let hub = self.leaves.own().map_or_default(|own| own.hub.clone());
        let known = self.other_hubs().map(|(name, row)| (name, row.store));
        Greeting { hub, known: known.collect(), things: None }
    }

    /// At a leaf: the addresses of the members that take leaves.
    pub fn hub_addresses(&self) -> Vec<String> {
        self.other_hubs().map(|(_, row)| row.address).collect()
    }

    /// A former member still has its own row at its first start as a leaf.
    fn other_hubs(&self) -> impl Iterator<Item = (String, HubRow)> {
        hub_rows(&self.registry).into_iter().filter(|(name, _)| name != self.leaves.node_name())
    }

    /// At a leaf: takes the row with which a link begins.
    pub async fn take_welcome(&self, welcome: Welcome) -> bool {
        let _in_order = self.applied.lock().await;
        let row = Arc::new(welcome.row);
        if let Some(former) = self.leaves.own().filter(|own| own.hub != row.hub) {
            info!("the hub of this leaf is {} now, and was {}", row.hub, former.hub);
        }
        if self.leaves.own().as_ref() != Some(&row) {
            let put = Op::Put(Space::Meta, OWN_ROW.into(), row.encode().into());
            if let Some(Err(why)) = self.store.upgrade().map(|store| store.submit(vec![put])) {
                warn!("cannot store the new share of this leaf: {why}");
                return false;
            }
            self.leaves.set_own(Arc::clone(&row));
            self.links.close_outdated();
        }
        self.set_hub(row).await
    }

    async fn set_hub(&self, own: Arc<Leaf>) -> bool {
        self.shadows.set_sites(own_site(&self.registry, &own));
        let set = move |shard: &mut Shard, now| {
            shard.set_hub(own.hub_id(), &own.hub, own.share.clone(), now);
            shard.set_added_wait(own.metering.added_wait_ms());
        };
        self.data_thread.with(set).await.is_ok()
    }

    /// Drops the figures of a leaf that is gone, or has another hub.
    fn forget_unless_own(&self, leaf: &Leaf) {
        if let Some(cluster) = self.leaves.cluster().filter(|_| !self.leaves.is_hub_of(&leaf.name))
        {
            cluster.forget_leaf(leaf.id());
            cluster.forget(leaf.id()); // it may have been a member once
        }
    }

    /// Returns whether no leaf is still known as a member.
    async fn forget_former_members(&self) -> bool {
        let all = self.leaves.all();
        let forget = move |shard: &mut Shard, now| {
            let former: Vec<_> = all.keys().copied().filter(|id| shard.is_peer(*id)).collect();
            let linked = |id: &NodeId| matches!(shard.forget_peer(*id, now), Forgotten::Linked);
            former.into_iter().filter(linked).count()
        };
        matches!(self.data_thread.with(forget).await, Ok(0))
    }
}

/// Two members may have given out the same share during a cut.
fn report_conflicts(changed: &[&Arc<Leaf>], before: &LeafTable, all: &LeafTable) {
    for leaf in changed {
        if before.get(&leaf.id()).is_none_or(|old| old.share != leaf.share)
            && let Some(conflict) = all.values().find_map(|other| leaf.conflict(other))
        {
            error!("leaf {}: {conflict} (outpost leaf set)", leaf.name);
        }
    }
}

fn own_site(registry: &Registry, own: &Leaf) -> Sites {
    Sites::Leaf(own.hub_id(), own.share.clone(), policies::of_hub(registry, &own.hub))
}
