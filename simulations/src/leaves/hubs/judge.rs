//! Each acknowledged message reaches its receiver once and in order, and each reading passes the rules of one hub.

use std::collections::BTreeMap;

use serde_json::Value;

use super::MEMBERS;
use crate::client::number_in;
use crate::clock::{Micros, SECOND};
use crate::history::Published;
use crate::tally::{Excuse, Kind, Promise, Tally};
use crate::world::World;

/// While all members are linked, a hub releases a message within this time.
const RELEASE_TIME: Micros = 3 * SECOND;

/// What has happened in a run, beside its history.
#[derive(Debug, Default)]
pub struct Facts {
    /// The member, and the results of its rules until then.
    pub lost_disk: Option<(usize, Vec<Vec<u8>>)>,
    /// For each leaf: the messages that were acknowledged before this time have been released.
    released: BTreeMap<usize, Micros>,
    linked_since: BTreeMap<usize, Micros>,
    /// The number of links that were looked at.
    links: usize,
    /// Each change without the last hub's cursors: the leaf, and the span in which its open messages were acknowledged.
    repeats: Vec<(usize, Micros, Micros)>,
    hubs: BTreeMap<usize, usize>,
}

impl Facts {
    pub fn note_lost_disk(&mut self, world: &mut World, member: usize) {
        let archive = world.nodes[member].rules.as_mut().map(|it| std::mem::take(&mut it.archive));
        self.lost_disk = Some((member, archive.unwrap_or_default().into_values().collect()));
    }

    pub fn note_step(&mut self, world: &World, whole_since: Option<Micros>) {
        let (now, links) =
            (world.clock.now(), &world.leaves.admissions.as_ref().expect("set").links);
        for &(at, leaf, member, has_cursors) in
            &links[std::mem::replace(&mut self.links, links.len())..]
        {
            let is_rebuilt = self.lost_disk.as_ref().is_some_and(|(lost, _)| *lost == member);
            let is_other = self.hubs.insert(leaf, member).is_some_and(|last| last != member);
            if (is_other || is_rebuilt) && !has_cursors {
                self.repeats.push((leaf, self.released.get(&leaf).copied().unwrap_or(0), at));
            }
            self.linked_since.insert(leaf, at);
        }
        for (&leaf, &since) in &self.linked_since {
            let is_linked = world.link(world.uplink(leaf).0, leaf) > 0;
            if is_linked
                && whole_since.is_some_and(|whole| whole.max(since) + 2 * RELEASE_TIME < now)
            {
                self.released.insert(leaf, now - RELEASE_TIME);
            }
        }
    }

    /// Whether a leaf may have given a message to a second hub, because the first hub was out of reach.
    fn is_repeated(&self, world: &World, publish: &Published) -> bool {
        let node = world.clients[publish.client].profile.node;
        let covers = |&(leaf, from, to): &(usize, Micros, Micros)| {
            leaf == node && publish.sent < Some(to) && publish.acked > Some(from)
        };
        self.repeats.iter().any(covers)
    }
}

pub fn judge(world: &World, facts: &Facts, tally: &mut Tally) -> Vec<String> {
    let (history, mut found) = (&world.history, Vec::new());
    let mut judges =
        |promise, excuse: Excuse| tally.judges(Kind { promise, has_moved: false }, excuse);
    let (mut times, mut newest) = (BTreeMap::<usize, usize>::new(), BTreeMap::new());
    for delivery in &history.deliveries {
        let (number, earlier) = (delivery.number, times.entry(delivery.number).or_default());
        let last = newest.entry(&delivery.topic).or_insert(number);
        if *earlier == 0 && judges(Promise::InOrder, None) && *last > number {
            found.push(format!("ORDER m{number} on {} came after m{last}", delivery.topic));
        }
        *last = number.max(*last);
        *earlier += 1;
    }
    let copies = copies_of_rules(world, facts);
    for (number, publish) in
        history.publishes.iter().enumerate().filter(|(_, it)| it.acked.is_some())
    {
        let (topic, times) = (&publish.topic, times.get(&number).copied().unwrap_or(0));
        if judges(Promise::Arrives, None) && times == 0 {
            found.push(format!("LOST m{number} on {topic}"));
        }
        let is_reading = topic.starts_with("plant/");
        if judges(Promise::Once, None) && times > 1 {
            found.push(format!("TWICE m{number} on {topic}"));
        }
        let count = copies.get(&number).copied().unwrap_or(0);
        let excuse =
            facts.is_repeated(world, publish).then_some("rules of a hub that was out of reach");
        if is_reading && (count == 0 || (judges(Promise::Once, excuse) && count > 1)) {
            found.push(format!("RULES copied m{number} on {topic} {count} times"));
        }
    }
    found
}

/// How often the sinks of all members have got each message.
fn copies_of_rules(world: &World, facts: &Facts) -> BTreeMap<usize, usize> {
    let rules = world.nodes[..MEMBERS].iter().flat_map(|node| &node.rules);
    let lost = facts.lost_disk.iter().flat_map(|(_, results)| results);
    let mut copies = BTreeMap::new();
    for json in rules.flat_map(|rules| rules.archive.values()).chain(lost) {
        let result: Value = serde_json::from_slice(json).expect("a result is JSON");
        if let Some(number) = result["copy"].as_str().and_then(|it| number_in(it.as_bytes())) {
            *copies.entry(number).or_default() += 1;
        }
    }
    copies
}
