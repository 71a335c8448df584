//! The table of links: one per peer, and the choice between two when both sides dialled.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outpost_model::NodeId;
use tokio::sync::watch;

use crate::sink::LinkHandle;
use crate::stats::PeerCounters;

/// Peers whose counters are remembered. More names under one CA get no link.
pub(crate) const PEERS_MAX: usize = 1024;

/// State of a peer that outlives its links.
pub(crate) struct Peer {
    pub(crate) counters: Arc<PeerCounters>,
    /// Held by the current link; a replacement waits here until the old link has ended.
    pub(crate) link_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) link: Option<LinkHandle>,
    pub(crate) since_wall_ms: u64,
    pub(crate) name: String,
}

impl Peer {
    fn new(name: &str) -> Self {
        Self {
            counters: Arc::default(),
            link_lock: Arc::default(),
            link: None,
            since_wall_ms: wall_ms(),
            name: name.to_owned(),
        }
    }
}

pub(crate) struct Links {
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// Changes with each link that comes or goes.
    changed: watch::Sender<u64>,
    max: usize,
    /// Peers in the table, linked or not.
    known_max: usize,
    /// Connections being opened.
    under_way: Mutex<BTreeSet<Dialled>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Dialled {
    /// An address that is being dialled.
    Addr(SocketAddr),
    /// A peer that has answered.
    Peer(NodeId),
}

/// Removes an attempt from the list when it is over.
pub(crate) struct UnderWay<'a>(&'a Links, Dialled);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.lock_under_way().remove(&self.1);
    }
}

impl Links {
    pub(crate) fn new(max: usize, known_max: usize) -> Self {
        Self {
            peers: Mutex::default(),
            changed: watch::Sender::new(0),
            max,
            known_max,
            under_way: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, peer: NodeId) -> Option<LinkHandle> {
        self.lock().get(&peer)?.link.clone()
    }

    pub(crate) fn is_linked(&self, peer: NodeId) -> bool {
        self.lock().get(&peer).is_some_and(|peer| peer.link.is_some())
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.lock().values().all(|peer| peer.link.is_none())
    }

    /// Claims an address to dial; `None` when another task dials it.
    pub(crate) fn dial(&self, addr: SocketAddr) -> Option<UnderWay<'_>> {
        self.begin(Dialled::Addr(addr))
    }

    /// Records that a dialled peer has answered.
    pub(crate) fn answered(&self, peer: NodeId) -> Option<UnderWay<'_>> {
        self.begin(Dialled::Peer(peer))
    }

    /// Whether a connection dialled by this node is about to become the link to `peer`.
    pub(crate) fn is_answering(&self, peer: NodeId) -> bool {
        self.lock_under_way().contains(&Dialled::Peer(peer))
    }

    fn begin(&self, what: Dialled) -> Option<UnderWay<'_>> {
        self.lock_under_way().insert(what).then(|| UnderWay(self, what))
    }

    fn lock_under_way(&self) -> MutexGuard<'_, BTreeSet<Dialled>> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// State of a peer, unless the table is full.
    pub(crate) fn peer(
        &self,
        id: NodeId,
        name: &str,
    ) -> Option<(Arc<PeerCounters>, Arc<tokio::sync::Mutex<()>>)> {
        let mut peers = self.lock();
        let linked = peers.values().filter(|peer| peer.link.is_some()).count();
        let is_linked = peers.get(&id).is_some_and(|peer| peer.link.is_some());
        let is_new = !peers.contains_key(&id);
        if (linked >= self.max && !is_linked) || (is_new && peers.len() >= self.known_max) {
            return None;
        }
        let peer = peers.entry(id).or_insert_with(|| Peer::new(name));
        Some((Arc::clone(&peer.counters), Arc::clone(&peer.link_lock)))
    }

    /// The counters of a relayed peer. Such peers leave half of the table to links.
    pub(crate) fn counters(&self, id: NodeId, name: &str) -> Arc<PeerCounters> {
        let mut peers = self.lock();
        if peers.len() < PEERS_MAX / 2 {
            peers.entry(id).or_insert_with(|| Peer::new(name));
        }
        peers.get(&id).map_or_default(|peer| Arc::clone(&peer.counters))
    }

    pub(crate) fn set(&self, id: NodeId, link: Option<LinkHandle>) {
        if let Some(peer) = self.lock().get_mut(&id) {
            peer.link = link;
            peer.since_wall_ms = wall_ms();
        }
        self.wake_watchers();
    }

    pub(crate) fn wake_watchers(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a new connection replaces the existing one. Both sides reach the same result: of two dialled from
/// different ends the one of the smaller id stays; of two from the same end the later, as its dialler has given up
/// the earlier.
pub(crate) fn new_one_wins(
    me: NodeId,
    peer: NodeId,
    old_dialled: Option<bool>,
    new_dialled: bool,
) -> bool {
    match old_dialled {
        Some(old) if old != new_dialled => new_dialled == (me < peer),
        _ => true,
    }
}

pub(crate) fn wall_ms() -> u64 {
    outpost_system::clock::now().wall_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_keep_the_connection_the_smaller_id_dialled() {
        let low = NodeId(1);
        let high = NodeId(2);
        assert!(new_one_wins(low, high, Some(false), true));
        assert!(!new_one_wins(low, high, Some(true), false));
        assert!(new_one_wins(high, low, Some(true), false));
        assert!(!new_one_wins(high, low, Some(false), true));
        assert!(new_one_wins(high, low, None, true));
        assert!(new_one_wins(high, low, Some(true), true));
    }
}
