//! The node that decides a request, and the way of the request to that node.
//!
//! The home node of a shadow decides all its updates and deletes, wherever they arrive. A shadow without a home (new,
//! or created in a partition) is decided by the node chosen by rendezvous hashing over the known nodes; it appoints
//! the node of the request as home. Only these two use the owner's version numbers, so none is assigned twice. When
//! the deciding node is unreachable, the request is accepted locally with a number of the own slot.
//!
//! A node without room for a new shadow declines, and the next node in the order of the hashes decides.

use outpost_model::{NodeId, Now};
use sha2::{Digest, Sha256};

use crate::event::Event;
use crate::hub::{Hub, Output};
use crate::key::{RequestKind, ShadowKey};
use crate::request::{Reject, Update};
use crate::serve::Standing;
use crate::sync::{ForwardedKind, Frame};

/// Times a request is forwarded when the other node is not responsible. Lower: a moving home costs version jumps;
/// higher: a request may circulate while homes move.
const TRIES_MAX: u8 = 3;
/// Full nodes that are asked to decide a new shadow, before the node of the request decides. Lower: two nodes that
/// create a shadow at the same moment may both give it version 1; higher: the request takes more round trips.
const DECLINES_MAX: usize = 3;

/// Status of an answer: another node decides this shadow now.
const NOT_RESPONSIBLE: u16 = 0;
/// Status of an answer: the node has no room for this shadow.
const DECLINED: u16 = 507;

/// A request of a client of this node.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub key: ShadowKey,
    pub kind: ForwardedKind,
    pub payload: Vec<u8>,
    /// The parsed payload of an update; dropped while waiting for another node.
    pub update: Option<Update>,
    pub id: u64,
    /// For the history.
    pub client: Option<String>,
    pub tries: u8,
    /// Nodes that had no room for the shadow.
    pub declined: Vec<NodeId>,
}

impl Request {
    /// A request without a payload and without a client.
    pub fn new(key: ShadowKey, kind: ForwardedKind) -> Self {
        let (payload, declined) = (Vec::new(), Vec::new());
        Self { key, kind, payload, update: None, id: 0, client: None, tries: 0, declined }
    }
}

/// A request that waits for another node.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    request: Request,
    /// This node itself while the request waits for the confirmation of a takeover.
    to: NodeId,
    deadline_ms: u64,
}

impl Hub {
    pub(crate) fn decide(&mut self, request: Request, now: Now) {
        self.replace_lost_home(&request.key, now);
        let (me, decider) = (self.config.node, self.decider(&request.key, &request.declined));
        let has_room = self.pending.len() < self.config.limits.forwards_max;
        if decider == me {
            return match self.confirmation_deadline_ms(&request.key, now).filter(|_| has_room) {
                Some(deadline_ms) => self.hold(Pending { request, to: me, deadline_ms }),
                None => self.settle(&request, Standing::Decider(me), now),
            };
        }
        let is_in_vain = request.tries >= TRIES_MAX || request.declined.contains(&decider);
        if !self.can_reach(decider) || is_in_vain {
            return self.settle(&request, Standing::Partitioned, now);
        }
        if !has_room {
            let reject = Reject::new(429, "Too many requests wait for their home node");
            return self.respond_to(&request, Err((reject, None)), now);
        }
        self.forward(request, decider, now);
    }

    /// Handles a request forwarded by a peer. The answer follows the shadow's new state.
    pub(crate) fn handle_forward(
        &mut self,
        from: NodeId,
        id: u64,
        key: &ShadowKey,
        (kind, instead): (ForwardedKind, bool),
        payload: &[u8],
        now: Now,
    ) {
        let is_stored = self.shadows.facts(key).is_some();
        let is_substitute = instead && self.home(key).is_none();
        let (status, body) = if !is_stored && !self.has_room_for_peers() {
            // An older release would pass the new status on to its client. It tries again, and then accepts the request itself.
            let can_ask_another = self.peer_mut(from).supports_shared_work;
            (if can_ask_another { DECLINED } else { NOT_RESPONSIBLE }, Vec::new())
        } else if is_substitute || self.decider(key, &[]) == self.config.node {
            self.settle_for(from, key, kind, payload, now)
        } else {
            (NOT_RESPONSIBLE, Vec::new())
        };
        if self.peer_mut(from).relayed && self.shadows.facts(key).is_some() {
            // The feed waits for the disk of each relay, and would arrive after the answer.
            self.peer_mut(from).sending.wanted.insert(key.clone());
        }
        let answer = self.frame_to(from, &Frame::Answer { id, status, body });
        self.last.push(answer);
    }

    /// Ignored when the request was completed otherwise.
    pub(crate) fn handle_answer(
        &mut self,
        from: NodeId,
        id: u64,
        status: u16,
        body: Vec<u8>,
        now: Now,
    ) {
        if self.pending.get(&id).is_none_or(|pending| pending.to != from) {
            return;
        }
        let Some(Pending { mut request, .. }) = self.pending.remove(&id) else { return };
        if status == NOT_RESPONSIBLE {
            request.tries += 1;
            return self.decide(request, now);
        }
        if status == DECLINED {
            request.declined.push(from);
            return self.decide(request, now);
        }
        if status == 200
            && let Some(client) = &request.client
        {
            self.remember_client(&request.key, &body, client);
        }
        match request.kind {
            ForwardedKind::Update => {
                self.publish_answer(&request.key, RequestKind::Update, request.id, status, body);
            }
            ForwardedKind::Delete => {
                self.publish_answer(&request.key, RequestKind::Delete, request.id, status, body);
            }
            ForwardedKind::SetHome(_) if status != 200 => {
                self.then.push(Output::Event(Event::HomeNotMoved { key: request.key }));
            }
            ForwardedKind::SetHome(_) => {}
        }
    }

    /// Accepts requests locally that waited for a lost node, or for too long.
    pub(crate) fn settle_pending(&mut self, gone: Option<NodeId>, now: Now) {
        for request in self.take_pending(|_, p| gone == Some(p.to) || p.deadline_ms <= now.mono_ms)
        {
            self.stats.forwards_timed_out += u64::from(gone.is_none());
            let standing = if self.decider(&request.key, &request.declined) == self.config.node {
                Standing::Decider(self.config.node)
            } else {
                Standing::Partitioned
            };
            self.settle(&request, standing, now);
        }
        self.release_held(now);
    }

    /// Continues the requests whose takeover is confirmed, or will not be confirmed soon.
    pub(crate) fn release_held(&mut self, now: Now) {
        let is_free = |hub: &Self, pending: &Pending| {
            pending.to == hub.config.node && !hub.expects_confirmation(&pending.request.key)
        };
        for request in self.take_pending(is_free) {
            self.decide(request, now);
        }
    }

    /// Whether a request for this shadow waits for the confirmation of a takeover.
    pub(crate) fn is_held(&self, key: &ShadowKey) -> bool {
        self.pending.values().any(|one| one.to == self.config.node && one.request.key == *key)
    }

    pub(crate) fn pending_deadline_ms(&self) -> Option<u64> {
        self.pending.values().map(|pending| pending.deadline_ms).min()
    }

    pub(crate) fn is_moving(&self, key: &ShadowKey) -> bool {
        let moves = |request: &Request| {
            matches!(request.kind, ForwardedKind::SetHome(_)) && request.key == *key
        };
        self.pending.values().any(|pending| moves(&pending.request))
    }

    fn decider(&self, key: &ShadowKey, declined: &[NodeId]) -> NodeId {
        if let Some(home) = self.home(key) {
            return home.node;
        }
        let may_substitute = declined.len() < DECLINES_MAX;
        let candidates = self.peers.iter().filter(|(node, peer)| {
            declined.is_empty()
                || (may_substitute && peer.supports_shared_work && !declined.contains(node))
        });
        let nodes = candidates.map(|(node, _)| *node).chain([self.config.node]);
        nodes.max_by_key(|node| rendezvous(key, *node)).expect("this node is among them")
    }

    fn forward(&mut self, request: Request, to: NodeId, now: Now) {
        let request = Request { update: None, ..request };
        self.stats.forwarded += 1;
        let frame = Frame::Forward {
            id: self.pending_last + 1,
            key: request.key.clone(),
            kind: request.kind,
            instead: !request.declined.is_empty() && self.peer_mut(to).supports_shared_work,
            payload: request.payload.clone(),
        };
        let frame = self.frame_to(to, &frame);
        self.now(frame);
        let deadline_ms = now.mono_ms + self.config.limits.forward_timeout_ms;
        self.hold(Pending { request, to, deadline_ms });
    }

    fn hold(&mut self, pending: Pending) {
        self.pending_last += 1;
        self.pending.insert(self.pending_last, pending);
    }

    /// Removes the chosen requests, and returns them in the order of their arrival.
    fn take_pending(&mut self, is_chosen: impl Fn(&Self, &Pending) -> bool) -> Vec<Request> {
        let chosen = self.pending.iter().filter(|(_, pending)| is_chosen(self, pending));
        let ids: Vec<u64> = chosen.map(|(id, _)| *id).collect();
        ids.iter().filter_map(|id| Some(self.pending.remove(id)?.request)).collect()
    }
}

fn rendezvous(key: &ShadowKey, node: NodeId) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(key.spelled().as_bytes());
    hash.update([0]);
    hash.update(key.name.as_deref().unwrap_or("").as_bytes());
    hash.update(node.0.to_be_bytes());
    hash.finalize().into()
}
