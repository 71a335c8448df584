//! The faults of a run with leaves. Each seed draws a subset of the kinds.

use super::rights::Rights;
use super::sites::Sites;
use super::workload::Workload;
use crate::clock::{MS, Micros, SECOND};
use crate::random::Random;

/// Largest error of a clock that counts as right. Two such clocks differ by less than the minute at which stamps are refused.
pub const WALL_OFF_MS: u64 = 20_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Crash,
    /// The node crashes when a peer has its next acknowledgement.
    CrashAtAck,
    BreakLink,
    Cut,
    SlowDisk,
    ClientLeaves,
    /// A leaf starts with a clock that is hours ahead or behind.
    WrongClock,
    LostDisk,
    /// The share of a leaf shrinks or grows.
    Reshare,
}

const KINDS: [Kind; 9] = [
    Kind::Crash,
    Kind::CrashAtAck,
    Kind::BreakLink,
    Kind::Cut,
    Kind::SlowDisk,
    Kind::ClientLeaves,
    Kind::WrongClock,
    Kind::LostDisk,
    Kind::Reshare,
];

#[derive(Debug, Clone, Copy)]
enum Undo {
    Cut((usize, usize)),
    /// The leaf, and the offset of its right clock.
    WrongClock(usize, i64),
}

#[derive(Debug)]
pub struct Faults {
    random: Random,
    kinds: Vec<Kind>,
    /// No two leaves are ever linked at once.
    pub by_turns: bool,
    next_fault: Micros,
    next_turn: Micros,
    pause: Micros,
    undos: Vec<(Micros, Undo)>,
}

impl Faults {
    /// Also draws the small errors of all clocks.
    pub fn new(seed: u64, sites: &mut Sites) -> Self {
        let mut random = Random::new(seed, 3);
        let kinds = KINDS
            .into_iter()
            .filter(|kind| *kind == Kind::BreakLink || random.permille(500))
            .collect();
        for site in &mut sites.sites {
            site.node.wall_offset_ms = random.range(0, 2 * WALL_OFF_MS) as i64 - WALL_OFF_MS as i64;
        }
        let (by_turns, pause) = (random.permille(400), random.range(200, 1_500) * MS);
        Self { random, kinds, by_turns, next_fault: 0, next_turn: 0, pause, undos: Vec::new() }
    }

    pub fn step(&mut self, sites: &mut Sites, workload: &mut Workload) {
        let at = sites.clock.now();
        self.undo_until(sites, at);
        if self.by_turns && at >= self.next_turn {
            self.next_turn = at + self.random.range(500 * MS, 4 * SECOND);
            sites.give_turn(sites.members + self.random.index(sites.leaves().len()));
        }
        if at >= self.next_fault {
            self.next_fault = at + self.random.range(0, 2 * self.pause);
            self.strike(sites, workload);
        }
    }

    pub fn heal(&mut self, sites: &mut Sites) {
        self.undo_until(sites, Micros::MAX);
        for site in &mut sites.sites {
            (site.crashes_at_ack, site.slow_until) = (false, 0);
        }
    }

    fn strike(&mut self, sites: &mut Sites, workload: &mut Workload) {
        let (at, lasts) = (sites.clock.now(), self.random.range(100 * MS, 12 * SECOND));
        let leaf = self.random.range(sites.members as u64, workload.honest as u64) as usize;
        // Half of the faults strike a hub.
        let node = if self.random.permille(500) {
            sites.uplink(leaf).0
        } else {
            self.random.index(sites.sites.len())
        };
        let pairs = sites.pairs_of(node);
        let pair = pairs[self.random.index(pairs.len())];
        let kind = self.kinds[self.random.index(self.kinds.len())];
        let mut note = |name| {
            sites.history.fault(at, name, || format!("{node} {pair:?} leaf {leaf} {lasts} us"))
        };
        match kind {
            Kind::Crash => sites.crash(node, "crash"),
            Kind::CrashAtAck => {
                (sites.sites[node].crashes_at_ack, sites.sites[node].slow_until) =
                    (true, at + lasts / 4);
            }
            Kind::BreakLink => {
                note("break link");
                sites.break_link(pair);
            }
            Kind::Cut if self.by_turns && pair.1 >= sites.members => {}
            Kind::Cut => {
                note("cut");
                sites.cut(pair);
                self.undos.push((at + lasts, Undo::Cut(pair)));
            }
            Kind::SlowDisk => {
                note("slow disk");
                sites.sites[node].slow_until = at + lasts / 4;
            }
            Kind::ClientLeaves => {
                note("client leaves");
                sites.disconnect(self.random.index(sites.clients.len()), lasts / 4);
            }
            Kind::WrongClock if workload.wrong_clocks.contains(&leaf) => {}
            Kind::WrongClock => {
                note("wrong clock");
                sites.crash(leaf, "crash");
                let offset_ms = &mut sites.sites[leaf].node.wall_offset_ms;
                self.undos.push((at + lasts, Undo::WrongClock(leaf, *offset_ms)));
                let error_ms = self.random.range(3 * 60_000, 20 * 3_600_000) as i64;
                *offset_ms += if self.random.permille(500) { error_ms } else { -error_ms };
                workload.wrong_clocks.push(leaf);
            }
            Kind::LostDisk if self.random.permille(600) => {}
            Kind::LostDisk => {
                note("lost disk");
                sites.crash(leaf, "crash");
                sites.sites[leaf].lose_disk(self.random.bits());
                sites.clients[leaf].start_clean = true;
                workload.disks_lost.push((leaf, at));
            }
            Kind::Reshare => {
                note("reshare");
                let rights = Rights::of(sites.name(leaf), self.random.permille(500));
                sites.set_share(self.random.index(sites.members), leaf, &rights);
            }
        }
    }

    fn undo_until(&mut self, sites: &mut Sites, until: Micros) {
        for (_, undo) in self.undos.extract_if(.., |(due, _)| *due <= until) {
            match undo {
                Undo::Cut(pair) => sites.mend(pair),
                Undo::WrongClock(leaf, right_ms) => {
                    sites.history.step(sites.clock.now(), &[31], || {
                        format!("clock of node {leaf} is set right")
                    });
                    sites.sites[leaf].node.wall_offset_ms = right_ms;
                    sites.at(leaf, |site, now| site.node.clock_set(now));
                }
            }
        }
    }
}
