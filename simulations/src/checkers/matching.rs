//! A delivery has the topic of its message and no higher QoS than was asked for.

use crate::history::Delivered;
use crate::world::World;

pub fn check(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for Delivered { client, number, qos, topic, at, .. } in &world.history.deliveries {
        let publish = &world.history.publishes[*number];
        let mut subscriptions = world.clients[*client].record.subscriptions.iter();
        let is_asked =
            subscriptions.any(|it| it.asked <= *at && it.qos >= *qos as u8 && it.matches(topic));
        if publish.topic != *topic || *qos > publish.qos || !is_asked {
            found.push(format!(
                "CHANGED m{number} of {} reached client-{client} on {topic} with QoS {}",
                publish.topic, *qos as u8
            ));
        }
    }
    found
}
