//! Carries out the faults of a plan, each at its time.

use outpost_twin_core::plan::{Fault, Harm, Layout};
use outpost_twin_core::world::{JOB_AT, WORK_AT};

use crate::lab::{Lab, Played};

impl Lab<'_> {
    /// Runs the world until the end of the last fault.
    pub fn play_faults(&mut self) -> Played {
        if self.plan.faults.iter().any(|fault| fault.harm == Harm::Restore) {
            self.run_until(JOB_AT.midpoint(WORK_AT))?;
            self.back_up()?;
        }
        let edges =
            |fault: &Fault| [(fault.span.from, true, *fault), (fault.span.until, false, *fault)];
        let mut edges: Vec<_> = self.plan.faults.iter().flat_map(edges).collect();
        edges.sort_by_key(|(at, ..)| *at);
        for (at, is_start, fault) in edges {
            self.run_until(at)?;
            if is_start {
                self.begin(fault)?
            } else {
                self.end(fault)?
            }
            // The nodes take the change in before the time moves on.
            self.wait(|_| Ok(()))?;
        }
        Ok(())
    }

    pub fn has_wrong_clock(&self, node: usize) -> bool {
        self.clock_error(node) != 0
    }

    fn begin(&mut self, fault: Fault) -> Played {
        let machine = &mut self.machines[fault.node];
        if let Some(exit) = machine.exit.take() {
            let name = self.plan.node_names()[fault.node];
            self.record.crashes.push(format!("{name} has ended: {exit}"));
        }
        match fault.harm {
            Harm::Restart => machine.terminate(),
            Harm::PowerCut => machine.kill(),
            Harm::Freeze => machine.freeze(true),
            Harm::WrongClock { by, .. } => machine.set_clock_error(by),
            Harm::Cut => self.cut(true),
            Harm::Replace => {
                machine.kill();
                self.make_spare()?;
            }
            Harm::Restore => {
                machine.kill();
                self.restore()?;
            }
        }
        Ok(())
    }

    fn end(&mut self, fault: Fault) -> Played {
        let node = fault.node;
        let date = self.date();
        match fault.harm {
            Harm::Restart => {
                self.wait(|lab| Ok(lab.machines[node].exit.ok_or("a node does not stop")?))?;
                self.start(node)?;
            }
            Harm::PowerCut | Harm::Replace | Harm::Restore => {
                self.machines[node].boot(date)?;
                self.machines[node].set_clock_error(self.clock_error(node));
                self.start(node)?;
            }
            Harm::Freeze => self.machines[node].freeze(false),
            Harm::WrongClock { is_set_right: false, .. } => {}
            Harm::WrongClock { .. } if self.has_timesyncd(node) => {
                self.machines[node].synchronize(date)?
            }
            Harm::WrongClock { .. } => self.machines[node].set_clock_error(0),
            Harm::Cut => self.cut(false),
        }
        Ok(())
    }

    fn cut(&mut self, is_cut: bool) {
        self.links.is_cut = is_cut;
        self.webhook.is_away = is_cut && self.plan.layout == Layout::Lone;
    }

    /// The error that the plan gives a clock now.
    fn clock_error(&self, node: usize) -> i64 {
        let present = self.plan.faults.iter().filter(|it| it.node == node && it.span.has(self.now));
        let error =
            |fault: &Fault| if let Harm::WrongClock { by, .. } = fault.harm { by } else { 0 };
        present.map(error).sum()
    }
}
