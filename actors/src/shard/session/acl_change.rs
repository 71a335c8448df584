//! Checks stored sessions against changed access rules. Rules change with a restart only. Subscriptions are then
//! checked at once, queued messages when they are read from disk.

use outpost_model::QoS;
use outpost_mqtt::window::{Delivery, SendProgress};
use outpost_store::{ReadError, Space};

use crate::ledger::DropReason;
use crate::ports::Action;
use crate::shard::{LogLevel, Shard};

/// Key in `Space::Meta` of the rules that all subscriptions on disk comply with.
const RULES_KEY: &[u8] = b"rules_epoch";

/// Removed subscriptions that are logged one by one. Fewer: `outpost why` has to be asked; more: a mistake in the rules
/// floods the log.
const LOGGED: usize = 20;

impl Shard {
    /// Removes the subscriptions that changed rules forbid.
    pub(crate) fn revoke_subscriptions(&mut self) -> Result<(), ReadError> {
        let before = self.journal.store().get(Space::Meta, RULES_KEY)?;
        let before = before.and_then(|value| value.as_ref().try_into().ok());
        let epoch = self.gate.epoch();
        if before.map_or(0, u64::from_be_bytes) == epoch {
            return Ok(());
        }
        let revoked = self.denied_subscriptions();
        let count = revoked.len();
        for (index, (session, filter)) in revoked.into_iter().enumerate() {
            self.remove_subscription(session, &filter);
            self.note_revoked(session, &filter);
            if index < LOGGED {
                let client_id = &self.sessions[session].client_id;
                let text = format!(
                    "the access rules have changed: client {client_id:?} may not subscribe to {filter:?} any more; its \
                     subscription is gone, and what was queued of topics it may not read will be dropped"
                );
                self.log(LogLevel::Warn, text);
            }
        }
        if count > LOGGED {
            let more = count - LOGGED;
            self.log(LogLevel::Warn, format!("and {more} more subscriptions were taken away so"));
        }
        // In the batch that removes the subscriptions: a crash loses both or neither.
        let epoch = epoch.to_be_bytes().to_vec();
        self.journal.put(Space::Meta, RULES_KEY.to_vec(), epoch.into());
        Ok(())
    }

    fn denied_subscriptions(&self) -> Vec<(u32, String)> {
        let sessions = self.sessions.iter().map(|(session, _)| session);
        let of = |session| self.denied_filters(session).into_iter().map(move |f| (session, f));
        sessions.flat_map(of).collect()
    }

    pub(crate) fn denied_filters(&self, session: u32) -> Vec<String> {
        let slot = &self.sessions[session];
        let identity = slot.identity();
        let filters = slot.subscriptions.iter().map(|(filter, _)| &**filter);
        let refused = filters
            .filter(|filter| !self.gate.allows(&identity, Action::Subscribe, pattern_of(filter)));
        refused.map(ToOwned::to_owned).collect()
    }

    /// Returns a delivery read from disk, or drops it when the rules forbid the client its topic. A permitted filter
    /// covers no forbidden topic, so present subscriptions lose nothing.
    pub(crate) fn still_allowed(
        &mut self,
        session: u32,
        (delivery, progress): (Delivery, SendProgress),
    ) -> Option<(Delivery, SendProgress)> {
        let identity = self.sessions.get(session)?.identity();
        if progress == SendProgress::Released
            || self.gate.allows(&identity, Action::Subscribe, &delivery.message.topic)
        {
            return Some((delivery, progress));
        }
        if progress != SendProgress::Unsent && delivery.qos == QoS::ExactlyOnce {
            // QoS 2 is under way, and both sides know the packet id: the exchange goes on without the message.
            self.write_released(session, &delivery);
            return Some((delivery, SendProgress::Released));
        }
        self.drop_for(session, DropReason::Revoked, 1, &delivery.message.topic);
        self.reroute(&delivery, false);
        let cost_bytes = delivery.message.cost_bytes() as u64;
        self.forget_delivery(session, delivery.seq, delivery.message.id, cost_bytes);
        None
    }
}

/// A filter without its share group.
fn pattern_of(filter: &str) -> &str {
    let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    shared.map_or(filter, |(_, pattern)| pattern)
}
