//! Takes new sessions and subscriptions from the rations of [`outpost_flow::idle_memory`]. The node's own clients have no ration.

use std::sync::Arc;

use outpost_flow::{Budget, Owner};

use crate::ports::Identity;
use crate::session::SessionId;
use crate::shard::memory::{SESSION_BYTES, subscription_bytes};
use crate::shard::session::slot::SessionSlot;
use crate::shard::{ConnId, Connections};

impl Connections {
    /// For a persistent session. Counts that session.
    pub(super) fn may_add_session(&self, conn: ConnId, of: &Identity, budget: &mut Budget) -> bool {
        let owner = self.owner(conn, of.user.as_ref(), budget);
        owner.is_none_or(|owner| budget.idle.take(owner, SESSION_BYTES))
    }

    /// For a new subscription. Counts that subscription.
    pub(crate) fn may_subscribe(
        &self,
        (session, slot): (SessionId, &SessionSlot),
        filter: &str,
        budget: &mut Budget,
    ) -> bool {
        let owner = slot.conn.and_then(|conn| self.owner(conn, slot.user.as_ref(), budget));
        match owner {
            None => true,
            Some(owner) if slot.durable => budget.idle.take(owner, subscription_bytes(filter)),
            Some(_) => {
                budget.idle.borrow(Owner::Session(session.into()), subscription_bytes(filter))
            }
        }
    }

    /// The login of a client, or else its address. `None`: no ration applies.
    fn owner(&self, conn: ConnId, user: Option<&Arc<str>>, budget: &Budget) -> Option<Owner> {
        let connection =
            self.get(conn).filter(|_| budget.idle.is_rationed() && !self.is_own(conn))?;
        Some(user.cloned().map_or_else(|| Owner::Address(connection.remote().ip()), Owner::Login))
    }
}
