//! Clients receive only messages that they subscribed to.

use outpost_model::TopicFilter;
use outpost_model::topic::pattern_matches;

use crate::clock::Micros;
use crate::history::{Delivered, Subscribed};
use crate::world::World;

/// A subscription matches, the QoS is not raised, topic and message belong together.
pub fn check(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut found = Vec::new();
    for delivery in &history.deliveries {
        let publish = &history.publishes[delivery.number];
        let sent = publish.sent.unwrap_or_default();
        let is_good = |s: &&Subscribed| {
            s.client == delivery.client
                && s.asked <= delivery.at
                && (s
                    .end_confirmed
                    .is_none_or(|end| sent <= end || is_forwarded(world, s, end, sent))
                    || is_split(world, s, delivery))
                && pattern_matches(TopicFilter::pattern_of(&s.filter), &delivery.topic)
        };
        let most = history.subscriptions.iter().filter(is_good).map(|s| s.qos).max();
        if publish.topic != delivery.topic
            || most.is_none_or(|qos| delivery.qos > qos.min(publish.qos))
        {
            found.push(text(delivery, &publish.topic));
        }
    }
    found
}

/// Whether the session's former node still forwarded messages, and had not heard of the end of the subscription.
fn is_forwarded(world: &World, subscription: &Subscribed, end: Micros, sent: Micros) -> bool {
    let mut moves = world.clients[subscription.client].roaming.moves.iter();
    subscription.durable && moves.any(|span| span.touches(end, end) && span.touches(sent, sent))
}

/// Whether the receiver may have been at two nodes at once, so that an ended subscription continued
/// at one.
fn is_split(world: &World, subscription: &Subscribed, delivery: &Delivered) -> bool {
    let mut ambiguous_spans = world.clients[delivery.client].roaming.ambiguous_spans.iter();
    ambiguous_spans.any(|span| span.touches(subscription.asked, delivery.at))
}

fn text(delivery: &Delivered, topic: &str) -> String {
    format!(
        "UNASKED m{} published on {topic} reached client-{} on {} with QoS {}",
        delivery.number, delivery.client, delivery.topic, delivery.qos as u8
    )
}
