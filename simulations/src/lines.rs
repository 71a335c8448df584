//! Runs with `--line`: the faults of one line of the contract, between calm stretches. Line 7 is in [`crate::leaves::hubs`].
//!
//! ```text
//!  calm ─▶ storm ─▶ the faults last ─▶ calm ─▶ rest, probes, judge
//! ```
//! The clients do the same things all the time. Most of their work lies in the calm, where the contract excuses nothing.

use crate::clock::{MS, Micros, SECOND};
use crate::faults::Kind;
use crate::maintain::Operation;
use crate::profile::Role;
use crate::random::Random;
use crate::schedule::RELINK;
use crate::world::{Happening, World};

/// The operator has finished within this time, or the run finds no rest.
const OPERATION_TIME: Micros = 90 * SECOND;

#[derive(Debug, Clone, Copy)]
enum Card {
    Accident(Kind),
    /// The operator waits until the cluster is whole again.
    InTurn(Operation),
    /// The operator does not wait.
    AtOnce(Operation),
    Restore,
    Rollback,
    Clone,
}

const ACCIDENTS: [Kind; 9] = [
    Kind::Crash,
    Kind::CrashAtAck,
    Kind::BreakLink,
    Kind::BlockOneWay,
    Kind::Partition,
    Kind::Stall,
    Kind::FullDisk,
    Kind::SlowDisk,
    Kind::TightDisk,
];

struct Run<'a> {
    world: &'a mut World,
    random: Random,
    /// The client of the last step. Steps often repeat it, so that its moves overlap.
    client: usize,
}

pub(crate) fn play(world: &mut World, seed: u64, line: u8) {
    let mut random = Random::new(seed, 20);
    // Line 4 has the promises of the first three lines.
    let base = if line == 4 { random.range(1, 4) as u8 } else { line };
    let mut deck = deck(base, &mut random);
    if line == 4 && random.permille(600) {
        deck.push(Card::Accident(if random.permille(600) {
            Kind::ClockJump
        } else {
            Kind::ClockAhead
        }));
    }
    for client in &mut world.clients {
        client.roaming.roams &= base != 2;
        client.profile.keep_alive_s *= 5;
        client.subscribes_again = client.profile.role != Role::Worker || random.permille(600);
    }
    let (faults, calm) = match line {
        1 => (random.range(0, 4), 8),
        2 => (random.range(2, 8), 4),
        3 | 4 => (random.range(1, 5), 44),
        5 => (random.range(1, 3), 50),
        _ => (random.range(1, 3), 100),
    };
    world.run_for(world.faults.begins);
    let mut run = Run { world, random, client: 0 };
    run.work(calm / 2, SECOND);
    run.work(2, 16 * SECOND);
    for _ in 0..faults {
        let card = deck[run.random.index(deck.len())];
        run.strike(card, base);
    }
    run.wait_for_operator();
    run.world.faults.crash_at_ack.clear();
    while run.world.members().iter().any(|node| !node.is_up() && !node.is_retired)
        || !run.world.faults.clocks_ahead.is_empty()
        || run.world.clock.now() < run.world.history.faults_last_until()
    {
        run.work(1, 8 * SECOND);
    }
    run.work(calm, SECOND);
    world.clock.after(0, Happening::Look);
}

/// Each seed has a subset of its line's faults, because a mixture of all hides bugs.
fn deck(line: u8, random: &mut Random) -> Vec<Card> {
    let accidents = ACCIDENTS.map(Card::Accident);
    let mut all = match line {
        1 => [Operation::Restart, Operation::Drain, Operation::Leave].map(Card::InTurn).to_vec(),
        2 => accidents.to_vec(),
        3 => [&accidents[..], &[Operation::Restart, Operation::Drain].map(Card::AtOnce)].concat(),
        5 => vec![
            Card::InTurn(Operation::Destroy),
            Card::InTurn(Operation::ForceLeave),
            Card::InTurn(Operation::Recover),
            Card::Restore,
        ],
        _ => vec![Card::Rollback, Card::Rollback, Card::Clone],
    };
    let certain = all.swap_remove(random.index(all.len()));
    all.retain(|_| random.permille(400));
    all.push(certain);
    all
}

impl Run<'_> {
    fn strike(&mut self, card: Card, line: u8) {
        let node = self.random.index(self.world.topology.nodes);
        let is_copy = matches!(card, Card::Restore | Card::Rollback | Card::Clone);
        if is_copy || matches!(card, Card::InTurn(_)) {
            self.wait_for_operator();
        }
        if is_copy {
            self.publish();
            self.world.back_up(node);
            let pause = self.random.range(50 * MS, 4 * SECOND);
            self.work(4, pause);
        }
        // Without a cut, a disk has little that no other node has.
        if line == 5 && self.random.permille(300) {
            self.world.strike(Kind::Partition, node, self.random.range(SECOND, 6 * SECOND));
            self.work(3, 600 * MS);
        }
        self.work(1, 30 * MS);
        let longest = if self.random.permille(250) { 20 * SECOND } else { 4 * SECOND };
        let lasts = self.random.range(50 * MS, longest);
        match card {
            Card::Accident(kind) => self.world.strike(kind, node, lasts),
            Card::InTurn(operation) => self.world.order(operation, node),
            Card::AtOnce(operation) => {
                self.world.order(operation, node);
                self.work(2, 600 * MS);
                self.world.order(operation, (node + 1) % self.world.topology.nodes);
            }
            Card::Restore => self.world.put_back(false, false),
            Card::Rollback => self.world.put_back(true, false),
            Card::Clone => self.world.put_back(true, true),
        }
        self.work(3, 300 * MS);
        self.work(if line <= 2 { 8 } else { 4 }, lasts / 3);
    }

    fn wait_for_operator(&mut self) {
        let until = self.world.clock.now() + OPERATION_TIME;
        while self.world.operation_in_hand().is_some() && self.world.clock.now() < until {
            self.work(1, 2 * SECOND);
        }
        self.work(2, 500 * MS);
        self.world.run_for(RELINK);
    }

    fn work(&mut self, steps: u64, pause_max: Micros) {
        for _ in 0..steps {
            self.step();
            self.world.run_for(self.random.range(0, pause_max));
        }
    }

    /// Messages are under way just before and just after each deed of a client.
    fn step(&mut self) {
        if self.random.permille(700) {
            self.client = self.random.index(self.world.clients.len());
        }
        self.publish();
        let world = &mut *self.world;
        let client = self.client;
        let is_worker = client < world.workload.workers;
        match self.random.range(0, 20) {
            0..7 if world.may_move(client) => world.turn_up_elsewhere(client),
            7 => world.cut_client(client),
            8 => world.client_leaves(client, self.random.range(10 * MS, 25 * SECOND)),
            9 => world.start_clean(client),
            10 => world.act_as(client),
            11..13 if is_worker => world.enqueue_subscribe(client),
            13 if is_worker => world.enqueue_unsubscribe(client),
            14..17 if is_worker => world.enqueue_retained(client),
            17 if is_worker => world.enqueue_shadow(client),
            _ => {}
        }
        world.let_send(client);
    }

    /// One client publishes a few messages on one topic, spread over the next moments.
    fn publish(&mut self) {
        let client = self.random.index(self.world.workload.workers);
        let topic = self.random.bits();
        let spread = [MS, 40 * MS, 400 * MS, 400 * MS][self.random.index(4)];
        let most = if self.random.permille(20) { 40 } else { 6 };
        for _ in 0..self.random.range(1, most) {
            self.world.clock.after(self.random.range(0, spread), Happening::Publish(client, topic));
        }
        self.world.run_for(self.random.range(0, 15 * MS));
    }
}
