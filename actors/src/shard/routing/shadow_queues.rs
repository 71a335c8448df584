//! Shadow requests that wait for their turn, in one queue for each client id.
//!
//! A queue outlasts its connection, so a device may send its reports and leave at once.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use bytestring::ByteString;

use crate::shard::durability::after_sync::AckTo;

/// From this number of unanswered requests on, a client may have only one. So the backlogs of some devices leave room for others.
const CROWDED_REQUESTS: usize = 256;

/// From this number of unanswered requests on, clients take turns. The number is below the size of the shadow hub's mailbox.
const REQUESTS_AT_ONCE: usize = 768;

/// All queues together hold as many bytes as this number of full queues.
const FULL_QUEUES: usize = 16;

/// Approximate memory of a waiting request, without topic and payload.
const REQUEST_BYTES: usize = 256;

pub(crate) struct Request {
    pub topic: ByteString,
    pub payload: Bytes,
    pub ack_to: AckTo,
}

#[derive(Default)]
pub(crate) struct ShadowQueues {
    /// Only clients with a waiting or unanswered request.
    clients: BTreeMap<ByteString, Queue>,
    /// Clients whose next request may be due, each once. Any other queue waits for an answer to its own client.
    turns: VecDeque<ByteString>,
    unanswered: usize,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Request>,
    unanswered: usize,
    bytes: usize,
    has_turn: bool,
}

impl Request {
    fn bytes(&self) -> usize {
        REQUEST_BYTES + self.topic.len() + self.payload.len()
    }
}

impl Queue {
    fn ask_for_turn(&mut self, client: &ByteString, turns: &mut VecDeque<ByteString>) {
        if !self.waiting.is_empty() && !self.has_turn {
            self.has_turn = true;
            turns.push_back(client.clone());
        }
    }
}

impl ShadowQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// The number of waiting and unanswered requests.
    pub(crate) fn len(&self) -> usize {
        self.unanswered + self.clients.values().map(|queue| queue.waiting.len()).sum::<usize>()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a client has a waiting or unanswered request.
    pub(crate) fn has(&self, client: &str) -> bool {
        self.clients.contains_key(client)
    }

    /// Whether a further request would have to wait behind those of its client, and would find no room.
    pub(crate) fn is_full(&self, client: &str, in_flight_max: usize, bytes_max: usize) -> bool {
        self.clients.get(client).is_some_and(|queue| {
            (queue.bytes > 0 || queue.unanswered >= self.allowance(in_flight_max))
                && (queue.bytes >= bytes_max || self.are_all_full(bytes_max))
        })
    }

    /// Returns the request if it cannot wait, because other clients have taken all room. The request then counts as unanswered.
    pub(crate) fn push(
        &mut self,
        client: &ByteString,
        request: Request,
        bytes_max: usize,
    ) -> Option<Request> {
        let are_all_full = self.are_all_full(bytes_max);
        let queue = self.clients.entry(client.clone()).or_default();
        if are_all_full && queue.waiting.is_empty() {
            queue.unanswered += 1;
            self.unanswered += 1;
            return Some(request);
        }
        queue.bytes += request.bytes();
        self.bytes += request.bytes();
        queue.waiting.push_back(request);
        queue.ask_for_turn(client, &mut self.turns);
        None
    }

    /// The next request that is due, with its client. The request counts as unanswered from now on.
    pub(crate) fn pop(&mut self, in_flight_max: usize) -> Option<(ByteString, Request)> {
        let allowance = self.allowance(in_flight_max);
        while self.unanswered < REQUESTS_AT_ONCE {
            let client = self.turns.pop_front()?;
            let queue = self.clients.get_mut(&client)?;
            queue.has_turn = false;
            if queue.unanswered < allowance {
                let request = queue.waiting.pop_front()?;
                queue.bytes -= request.bytes();
                self.bytes -= request.bytes();
                queue.unanswered += 1;
                self.unanswered += 1;
                queue.ask_for_turn(&client, &mut self.turns);
                return Some((client, request));
            }
        }
        None
    }

    /// Takes all waiting requests. These never count as unanswered.
    pub(crate) fn take_all(&mut self) -> Vec<(ByteString, Request)> {
        let mut all = Vec::new();
        self.clients.retain(|client, queue| {
            all.extend(queue.waiting.drain(..).map(|request| (client.clone(), request)));
            *queue = Queue { unanswered: queue.unanswered, ..Queue::default() };
            queue.unanswered > 0
        });
        self.turns.clear();
        self.bytes = 0;
        all
    }

    pub(crate) fn note_answer(&mut self, client: &ByteString) {
        let Some(queue) = self.clients.get_mut(client) else { return };
        queue.unanswered -= 1;
        self.unanswered -= 1;
        queue.ask_for_turn(client, &mut self.turns);
        if queue.unanswered == 0 && queue.waiting.is_empty() {
            self.clients.remove(client);
        }
    }

    fn allowance(&self, in_flight_max: usize) -> usize {
        if self.unanswered < CROWDED_REQUESTS { in_flight_max } else { 1 }
    }

    fn are_all_full(&self, bytes_max: usize) -> bool {
        self.bytes >= bytes_max.saturating_mul(FULL_QUEUES)
    }
}
