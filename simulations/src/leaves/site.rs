//! A member or a leaf: a [`Node`] with its registry, and the part of a real node that tells the cores about shares.
//!
//! Members read the shares from their registry. A link has one row for its whole life: the hub closes the link when the row
//! changes, and the leaf gets the row at the start of the next link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::shard::{LeafSpec, LocalPublish, ShardConfig};
use outpost_membership::leaf::{LEAF_PREFIX, Leaf};
use outpost_membership::{PeerFrame, wire};
use outpost_model::{Message, NodeId, Now, Share};
use outpost_registry::Side;
use outpost_shadow::{LeafShare, Limits};

use super::registry::Registry;
use super::rights::Rights;
use super::sites::Sites;
use crate::Mutant;
use crate::clock::Micros;
use crate::node::{Node, PeerState, Wanted};

/// The share with which a leaf runs its cores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Belief {
    Truth,
    Everything,
    /// The cores take the hub for a fellow member.
    Member,
}

pub struct Site {
    pub node: Node,
    /// The index of its hub, if it is a leaf.
    pub hub: Option<usize>,
    pub belief: Belief,
    pub tick_at: Option<Micros>,
    /// Its syncs are slow until then.
    pub slow_until: Micros,
    pub crashes_at_ack: bool,
    pub cpu_ns: u64,
    mutant: Option<Mutant>,
    registry: Option<Registry>,
    /// At a leaf: its row, from the join or from the last link.
    own: Option<Leaf>,
    /// At a member: the leaves of all hubs.
    leaves: BTreeMap<NodeId, Arc<Leaf>>,
    /// The shares that the cores of a hub enforce. Only a planted bug makes them differ from the rows.
    enforced: BTreeMap<NodeId, Share>,
    /// Peers whose links this node is closing. Their frames are not read any more.
    closing: BTreeSet<NodeId>,
    wanted: Vec<Wanted>,
}

/// The effects of a turn.
pub struct Turn {
    pub frames: Vec<(NodeId, PeerFrame, Bytes)>,
    pub wanted: Vec<Wanted>,
    pub next_tick_ms: Option<u64>,
}

pub fn leaf_row(name: &str, hub: &str, rights: &Rights) -> Leaf {
    Leaf {
        name: name.to_owned(),
        hub: hub.to_owned(),
        share: rights.share(),
        labels: BTreeMap::new(),
        added_wall_ms: 0,
    }
}

impl Site {
    /// A stopped node. A leaf has the index and the name of its hub.
    pub fn new(
        index: usize,
        name: &str,
        hub: Option<(usize, &str)>,
        mutant: Option<Mutant>,
        tune: fn(&mut ShardConfig, &mut Limits, u64),
    ) -> Self {
        let mut node = Node::new(index, mutant);
        (node.name, node.id) = (name.to_owned(), NodeId::from_name(name));
        (node.has_default_limits, node.tune) = (true, Some(tune));
        Self {
            node,
            hub: hub.map(|(index, _)| index),
            belief: Belief::Truth,
            tick_at: None,
            slow_until: 0,
            crashes_at_ack: false,
            cpu_ns: 0,
            mutant,
            registry: None,
            own: hub.map(|(_, hub)| leaf_row(name, hub, &Rights::of(name, false))),
            leaves: BTreeMap::new(),
            enforced: BTreeMap::new(),
            closing: BTreeSet::new(),
            wanted: Vec::new(),
        }
    }

    pub fn start(&mut self, random: u64, now: Now) {
        self.node.start(random, now);
        self.registry = Some(Registry::open(&self.node.disk));
        self.apply_own_row(now);
        self.apply_leaves(now);
        self.wanted.clear();
        self.closing.clear();
    }

    pub fn crash(&mut self, torn: Option<u64>) {
        self.node.crash(torn);
        (self.registry, self.tick_at) = (None, None);
        (self.leaves, self.enforced) = (BTreeMap::new(), BTreeMap::new());
    }

    /// The gateway is replaced, and joins again under its name.
    pub fn lose_disk(&mut self, store_id: u64) {
        self.node.replace(store_id, true);
    }

    /// The row of a leaf, at a member.
    pub fn leaf(&self, id: NodeId) -> Option<Arc<Leaf>> {
        self.leaves.get(&id).cloned()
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

    pub fn write(&mut self, key: &str, value: Option<&[u8]>, now: Now) {
        if let Some(registry) = &mut self.registry {
            registry.write(&self.node.disk, key, value, now);
        }
    }

    /// `row` is present on a link between a hub and a leaf.
    pub fn peer_up(&mut self, peer: NodeId, row: Option<&Leaf>, now: Now) {
        self.closing.remove(&peer);
        let Some(row) = row.filter(|_| self.belief != Belief::Member) else {
            self.registry.iter_mut().for_each(|registry| registry.peer_up(peer, Side::Member));
            return self.node.peer(peer, PeerState::Linked, now);
        };
        let site = outpost_registry::Site {
            name: row.name.clone(),
            share: row.share.clone(),
            labels: row.labels.clone(),
        };
        let side = if self.hub.is_some() {
            self.own = Some(row.clone());
            self.apply_own_row(now);
            Side::Hub(site)
        } else if self.mutant == Some(Mutant::RegistryUnfiltered) {
            Side::Member
        } else {
            Side::Leaf(site)
        };
        self.registry.iter_mut().for_each(|registry| registry.peer_up(peer, side.clone()));
        let Some((shard, hub)) = self.node.cores() else { return };
        if !shard.leaf_link_up(peer, now) {
            return self.wanted.push(Wanted::CloseLink(peer, "it is not known".to_owned()));
        }
        hub.set_store_id(shard.store_id(), now);
        if self.hub.is_some() {
            hub.peer_up(peer, now);
        } else {
            hub.leaf_reached(peer, now);
        }
    }

    pub fn peer_down(&mut self, peer: NodeId, now: Now) {
        self.registry.iter_mut().for_each(|registry| registry.peer_down(peer));
        self.node.peer(peer, PeerState::Down, now);
    }

    pub fn frame(&mut self, peer: NodeId, frame: PeerFrame, now: Now) {
        match (frame, &mut self.registry) {
            _ if self.closing.contains(&peer) => {}
            (PeerFrame::Registry(bytes), Some(registry)) => {
                if let Err(why) = registry.frame(&self.node.disk, peer, &bytes) {
                    self.wanted.push(Wanted::CloseLink(peer, why));
                }
            }
            (frame, _) => self.node.frame(peer, frame, now),
        }
    }

    /// Plants a bug in what a hub does with the message of a leaf.
    pub fn mishandle(&mut self, mutant: Mutant, message: &mut Arc<Message>, now: Now) {
        match (mutant, self.node.shard_mut()) {
            (Mutant::ExpiryLost, _) => Arc::make_mut(message).expiry_s = None,
            (Mutant::HubEchoes, Some(shard)) if message.topic.starts_with("chat/") => {
                let publish = LocalPublish::new(message.topic.clone(), message.payload.clone());
                shard.publish(LocalPublish { qos: message.qos, ..publish }, 0, now);
            }
            _ => {}
        }
    }

    pub fn end_turn(&mut self, now: Now) -> Turn {
        self.apply_leaves(now);
        let (mut frames, mut wanted) = (Vec::new(), std::mem::take(&mut self.wanted));
        for one in self.node.end_turn(now) {
            match one {
                Wanted::Frame(peer, frame) => frames.push((peer, frame)),
                other => wanted.push(other),
            }
        }
        let of_registry =
            self.registry.iter_mut().flat_map(|registry| registry.frames(&self.node.disk));
        frames.extend(
            of_registry.map(|(peer, frame)| (peer, PeerFrame::Registry(frame.encode().into()))),
        );
        let encode = |(peer, frame): (NodeId, PeerFrame)| {
            let bytes = wire::encode(&frame).expect("frames are small");
            (peer, frame, bytes)
        };
        Turn {
            frames: frames.into_iter().map(encode).collect(),
            wanted,
            next_tick_ms: self.node.next_tick_ms(now),
        }
    }

    fn apply_own_row(&mut self, now: Now) {
        let (Some(own), Some((shard, hub))) = (&self.own, self.node.cores()) else { return };
        let share = match self.belief {
            Belief::Truth => own.share.clone(),
            Belief::Everything => Rights::everything().share(),
            Belief::Member => return,
        };
        hub.set_hub(Some((own.hub_id(), &share)), now);
        shard.set_hub(own.hub_id(), &own.hub, share, now);
    }

    fn apply_leaves(&mut self, now: Now) {
        let Some(registry) =
            self.registry.as_mut().filter(|it| it.has_new_leaves && self.hub.is_none())
        else {
            return;
        };
        registry.has_new_leaves = false;
        let rows = registry
            .table
            .scan(LEAF_PREFIX, None)
            .filter_map(|(_, value)| Leaf::decode(value).ok());
        let before = std::mem::replace(
            &mut self.leaves,
            rows.map(|row| (row.id(), Arc::new(row))).collect(),
        );
        let me = self.node.id;
        for (id, _) in
            before.iter().filter(|(id, row)| row.hub_id() == me && self.leaves.get(id) != Some(row))
        {
            self.closing.insert(*id);
            self.wanted.push(Wanted::Relink(Some(*id)));
        }
        self.enforced =
            self.leaves.iter().map(|(id, row)| (*id, self.share_to_enforce(row))).collect();
        let (mut all, mut own) = (Vec::new(), Vec::new());
        for ((id, row), share) in self.leaves.iter().zip(self.enforced.values()) {
            all.push(LeafShare { leaf: *id, hub: row.hub_id(), share: share.clone() });
            own.extend((row.hub_id() == me).then(|| LeafSpec {
                id: *id,
                name: row.name.clone(),
                share: share.clone(),
            }));
        }
        if let Some((shard, hub)) = self.node.cores() {
            shard.set_leaves(own, now);
            hub.set_leaves(&all, now);
        }
    }

    fn share_to_enforce(&self, row: &Leaf) -> Share {
        let (rights, wide) =
            (Rights::from_share(&row.share), || Rights::of(&row.name, true).share());
        match self.mutant {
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

impl Sites {
    /// The operator writes a row at a node, and waits for the sync. `false`: the node is down.
    pub fn write_durably(&mut self, node: usize, key: &str, value: Option<&[u8]>) -> bool {
        self.history.step(self.clock.now(), &[8, node as u64], || {
            format!("node {node} writes {key} {:?}", value.map(String::from_utf8_lossy))
        });
        let written = self.at(node, |site, now| {
            site.write(key, value, now);
            site.node.synced(site.node.disk.last(), now);
        });
        written.is_some()
    }

    /// The operator adds a leaf or changes its share, at a member.
    pub fn set_share(&mut self, member: usize, leaf: usize, rights: &Rights) {
        let row = leaf_row(self.name(leaf), self.name(self.uplink(leaf).0), rights);
        self.write_durably(member, &row.key(), Some(&row.encode()));
    }
}
