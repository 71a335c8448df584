//! The login behind a client id, for `outpost why`. Logins of ended sessions are kept for a while, because a client that
//! publishes and leaves is gone before anybody asks.

use std::collections::VecDeque;

use outpost_model::Now;

use crate::ports::Identity;
use crate::shard::bridge::Kind;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Clocks, Diagnostics, Sessions};

/// Logins of ended sessions kept for `outpost why`; a new one replaces the oldest. Lower: `outpost why` gives no verdict
/// about a client that left a moment ago; higher: more memory.
pub const ENDED_LOGINS_MAX: usize = 1_024;

/// What the access rules need to know about a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub identity: Identity,
    pub is_bridge: bool,
    /// The end of its session, milliseconds since 1970. `None` while the session lasts.
    pub ended_wall_ms: Option<u64>,
}

impl Login {
    fn of(slot: &SessionSlot, ended_wall_ms: Option<u64>) -> Self {
        Self { identity: slot.identity(), is_bridge: slot.kind != Kind::Client, ended_wall_ms }
    }
}

#[derive(Debug, Default)]
pub(super) struct EndedLogins(VecDeque<Login>);

impl Diagnostics {
    /// The login of a client's session, or else of its last ended session.
    pub(crate) fn login_of(&self, client_id: &str, sessions: &Sessions) -> Option<Login> {
        let slot = sessions.of_client(client_id).and_then(|session| sessions.get(session));
        slot.map(|slot| Login::of(slot, None)).or_else(|| {
            let mut ended = self.ended_logins.0.iter().rev();
            ended.find(|login| login.identity.client_id == client_id).cloned()
        })
    }

    pub(crate) fn note_login_ended(&mut self, slot: &SessionSlot, clocks: &Clocks, now: Now) {
        let login = Login::of(slot, Some(clocks.wall_now(now).wall_ms));
        let ended = &mut self.ended_logins.0;
        if ended.len() == ENDED_LOGINS_MAX {
            ended.pop_front();
        }
        ended.push_back(login);
    }
}
