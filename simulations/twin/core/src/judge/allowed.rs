//! The fixed list of allowed differences. A change to this file weakens or tightens what Outpost promises.

use super::Case;
use super::actions::{Due, Series, Timing};
use crate::disturbance::Disturbance;
use crate::plan::{Fault, Harm, SITE};
use crate::record::STATUS_EVERY;
use crate::time::{MINUTE, Ms, SECOND, Span};

/// An action may come so much later than in the calm run.
pub const DELAY: Ms = 10 * SECOND;
/// A fault counts until so long after its end.
pub const RECOVERY: Ms = 15 * SECOND;
/// A time within this distance of the truth is right. A node corrects no error of up to 2 s, and the lab moves in steps.
pub const TIME_ERROR: Ms = 4 * SECOND;
/// A reading from just before a fault may still be in the memory of its node.
const IN_FLIGHT: Ms = 2 * SECOND;

/// The six allowed differences, and the problem that names a missing action. None of them covers an extra action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    /// 1. A delay until 15 s after a fault on the path. Unobserved time adds once to a wait.
    Delay,
    /// 2. A gap while the reading's own node is down or frozen. Its windows may count less, never more.
    Gap,
    /// 3. A pin at `initial`, or an output at its safe value, during that gap.
    SafeValue,
    /// 4. A repeat with the same id, after a fault.
    Repeat,
    /// 5. A wrong time that is marked uncertain.
    UncertainTime,
    /// 6. The partial windows and double ticks of a rule with `--once`, around a fault.
    Once,
    /// `status` names the device, the rule or the sink within a minute. The end of a wait may be missing only while
    /// the problem is listed.
    Problem,
}

impl Case<'_> {
    /// The latest time for an action that is due at `at`.
    pub(super) fn deadline(&self, series: &Series<'_>, due: &Due, at: Ms) -> Ms {
        self.delayed(series, self.end_of_wait(series, due, at))
    }

    /// The latest arrival of an action that a node takes by `deadline`.
    pub(super) fn delayed(&self, series: &Series<'_>, mut deadline: Ms) -> Ms {
        for fault in self.plan.faults.iter().filter(|fault| self.is_on_path(series, fault)) {
            if fault.span.from <= deadline {
                deadline = deadline.max(fault.span.until + RECOVERY + series.slack);
            }
        }
        deadline
    }

    /// The latest end of a hold time or a silence, with each gap in it added once.
    pub(super) fn end_of_wait(&self, series: &Series<'_>, due: &Due, at: Ms) -> Ms {
        let mut end = at + series.slack + DELAY;
        for gap in self.gaps().filter(|_| series.timing == Timing::Wait) {
            if gap.from <= end && gap.until > due.cause.from {
                end += gap.until - gap.from.max(due.cause.from);
            }
        }
        end
    }

    pub(super) fn gap(&self, span: Span) -> Option<Excuse> {
        self.gaps().any(|gap| gap.widened(IN_FLIGHT, 0).overlaps(span)).then_some(Excuse::Gap)
    }

    pub(super) fn safe_value(&self, at: Ms, is_safe: bool) -> Option<Excuse> {
        (is_safe && self.gaps().any(|gap| gap.has(at))).then_some(Excuse::SafeValue)
    }

    pub(super) fn repeat(&self, first: Ms, second: Ms) -> Option<Excuse> {
        self.has_fault(Span { from: first, until: second + 1 }).then_some(Excuse::Repeat)
    }

    pub(super) fn uncertain_time(&self, is_marked: bool) -> Option<Excuse> {
        (is_marked && self.calm.is_some()).then_some(Excuse::UncertainTime)
    }

    pub(super) fn once(&self, span: Span) -> Option<Excuse> {
        (self.plan.disturbance == Disturbance::Once && self.has_fault(span)).then_some(Excuse::Once)
    }

    /// A problem must be listed within a minute of `at`.
    pub(super) fn problem(&self, names: &[&str], at: Ms) -> Option<Excuse> {
        let minute = Span::lasting(at, MINUTE).widened(STATUS_EVERY / 2, 0);
        let mut listed = self.record.problems.iter().filter(|problem| minute.has(problem.at));
        listed.any(|it| names.iter().any(|name| it.names(name))).then_some(Excuse::Problem)
    }

    /// For a wait that is overdue at `at`: the time until which each answer of `status` has explained it.
    /// The first must do so within a minute, and so must the first after each gap.
    pub(super) fn listed_until(&self, names: &[&str], at: Ms) -> Option<Ms> {
        let after_gaps = |mut limit: Ms, since: Ms| {
            for gap in self.gaps().filter(|gap| gap.until > since) {
                if gap.from <= limit {
                    limit = limit.max(gap.until - RECOVERY + MINUTE);
                }
            }
            limit
        };
        let mut until = None;
        let mut limit = after_gaps(at + MINUTE, at);
        for problem in self.record.problems.iter().filter(|it| it.at >= at - STATUS_EVERY) {
            let is_explained = names.iter().any(|name| problem.explains_wait_for(name));
            if is_explained && problem.at <= limit {
                limit = after_gaps(problem.at + STATUS_EVERY + IN_FLIGHT, problem.at);
                until = Some(limit);
            }
        }
        until
    }

    /// Whether the site's own clock is wrong.
    pub(super) fn has_wrong_clock(&self, at: Ms) -> bool {
        let is_wrong = |it: &Fault| it.node == SITE && matches!(it.harm, Harm::WrongClock { .. });
        self.plan.faults.iter().any(|fault| is_wrong(fault) && with_recovery(fault).has(at))
    }

    fn is_on_path(&self, series: &Series<'_>, fault: &Fault) -> bool {
        match fault.harm {
            Harm::WrongClock { .. } => {
                series.timing == Timing::Calendar && (fault.node == SITE || !series.is_local)
            }
            _ => self.plan.is_gap(fault) || !series.is_local,
        }
    }

    fn has_fault(&self, span: Span) -> bool {
        self.plan
            .faults
            .iter()
            .any(|fault| with_recovery(fault).widened(IN_FLIGHT, 0).overlaps(span))
    }

    fn gaps(&self) -> impl Iterator<Item = Span> {
        self.plan.faults.iter().filter(|fault| self.plan.is_gap(fault)).map(with_recovery)
    }
}

fn with_recovery(fault: &Fault) -> Span {
    fault.span.widened(0, RECOVERY)
}
