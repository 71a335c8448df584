//! Disks that are destroyed, and what may be lost with them: what the node had not passed on, and the sessions that it held.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Micros;
use crate::history::History;
use crate::maintain::calm::TRANSIT;
use crate::restoring::Lost;
use crate::world::World;

#[derive(Debug)]
pub struct Destroyed {
    pub node: usize,
    pub at: Micros,
    /// Everything that the node accepted before this time had reached the other nodes.
    pub replicated_until: Micros,
    /// When the operator ran `forget`. `None`: the node came back under its name without that command.
    pub forgotten: Option<Micros>,
    /// The clients of whose sessions the disk may have held a part.
    pub clients: BTreeSet<usize>,
    /// The lost subscriptions, each with the other nodes that had stored it.
    pub subscriptions: BTreeMap<usize, BTreeSet<usize>>,
}

impl World {
    /// Records the loss of a running node's disk.
    pub(super) fn note_destroyed(&mut self, node: usize) {
        let at = self.clock.now();
        let from = self.history.calm.replicated_until(at);
        let is_affected = |client: &usize| {
            (self.nodes[node].has_session(&self.clients[*client].name())
                && self.is_member(self.clients[*client].profile.node))
                || self.clients[*client].profile.node == node
                || self.clients[*client].roaming.moves.iter().any(|span| span.touches(from, at))
        };
        let clients: BTreeSet<usize> = (0..self.clients.len()).filter(is_affected).collect();
        for client in &clients {
            if self.clients[*client].profile.durable {
                self.clients[*client].roaming.lose(0, None);
            }
        }
        let mut subscriptions = BTreeMap::new();
        for (index, subscription) in self.history.subscriptions.iter_mut().enumerate() {
            if subscription.durable && clients.contains(&subscription.client) {
                let stored = std::mem::take(&mut subscription.stored_since);
                subscriptions.insert(index, stored.into_keys().filter(|n| *n != node).collect());
                subscription.granted = None;
            }
        }
        // The other nodes may not have heard of a DISCONNECT.
        let is_recent = |closed: Micros| closed + TRANSIT >= from;
        for connection in self.history.connections.values().filter(|c| c.node == node) {
            if let Some(will) = connection.will.filter(|_| connection.closed.is_none_or(is_recent))
            {
                self.wills_off.remove(&will);
            }
        }
        self.history.calm.note_accident(at);
        self.history.lost.push(Lost {
            node,
            of: node,
            from,
            backed_up: 0,
            to: at,
            has_restarted: false,
        });
        let (replicated_until, forgotten) = (from, None);
        let destroyed = Destroyed { node, at, replicated_until, forgotten, clients, subscriptions };
        self.history.destroyed.push(destroyed);
    }
}

impl History {
    /// A node with an empty disk takes the place of another node. `homes` has the node of each connected client.
    pub(super) fn note_replaced(&mut self, node: usize, homes: &[Option<usize>], at: Micros) {
        self.replacements.push((node, at));
        self.interest.retain(|(receiver, origin, _), _| *receiver != node && *origin != node);
        for subscription in &mut self.subscriptions {
            subscription.stored_since.remove(&node);
            // The session may have left the nodes that granted the subscription.
            subscription.homes =
                homes[subscription.client].map(|home| (home, at)).into_iter().collect();
        }
    }
}
