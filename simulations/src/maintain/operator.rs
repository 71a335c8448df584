//! The operator, who works on one node at a time, unless a run of line 3 orders stops that overlap.
//!
//! ```text
//!  restart:                     Stopping ─▶ Starting
//!  drain:   Draining ─────────▶ Stopping ─▶ Starting
//!  leave:   Leaving ──────────▶ Replacing ─▶ Starting
//!  destroy: Forgetting ───────▶ Replacing ─▶ Starting      (some destroyed nodes are not forgotten)
//!  recover: Copied ─▶ Absent ─▶ Starting                   (the disk is lost, and the node starts from its copy)
//! ```

use std::collections::BTreeMap;

use outpost_actors::shard::{Drain, DrainPhase, Forgotten, Leave, Redirect, Shard};
use outpost_chaos::scenario::Fault;
use outpost_model::NodeId;

use crate::Mutant;
use crate::clock::{MS, Micros, SECOND};
use crate::node::Link;
use crate::random::Random;
use crate::restoring::Backup;
use crate::schedule::RELINK;
use crate::world::{Happening, Stage, World};

/// How often the operator looks at the node.
const POLL: Micros = 20 * MS;

/// A stopping node waits this long for its peers.
const STOP_WAIT: Micros = 3 * SECOND;

/// The peers of an ended process have noticed the end of their links after this time.
const LINKS_END: Micros = 400 * MS;

/// A copy lacks at most the changes of this time: its holder syncs once a second.
pub(crate) const COPY_LAG_MAX: Micros = 1_500 * MS;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation {
    Restart,
    Drain,
    Leave,
    ForceLeave,
    Destroy,
    Recover,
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
    Leaving {
        force: bool,
    },
    Forgetting,
    Replacing {
        keeps_name: bool,
    },
    /// The holder of the node's copy has got its last change.
    Copied(Backup),
    Absent(Backup),
    Starting,
}

#[derive(Debug)]
pub(super) struct Operator {
    operations: Vec<Operation>,
    pause: Micros,
    /// The nodes in hand, with the time of the next look at each.
    work: BTreeMap<usize, (Step, Micros)>,
    /// The forgotten nodes, each with the node at which the command ran.
    orders: Vec<(NodeId, usize)>,
}

impl Operator {
    /// Each seed draws a subset of the operations, which may be empty.
    pub(super) fn new(random: &mut Random) -> Self {
        let all = [
            Operation::Restart,
            Operation::Drain,
            Operation::Leave,
            Operation::Destroy,
            Operation::Recover,
        ];
        let operations = all.into_iter().filter(|_| random.permille(450)).collect();
        Self {
            operations,
            pause: random.range(SECOND, 5 * SECOND),
            work: BTreeMap::new(),
            orders: Vec::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.work.is_empty()
    }

    pub(super) fn spares(&self, node: usize) -> bool {
        !self.work.contains_key(&node)
    }
}

impl World {
    pub(super) fn plan_operation(&mut self) {
        let pause = self.maintenance.operator.pause;
        let delay = self.maintenance.random.range(pause / 2, pause * 2);
        if !self.maintenance.operator.operations.is_empty() && self.options.line.is_none() {
            self.clock.at(self.clock.now().max(self.faults.begins) + delay, Happening::Operate);
        }
    }

    pub(crate) fn operate(&mut self) {
        let at = self.clock.now();
        let operator = &mut self.maintenance.operator;
        let due = operator.work.extract_if(.., |_, (_, due)| *due <= at).next();
        if let Some((node, (step, _))) = due {
            if let Some(next) = self.advance(node, step) {
                self.plan_step(node, next);
            }
        } else if self.stage == Stage::Break {
            let operation =
                operator.operations[self.maintenance.random.index(operator.operations.len())];
            let node = self.maintenance.random.index(self.topology.nodes);
            self.order(operation, node);
        }
        if self.maintenance.operator.is_idle() && self.stage == Stage::Break {
            self.plan_operation();
        }
    }

    fn plan_step(&mut self, node: usize, (step, delay): (Step, Micros)) {
        self.maintenance.operator.work.insert(node, (step, self.clock.now() + delay));
        self.clock.after(delay, Happening::Operate);
    }

    pub(crate) fn is_leaving(&self, node: usize) -> bool {
        matches!(self.maintenance.operator.work.get(&node), Some((Step::Leaving { .. }, _)))
    }

    /// Whether the listeners of a running node are closed.
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        matches!(self.maintenance.operator.work.get(&node), Some((Step::Stopping { .. }, _)))
    }

    /// What the operator waits for.
    pub(crate) fn operation_in_hand(&self) -> Option<String> {
        let (node, (step, _)) = self.maintenance.operator.work.first_key_value()?;
        let remaining = self.nodes[*node].shard().map(Shard::remaining);
        Some(format!("the operator is at {step:?} of node {node}: {remaining:?}"))
    }

    /// Begins an operation, if the node can take it now.
    pub(crate) fn order(&mut self, operation: Operation, node: usize) {
        let at = self.clock.now();
        // The nodes have met each other before the operator begins.
        let episodes = self.history.timeline.episodes.iter();
        let faults = episodes.filter(|it| it.began > 0 && self.is_member(it.fault.node()));
        let calm_until = faults.map(|it| it.began).min().unwrap_or(at);
        if !self.is_healthy(node) || !self.faults.stalled.is_empty() || calm_until <= RELINK {
            return;
        }
        let mut episodes = self.history.timeline.episodes.iter();
        if episodes.any(|it| it.fault.ends_process() && it.ended.is_none_or(|end| end >= at)) {
            self.history.has_accident = true; // the stops overlap
        }
        for client in self.clients.iter_mut().filter(|it| it.profile.node == node) {
            client.roaming.has_moved = true;
        }
        let next = match operation {
            Operation::Restart => self.begin_stop(node),
            Operation::Drain => {
                self.begin_fault(Fault::Drain { node, leave: false }, None);
                self.begin_drain(node, None);
                (Step::Draining { boot: self.nodes[node].boot }, POLL)
            }
            // A leave would wait for the messages that are held for the clients of a lost disk, up to a day.
            Operation::Leave if self.history.has_lost_disk() => self.begin_stop(node),
            // The sites of a hub depend on its disk.
            Operation::Leave | Operation::Destroy if self.topology.is_hub(node) => {
                self.begin_stop(node)
            }
            Operation::Leave | Operation::ForceLeave => {
                let force = matches!(operation, Operation::ForceLeave);
                self.begin_fault(Fault::Drain { node, leave: true }, None);
                if force {
                    self.begin_fault(Fault::Drain { node, leave: true }, None).lost_data = true;
                }
                self.begin_drain(node, Some(Leave { force, ..Leave::default() }));
                (Step::Leaving { force }, POLL)
            }
            Operation::Destroy => self.destroy(node),
            Operation::Recover => {
                (Step::Copied(self.backup_of(node)), self.maintenance.random.range(0, COPY_LAG_MAX))
            }
        };
        self.plan_step(node, next);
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
                Some((Step::Stopping { boot, until: self.clock.now() + STOP_WAIT, open }, POLL))
            }
            Step::Stopping { until, open, .. }
                if self.has_stopped(node) || self.clock.now() >= until =>
            {
                self.end_stop(node, &open);
                Some((Step::Starting, POLL))
            }
            Step::Leaving { force } => Some(self.continue_leave(node, force)),
            Step::Forgetting => Some(self.forget(node)),
            Step::Replacing { .. } if !self.repeat_lost_orders(node) => Some((step, POLL)),
            Step::Replacing { keeps_name } => {
                self.replace(node, keeps_name);
                Some((Step::Starting, POLL))
            }
            Step::Copied(copy) => {
                self.lose_disk_with_copy(&copy);
                let random = &mut self.maintenance.random;
                let longest = if random.permille(500) { 60 * SECOND } else { 6 * SECOND };
                Some((Step::Absent(copy), random.range(LINKS_END, longest)))
            }
            Step::Absent(copy) => {
                self.start_from_copy(copy);
                Some((Step::Starting, POLL))
            }
            Step::Starting if self.nodes[node].is_up() => None,
            step => Some((step, POLL)),
        }
    }

    fn begin_stop(&mut self, node: usize) -> (Step, Micros) {
        let at = self.clock.now();
        self.history.fault(at, "orderly stop", || format!("node {node}"));
        self.begin_fault(Fault::Restart { node }, None);
        let connections = self.history.connections.iter();
        let open = connections.filter(|(_, c)| c.node == node && c.is_open() && c.ended.is_none());
        let open = open.map(|(link, _)| *link).collect();
        if !self.mutant(Mutant::StopIsSilent) {
            self.command(node, Shard::stop);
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
    }

    fn begin_drain(&mut self, node: usize, leave: Option<Leave>) {
        let name = leave
            .as_ref()
            .map_or("drain", |it| if it.force { "forced leave" } else { "drain and leave" });
        self.history.fault(self.clock.now(), name, || format!("node {node}"));
        let random = &mut self.maintenance.random;
        let drain = Drain {
            to: Redirect::new("elsewhere", false).ok().filter(|_| random.permille(500)),
            grace_ms: random.range(0, 500),
            rate: random.range(5, 50) as u32,
            leave,
        };
        self.command(node, |shard, now| shard.drain(drain, now));
    }

    fn is_drained(&self, node: usize) -> bool {
        self.nodes[node].shard().is_some_and(|shard| shard.redirection().connected == 0)
    }

    fn continue_leave(&mut self, node: usize, force: bool) -> (Step, Micros) {
        let phase = self.nodes[node].shard().map(Shard::drain_phase);
        let is_early = self.mutant(Mutant::LeavesEarly) && self.is_drained(node);
        if phase == Some(DrainPhase::Left) || is_early {
            self.exit(node);
            self.nodes[node].is_retired = true;
            if force {
                self.end_faults(|it| it.lost_data && it.fault.node() == node);
                self.history.has_accident = true;
            }
            return if is_early || force {
                (Step::Forgetting, LINKS_END)
            } else {
                self.plan_replacement()
            };
        }
        if phase == Some(DrainPhase::Serving) {
            self.begin_drain(node, Some(Leave { force, ..Leave::default() })); // a crash has lost the order
        }
        let now = self.now_at(node);
        self.nodes[node].hand_shadows_over(now);
        self.plan_turn(node);
        (Step::Leaving { force }, POLL)
    }

    fn destroy(&mut self, node: usize) -> (Step, Micros) {
        self.begin_loss(node, None);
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
        let at = self.clock.now();
        let id = self.nodes[node].id;
        let others = self.topology.nodes - 1;
        let other = (node + 1 + self.maintenance.random.index(others)) % self.topology.nodes;
        let forgotten = self.command(other, |shard, now| shard.forget_everywhere(id, now));
        if forgotten.is_none_or(|forgotten| forgotten == Forgotten::Linked) {
            return (Step::Forgetting, POLL);
        }
        self.history.fault(at, "forget", || format!("node {node}, at node {other}"));
        self.maintenance.operator.orders.push((id, other));
        self.history.forgets.push((node, at));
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
        self.history.replacements.push((node, self.clock.now()));
        self.versions.retain(|(of, _), _| *of != node);
        let name = &self.nodes[node].name;
        let id = self.nodes[node].id;
        self.history.step(self.clock.now(), &[50, node as u64], || {
            format!("node {node} is now {name} ({}), with an empty disk", id.0)
        });
        self.start(node);
    }
}
