//! Keeps the order of a publisher's messages while a session changes from the forwarded ones to the direct ones.
//!
//! ```text
//!  publisher's node ─ 1 ─▶ earlier node ─ 1, forwarded ─▶ new node
//!                   ─ 2, once it knows the new node ────▶ parked, until the earlier node has nothing older
//! ```
//! The earlier node forwards message 2 as well, and in order. So the client does not wait: the parked copy is needed only for
//! the messages that come after the earlier node has stopped forwarding.
//!
//! When moves overlap, one earlier node may forward to another, which then sends messages in any order. In that case the forwarded
//! messages are parked too, until the reports show that nothing is on its way between these nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use outpost_model::{MessageId, NodeId};

use crate::topic_cursors::TopicId;

/// Time that a new message for a moving session waits while no older message of its node arrives. Shorter: a slow disk or
/// link changes the order; longer: a dead link that is not noticed yet delays messages as long.
pub const PARKED_MS_MAX: u64 = 4_000;

/// The parked messages of one session.
#[derive(Debug)]
pub struct Parking<T> {
    earlier: BTreeMap<NodeId, Earlier>,
    /// A topic keeps the order of arrival, also among publishers.
    topics: BTreeMap<TopicId, VecDeque<Parked<T>>>,
    /// When to give up on the nodes for whose older messages the session waits.
    due_ms: BTreeMap<NodeId, u64>,
    given_up: BTreeSet<NodeId>,
    /// The nodes that may have forwarded messages to an earlier node after the session had left that node.
    upstream: BTreeSet<NodeId>,
}

/// An earlier node of the session.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Earlier {
    /// Its queue is still coming.
    Sending,
    /// It may have older messages of any node. Its own ones count too, because the next move would give them another way.
    Forwarding,
    /// The same, and it was asked to report.
    Asked,
    /// It may have older messages of these nodes only.
    Reported(BTreeSet<NodeId>),
}

#[derive(Debug)]
struct Parked<T> {
    /// `None`: it waits only for the messages before it.
    id: Option<MessageId>,
    item: T,
}

impl<T> Default for Parking<T> {
    fn default() -> Self {
        Self {
            earlier: BTreeMap::new(),
            topics: BTreeMap::new(),
            due_ms: BTreeMap::new(),
            given_up: BTreeSet::new(),
            upstream: BTreeSet::new(),
        }
    }
}

impl<T> Parking<T> {
    /// A node begins to send its part of the session, perhaps again.
    pub fn expect(&mut self, node: NodeId) {
        self.earlier.insert(node, Earlier::Sending);
    }

    /// A move between linked nodes begins, in which only these nodes take part.
    pub fn begin_move(&mut self, nodes: &BTreeSet<NodeId>) {
        self.earlier.retain(|node, _| nodes.contains(node));
    }

    /// An earlier node may still get forwarded messages from these nodes.
    pub fn handle_upstream(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.upstream.extend(nodes);
    }

    /// The nodes that may still forward messages to this node.
    pub fn earlier_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.earlier.keys().copied()
    }

    /// A node has sent its queue and its subscriptions.
    pub fn handle_end(&mut self, node: NodeId) {
        self.earlier.entry(node).and_modify(|state| *state = Earlier::Forwarding);
    }

    /// A node names the nodes whose messages it still forwards. It forwards its own messages for as long as those of `me`.
    pub fn handle_report(&mut self, node: NodeId, mut senders: BTreeSet<NodeId>, me: NodeId) {
        senders.extend(senders.contains(&me).then_some(node));
        if let Some(state @ (Earlier::Asked | Earlier::Reported(_))) = self.earlier.get_mut(&node) {
            *state = Earlier::Reported(senders);
        }
    }

    /// A node forwards nothing any more, or cannot be waited for.
    pub fn handle_gone(&mut self, node: NodeId) {
        self.earlier.remove(&node);
    }

    /// Waits for no node any more.
    pub fn give_up(&mut self) {
        self.earlier.clear();
    }

    /// Returns whether a message that was still waiting has lost its order.
    pub fn handle_timeout(&mut self, now_ms: u64) -> bool {
        let due: Vec<NodeId> =
            self.due_ms.extract_if(.., |_, ms| *ms <= now_ms).map(|(node, _)| node).collect();
        let mut waiting = self.topics.values().flatten().filter_map(|parked| parked.id);
        let is_late = waiting.any(|id| due.contains(&id.node) && self.awaits(id.node, None));
        self.given_up.extend(due);
        is_late
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        self.due_ms.values().min().copied()
    }

    /// Whether another earlier node than `via` may still bring older messages that `node` has accepted.
    pub fn awaits(&self, node: NodeId, via: Option<NodeId>) -> bool {
        let is_simple = self.upstream.is_empty();
        let may_have_older = |(earlier, state): (&NodeId, &Earlier)| match state {
            // A message in front of its queue is newer than that queue, or is from an earlier move.
            _ if is_simple && Some(*earlier) == via && *state != Earlier::Sending => false,
            Earlier::Sending | Earlier::Forwarding | Earlier::Asked => true,
            Earlier::Reported(senders) => {
                senders.contains(&node) || !senders.is_disjoint(&self.upstream)
            }
        };
        !self.given_up.contains(&node) && self.earlier.iter().any(may_have_older)
    }

    /// Whether parked messages wait for what an earlier node still sends.
    pub fn waits_for(&self, earlier: NodeId) -> bool {
        !self.topics.is_empty() && self.earlier.contains_key(&earlier)
    }

    pub fn has_topic(&self, topic: TopicId) -> bool {
        self.topics.contains_key(&topic)
    }

    /// The parked message of a topic that is released next.
    pub fn first_of(&self, topic: TopicId) -> Option<&T> {
        Some(&self.topics.get(&topic)?.front()?.item)
    }

    /// Whether this message, or an older one of its node and topic, is parked.
    pub fn has_upto(&self, topic: TopicId, id: MessageId) -> bool {
        let mut parked =
            self.topics.get(&topic).into_iter().flatten().filter_map(|parked| parked.id);
        parked.find(|other| other.node == id.node).is_some_and(|oldest| oldest.seq <= id.seq)
    }

    /// Parks a message. Without an id, it only keeps its place behind the other messages of its topic.
    pub fn park(&mut self, topic: TopicId, id: Option<MessageId>, item: T, now_ms: u64) {
        let queue = self.topics.entry(topic).or_default();
        let mut place = queue.len();
        if let Some(id) = id {
            self.due_ms.entry(id.node).or_insert(now_ms + PARKED_MS_MAX);
            // Messages from several earlier nodes do not arrive in order.
            let of_node = queue.iter().enumerate().rev().filter_map(|(index, parked)| {
                Some((index, parked.id.filter(|other| other.node == id.node)?.seq))
            });
            place = of_node
                .take_while(|(_, seq)| *seq > id.seq)
                .last()
                .map_or(place, |(index, _)| index);
        }
        queue.insert(place, Parked { id, item });
    }

    /// The only awaited node has forwarded a message, so it has nothing older. Returns the messages that need not wait any more.
    pub fn handle_forwarded(&mut self, topic: TopicId, id: MessageId, now_ms: u64) -> Vec<T> {
        self.due_ms.entry(id.node).and_modify(|due_ms| *due_ms = now_ms + PARKED_MS_MAX);
        let Some(queue) = self.topics.get_mut(&topic) else { return Vec::new() };
        let is_due = |parked: &mut Parked<T>| {
            parked.id.is_none_or(|it| it.node == id.node && it.seq <= id.seq)
        };
        let due =
            std::iter::from_fn(|| queue.pop_front_if(is_due)).map(|parked| parked.item).collect();
        if queue.is_empty() {
            self.topics.remove(&topic);
        }
        due
    }

    /// Takes the messages out that wait for no node. Each topic is in order.
    pub fn poll_released(&mut self) -> Vec<T> {
        let mut topics = std::mem::take(&mut self.topics);
        let mut released = Vec::new();
        topics.retain(|_, queue| {
            let is_due =
                |parked: &mut Parked<T>| parked.id.is_none_or(|id| !self.awaits(id.node, None));
            released.extend(
                std::iter::from_fn(|| queue.pop_front_if(is_due)).map(|parked| parked.item),
            );
            !queue.is_empty()
        });
        self.topics = topics;
        let mut due_ms = std::mem::take(&mut self.due_ms);
        due_ms.retain(|node, _| self.awaits(*node, None));
        self.due_ms = due_ms;
        released
    }

    /// The nodes to ask for their reports now. Most moves park nothing, and need no report.
    pub fn poll_questions(&mut self) -> Vec<NodeId> {
        let is_needed = !self.due_ms.is_empty();
        let unasked = self
            .earlier
            .iter_mut()
            .filter(|(_, state)| is_needed && **state == Earlier::Forwarding);
        let ask = |(node, state): (&NodeId, &mut Earlier)| {
            *state = Earlier::Asked;
            *node
        };
        unasked.map(ask).collect()
    }

    pub fn is_over(&self) -> bool {
        self.earlier.is_empty() && self.topics.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: NodeId = NodeId(1);
    const SECOND: NodeId = NodeId(2);
    const PUBLISHER: NodeId = NodeId(3);
    const ME: NodeId = NodeId(4);
    const TOPIC: TopicId = TopicId(7);
    const NONE: [u64; 0] = [];

    #[test]
    fn a_direct_message_waits_until_the_earlier_node_has_nothing_older() {
        let mut parking = forwarded_by(&[EARLIER]);
        assert!(parking.awaits(PUBLISHER, None) && parking.awaits(EARLIER, None));
        assert_eq!(parking.poll_questions(), []);
        park(&mut parking, &[5, 6]);
        assert_eq!(parking.poll_questions(), [EARLIER]);
        assert_eq!(parking.handle_forwarded(TOPIC, id(4), 0), NONE);
        assert_eq!(parking.handle_forwarded(TOPIC, id(5), 0), [5]);
        parking.handle_report(EARLIER, [PUBLISHER].into(), ME);
        assert_eq!(parking.poll_released(), NONE);
        parking.handle_report(EARLIER, [SECOND].into(), ME);
        assert_eq!((parking.poll_released(), parking.poll_timeout()), (vec![6], None));
    }

    #[test]
    fn the_messages_of_two_earlier_nodes_are_sorted() {
        let mut parking = forwarded_by(&[EARLIER, SECOND]);
        assert!(parking.awaits(PUBLISHER, Some(EARLIER)));
        park(&mut parking, &[6, 4, 7, 5]);
        parking.park(TOPIC, None, 0, 0);
        parking.handle_gone(EARLIER);
        assert_eq!(parking.poll_released(), NONE);
        parking.handle_gone(SECOND);
        assert_eq!(parking.poll_released(), [4, 5, 6, 7, 0]);
        assert!(parking.is_over());
    }

    #[test]
    fn a_message_stays_behind_that_of_another_publisher() {
        let mut parking = forwarded_by(&[EARLIER]);
        parking.park(TOPIC, Some(MessageId { node: SECOND, seq: 1 }), 1, 0);
        park(&mut parking, &[5]);
        assert_eq!(parking.handle_forwarded(TOPIC, id(6), 0), NONE);
        assert!(parking.has_upto(TOPIC, id(6)) && !parking.has_upto(TOPIC, id(4)));
    }

    #[test]
    fn the_wait_ends_when_no_older_message_arrives() {
        let mut parking = forwarded_by(&[EARLIER]);
        park(&mut parking, &[9]);
        parking.handle_forwarded(TOPIC, id(1), 1_000);
        assert!(!parking.handle_timeout(PARKED_MS_MAX));
        assert!(parking.handle_timeout(1_000 + PARKED_MS_MAX));
        assert_eq!(parking.poll_released(), [9]);
    }

    fn forwarded_by(nodes: &[NodeId]) -> Parking<u64> {
        let mut parking = Parking::default();
        for node in nodes {
            parking.expect(*node);
            parking.handle_end(*node);
        }
        parking
    }

    fn park(parking: &mut Parking<u64>, numbers: &[u64]) {
        numbers.iter().for_each(|seq| parking.park(TOPIC, Some(id(*seq)), *seq, 0));
    }

    fn id(seq: u64) -> MessageId {
        MessageId { node: PUBLISHER, seq }
    }
}
