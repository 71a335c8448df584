//! QoS 2 arrives at most once for each publish and receiver; a cancelled will never arrives.

use std::collections::BTreeMap;

use outpost_model::QoS;

use crate::clock::Micros;
use crate::history::Delivered;
use crate::tally::{Excuse, Promise, Tally};
use crate::world::World;

/// A retained copy for a new subscription is a message of its own.
pub fn check(world: &World, tally: &mut Tally) -> Vec<String> {
    let history = &world.history;
    let mut is_judged: BTreeMap<(usize, u32, usize), bool> = BTreeMap::new();
    let mut found = Vec::new();
    for delivery in history.deliveries.iter().filter(|d| !d.retain) {
        if delivery.qos == QoS::ExactlyOnce {
            let key = (delivery.client, delivery.session, delivery.number);
            match is_judged.get(&key) {
                None => {
                    let kind = world.clients[delivery.client].roaming.kind(Promise::Once);
                    is_judged.insert(key, tally.judges(kind, excuse(world, delivery)));
                }
                Some(true) => found.push(format!(
                    "TWICE m{} with QoS 2 at client-{}",
                    delivery.number, delivery.client
                )),
                Some(false) => {}
            }
        }
        if world.wills_off.contains(&delivery.number) {
            found.push(format!(
                "WILL m{} reached client-{} though it was called off",
                delivery.number, delivery.client
            ));
        }
    }
    found
}

/// Why the message of this first delivery may come again: two nodes may have accepted it, or may have owed it.
fn excuse(world: &World, delivery: &Delivered) -> Excuse {
    let history = &world.history;
    let publish = &history.publishes[delivery.number];
    let sent = publish.sent.unwrap_or_default();
    // After the PUBREL, only a copy that is still on its way to another node can repeat the message.
    let released = history.released.get(&(delivery.client, delivery.number));
    let until = released.map_or(Micros::MAX, |at| (*at).max(publish.crossed.unwrap_or(0)));
    // The one copy that has moved once may meet another from its arrival on. A second hop loses the id of the message.
    let from = match history.moved.get(&(delivery.client, delivery.number)).map(|it| &it.times[..])
    {
        Some(&[arrived]) if arrived <= delivery.at => arrived,
        _ => sent,
    };
    let roaming = &world.clients[delivery.client].roaming;
    if history.is_taken_twice(publish) || history.may_come_again(delivery) {
        Some("a lost disk")
    } else if publish.is_doubled && publish.reached.len() > 1 {
        Some("a publisher at two nodes")
    } else if roaming.may_repeat(from, until) {
        Some("a receiver at two nodes")
    } else {
        None
    }
}
