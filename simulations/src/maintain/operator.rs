//! The operator, who works on one node at a time.
//!
//! ```text
//!  restart:                     Stopping ─▶ Starting
//!  drain:   Draining ─────────▶ Stopping ─▶ Starting
//!  leave:   Leaving ──────────▶ Replacing ─▶ Starting
//!  destroy: Forgetting ───────▶ Replacing ─▶ Starting      (some destroyed nodes are not forgotten)
//! ```

use outpost_actors::shard::{Drain, DrainPhase, Forgotten, Leave, Redirect, Shard};
use outpost_model::NodeId;

use crate::Mutant;
use crate::clock::{MS, Micros, SECOND};
use crate::node::Link;
use crate::random::Random;
use crate::world::{Happening, Stage, World};

/// How often the operator looks at the node.
const POLL: Micros = 20 * MS;

/// A stopping node waits this long for its peers.
const STOP_WAIT: Micros = 3 * SECOND;

/// The peers of an ended process have noticed the end of their links after this time.
const LINKS_END: Micros = 400 * MS;

#[derive(Debug, Clone, Copy)]
enum Operation {
    Restart,
    Drain,
    Leave,
    Destroy,
}

#[derive(Debug)]
enum Step {
    /// In this life of the process.
    Draining {
        boot: u64,
    },
    Stopping {
        boot: u64,
        until: Micros,
        open: Vec<Link>,
    },
    Leaving,
    Forgetting,
    Replacing {
        keeps_name: bool,
    },
    Starting,
}

#[derive(Debug)]
pub(super) struct Operator {
    operations: Vec<Operation>,
    pause: Micros,
    /// The node in hand.
    work: Option<(usize, Step)>,
    /// The forgotten nodes, each with the node at which the command ran.
    orders: Vec<(NodeId, usize)>,
}

impl Operator {
    /// Each seed draws a subset of the operations, which may be empty.
    pub(super) fn new(random: &mut Random) -> Self {
        let all = [Operation::Restart, Operation::Drain, Operation::Leave, Operation::Destroy];
        let operations = all.into_iter().filter(|_| random.permille(450)).collect();
        Self { operations, pause: random.range(SECOND, 5 * SECOND), work: None, orders: Vec::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.work.is_none()
    }

    pub(super) fn spares(&self, node: usize) -> bool {
        self.work.as_ref().is_none_or(|(in_hand, _)| *in_hand != node)
    }
}

impl World {
    pub(super) fn plan_operation(&mut self) {
        let pause = self.maintenance.operator.pause;
        let delay = self.maintenance.random.range(pause / 2, pause * 2);
        if !self.maintenance.operator.operations.is_empty() {
            self.clock.after(delay, Happening::Operate);
        }
    }

    pub(crate) fn operate(&mut self) {
        let work = match self.maintenance.operator.work.take() {
            Some((node, step)) => self.advance(node, step).map(|next| (node, next)),
            None if self.stage > Stage::Break => return,
            None => self.begin_operation(),
        };
        match work {
            Some((node, (step, delay))) => {
                self.maintenance.operator.work = Some((node, step));
                self.clock.after(delay, Happening::Operate);
            }
            None => self.plan_operation(),
        }
    }

    /// Whether the listeners of a running node are closed.
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        let work = &self.maintenance.operator.work;
        matches!(work, Some((in_hand, Step::Stopping { .. })) if *in_hand == node)
    }

    /// What the operator waits for.
    pub(crate) fn operation_in_hand(&self) -> Option<String> {
        let (node, step) = self.maintenance.operator.work.as_ref()?;
        let remaining = self.nodes[*node].shard().map(Shard::remaining);
        Some(format!("the operator is at {step:?} of node {node}: {remaining:?}"))
    }

    fn begin_operation(&mut self) -> Option<(usize, (Step, Micros))> {
        let (random, operations) =
            (&mut self.maintenance.random, &self.maintenance.operator.operations);
        let operation = operations[random.index(operations.len())];
        let node = random.index(self.topology.nodes);
        // The nodes have met each other before the operator begins.
        if !self.nodes[node].is_up() || self.history.calm.replicated_until(self.clock.now()) == 0 {
            return None;
        }
        let at = self.clock.now();
        if !self.history.calm.covers(at, at) {
            self.history.calm.note_accident(at); // the last node has not caught up yet
        }
        let next = match operation {
            Operation::Restart => self.begin_stop(node),
            Operation::Drain => {
                self.begin_drain(node, false);
                (Step::Draining { boot: self.nodes[node].boot }, POLL)
            }
            // A leave would wait for the messages that are held for the clients of a lost disk, up to a day.
            Operation::Leave if !self.history.destroyed.is_empty() => self.begin_stop(node),
            // The sites of a hub depend on its disk.
            Operation::Leave | Operation::Destroy if self.topology.is_hub(node) => {
                self.begin_stop(node)
            }
            Operation::Leave => {
                self.begin_drain(node, true);
                (Step::Leaving, POLL)
            }
            Operation::Destroy => self.destroy(node),
        };
        Some((node, next))
    }

    /// Returns the next step and the time until it.
    fn advance(&mut self, node: usize, step: Step) -> Option<(Step, Micros)> {
        let this = &self.nodes[node];
        match step {
            Step::Draining { boot } | Step::Stopping { boot, .. }
                if !this.is_up() || this.boot != boot =>
            {
                Some((Step::Starting, POLL)) // it has crashed meanwhile
            }
            Step::Draining { .. } if self.is_drained(node) => Some(self.begin_stop(node)),
            Step::Stopping { boot, open, .. } if this.shard().is_some_and(Shard::hands_over) => {
                self.note_handover(node);
                Some((Step::Stopping { boot, until: self.clock.now() + STOP_WAIT, open }, POLL))
            }
            Step::Stopping { until, open, .. }
                if self.has_stopped(node) || self.clock.now() >= until =>
            {
                self.end_stop(node, &open);
                Some((Step::Starting, POLL))
            }
            Step::Leaving => Some(self.continue_leave(node)),
            Step::Forgetting => Some(self.forget(node)),
            Step::Replacing { .. } if !self.repeat_lost_orders(node) => Some((step, POLL)),
            Step::Replacing { keeps_name } => {
                self.replace(node, keeps_name);
                Some((Step::Starting, POLL))
            }
            Step::Starting if self.nodes[node].is_up() => None,
            step => Some((step, POLL)),
        }
    }

    fn begin_stop(&mut self, node: usize) -> (Step, Micros) {
        let at = self.clock.now();
        self.history.fault(at, "orderly stop", || format!("node {node}"));
        let connections = self.history.connections.iter();
        let open = connections.filter(|(_, c)| c.node == node && c.is_open() && c.ended.is_none());
        let open = open.map(|(link, _)| *link).collect();
        if !self.mutant(Mutant::StopIsSilent) {
            self.command(node, Shard::stop);
            self.note_handover(node);
        }
        (Step::Stopping { boot: self.nodes[node].boot, until: at + STOP_WAIT, open }, POLL)
    }

    fn has_stopped(&self, node: usize) -> bool {
        self.mutant(Mutant::StopIsSilent)
            || self.nodes[node].shard().is_some_and(Shard::has_stopped)
    }

    fn end_stop(&mut self, node: usize, open: &[Link]) {
        for link in open {
            self.history.connections.entry(*link).and_modify(|c| c.is_stopped = true);
        }
        self.exit(node);
        self.history.stable_since = self.clock.now(); // a client may reach another node before the next tick
    }

    fn begin_drain(&mut self, node: usize, leaves: bool) {
        let name = if leaves { "drain and leave" } else { "drain" };
        self.history.fault(self.clock.now(), name, || format!("node {node}"));
        let random = &mut self.maintenance.random;
        let drain = Drain {
            to: Redirect::new("elsewhere", false).ok().filter(|_| random.permille(500)),
            grace_ms: random.range(0, 500),
            rate: random.range(5, 50) as u32,
            leave: leaves.then(Leave::default),
        };
        self.command(node, |shard, now| shard.drain(drain, now));
    }

    fn is_drained(&self, node: usize) -> bool {
        self.nodes[node].shard().is_some_and(|shard| shard.redirection().connected == 0)
    }

    /// The sessions of a node may move without their clients.
    fn note_handover(&mut self, node: usize) {
        let at = self.clock.now();
        for client in self
            .clients
            .iter_mut()
            .filter(|it| it.profile.durable && it.profile.node < self.topology.nodes)
        {
            if self.nodes[node].has_session(&client.name()) {
                client.roaming.begin_move(self.topology.nodes, at);
            }
        }
    }

    fn continue_leave(&mut self, node: usize) -> (Step, Micros) {
        self.note_handover(node);
        let phase = self.nodes[node].shard().map(Shard::drain_phase);
        let is_early = self.mutant(Mutant::LeavesEarly) && self.is_drained(node);
        if phase == Some(DrainPhase::Left) || is_early {
            self.exit(node);
            self.nodes[node].is_retired = true;
            return if is_early { (Step::Forgetting, LINKS_END) } else { self.plan_replacement() };
        }
        if phase == Some(DrainPhase::Serving) {
            self.begin_drain(node, true); // a crash has lost the order
        }
        let now = self.now_at(node);
        self.nodes[node].hand_shadows_over(now);
        self.plan_turn(node);
        (Step::Leaving, POLL)
    }

    fn destroy(&mut self, node: usize) -> (Step, Micros) {
        self.note_destroyed(node);
        self.crash(node, "disk destroyed");
        self.nodes[node].is_retired = true;
        let delay = self.maintenance.random.range(LINKS_END, 6 * SECOND);
        if self.maintenance.random.permille(800) {
            (Step::Forgetting, delay)
        } else {
            (Step::Replacing { keeps_name: true }, delay)
        }
    }

    /// Runs `cluster forget` at one of the other nodes.
    fn forget(&mut self, node: usize) -> (Step, Micros) {
        let (at, id) = (self.clock.now(), self.nodes[node].id);
        let others = self.topology.nodes - 1;
        let other = (node + 1 + self.maintenance.random.index(others)) % self.topology.nodes;
        let forgotten = self.command(other, |shard, now| shard.forget_everywhere(id, now));
        if forgotten.is_none_or(|forgotten| forgotten == Forgotten::Linked) {
            return (Step::Forgetting, POLL);
        }
        self.history.fault(at, "forget", || format!("node {node}, at node {other}"));
        self.maintenance.operator.orders.push((id, other));
        if let Some(destroyed) = self.history.destroyed.last_mut() {
            destroyed.forgotten.get_or_insert(at);
        }
        self.plan_replacement()
    }

    /// Runs `cluster forget` again where the order was lost with the disk of a node. False while another node is down.
    fn repeat_lost_orders(&mut self, gone: usize) -> bool {
        let others: Vec<usize> = (0..self.topology.nodes).filter(|node| *node != gone).collect();
        for (id, given_at) in self.maintenance.operator.orders.clone() {
            if given_at != gone || self.nodes.iter().any(|node| node.id == id) {
                continue;
            }
            let shards = others.iter().map(|node| self.nodes[*node].shard());
            let Some(shards) = shards.collect::<Option<Vec<&Shard>>>() else { return false };
            if shards.iter().all(|shard| shard.forgotten_by(id).is_none()) {
                self.history.fault(self.clock.now(), "forget again", || format!("{}", id.0));
                self.command(others[0], |shard, now| shard.forget_everywhere(id, now));
            }
        }
        true
    }

    fn plan_replacement(&mut self) -> (Step, Micros) {
        let random = &mut self.maintenance.random;
        (Step::Replacing { keeps_name: random.permille(300) }, random.range(LINKS_END, 2 * SECOND))
    }

    /// Starts a node with an empty disk in the place of a node that is gone.
    fn replace(&mut self, node: usize, keeps_name: bool) {
        let store_id = self.maintenance.random.bits();
        self.nodes[node].replace(store_id, keeps_name);
        let home = |client: &crate::client::Client| {
            Some(client.profile.node).filter(|_| client.is_welcomed())
        };
        let homes: Vec<_> = self.clients.iter().map(home).collect();
        self.history.note_replaced(node, &homes, self.clock.now());
        self.interest_pending.retain(|(_, origin, _)| *origin != node);
        self.versions.retain(|(of, _), _| *of != node);
        let (name, id) = (&self.nodes[node].name, self.nodes[node].id);
        self.history.step(self.clock.now(), &[50, node as u64], || {
            format!("node {node} is now {name} ({}), with an empty disk", id.0)
        });
        self.start(node);
    }
}
