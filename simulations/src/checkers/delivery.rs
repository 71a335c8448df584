//! No acknowledged message is lost: every client that was durably subscribed when it was sent
//! receives it.

use outpost_model::QoS;
use outpost_model::topic::pattern_matches;

use crate::history::{Published, Subscribed};
use crate::tally::{Excuse, Promise, Tally};
use crate::world::World;

/// The final probes also check that interest has reached every node.
pub fn check(world: &World, tally: &mut Tally) -> Vec<String> {
    let history = &world.history;
    let got = history.received();
    let mut found = Vec::new();
    for (number, publish) in history.publishes.iter().enumerate() {
        for subscription in &history.subscriptions {
            let key = (subscription.client, number);
            let kind = world.clients[subscription.client].roaming.kind(Promise::Arrives);
            if is_due(publish, subscription)
                && world.is_meant_for(publish, subscription.client)
                && tally.judges(kind, excuse(world, number, subscription))
                && !got.contains(&key)
            {
                found.push(format!(
                    "LOST m{number} on {} (QoS {}, sent by client-{} at node {}, acked {:?}) for client-{} at node {} with {:?}",
                    publish.topic,
                    publish.qos as u8,
                    publish.client,
                    publish.transmissions.first().map_or(0, |transmission| transmission.node),
                    publish.acked,
                    subscription.client,
                    world.clients[subscription.client].profile.node,
                    subscription.filter,
                ));
            }
        }
    }
    found
}

/// Whether the subscription was in force when the message was sent, and one broker would have kept the message for it.
fn is_due(publish: &Published, subscription: &Subscribed) -> bool {
    let (Some(sent), Some(_), Some(granted)) = (publish.sent, publish.acked, subscription.granted)
    else {
        return false;
    };
    // During the probes everybody is connected, and nothing breaks any more.
    let is_kept = publish.probe || (subscription.durable && subscription.qos > QoS::AtMostOnce);
    is_kept
        && !publish.clears
        && publish.qos > QoS::AtMostOnce
        && granted < sent
        && subscription.ended.is_none_or(|ended| ended > sent)
        && pattern_matches(&subscription.filter, &publish.topic)
}

fn excuse(world: &World, number: usize, subscription: &Subscribed) -> Excuse {
    let (history, publish) = (&world.history, &world.history.publishes[number]);
    if subscription.ended.is_some() {
        Some("the end of the subscription")
    } else if !publish.probe && !world.knows_way(publish, subscription) {
        Some("a node without the filter")
    } else if (history.is_taken_back(publish) && !history.has_reached(number, subscription))
        || history.is_queue_lost(number, subscription)
    {
        Some("a lost disk")
    } else {
        world.excuse_of_clocks(publish, subscription.client)
    }
}
