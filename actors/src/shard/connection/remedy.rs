//! The rule action `disconnect`.

use std::collections::BTreeSet;

use outpost_model::Now;
use outpost_mqtt::packet::ReasonCode;

use crate::shard::Shard;
use crate::shard::bridge::Kind;

impl Shard {
    /// Closes each connection whose login or client id is one of these names. Wills are published, and sessions stay.
    /// Returns the names that had a connection.
    pub fn disconnect_devices(&mut self, names: &BTreeSet<String>, now: Now) -> BTreeSet<String> {
        self.set_now(now);
        let (mut found, mut connections) = (BTreeSet::new(), Vec::new());
        for (_, slot) in self.sessions.iter().filter(|(_, slot)| slot.kind != Kind::Own) {
            let Some(conn) = slot.conn else { continue };
            let own = slot.user.as_deref().into_iter().chain([&*slot.client_id]);
            let named: Vec<_> = own.filter_map(|name| names.get(name)).cloned().collect();
            connections.extend((!named.is_empty()).then_some(conn));
            found.extend(named);
        }
        for conn in connections {
            self.close(conn, ReasonCode::AdministrativeAction, "cut off by a rule");
            self.settle();
        }
        found
    }
}
