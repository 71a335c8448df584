//! The inputs of a holder between its evaluations. A failed input must not wait for the next tick or message.

use outpost_peripherals::plant::Demand;
use outpost_rule_sql::{Event, Held};

use super::turn::{Cause, Turn};
use crate::hold;
use crate::request::InStall;

/// The interval at which a holder looks at its inputs.
pub(super) const WATCH_MS: u64 = 1_000;

impl Turn<'_, '_> {
    /// A value of a wired device of this node is an input of the holder that reads its topic.
    pub(super) fn note_source(&mut self, event: &Event<'_>) {
        if self.program.holds().next().is_none() {
            return;
        }
        let is_own = matches!(event.held, Some(Held::Reading { .. })) && event.source.is_none();
        let name = event.topic.rmatch_indices('/').nth(1).map(|(at, _)| &event.topic[at + 1..]);
        let plant = self.round.judge.surroundings.plant();
        let name = name.filter(|name| is_own && plant.read(name).is_ok());
        self.rule.source_input = name.map(str::to_owned);
    }

    pub(super) fn watch_inputs(&mut self) {
        if self.program.holds().next().is_none() {
            return;
        }
        let plant = self.round.judge.surroundings.plant();
        let inputs = self.program.plan.inputs().iter().filter(|input| !input.is_checked);
        let mut names = inputs.map(|input| &*input.name).chain(self.rule.source_input.as_deref());
        match names.try_for_each(|name| hold::check_input(name, &hold::read(plant, name).0)) {
            Ok(()) if std::mem::take(&mut self.rule.awaits_inputs) => self.evaluate_early(),
            Ok(()) => {}
            Err(cause) => {
                self.rule.awaits_inputs = true;
                for step in self.program.holds() {
                    // An output that the node lacks is a problem of the rule already.
                    _ = plant.hold(&step.output, self.rule.name(), Demand::Safe(cause.clone()), 0);
                }
            }
        }
    }

    /// After a start, or the return of an input. Only a rule without state and further actions may have one more tick.
    fn evaluate_early(&mut self) {
        let program = self.program;
        let is_harmless = program.in_stall() == InStall::NeedsNoDisk
            && !program.plan.is_stateful()
            && program.plan.modules().is_empty();
        let Some((topic, _)) = program.timers.first().filter(|_| is_harmless) else { return };
        let wall_ms = self.round.now.wall_ms;
        let payload = format!(r#"{{"timestamp":{wall_ms}}}"#);
        let event = Event { topic, payload: payload.as_bytes(), wall_ms, ..Event::default() };
        let judgement = self.round.judge.event(program, &mut self.rule.state, &event);
        self.settle(&event, judgement, Cause::Message(&[]));
    }
}
