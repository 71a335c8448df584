//! Restores the order of a queue whose messages have come by several ways.
//!
//! A crash or a cut during a move can bring old messages of a publisher behind newer ones. Until they are sent, that can be undone,
//! because the ids of one node rise.

use std::collections::BTreeMap;

use outpost_model::MessageId;

use crate::topic_cursors::TopicId;

/// The positions of the messages in their right order. A late message goes just before the first later one of its node and topic.
/// All others keep their order, so the last message of each topic stays the last one, unless it is late itself.
pub fn sorted(queue: &[Option<(MessageId, TopicId)>]) -> Vec<usize> {
    // For each flow, the messages that were not late, with their positions.
    let mut timely = BTreeMap::<_, Vec<(u64, usize)>>::new();
    let mut places = Vec::with_capacity(queue.len());
    for (position, message) in queue.iter().enumerate() {
        let Some((id, topic)) = *message else {
            places.push((position, 0, position));
            continue;
        };
        // A node with another disk begins at a random number, far from the earlier ones.
        let flow = timely.entry((id.node, id.seq >> 32, topic)).or_default();
        let later = flow.get(flow.partition_point(|(seq, _)| *seq <= id.seq)).map(|(_, at)| *at);
        if later.is_none() {
            flow.push((id.seq, position));
        }
        places.push((later.unwrap_or(position), id.seq, position));
    }
    places.sort_unstable();
    places.into_iter().map(|(.., position)| position).collect()
}

#[cfg(test)]
mod tests {
    use outpost_model::NodeId;

    use super::*;

    #[test]
    fn late_messages_go_before_the_later_ones_of_their_node_and_topic() {
        let message =
            |node, seq, topic| Some((MessageId { node: NodeId(node), seq }, TopicId(topic)));
        let (a5, b9, a3) = (message(1, 5, 0), message(2, 9, 0), message(1, 3, 0));
        assert_eq!(sorted(&[None, a5, b9, None, message(1, 4, 0), a3]), [0, 5, 4, 1, 2, 3]);
        assert_eq!(sorted(&[a3, message(1, 7, 0), b9, a5, a5]), [0, 3, 4, 1, 2]);
        for other in [message(2, 3, 0), message(1, 3, 1), a5] {
            assert_eq!(sorted(&[a5, other]), [0, 1]);
        }
        assert_eq!(sorted(&[message(1, 7 << 32, 0), a3]), [0, 1]);
    }
}
