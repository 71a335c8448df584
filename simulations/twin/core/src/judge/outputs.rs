//! The checks of what the node switches and orders: relay, pump, heater, shadows and jobs.
//!
//! The tank is a closed loop, so two runs may differ there for ever. It is held against the world's truth alone.

use super::actions::{Due, Seen, Series};
use super::readings::prompt;
use super::{Case, Flaw, shown};
use crate::names;
use crate::time::{MINUTE, SECOND, Span};
use crate::world::{PERIOD, WORK_AT, cycle};

/// A unit is polled each second, so the node may act on a state that is so old.
const POLL_LAG: i64 = 2 * SECOND;

impl Case<'_> {
    pub(super) fn check_relay(&mut self) {
        let hot = self.world.in_each_cycle(cycle::OVEN_HOT);
        let truth: Vec<_> = hot.flat_map(|span| [(span.from, 1), (span.until, 0)]).collect();
        let subjects = ["fan", names::RULE_FAN];
        let series = Series { is_local: true, ..prompt("the fan".to_owned(), &subjects) };
        self.compare_levels(&series, &truth, &self.signals(names::FAN), Some(0));
    }

    /// The pump starts at a demand, and never against a closed valve.
    pub(super) fn check_interlock(&mut self) {
        let starts = self.pump_starts();
        for at in &starts {
            let was_open = self.world.is_valve_open(*at) || self.world.is_valve_open(at - POLL_LAG);
            self.require(was_open, Flaw::Extra, || {
                format!("the pump started at {} against a closed valve", shown(*at))
            });
        }
        self.check_demands(&starts);
    }

    /// The tank never overflows untold.
    pub(super) fn check_tank(&mut self) {
        self.check_demands(&self.pump_starts());
        for (at, _) in self.signals(names::OVERFLOW) {
            // The stop was due half a minute before.
            let filling = Span::lasting(at - MINUTE / 2, MINUTE / 2);
            let told = self.problem(&["pump", "tank", names::RULE_STOP], filling.from);
            if told.is_some() {
                self.agree();
                continue;
            }
            self.differ(self.gap(filling), Flaw::Missing, || {
                format!("the tank overflowed at {}, and no problem names the pump", shown(at))
            });
        }
    }

    /// The heater follows the temperature, and a failed probe switches nothing on.
    pub(super) fn check_probe(&mut self) {
        let writes = self.signals(names::HEATER);
        let heats: Vec<_> = writes.iter().filter(|(_, value)| *value == 1).collect();
        self.require(!heats.is_empty(), Flaw::Missing, || "the heater never went on".to_owned());
        for failure in self.world.in_each_cycle(cycle::PROBE_FAILS) {
            self.require(!heats.iter().any(|(at, _)| failure.has(*at)), Flaw::Extra, || {
                format!("the probe failed at {}, and the heater went on", shown(failure.from))
            });
        }
    }

    pub(super) fn check_shadows(&mut self) {
        let truth: Vec<_> = self.world.orders().iter().map(|it| (it.at, it.speed)).collect();
        let series = prompt("the speed of the motor".to_owned(), &[names::MOTOR]);
        self.compare_levels(&series, &truth, &self.signals(names::MOTOR), None);
    }

    /// The job runs once on its target that has power, and on no other device.
    pub(super) fn check_jobs(&mut self) {
        for (place, worker) in names::WORKERS.into_iter().enumerate() {
            let subjects = [worker];
            let name = format!("runs of the job at {worker}");
            let series = Series { slack: PERIOD, ..prompt(name, &subjects) };
            let runs = self.signals(worker).into_iter().map(|(at, _)| Seen { key: 0, at });
            let dues = Vec::from_iter((place == 0).then(|| Due::new(0, WORK_AT, None)));
            self.compare(&series, &dues, &runs.collect::<Vec<_>>());
        }
    }

    fn check_demands(&mut self, starts: &[i64]) {
        for demand in self.world.in_each_cycle(cycle::DEMAND) {
            if starts.iter().any(|at| demand.widened(0, PERIOD).has(*at)) {
                self.agree();
                continue;
            }
            // After a gap, the node needs some polls before it trusts the valve again.
            let excuse = self.gap(demand.widened(PERIOD, 0));
            let excuse = excuse.or_else(|| self.problem(&["pump", names::RULE_START], demand.from));
            self.differ(excuse, Flaw::Missing, || {
                format!("the pump did not start at the demand of {}", shown(demand.from))
            });
        }
    }

    fn pump_starts(&self) -> Vec<i64> {
        let starts = self.signals(names::PUMP).into_iter().filter(|(_, value)| *value == 1);
        starts.map(|(at, _)| at).collect()
    }
}
