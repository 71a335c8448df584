//! Shadow requests that wait for their turn, in one queue for each client id.
//!
//! - A queue outlasts its connection, so a device may send its reports and leave at once.
//! - All waiting requests of one thing are in one queue, so they keep their order, whichever clients have sent them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use bytestring::ByteString;
use outpost_flow::{Budget, Class};
use outpost_mqtt::packet::ReasonCode;

use crate::shard::durability::after_sync::AckTo;

/// From this number of unanswered requests on, a queue may have only one. So the backlogs of some devices leave room for others.
const CROWDED_REQUESTS: usize = 256;

/// From this number of unanswered requests on, queues take turns. The number is below the size of the shadow service's mailbox.
const REQUESTS_AT_ONCE: usize = 768;

/// Approximate memory of an entry, without topic and payload.
const ENTRY_BYTES: usize = 256;

pub(crate) struct Request {
    pub client: ByteString,
    pub topic: ByteString,
    pub payload: Bytes,
    pub ack_to: AckTo,
}

pub(crate) enum Entry {
    Request(Request),
    /// An acknowledgement that must not overtake the requests before it.
    Ack(AckTo, ReasonCode),
}

#[derive(Default)]
pub(crate) struct ShadowQueues {
    /// Only clients with a waiting or unanswered request.
    clients: BTreeMap<ByteString, Queue>,
    /// For each thing with waiting requests: the client whose queue has them, and their number.
    things: BTreeMap<String, (ByteString, usize)>,
    /// Queues whose first entry may be due, each once. Any other queue waits for one of its own answers.
    turns: VecDeque<ByteString>,
    unanswered: usize,
    bytes: usize,
    charged: usize,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Entry>,
    /// The number of waiting entries for which [`Entry::holds_acks`] is true.
    holding: usize,
    unanswered: usize,
    /// The size of this client's entries, in all queues.
    bytes: usize,
    has_turn: bool,
}

impl Request {
    fn thing(&self) -> &str {
        self.topic.split('/').nth(2).unwrap_or_default()
    }
}

impl Entry {
    /// The client that this entry of a queue counts for, and the entry's size.
    pub(crate) fn cost<'a>(&'a self, queue: &'a ByteString) -> (&'a ByteString, usize) {
        match self {
            Self::Request(it) => (&it.client, ENTRY_BYTES + it.topic.len() + it.payload.len()),
            Self::Ack(..) => (queue, ENTRY_BYTES),
        }
    }

    /// A client takes an acknowledgement as proof that its earlier QoS 0 requests were taken, and may go on at another node.
    fn holds_acks(&self) -> bool {
        matches!(
            self,
            Self::Request(Request { ack_to: AckTo::None, .. }) | Self::Ack(AckTo::Client { .. }, _)
        )
    }
}

impl ShadowQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// The number of waiting and unanswered requests.
    pub(crate) fn len(&self) -> usize {
        self.unanswered + self.things.values().map(|(_, count)| count).sum::<usize>()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn bytes_of(&self, client: &str) -> usize {
        self.clients.get(client).map_or(0, |queue| queue.bytes)
    }

    /// Whether a client has a waiting or unanswered request.
    pub(crate) fn has(&self, client: &str) -> bool {
        self.clients.contains_key(client)
    }

    /// Whether the next acknowledgement for a client belongs into the client's queue.
    pub(crate) fn holds_acks(&self, client: &str) -> bool {
        self.clients.get(client).is_some_and(|queue| queue.holding > 0)
    }

    /// The queue with the waiting requests of a thing.
    pub(crate) fn queue_of(&self, thing: &str) -> Option<ByteString> {
        self.things.get(thing).map(|(queue, _)| queue.clone())
    }

    pub(crate) fn push_request(&mut self, request: Request) {
        let thing = self.things.entry(request.thing().to_owned());
        let (queue, count) = thing.or_insert_with(|| (request.client.clone(), 0));
        *count += 1;
        let queue = queue.clone();
        self.push(&queue, Entry::Request(request));
    }

    pub(crate) fn push_ack(&mut self, queue: &ByteString, ack_to: AckTo, reason: ReasonCode) {
        self.push(queue, Entry::Ack(ack_to, reason));
    }

    /// Removes the oldest waiting QoS 0 request with the client and the topic of this request. `false`: there is none.
    pub(crate) fn drop_oldest_like(&mut self, new: &Request) -> bool {
        let Some(queue) = self.queue_of(new.thing()) else { return false };
        let is_like = |entry: &Entry| matches!(entry, Entry::Request(old) if old.ack_to == AckTo::None && old.client == new.client && old.topic == new.topic);
        let place = self.clients.get(&queue).and_then(|it| it.waiting.iter().position(is_like));
        place.and_then(|place| self.remove(&queue, place)).is_some()
    }

    /// The next entry that is due, with its queue. A request counts as unanswered from now on.
    pub(crate) fn pop(&mut self, in_flight_max: usize) -> Option<(ByteString, Entry)> {
        let allowance = if self.unanswered < CROWDED_REQUESTS { in_flight_max } else { 1 };
        while self.unanswered < REQUESTS_AT_ONCE {
            let name = self.turns.pop_front()?;
            let queue = self.clients.get_mut(&name)?;
            queue.has_turn = false;
            if let Some(Entry::Request(_)) = queue.waiting.front() {
                if queue.unanswered >= allowance {
                    continue;
                }
                queue.unanswered += 1;
                self.unanswered += 1;
            }
            let entry = self.remove(&name, 0);
            self.review(&name);
            if let Some(entry) = entry {
                self.review(entry.cost(&name).0);
                return Some((name, entry));
            }
        }
        None
    }

    /// Takes all waiting entries. Their requests never count as unanswered.
    pub(crate) fn take_all(&mut self) -> Vec<Entry> {
        let mut all = Vec::new();
        self.clients.retain(|_, queue| {
            all.extend(queue.waiting.drain(..));
            *queue = Queue { unanswered: queue.unanswered, ..Queue::default() };
            queue.unanswered > 0
        });
        self.things.clear();
        self.turns.clear();
        self.bytes = 0;
        all
    }

    pub(crate) fn note_answer(&mut self, name: &ByteString) {
        let Some(queue) = self.clients.get_mut(name) else { return };
        queue.unanswered -= 1;
        self.unanswered -= 1;
        self.review(name);
    }

    pub(crate) fn charge(&mut self, budget: &mut Budget) {
        budget.recharge(Class::Buffers, self.charged as u64, self.bytes as u64);
        self.charged = self.bytes;
    }

    fn push(&mut self, name: &ByteString, entry: Entry) {
        let (client, bytes) = entry.cost(name);
        self.clients.entry(client.clone()).or_default().bytes += bytes;
        self.bytes += bytes;
        let queue = self.clients.entry(name.clone()).or_default();
        queue.holding += usize::from(entry.holds_acks());
        queue.waiting.push_back(entry);
        if queue.waiting.len() == 1 {
            self.review(name);
        }
    }

    fn remove(&mut self, name: &ByteString, place: usize) -> Option<Entry> {
        let queue = self.clients.get_mut(name)?;
        let entry = queue.waiting.remove(place)?;
        queue.holding -= usize::from(entry.holds_acks());
        let (client, bytes) = entry.cost(name);
        self.clients.get_mut(client)?.bytes -= bytes;
        self.bytes -= bytes;
        if let Entry::Request(request) = &entry {
            match self.things.get_mut(request.thing()) {
                Some((_, count)) if *count > 1 => *count -= 1,
                _ => _ = self.things.remove(request.thing()),
            }
        }
        Some(entry)
    }

    /// Gives a turn to a queue with entries, and forgets a client that has nothing left.
    fn review(&mut self, name: &ByteString) {
        let Some(queue) = self.clients.get_mut(name).filter(|queue| !queue.has_turn) else {
            return;
        };
        if !queue.waiting.is_empty() {
            queue.has_turn = true;
            self.turns.push_back(name.clone());
        } else if queue.unanswered == 0 && queue.bytes == 0 {
            self.clients.remove(name);
        }
    }
}
