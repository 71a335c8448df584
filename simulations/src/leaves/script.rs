//! A world of one hub and its leaves, without drawn clients and faults. The measurements drive it step by step.

use outpost_actors::shard::ShardConfig;
use outpost_shadow::Limits;

use super::rights::Rights;
use super::site::leaf_row;
use crate::Options;
use crate::clock::{MS, Micros, SECOND};
use crate::topology::Topology;
use crate::world::{Happening, Stage, World};

pub(super) const HUB: usize = 0;
/// How long rest must last before it counts. Some timers of the shard wait for a second.
const REST_LASTS: Micros = 1_500 * MS;
const REST_WITHIN: Micros = 300 * SECOND;

/// The operator of such a fleet raises `limits.shadows_max`. A shard reserves 6 MB of addresses for the default number of
/// connections, and does not touch them. That would hide all differences between leaves.
fn shipped_limits(config: &mut ShardConfig, limits: &mut Limits, _: u64) {
    config.queue_full.clear();
    config.connections_max = 16;
    *limits = Limits { shadows_max: 20_000_000, ..Limits::default() };
}

impl World {
    /// All nodes run, and the links of the leaves are cut. A second member is linked to the hub.
    pub(super) fn of_one_hub(seed: u64, members: usize, leaves: usize) -> Self {
        let mut world = Self::of_members(seed, Options::default(), members, leaves, shipped_limits);
        world.start_all();
        for leaf in world.topology.leaves() {
            world.cut(leaf);
            world.set_share(HUB, leaf, &Rights::of(world.name(leaf), false));
        }
        world
    }

    /// Stopped members that all dial each other, and leaves of the first member.
    pub(super) fn of_members(
        seed: u64,
        options: Options,
        members: usize,
        leaves: usize,
        tune: fn(&mut ShardConfig, &mut Limits, u64),
    ) -> Self {
        let links = (0..members).flat_map(|a| (a + 1..members).map(move |b| (a, b))).collect();
        let topology = Topology { nodes: members, hubs: vec![HUB; leaves], links };
        let mut world = Self::empty(seed, options, topology);
        world.stage = Stage::Heal;
        world.make_sites(|index| format!("site-{index:04}"), tune);
        world
    }

    /// Runs until all links that are not cut are up, and nothing moves. Returns whether that came about.
    pub(super) fn settle(&mut self) -> bool {
        let began = self.clock.now();
        self.leaves.last_work = began;
        // One client needs seconds for the backlogs of a large fleet, after the links have come to rest.
        let last_delivery = |world: &Self| world.history.deliveries.last().map_or(0, |it| it.at);
        while self.clock.now() < self.leaves.last_work.max(last_delivery(self)) + REST_LASTS
            || !self.is_at_rest()
        {
            if self.clock.now() > began + REST_WITHIN {
                let text = format!(
                    "NO REST after {} s: {}",
                    REST_WITHIN / SECOND,
                    self.unsettled_reasons()
                );
                self.history.violation(self.clock.now(), text);
                return false;
            }
            self.run_for(250 * MS);
        }
        true
    }

    /// Makes a member the hub of all leaves, in one write as when a hub drains.
    pub(super) fn move_leaves(&mut self, to: usize) {
        for leaf in self.topology.leaves() {
            self.break_link(self.uplink(leaf).0, leaf);
            // A leaf has one link, so it dials only after it has noticed the end of that link.
            self.clock.after(self.net_random.range(300 * MS, SECOND), Happening::Dial(to, leaf));
        }
        self.topology.hubs.fill(to);
        let row = |name: &str| leaf_row(name, self.name(to), &Rights::of(name, false));
        let rows: Vec<_> = self.topology.leaves().map(|leaf| row(self.name(leaf))).collect();
        self.at(to, |node, now| {
            node.with_site(|site, node| {
                rows.iter().for_each(|row| site.write(node, &row.key(), Some(&row.encode()), now));
            });
            node.synced(node.disk.last(), now);
        });
    }

    /// Gives each leaf a turn, and waits for the rest after each.
    pub(super) fn settle_by_turns(&mut self) -> bool {
        self.topology.leaves().all(|leaf| {
            self.give_turn(leaf);
            self.settle()
        })
    }
}
