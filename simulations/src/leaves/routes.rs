//! The way of a message through hubs, for the checkers of deliveries. In a run without leaves every way is direct.

use outpost_model::TopicFilter;
use outpost_model::topic::pattern_matches;

use super::rights::Rights;
use super::workload::EXPIRY_S;
use crate::clock::Micros;
use crate::history::{Published, Subscribed};
use crate::tally::Excuse;
use crate::world::World;

impl World {
    /// The nodes of a publisher and a receiver. A client stays at its leaf, and any member stands for the others.
    fn ends(&self, publish: &Published, receiver: usize) -> [usize; 2] {
        [publish.client, receiver].map(|client| self.clients[client].profile.node)
    }

    pub(crate) fn is_among_members(&self, publish: &Published, receiver: usize) -> bool {
        self.ends(publish, receiver).into_iter().all(|node| self.is_member(node))
    }

    /// Whether a message is meant for a receiver, and lives long enough. Retained messages reach the clients of leaves by
    /// replication too, and have a judge of their own.
    pub(crate) fn is_meant_for(&self, publish: &Published, receiver: usize) -> bool {
        let rights = |leaf| {
            if publish.probe {
                self.widest_since(leaf, Micros::MAX)
            } else {
                Rights::of(self.name(leaf), false)
            }
        };
        publish.expiry_s != Some(EXPIRY_S)
            && (!publish.retain || self.is_among_members(publish, receiver))
            && self.is_within(publish, receiver, &rights)
    }

    pub(super) fn is_within(
        &self,
        publish: &Published,
        receiver: usize,
        rights: &dyn Fn(usize) -> Rights,
    ) -> bool {
        let ([from, to], topic) = (self.ends(publish, receiver), &publish.topic);
        let goes_up = || self.is_member(from) || rights(from).sends(topic);
        from == to || (goes_up() && (self.is_member(to) || rights(to).receives(topic)))
    }

    /// Whether each node on the way had the filter when the message was sent. A leaf sends all of its share to the hub.
    pub(crate) fn knows_way(&self, publish: &Published, subscription: &Subscribed) -> bool {
        let [from, to] = self.ends(publish, subscription.client);
        let acked = publish.acked.unwrap_or(Micros::MAX);
        let mut sendings = publish.transmissions.iter().filter(|it| it.at <= acked);
        (from == to && !self.is_member(to))
            || sendings.all(|sending| {
                let first = self.topology.hub_of(sending.node).unwrap_or(sending.node);
                let knows =
                    |node, peer| self.has_stored_interest((node, peer), &publish.topic, sending.at);
                match self.topology.hub_of(to) {
                    None => {
                        subscription.stored_since.get(&first).is_some_and(|it| *it < sending.at)
                    }
                    Some(hub) => knows(hub, to) && (first == hub || knows(first, hub)),
                }
            })
    }

    fn has_stored_interest(&self, (node, peer): (usize, usize), topic: &str, at: Micros) -> bool {
        let mut all = self
            .history
            .interest
            .range((node, peer, String::new())..(node, peer + 1, String::new()));
        all.any(|((.., filter), since)| {
            *since < at && pattern_matches(TopicFilter::pattern_of(filter), topic)
        })
    }

    /// A wrong clock at either end can end a message early, or leave its expiry open while later messages pass.
    pub(crate) fn excuse_of_clocks(&self, publish: &Published, receiver: usize) -> Excuse {
        let is_wrong =
            self.ends(publish, receiver).iter().any(|it| self.leaves.wrong_clocks.contains(it));
        (is_wrong && publish.expiry_s.is_some()).then_some("a wrong clock")
    }
}
