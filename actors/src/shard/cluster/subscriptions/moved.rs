//! Adds the subscriptions that a client has made at another node.

use outpost_model::TopicFilter;

use crate::record::SubscriptionRecord;
use crate::session::SessionId;
use crate::shard::routing::subscribe::options_of;
use crate::shard::{NAME_BYTES_MAX, Shard};

impl Shard {
    /// Restores a subscription of a moved session. True when the session gets more messages than before.
    pub(crate) fn subscribe_again(
        &mut self,
        session: SessionId,
        filter: &str,
        record: SubscriptionRecord,
    ) -> bool {
        let cell = self.sessions[session].subscriptions.get(filter);
        // Without an entry it is unknown which subscription is newer. With the higher QoS no message is lost.
        cell.and_then(|cell| self.scheduler.subscription_of(cell))
            .is_none_or(|(here, _)| here.qos < options_of(record.options).qos)
            && self.set_subscription(session, filter, record)
    }

    /// Adds or changes a subscription that was made at another node. False: this node cannot take it.
    pub(crate) fn set_subscription(
        &mut self,
        session: SessionId,
        filter: &str,
        record: SubscriptionRecord,
    ) -> bool {
        let slot = &self.sessions[session];
        let Ok(parsed) = TopicFilter::new(filter.to_owned()) else { return false };
        if filter.len() > NAME_BYTES_MAX {
            return false; // too long for any client
        }
        let options = options_of(record.options);
        if slot.subscriptions.get(filter).is_some() {
            self.change_subscription(session, &parsed, options, record.id);
            self.sessions.write_subscription(
                session,
                filter,
                options,
                record.id,
                &mut self.journal,
            );
            return true;
        }
        if slot.subscriptions.len() >= self.config.subscriptions_max {
            self.notes().count_lost_subscription(session, filter, false);
            self.notes().note_revoked(
                session,
                filter,
                "this node allows fewer (limits.subscriptions_max)".into(),
            );
            return false;
        }
        self.insert_subscription(session, &parsed, options, record.id);
        self.sessions.write_subscription(session, filter, options, record.id, &mut self.journal);
        true
    }
}
