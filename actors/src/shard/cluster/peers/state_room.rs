//! The room in the cluster state. Each kind of entry has its own, so that connections and subscriptions keep no claim out.

use bytes::Bytes;

use crate::shard::cluster::presence::directory::CONNECTION;
use crate::shard::cluster::subscriptions::entries::SUBSCRIPTION;

/// Room for subscriptions, for each client id that `limits.directory_max` allows.
const SUBSCRIPTION_BYTES_PER_CLIENT: usize = 1_024;

/// Memory of an entry beside its key and its value.
const ENTRY_BYTES: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Connection,
    Subscription,
    Other,
}

impl Kind {
    pub(super) fn of(key: &str) -> Self {
        if key.starts_with(CONNECTION) {
            Self::Connection
        } else if key.starts_with(SUBSCRIPTION) {
            Self::Subscription
        } else {
            Self::Other
        }
    }

    pub(super) fn effect_when_full(self) -> &'static str {
        match self {
            Self::Connection => "other nodes do not learn of new connections and their wills",
            Self::Subscription => "new subscriptions would be lost with the disk of this node",
            Self::Other => "new sessions do not follow their clients",
        }
    }
}

/// Bytes for subscriptions, and a number of entries for the other kinds.
#[derive(Debug, Default)]
pub(super) struct Used([usize; 3]);

impl Used {
    pub(super) fn of(&self, kind: Kind) -> usize {
        self.0[kind as usize]
    }

    pub(super) fn has_room(&self, key: &str, directory_max: usize) -> bool {
        let kind = Kind::of(key);
        let each = if kind == Kind::Subscription { SUBSCRIPTION_BYTES_PER_CLIENT } else { 1 };
        self.of(kind) < directory_max.saturating_mul(each)
    }

    pub(super) fn replace(&mut self, key: &str, old: Option<&Bytes>, new: Option<&Bytes>) {
        let kind = Kind::of(key);
        let cost = |value: &Bytes| match kind {
            Kind::Subscription => ENTRY_BYTES + key.len() + value.len(),
            Kind::Connection | Kind::Other => 1,
        };
        self.0[kind as usize] = self.of(kind) + new.map_or(0, cost) - old.map_or(0, cost);
    }
}
