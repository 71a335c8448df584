//! The members of the cluster. A node is alive while there is a route to it, and each new node gets a dial task.
//!
//! Legacy nodes have no routes. A passive [`Swim`] answers their probes, and exchanges names and addresses with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_membership::{Member, MemberState, Output, Swim, SwimConfig};
use outpost_mesh::Route;
use outpost_model::NodeId;
use tokio::sync::mpsc;

use crate::cluster::{Cluster, Context};
use crate::links::{PEERS_MAX, wall_ms};
use crate::mesh;
use crate::stats::bump;

/// Queued packets and events. When the queue is full, gossip is dropped, which it tolerates.
pub(crate) const GOSSIP_QUEUE_MAX: usize = 1024;

/// Events for the membership task.
#[derive(Debug)]
pub(crate) enum Gossip {
    /// A datagram from this peer.
    Packet(NodeId, Bytes),
    /// A link to this peer came up.
    LinkUp(NodeId),
    /// This node stops.
    Leave,
}

/// The latest membership, for status queries.
#[derive(Debug, Default)]
pub(crate) struct Members {
    known: Mutex<BTreeMap<NodeId, Known>>,
    /// Nodes that are neither listed nor dialled. Gossip about them goes on, so only a link or circuit ends this.
    forgotten: Mutex<BTreeSet<NodeId>>,
    incarnation: Mutex<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) member: Member,
    pub(crate) state: MemberState,
    pub(crate) since_wall_ms: u64,
    /// The node has had a route, so routes decide its state.
    pub(crate) routed: bool,
    pub(crate) legacy: bool,
}

impl Cluster {
    /// Stops listing and dialling a node until it has a link or circuit again. Seeds are still dialled.
    /// False: nothing has changed, because the node still has a link or a route.
    pub fn forget(&self, id: NodeId) -> bool {
        let Context { members, links, mesh, .. } = &*self.context;
        members.forgotten().insert(id);
        // Checked afterwards, because the node may return at any moment.
        let is_reached = links.is_linked(id) || mesh.is_relayed(id);
        if is_reached {
            members.note_return(id);
        }
        !is_reached
    }
}

impl Members {
    pub(crate) fn is_forgotten(&self, id: NodeId) -> bool {
        self.forgotten().contains(&id)
    }

    pub(crate) fn note_return(&self, id: NodeId) {
        self.forgotten().remove(&id);
    }

    fn forgotten(&self) -> std::sync::MutexGuard<'_, BTreeSet<NodeId>> {
        self.forgotten.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<Known> {
        self.lock().get(&id).cloned()
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, Known> {
        self.lock().clone()
    }

    pub(crate) fn incarnation(&self) -> u64 {
        *self.incarnation.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_incarnation(&self, incarnation: u64) {
        *self.incarnation.lock().unwrap_or_else(PoisonError::into_inner) = incarnation;
    }

    /// Records a change of the route to a node. `true` when the node is new.
    pub(crate) fn note_route(&self, id: NodeId, route: Option<&Route>) -> bool {
        self.note(id, |former| {
            let Some(Route { node, legacy, .. }) = route.cloned() else {
                return Some(Known { state: MemberState::Down, ..former?.clone() });
            };
            Some(Known {
                member: node,
                state: MemberState::Alive,
                since_wall_ms: 0,
                routed: true,
                legacy,
            })
        })
    }

    /// Records gossip about a node. `true` when the node is new.
    fn note_gossip(&self, member: Member, state: MemberState) -> bool {
        self.note(member.id, |former| match former.filter(|former| former.routed) {
            Some(former) => (member.incarnation > former.member.incarnation)
                .then_some(Known { member, ..*former }),
            None => Some(Known { member, state, since_wall_ms: 0, routed: false, legacy: false }),
        })
    }

    fn note(&self, id: NodeId, change: impl FnOnce(Option<&Known>) -> Option<Known>) -> bool {
        let mut members = self.lock();
        let former = members.get(&id);
        let has_room = former.is_some() || members.len() < PEERS_MAX;
        let Some(mut known) = change(former).filter(|_| has_room) else { return false };
        if let Some(former) = former.filter(|former| former.state == known.state) {
            known.since_wall_ms = former.since_wall_ms;
        } else {
            known.since_wall_ms = wall_ms();
            let Known { member, state, .. } = &known;
            tracing::info!(node = %member.name, addr = %member.addr, ?state, incarnation = member.incarnation, "membership");
        }
        members.insert(id, known).is_none()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs until this node leaves. After a panic it restarts with a higher incarnation.
pub(crate) async fn run(
    context: Arc<Context>,
    inbox: Arc<tokio::sync::Mutex<mpsc::Receiver<Gossip>>>,
    incarnation: u64,
) {
    let mut inbox = inbox.lock().await;
    let began = Instant::now();
    let now_ms = || began.elapsed().as_millis() as u64;
    let incarnation = incarnation.max(context.members.incarnation().saturating_add(1));
    let me = Member::new(&context.config.name, context.advertised, incarnation);
    let mut swim =
        Swim::new(me, SwimConfig { passive: true, ..SwimConfig::default() }, crate::random_u64());
    context.links.lock().keys().for_each(|peer| swim.announce_to(*peer, now_ms()));
    carry_out(&context, &mut swim);
    loop {
        let wake =
            swim.poll_timeout().map(|due| Duration::from_millis(due.saturating_sub(now_ms())));
        tokio::select! {
            biased;
            event = inbox.recv() => match event {
                Some(Gossip::Packet(from, packet)) => {
                    if let Err(error) = swim.handle_data(from, &packet, now_ms()) {
                        bump(&context.counters.bad_gossip);
                        tracing::debug!(%from, %error, "dropped a gossip packet");
                    }
                }
                Some(Gossip::LinkUp(peer)) => swim.announce_to(peer, now_ms()),
                Some(Gossip::Leave) => swim.leave(now_ms()),
                None => return,
            },
            () = tokio::time::sleep(wake.unwrap_or(Duration::from_mins(1))) => swim.handle_timeout(now_ms()),
        }
        carry_out(&context, &mut swim);
    }
}

fn carry_out(context: &Arc<Context>, swim: &mut Swim) {
    while let Some(output) = swim.poll_output() {
        match output {
            Output::Send { to, bytes } => {
                if let Some(link) = context.links.get(to) {
                    // Gossip tolerates lost packets.
                    let _ = link.shared().connection.send_datagram(bytes);
                }
            }
            Output::Change { member, state } => {
                if context.members.note_gossip(member.clone(), state) {
                    context.dial_member(member.id);
                }
                mesh::update(context, |mesh, _| mesh.describe_legacy(member));
            }
        }
    }
    context.members.set_incarnation(swim.me().incarnation);
}
