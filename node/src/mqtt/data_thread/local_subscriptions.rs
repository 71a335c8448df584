//! Subscriptions of clients in this process. A subscription ends when its channel is found closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use outpost_actors::shard::Shard;
use outpost_model::{Message, TopicFilter};
use tokio::sync::mpsc;
use tracing::warn;

use super::tail::Tail;

/// Subscriptions of the node itself, for wired devices and for `Client::subscribe` of an embedding program. A further one is an error.
pub const LOCAL_SUBSCRIPTIONS_MAX: usize = 4_096;

type Channel = mpsc::Sender<Arc<Message>>;

#[derive(Default)]
pub(super) struct LocalSubscriptions {
    by_number: BTreeMap<u32, (TopicFilter, Channel)>,
    /// Tails have the odd numbers, so a message for one that has ended does not count as dropped.
    tails: BTreeMap<u32, (TopicFilter, Weak<Tail>)>,
    /// A free number is not taken again, because events for its subscription may still be queued.
    next_number: u32,
}

impl LocalSubscriptions {
    /// `false`: the limit is reached.
    pub(super) fn add(&mut self, filter: TopicFilter, channel: Channel, shard: &mut Shard) -> bool {
        self.remove_closed(shard);
        if self.by_number.len() >= LOCAL_SUBSCRIPTIONS_MAX {
            warn!(
                "refused the node's own subscription to {filter}: LOCAL_SUBSCRIPTIONS_MAX is {LOCAL_SUBSCRIPTIONS_MAX}"
            );
            return false;
        }
        shard.subscribe_local(&filter, self.next_number);
        self.by_number.insert(self.next_number, (filter, channel));
        self.next_number = self.next_number.wrapping_add(2);
        true
    }

    /// The HTTP API limits their number.
    pub(super) fn add_tail(&mut self, tail: Weak<Tail>, shard: &mut Shard) {
        self.remove_closed(shard);
        let Some(filter) = tail.upgrade().map(|tail| tail.filter.clone()) else { return };
        shard.subscribe_local(&filter, self.next_number + 1);
        self.tails.insert(self.next_number + 1, (filter, tail));
        self.next_number = self.next_number.wrapping_add(2);
    }

    /// `false`: the message was dropped, because the channel is full or closed.
    pub(super) fn deliver(
        &mut self,
        number: u32,
        message: Arc<Message>,
        shard: &mut Shard,
    ) -> bool {
        if number % 2 == 1 {
            match self.tails.get(&number).map(|(_, tail)| tail.upgrade()) {
                Some(Some(tail)) => tail.add(&message),
                Some(None) => self.remove_closed(shard),
                None => {}
            }
            return true;
        }
        let Some((_, channel)) = self.by_number.get(&number) else { return false };
        let is_taken = channel.try_send(message).is_ok();
        if !is_taken && channel.is_closed() {
            self.remove_closed(shard);
        }
        is_taken
    }

    fn remove_closed(&mut self, shard: &mut Shard) {
        for (number, (filter, _)) in
            self.tails.extract_if(.., |_, (_, tail)| tail.strong_count() == 0)
        {
            shard.unsubscribe_local(&filter, number);
        }
        self.by_number.retain(|number, (filter, channel)| {
            let is_closed = channel.is_closed();
            if is_closed {
                shard.unsubscribe_local(filter, *number);
            }
            !is_closed
        });
    }
}
