//! A share group gets each message once, wherever its members are.

use std::collections::BTreeMap;

use outpost_model::topic::pattern_matches;
use outpost_model::{QoS, TopicFilter};

use crate::clock::Micros;
use crate::history::{Published, Subscribed};
use crate::leaves::GROUP;
use crate::workload::{SHARED, is_of_group};
use crate::world::World;

/// Exactly once without faults, at most once with QoS 2, at least once while a member's session
/// exists.
pub fn check(world: &World) -> Vec<String> {
    SHARED.into_iter().chain([GROUP]).flat_map(|filter| check_group(world, filter)).collect()
}

fn check_group(world: &World, filter: &str) -> Vec<String> {
    let history = &world.history;
    let pattern = TopicFilter::pattern_of(filter);
    let of_group = |client: usize| {
        world.clients[client].profile.group.is_some_and(|group| is_of_group(filter, group))
    };
    let members: Vec<&Subscribed> =
        history.subscriptions.iter().filter(|s| s.filter == filter).collect();
    let mut counts: BTreeMap<usize, u32> = BTreeMap::new();
    for delivery in &history.deliveries {
        if of_group(delivery.client) && pattern_matches(pattern, &delivery.topic) {
            *counts.entry(delivery.number).or_default() += 1;
        }
    }
    let mut found = Vec::new();
    for (number, publish) in history.publishes.iter().enumerate() {
        if publish.clears
            || publish.retain && !world.is_member(world.clients[publish.client].profile.node)
            || publish.qos == QoS::AtMostOnce
            || !pattern_matches(pattern, &publish.topic)
        {
            continue;
        }
        let count = counts.get(&number).copied().unwrap_or(0);
        let is_lost = |member: &&Subscribed| history.is_share_lost(publish, member);
        if history.is_taken_back(publish)
            || history.is_copy_lost(publish)
            || members.iter().any(is_lost)
        {
            continue;
        }
        let deliveries = || history.deliveries.iter().filter(|delivery| delivery.number == number);
        let is_ambiguous = publish.is_doubled
            || (count > 1 && deliveries().any(|d| history.may_come_again(d)))
            || members.iter().any(|member| {
                let mut ambiguous_spans =
                    world.clients[member.client].roaming.ambiguous_spans.iter();
                ambiguous_spans
                    .any(|span| span.touches(publish.sent.unwrap_or_default(), Micros::MAX))
            });
        let most = if is_ambiguous { u32::MAX } else { most(publish, &members) };
        if count > most || (count == 0 && is_due(world, publish, &members)) {
            found.push(format!(
                "SHARED m{number} on {} (QoS {}, by client-{} at {:?}, acked {:?}) came {count} times to {filter}",
                publish.topic, publish.qos as u8, publish.client, publish.only_node(), publish.acked
            ));
        }
    }
    found
}

/// Most deliveries allowed. Any fault permits a QoS 1 duplicate.
fn most(publish: &Published, members: &[&Subscribed]) -> u32 {
    let twice = publish.qos.min(members.first().map_or(QoS::AtMostOnce, |m| m.qos));
    if publish.probe || twice == QoS::ExactlyOnce { 1 } else { u32::MAX }
}

fn is_due(world: &World, publish: &Published, members: &[&Subscribed]) -> bool {
    let (Some(sent), Some(_)) = (publish.sent, publish.acked) else { return false };
    let waits = |member: &&&Subscribed| {
        let known = publish.probe || world.knows_way(publish, member);
        known
            && world.is_meant_for(publish, member.client)
            && world.excuse_of_clocks(publish, member.client).is_none()
            && member.granted.is_some_and(|granted| granted < sent)
            && member.ended.is_none()
    };
    if !members.iter().any(|member| waits(&member)) {
        return false;
    }
    // A non-durable member loses its messages when its node crashes. A QoS 2 message that a member
    // may have received is not reassigned when its session ends (MQTT-4.8.2-5).
    let kept = members.iter().all(|member| member.durable);
    let twice = publish.qos == QoS::ExactlyOnce && members[0].qos == QoS::ExactlyOnce;
    publish.probe || (kept && !(twice && members.iter().any(|member| member.ended.is_some())))
}
