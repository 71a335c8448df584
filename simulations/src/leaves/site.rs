//! The registry of a member or a leaf, and the part of a real node that tells the cores about shares.
//!
//! Members read the shares from their registry. A link has one row for its whole life: the hub closes the link when the row
//! changes, and the leaf gets the row at the start of the next link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_actors::shard::LeafSpec;
use outpost_membership::PeerFrame;
use outpost_membership::leaf::placement::{HUB_PREFIX, PLACEMENT_PREFIX, Placement};
use outpost_membership::leaf::{LEAF_PREFIX, Leaf};
use outpost_model::{NodeId, Now, Share};
use outpost_registry::Side;
use outpost_shadow::LeafShare;

use super::registry::Registry;
use super::rights::Rights;
use crate::Mutant;
use crate::node::{Node, PeerState, Wanted};
use crate::world::World;

/// The share with which a leaf runs its cores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Belief {
    #[default]
    Truth,
    Everything,
    /// The cores take the hub for a fellow member.
    Member,
}

#[derive(Default)]
pub struct Site {
    pub belief: Belief,
    /// A planted bug.
    pub is_no_standby: bool,
    registry: Option<Registry>,
    /// At a leaf: its row, from the join or from the last link.
    own: Option<Leaf>,
    /// At a member: the leaves of all hubs.
    leaves: BTreeMap<NodeId, Arc<Leaf>>,
    /// At a member: the leaves that can change their hub.
    placed: BTreeSet<NodeId>,
    /// The shares that the cores of a hub enforce. Only a planted bug makes them differ from the rows.
    enforced: BTreeMap<NodeId, Share>,
    /// Peers whose links this node is closing. Their frames are not read any more.
    closing: BTreeSet<NodeId>,
}

pub fn leaf_row(name: &str, hub: &str, rights: &Rights) -> Leaf {
    Leaf {
        name: name.to_owned(),
        hub: hub.to_owned(),
        share: rights.share(),
        labels: BTreeMap::new(),
        added_wall_ms: 0,
        alike: false,
        metering: outpost_membership::leaf::Metering::default(),
    }
}

impl Site {
    pub fn of_leaf(name: &str, hub: &str) -> Self {
        Self { own: Some(leaf_row(name, hub, &Rights::of(name, false))), ..Self::default() }
    }

    pub fn start(&mut self, node: &mut Node, now: Now) {
        self.registry = Some(Registry::open(&node.disk));
        self.apply_own_row(node, now);
        self.apply_leaves(node, now);
    }

    pub fn crash(&mut self) {
        let Self { belief, is_no_standby, .. } = *self;
        *self = Self { belief, is_no_standby, own: self.own.take(), ..Self::default() };
    }

    /// The row of a leaf, at a member.
    pub fn leaf(&self, id: NodeId) -> Option<Arc<Leaf>> {
        self.leaves.get(&id).cloned()
    }

    pub fn can_move(&self, id: NodeId) -> bool {
        self.placed.contains(&id)
    }

    /// At a leaf.
    pub fn last_hub(&self) -> &str {
        self.own.as_ref().map_or("", |own| &own.hub)
    }

    /// At a leaf: takes the row with which a link begins.
    pub fn take_welcome(&mut self, node: &mut Node, row: &Leaf, now: Now) {
        self.own = Some(row.clone());
        self.apply_own_row(node, now);
    }

    /// The share of a leaf by its row at this node.
    pub fn rights_of(&self, name: &str) -> Option<Rights> {
        let own = self.own.as_ref().filter(|own| own.name == name);
        let row = own.or_else(|| self.leaves.get(&NodeId::from_name(name)).map(|row| &**row))?;
        Some(Rights::from_share(&row.share))
    }

    pub fn row(&self, key: &str) -> Option<&[u8]> {
        self.registry.as_ref()?.table.get(key)
    }

    pub fn keys(&self) -> Vec<String> {
        let rows = self.registry.iter().flat_map(|registry| registry.table.scan("", None));
        rows.map(|(key, _)| key.to_owned()).collect()
    }

    pub fn write(&mut self, node: &Node, key: &str, value: Option<&[u8]>, now: Now) {
        if let Some(registry) = &mut self.registry {
            registry.write(&node.disk, key, value, now);
        }
    }

    /// A link to a member begins, or any link ends.
    pub fn peer(&mut self, peer: NodeId, state: PeerState) {
        let Some(registry) = &mut self.registry else { return };
        if state == PeerState::Down {
            registry.peer_down(peer);
        } else {
            registry.peer_up(peer, Side::Member);
        }
    }

    /// A link between a hub and a leaf begins, with the leaf's row at the hub.
    pub fn uplink_up(&mut self, node: &mut Node, peer: NodeId, row: &Leaf, now: Now) {
        self.closing.remove(&peer);
        if self.belief == Belief::Member {
            self.peer(peer, PeerState::Linked);
            return node.peer(peer, PeerState::Linked, now);
        }
        let site = outpost_registry::Site {
            name: row.name.clone(),
            share: row.share.clone(),
            labels: row.labels.clone(),
        };
        let side = if self.own.is_some() {
            self.own = Some(row.clone());
            self.apply_own_row(node, now);
            Side::Hub(site)
        } else if node.mutant == Some(Mutant::RegistryUnfiltered) {
            Side::Member
        } else {
            Side::Leaf(site)
        };
        self.registry.iter_mut().for_each(|registry| registry.peer_up(peer, side.clone()));
        let Some((shard, hub)) = node.cores() else { return };
        if !shard.leaf_link_up(peer, now) {
            return node.wanted.push_back(Wanted::CloseLink(peer, "it is not known".to_owned()));
        }
        hub.set_store_id(shard.store_id(), now);
        if self.own.is_some() {
            hub.peer_up(peer, now);
        } else {
            hub.leaf_reached(peer, now);
        }
        node.await_clock(peer, now);
    }

    /// False: the frame is for the cores.
    pub fn takes_frame(&mut self, node: &mut Node, peer: NodeId, frame: &PeerFrame) -> bool {
        match (frame, &mut self.registry) {
            _ if self.closing.contains(&peer) => {}
            (PeerFrame::Registry(bytes), Some(registry)) => {
                if let Err(why) = registry.frame(&node.disk, peer, bytes) {
                    node.wanted.push_back(Wanted::CloseLink(peer, why));
                }
            }
            _ => return false,
        }
        true
    }

    pub fn send_registry(&mut self, node: &mut Node) {
        for (peer, frame) in self.registry.iter_mut().flat_map(|it| it.frames(&node.disk)) {
            node.wanted.push_back(Wanted::Frame(peer, PeerFrame::Registry(frame.encode().into())));
        }
    }

    fn apply_own_row(&mut self, node: &mut Node, now: Now) {
        let (Some(own), Some((shard, hub))) = (&self.own, node.cores()) else { return };
        let share = match self.belief {
            Belief::Truth => own.share.clone(),
            Belief::Everything => Rights::everything().share(),
            Belief::Member => return,
        };
        hub.set_uplink(Some((own.hub_id(), &share)), now);
        shard.set_hub(own.hub_id(), &own.hub, share, now);
    }

    pub fn apply_leaves(&mut self, node: &mut Node, now: Now) {
        let Some(registry) =
            self.registry.as_mut().filter(|it| it.has_new_leaves && self.own.is_none())
        else {
            return;
        };
        registry.has_new_leaves = false;
        let rows = registry
            .table
            .scan(LEAF_PREFIX, None)
            .filter_map(|(_, value)| Leaf::decode(value).ok());
        self.placed.clear();
        let rows = rows.map(|row| {
            let placement = registry.table.get(&format!("{PLACEMENT_PREFIX}{}", row.name));
            let placement = placement.and_then(|it| serde_json::from_slice::<Placement>(it).ok());
            let placed = placement.and_then(|placement| placement.apply(&row));
            self.placed.extend(placed.as_ref().map(Leaf::id));
            (row.id(), Arc::new(placed.unwrap_or(row)))
        });
        let before = std::mem::replace(&mut self.leaves, rows.collect());
        let is_standby = !self.is_no_standby
            && registry.table.get(&format!("{HUB_PREFIX}{}", node.name)).is_some();
        let me = node.id;
        for (id, _) in
            before.iter().filter(|(id, row)| row.hub_id() == me && self.leaves.get(id) != Some(row))
        {
            self.closing.insert(*id);
            node.wanted.push_back(Wanted::Relink(Some(*id)));
        }
        self.enforced = self
            .leaves
            .iter()
            .map(|(id, row)| (*id, self.share_to_enforce(row, node.mutant)))
            .collect();
        let mut all = Vec::new();
        let mut own = Vec::new();
        for ((id, row), share) in self.leaves.iter().zip(self.enforced.values()) {
            all.push(LeafShare { leaf: *id, hub: row.hub_id(), share: share.clone() });
            let is_hub = row.hub_id() == me;
            let can_move = self.placed.contains(id);
            own.extend((is_hub || (is_standby && can_move)).then(|| LeafSpec {
                id: *id,
                name: row.name.clone(),
                share: share.clone(),
                standby_for: (!is_hub).then(|| row.hub_id()),
                was_linked: can_move,
            }));
        }
        if let Some((shard, hub)) = node.cores() {
            shard.set_leaves(own, now);
            hub.set_leaves(&all, now);
        }
    }

    fn share_to_enforce(&self, row: &Leaf, mutant: Option<Mutant>) -> Share {
        let rights = Rights::from_share(&row.share);
        let wide = || Rights::of(&row.name, true).share();
        match mutant {
            Some(Mutant::HubSendsEverything) => {
                Rights { down: Rights::everything().down, ..rights }.share()
            }
            Some(Mutant::HubTakesEverything) => {
                Rights { up: Rights::everything().up, ..rights }.share()
            }
            Some(Mutant::ShrinkingIgnored) if self.enforced.get(&row.id()) == Some(&wide()) => {
                wide()
            }
            _ => row.share.clone(),
        }
    }
}

impl World {
    pub(super) fn site(&self, node: usize) -> &Site {
        self.nodes[node].site.as_ref().expect("a run with leaves")
    }

    /// The operator writes a row at a node, and waits for the sync. `false`: the node is down.
    pub(super) fn write_durably(&mut self, node: usize, key: &str, value: Option<&[u8]>) -> bool {
        self.history.step(self.clock.now(), &[8, node as u64], || {
            format!("node {node} writes {key} {:?}", value.map(String::from_utf8_lossy))
        });
        let written = self.at(node, |node, now| {
            node.with_site(|site, node| site.write(node, key, value, now));
            node.synced(node.disk.last(), now);
        });
        written.is_some()
    }

    /// The operator adds a leaf or changes its share, at a member.
    pub(super) fn set_share(&mut self, member: usize, leaf: usize, rights: &Rights) {
        let row = leaf_row(self.name(leaf), self.name(self.uplink(leaf).0), rights);
        self.write_durably(member, &row.key(), Some(&row.encode()));
    }
}
