//! The node that decides a request, and the way of the request to that node.
//!
//! The home node of a shadow decides all its updates and deletes, wherever they arrive. A shadow without a home (new,
//! or created in a partition) is decided by the node chosen by rendezvous hashing over the known nodes; it appoints
//! the node of the request as home. Only these two use the owner's version numbers, so none is assigned twice. When
//! the deciding node is unreachable, the request is accepted locally with a number of the own slot.
//!
//! A node without room for a new shadow declines, and the next node in the order of the hashes decides.
//!
//! A shadow without a home that lies in the share of a leaf is decided by that leaf. Requests to and from a leaf pass its
//! hub. When the hub cannot reach the deciding node, the hub accepts the request with a number of its own slot.

use std::collections::BTreeSet;

use outpost_model::{NodeId, Now};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::event::Event;
use crate::hub::{Hub, Output};
use crate::key::{RequestKind, ShadowKey};
use crate::request::{Reject, Update};
use crate::serve::Standing;
use crate::sync::{ForwardedKind, Frame};
use crate::version::{self, BLOCK, SLOT_BASE};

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

/// A request of a client of this node, or one that a hub passes on.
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
    /// The peer that has forwarded the request, and that peer's number for it.
    pub from: Option<(NodeId, u64)>,
}

impl Request {
    /// A request without a payload and without a client.
    pub fn new(key: ShadowKey, kind: ForwardedKind) -> Self {
        let (payload, declined) = (Vec::new(), Vec::new());
        Self {
            key,
            kind,
            payload,
            update: None,
            id: 0,
            client: None,
            tries: 0,
            declined,
            from: None,
        }
    }
}

/// A request that waits for another node.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    request: Request,
    /// This node itself while the request waits for the confirmation of a takeover.
    to: NodeId,
    /// The number in the frame.
    number: u64,
    deadline_ms: u64,
    /// An earlier request for the shadow has timed out, and this node has executed that request since this one left.
    is_overtaken: bool,
}

impl Hub {
    pub(crate) fn decide(&mut self, request: Request, now: Now) {
        self.replace_lost_home(&request.key, now);
        // A leaf cannot see that a home is unreachable, so its hub takes the shadow over and hands it on.
        if let (ForwardedKind::SetHome(leaf), Some((peer, _))) = (request.kind, request.from)
            && leaf == peer
            && self.is_own_leaf(leaf)
            && self
                .home(&request.key)
                .is_some_and(|home| home.node != leaf && !self.can_reach(home.node))
        {
            self.device_here(&request.key, now);
        }
        let (me, decider) = (self.config.node, self.decider(&request.key, &request.declined));
        let has_room = self.pending.len() < self.config.limits.forwards_max;
        if decider == me {
            return match self.confirmation_deadline_ms(&request.key, now).filter(|_| has_room) {
                Some(deadline_ms) => self.hold(request, me, 0, deadline_ms),
                None => self.settle(&request, Standing::Decider(me), now),
            };
        }
        if let Some(from) = request.from.filter(|(peer, _)| *peer == decider) {
            return self.answer_peer(from, &request.key, NOT_RESPONSIBLE, Vec::new());
        }
        let to = self.next_hop(decider);
        let is_in_vain = request.tries >= TRIES_MAX || request.declined.contains(&to);
        if !self.can_reach(decider) || is_in_vain {
            return self.settle(&request, Standing::Partitioned, now);
        }
        if !has_room || !self.has_room_for_leaf(&request, to) {
            let reject = Reject::new(429, "Too many requests wait for their home node");
            return self.respond_to(&request, Err((reject, None)), now);
        }
        self.forward(request, to, now);
    }

    /// Whether the sender of a request has stopped waiting, as after a pause of this node. The sender has then accepted the
    /// request itself, and a second execution would undo the writes that it has accepted since.
    pub(crate) fn is_late(&self, from: NodeId, sent_ms: u64, now: Now) -> bool {
        let clock = self.peer(from).and_then(|peer| peer.clock).filter(|_| sent_ms > 0);
        clock.is_some_and(|then| {
            let peer_ms = then.wall_ms.saturating_add(now.mono_ms.saturating_sub(then.mono_ms));
            peer_ms.saturating_sub(sent_ms) > self.config.limits.forward_timeout_ms
        })
    }

    /// The clocks may only have drifted apart. A sender that still waits sends the request again, without a time.
    pub(crate) fn refuse_late(&mut self, from: NodeId, id: u64, key: &ShadowKey) {
        self.answer_peer((from, id), key, NOT_RESPONSIBLE, Vec::new());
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
        let is_passed_on = self.is_own_leaf(from)
            || (self.sites.has_leaves() && self.is_own_leaf(self.decider(key, &[])));
        if is_passed_on {
            let (payload, from) = (payload.to_vec(), Some((from, id)));
            return self.decide(Request { payload, from, ..Request::new(key.clone(), kind) }, now);
        }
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
        self.answer_peer((from, id), key, status, body);
    }

    /// Answers a forwarded request, unless the link of the peer has ended.
    pub(crate) fn answer_peer(
        &mut self,
        (from, id): (NodeId, u64),
        key: &ShadowKey,
        status: u16,
        body: Vec<u8>,
    ) {
        if self.peer(from).is_none_or(|peer| !peer.up) || !self.shares(from, key) {
            return;
        }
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
        let answered = self.pending.iter().find(|(_, one)| one.to == from && one.number == id);
        let Some((&id, pending)) = answered else { return };
        let is_refused = status != 200 && !(400..600).contains(&status);
        if is_refused && pending.deadline_ms <= now.mono_ms {
            return self.settle_pending(None, now);
        }
        if is_refused || (pending.is_overtaken && status == 200) {
            // The peer may execute the later requests for this shadow, so they are repeated behind this one.
            let key = pending.request.key.clone();
            for request in self.take_pending(|_, one| one.to == from && one.request.key == key) {
                self.decide(
                    Request { tries: request.tries + u8::from(is_refused), ..request },
                    now,
                );
            }
            return;
        }
        let Some(Pending { mut request, .. }) = self.pending.remove(&id) else { return };
        if status == DECLINED {
            request.declined.push(from);
            return self.decide(request, now);
        }
        // A shadow that was created during a cut has no home, and the deciding node may not have got it yet.
        let exists = |hub: &mut Self| hub.shadows.fetch(&request.key).is_some_and(|it| it.exists());
        if status == 404 && self.home(&request.key).is_none() && exists(self) {
            return self.settle(&request, Standing::Partitioned, now);
        }
        let body = self.with_version_above(&request.key, body);
        if let Some(from) = request.from {
            return self.answer_peer(from, &request.key, status, body);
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

    /// Accepts requests locally that waited for a lost node, or for too long. The later requests for the same shadows wait
    /// for their own deadlines, because the home may execute a request until then. The requests for a lost node do not wait,
    /// which is an open fault in `docs/guarantees.md`.
    pub(crate) fn settle_pending(&mut self, gone: Option<NodeId>, now: Now) {
        let over = self.take_pending(|_, p| gone == Some(p.to) || p.deadline_ms <= now.mono_ms);
        let keys: BTreeSet<&ShadowKey> = over.iter().map(|request| &request.key).collect();
        for later in self.pending.values_mut() {
            later.is_overtaken |= keys.contains(&later.request.key);
        }
        for request in over {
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
        if let Some(home) = self.home(key).filter(|_| !self.sites.is_local(key)) {
            return home.node;
        }
        if self.sites.own_hub().is_some() {
            return self.config.node;
        }
        if let Some(leaf) = self.sites.owners(key).next() {
            return leaf;
        }
        let may_substitute = declined.len() < DECLINES_MAX;
        let candidates = self.peers.iter().filter(|(node, peer)| {
            declined.is_empty()
                || (may_substitute && peer.supports_shared_work && !declined.contains(node))
        });
        let nodes = candidates.map(|(node, _)| *node).chain([self.config.node]);
        nodes.max_by_key(|node| rendezvous(key, *node)).expect("this node is among them")
    }

    /// A leaf that sends many requests, or answers none, may occupy a quarter of `forwards_max` at its hub.
    fn has_room_for_leaf(&self, request: &Request, to: NodeId) -> bool {
        let sender = |request: &Request| request.from.map(|(peer, _)| peer);
        sender(request).into_iter().chain([to]).filter(|end| self.is_own_leaf(*end)).all(|leaf| {
            let all = self.pending.values();
            let own = all.filter(|one| one.to == leaf || sender(&one.request) == Some(leaf));
            own.count() < self.config.limits.forwards_max.div_ceil(4)
        })
    }

    fn forward(&mut self, request: Request, to: NodeId, now: Now) {
        let request = Request { update: None, ..request };
        self.stats.forwarded += 1;
        let number = self.request_number(to, self.pending_last + 1);
        let frame = Frame::Forward {
            id: number,
            key: request.key.clone(),
            kind: request.kind,
            instead: !request.declined.is_empty() && self.peer_mut(to).supports_shared_work,
            sent_ms: if request.tries == 0 { self.time_ms(now) } else { 0 },
            payload: request.payload.clone(),
        };
        let frame = self.frame_to(to, &frame);
        self.now(frame);
        // A hub gives up before the node of the request does, so that only one of the two accepts the request itself.
        let timeout_ms = self.config.limits.forward_timeout_ms;
        let wait_ms = if request.from.is_some() { timeout_ms / 4 * 3 } else { timeout_ms };
        self.hold(request, to, number, now.mono_ms + wait_ms);
    }

    fn hold(&mut self, request: Request, to: NodeId, number: u64, deadline_ms: u64) {
        self.pending_last += 1;
        self.pending.insert(
            self.pending_last,
            Pending { request, to, number, deadline_ms, is_overtaken: false },
        );
    }

    /// A request can reach the home before the writes that this node has accepted without the home. The home then answers with
    /// a version below the one that clients have seen here, and a device would ignore that answer. So the answer gets a new version
    /// of this node. The shadow gets the next one, because its state here may still lack the change.
    fn with_version_above(&mut self, key: &ShadowKey, body: Vec<u8>) -> Vec<u8> {
        let seen = self.version_and_home(key).map_or(0, |(version, _)| version);
        let answer = (seen % BLOCK >= SLOT_BASE).then(|| serde_json::from_slice(&body).ok());
        let is_below = |answer: &Value| answer["version"].as_u64().is_some_and(|it| it < seen);
        let Some(mut answer) = answer.flatten().filter(is_below) else { return body };
        let Some(mut shadow) = self.shadows.copy(key) else { return body };
        let own = version::next(seen, self.node_slot().slot());
        answer["version"] = own.into();
        (shadow.version, shadow.seq) =
            (version::next(own, self.node_slot().slot()), self.feed.head + 1);
        self.install(key.clone(), shadow);
        answer.to_string().into_bytes()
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
