//! Enforcement of the access rules, which may change at any time.
//!
//! ```text
//!  Gate::version changes ─▶ at once: channels find their recipients again, and the ACL cache is void
//!                        └▶ review of the sessions, some each turn: logins, mount points, subscriptions
//! ```

pub(crate) mod control;
mod deliveries;
pub(crate) mod mount;
mod review;
pub(crate) mod service;

use std::sync::Arc;

use hashbrown::HashMap;
use outpost_model::TopicFilter;

use self::review::{Review, Scope};
use crate::cell::CellId;
use crate::ports::{Action, Gate, Identity, Proof, Roles};
use crate::reserved::is_control;
use crate::session::SessionId;
use crate::shard::{ConnId, Router, Sessions, Shard};

/// The part of a filter's topics that a client may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    Nothing,
    Part,
    Whole,
}

/// The results of the gate that the shard keeps.
#[derive(Debug)]
pub(crate) struct Access {
    /// [`Gate::version`] when it was read last.
    version: u64,
    /// [`Gate::allows_all`] of that version.
    is_open: bool,
    /// By the index of the connection. Empty while all clients are anonymous.
    proofs: Vec<Proof>,
    /// [`Gate::device_roles`] by session, as of its last review.
    device_roles: HashMap<SessionId, Roles>,
    /// Subscriptions without [`Coverage::Whole`].
    narrowed: HashMap<CellId, Coverage>,
    /// Unanswered dynsec requests by connection. A client that ends its own login still gets the response.
    requests: HashMap<ConnId, usize>,
    review: Review,
    asked: service::AskedClients,
}

impl Access {
    pub(crate) fn new(gate: &Arc<dyn Gate>) -> Self {
        Self {
            version: gate.version(),
            is_open: gate.allows_all(),
            proofs: Vec::new(),
            device_roles: HashMap::new(),
            narrowed: HashMap::new(),
            requests: HashMap::new(),
            review: Review::default(),
            asked: service::AskedClients::default(),
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(crate) fn set_proof(&mut self, conn: ConnId, proof: Proof) {
        let index = conn.index as usize;
        if index >= self.proofs.len() {
            if proof == Proof::None {
                return;
            }
            self.proofs.resize(index + 1, Proof::None);
        }
        self.proofs[index] = proof;
    }

    pub(crate) fn proof(&self, conn: ConnId) -> Proof {
        self.proofs.get(conn.index as usize).copied().unwrap_or_default()
    }

    /// Returns whether roles were kept for the session, and differ.
    pub(crate) fn set_device_roles(&mut self, session: SessionId, roles: Option<&Roles>) -> bool {
        let earlier = match roles {
            Some(roles) => self.device_roles.insert(session, Arc::clone(roles)),
            None => self.device_roles.remove(&session),
        };
        earlier.is_some_and(|earlier| Some(&earlier) != roles)
    }

    /// Returns the earlier coverage.
    pub(crate) fn set_coverage(&mut self, subscriber: CellId, coverage: Coverage) -> Coverage {
        let earlier = match coverage {
            Coverage::Whole => self.narrowed.remove(&subscriber),
            _ => self.narrowed.insert(subscriber, coverage),
        };
        earlier.unwrap_or(Coverage::Whole)
    }

    /// Whether a subscription is kept, but delivers nothing.
    pub(crate) fn is_revoked(&self, subscriber: CellId) -> bool {
        self.narrowed.get(&subscriber) == Some(&Coverage::Nothing)
    }

    /// Voids cached decisions when the gate has changed.
    pub(crate) fn follow_gate(&mut self, router: &mut Router, gate: &dyn Gate) {
        let version = gate.version();
        if version != self.version {
            let names = gate.changed_names(std::mem::replace(&mut self.version, version));
            self.is_open = gate.allows_all();
            if self.is_open {
                self.device_roles.clear();
            }
            router.receivers_changed();
            self.review.request(names.map_or(Scope::All, Scope::Named));
        }
    }

    /// The gate's decision for a session.
    pub(crate) fn is_allowed(
        &self,
        session: SessionId,
        action: Action,
        topic: &str,
        sessions: &Sessions,
        gate: &dyn Gate,
    ) -> bool {
        sessions.get(session).is_some_and(|slot| match self.device_roles.get(&session) {
            Some(roles) => gate.allows_device(&slot.identity(), roles, action, topic),
            None => gate.allows(&slot.identity(), action, topic),
        })
    }

    pub(crate) fn coverage(&self, identity: &Identity, filter: &str, gate: &dyn Gate) -> Coverage {
        let pattern = TopicFilter::pattern_of(filter);
        if self.is_open {
            return if is_control(pattern) { Coverage::Nothing } else { Coverage::Whole };
        }
        if !gate.allows(identity, Action::Subscribe, pattern)
            || gate.share_denial(identity, Action::Subscribe, filter).is_some()
        {
            Coverage::Nothing
        } else if gate.allows(identity, Action::Receive, pattern) {
            Coverage::Whole
        } else {
            Coverage::Part
        }
    }
}

impl Shard {
    /// Whether a client may publish on a topic, for a will or a gateway.
    pub(crate) fn may_publish(&self, identity: &Identity, topic: &str) -> bool {
        self.reservation(topic).is_none() && self.gate.allows(identity, Action::Publish, topic)
    }
}
