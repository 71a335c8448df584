//! Runs with `--maintain`: an operator restarts, drains and destroys nodes, while devices report their presence and clients
//! subscribe at any time. The checkers compare the cluster with one broker.
//!
//! ```text
//!  operator ─▶ nodes ◀─ devices, watchers, requests
//!                └─▶ connections ─▶ checkers::one_broker
//! ```

pub mod connections;
mod devices;
mod operator;

use std::collections::BTreeMap;

use crate::checkers::one_broker::Suspects;
use crate::clock::{MS, SECOND};
use crate::random::Random;
use crate::world::{Happening, World};

pub(crate) use devices::{WATCHED, status_topic};
pub(crate) use operator::{COPY_LAG_MAX, Operation};

/// The state of the operator and of the additional clients.
#[derive(Debug)]
pub struct Maintenance {
    random: Random,
    operator: operator::Operator,
    /// Subscriptions that wait for a SUBACK, with the client that then publishes the reply.
    requests: BTreeMap<usize, usize>,
    pub(crate) has_true_clocks: bool,
    pub(crate) suspects: Suspects,
}

impl Maintenance {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 7);
        Self {
            operator: operator::Operator::new(&mut random),
            requests: BTreeMap::new(),
            has_true_clocks: random.permille(750),
            suspects: Suspects::default(),
            random,
        }
    }
}

impl World {
    /// Makes the faults of nodes and links rare enough for calm periods. Called before the clients are drawn.
    pub(crate) fn prepare_calm(&mut self) {
        if !self.options.maintain {
            return;
        }
        self.history.has_maintenance = true;
        if let Some(line) = self.options.line {
            self.maintenance.has_true_clocks = line != 4;
        }
        self.faults.ends += 4 * SECOND;
        if self.maintenance.random.permille(400) {
            self.faults.spare_nodes();
        } else if self.maintenance.random.permille(700) {
            self.faults.pause *= 4;
        }
        if self.maintenance.has_true_clocks {
            self.faults.spare_clocks();
        }
        let is_narrow = self.options.line.is_some() && self.maintenance.random.permille(250);
        for node in &mut self.nodes {
            if is_narrow {
                node.tune = Some(crate::leaves::small_windows);
            }
            node.has_default_limits = true;
        }
        self.workload.keep_bursts_short();
    }

    pub(crate) fn prepare_maintenance(&mut self) {
        if !self.options.maintain {
            return;
        }
        self.prepare_devices();
        self.clock.after(SECOND, Happening::Inspect);
        if self.options.line.is_none() {
            self.clock.after(self.faults.begins + 300 * MS, Happening::Act);
            self.plan_operation();
        }
    }

    /// Whether the operator has finished, and the last inspection has found nothing new.
    pub(crate) fn is_maintained(&self) -> bool {
        !self.options.maintain
            || (self.maintenance.operator.is_idle() && self.maintenance.suspects.is_clear())
    }
}
