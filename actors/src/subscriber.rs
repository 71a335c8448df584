//! The subscriber: the actor of one subscription. It has the topic filter and the options, and decides how its session gets a
//! message.
//!
//! ```text
//!  channel ─ Offer ─▶ subscriber ─ Grant ─▶ the queue of its session
//! ```
//! A subscriber keeps no message and never waits, so it answers at once and has no mailbox. An offer cannot change the
//! subscription, which therefore outlives a panic.

use std::num::NonZeroU32;
use std::sync::Arc;

use outpost_model::QoS;
use outpost_mqtt::packet::SubscribeOptions;

use crate::session::SessionId;

/// From a channel or a share group: messages on a topic that the filter matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Offer {
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// The subscriber's own session has published them.
    pub(crate) is_own: bool,
    /// The fast path offers a run of messages at once.
    pub(crate) count: u32,
}

/// From the session: a SUBSCRIBE for the same filter. The options change in place, so that no message is missed (MQTT-3.8.4-3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) options: SubscribeOptions,
    pub(crate) id: Option<u32>,
}

/// The answer to an [`Offer`]: the session gets the messages like this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// The subscription identifier.
    pub(crate) id: Option<NonZeroU32>,
}

#[derive(Debug)]
pub(crate) struct Subscriber {
    session: SessionId,
    filter: Arc<str>,
    options: SubscribeOptions,
    id: Option<NonZeroU32>,
    /// Messages that were granted since the last restart.
    pub(crate) forwarded: u64,
}

impl Subscriber {
    pub(crate) fn new(
        session: SessionId,
        filter: Arc<str>,
        Change { options, id }: Change,
    ) -> Self {
        Self { session, filter, options, id: id.and_then(NonZeroU32::new), forwarded: 0 }
    }

    /// `None`: the session does not want the messages.
    #[inline]
    pub(crate) fn handle_offer(&mut self, offer: Offer) -> Option<Grant> {
        let grant = self.decide(offer)?;
        self.forwarded += u64::from(offer.count);
        Some(grant)
    }

    /// Returns the former options.
    pub(crate) fn handle_change(&mut self, Change { options, id }: Change) -> SubscribeOptions {
        self.id = id.and_then(NonZeroU32::new);
        std::mem::replace(&mut self.options, options)
    }

    /// The decision alone (MQTT 5, §3.8.3.1).
    #[inline]
    pub(crate) fn decide(&self, offer: Offer) -> Option<Grant> {
        if offer.is_own && self.options.no_local {
            return None;
        }
        Some(Grant {
            qos: offer.qos.min(self.options.qos),
            retain: offer.retain && self.options.retain_as_published,
            id: self.id,
        })
    }

    pub(crate) fn restart(&mut self) {
        self.forwarded = 0;
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn filter(&self) -> &str {
        &self.filter
    }

    pub(crate) fn options(&self) -> SubscribeOptions {
        self.options
    }

    pub(crate) fn id(&self) -> Option<u32> {
        self.id.map(NonZeroU32::get)
    }
}

impl Grant {
    /// A session with several matching subscriptions gets one copy, with the highest QoS granted (MQTT-3.3.5-1).
    pub(crate) fn join(self, other: Self) -> Self {
        Self { qos: self.qos.max(other.qos), retain: self.retain || other.retain, id: self.id }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFER: Offer = Offer { qos: QoS::ExactlyOnce, retain: true, is_own: false, count: 3 };

    #[test]
    fn the_options_decide_on_qos_retain_flag_and_own_messages() {
        let options = SubscribeOptions { qos: QoS::AtLeastOnce, ..SubscribeOptions::default() };
        let mut subscriber =
            Subscriber::new(SessionId::at(1), "a/#".into(), Change { options, id: None });
        let plain = Grant { qos: QoS::AtLeastOnce, retain: false, id: None };
        assert_eq!(subscriber.handle_offer(Offer { is_own: true, ..OFFER }), Some(plain));

        let options = SubscribeOptions { no_local: true, retain_as_published: true, ..options };
        subscriber.handle_change(Change { options, id: Some(7) });
        assert_eq!(subscriber.handle_offer(Offer { is_own: true, ..OFFER }), None);
        let marked = Grant { qos: QoS::AtMostOnce, retain: true, id: NonZeroU32::new(7) };
        assert_eq!(subscriber.handle_offer(Offer { qos: QoS::AtMostOnce, ..OFFER }), Some(marked));
        assert_eq!(subscriber.forwarded, 6);
    }
}
