//! One event through one rule: verdict, results and outputs. Running rules and trials share it, and so its limits.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use outpost_actors::cell::panic_text;
use outpost_model::Reading;
use outpost_peripherals::plant::{NoPlant, Plant};
use outpost_rule_sql::limits::{RESULT_BYTES_MAX, RESULTS_MAX};
use outpost_rule_sql::{Closed, EvalError, Event, Host, Mended, Sources, State, Verdict};
use outpost_wasm::{CallError, Input, Runtime};

use crate::action::Output;
use crate::template::Source;
use crate::{Program, Sample, Settings, hold};

/// Evaluations of a message that fails. After the last one it is kept aside (`outpost_rules_evaluations_total`).
pub const RULE_TRIES_MAX: usize = 3;

/// Lines of a module's log in the trace of one message. Further lines are left out.
const LOG_LINES: usize = 8;

/// The node around the engine.
pub trait Surroundings {
    /// The local replica of a shadow, as the JSON of `get/accepted`.
    fn shadow(&mut self, thing: &str, name: Option<&str>) -> Result<Option<Vec<u8>>, ShadowError>;

    fn random(&mut self) -> u64;

    /// The wired devices of the node.
    fn plant(&self) -> &dyn Plant {
        &NoPlant
    }

    /// The time of the last removal of a device that a topic or a value names, in milliseconds since 1970.
    fn passed_on_ms(&self, _names: &str) -> Option<u64> {
        None
    }

    /// A number that changes when [`Self::passed_on_ms`] has news. `None`: no name was ever removed.
    fn removals_version(&self) -> Option<u64> {
        None
    }

    /// The CPU time of the calling thread.
    fn cpu_us(&mut self) -> u64;
}

#[derive(Debug, Clone, Copy)]
pub enum ShadowError {
    /// The shadow service is restarting. The message is tried again.
    HubDown,
    /// The shadow may exist at another node. A cut can last for days, so the rule fails for this message and goes on.
    NotKnownYet,
}

pub(crate) struct Judge<'a> {
    pub settings: &'a Settings,
    pub modules: &'a mut Runtime,
    pub surroundings: &'a mut dyn Surroundings,
}

/// A window that has closed.
pub(crate) struct Window {
    /// The topic and the publisher of its last message, with the end of the window as the time.
    pub last: Sample,
    pub sources: Sources,
    pub is_early: bool,
    pub is_partial: bool,
    pub is_time_uncertain: bool,
}

#[derive(Debug)]
pub(crate) struct Judgement {
    pub verdict: Result<Verdict, Fault>,
    pub results: Vec<Bytes>,
    pub outputs: Vec<Output>,
    /// The first action that has failed. The others were carried out.
    pub action_error: Option<String>,
    /// The topic of a command that was left out, because it followed from a failed value.
    pub withheld: Option<String>,
    pub log: Vec<String>,
    /// Describes the values of the payload that were unreadable.
    pub spoiled: Option<String>,
    pub cpu_us: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A module or the shadows are absent. The message waits.
    Unavailable(String),
    Message(String),
    Rule(String),
}

impl Judge<'_> {
    pub fn event(&mut self, program: &Program, state: &mut State, event: &Event<'_>) -> Judgement {
        let began_us = self.surroundings.cpu_us();
        let mended = Mended::default();
        let event = &Event { mended: Some(&mended), ..*event };
        let mut judgement = self.attempt(program, state, event);
        for _ in 1..RULE_TRIES_MAX {
            if matches!(judgement.verdict, Err(Fault::Message(_) | Fault::Rule(_))) {
                judgement = self.attempt(program, state, event);
            }
        }
        judgement.spoiled = mended.notice();
        judgement.log.extend(mended.notice());
        judgement.cpu_us = self.surroundings.cpu_us().saturating_sub(began_us);
        judgement
    }

    /// Closes one window that is due, and whose sources have reached its end.
    pub fn window(
        &mut self,
        program: &Program,
        state: &mut State,
        time: (u64, &dyn Fn(Sources) -> u64),
    ) -> Option<(Window, Judgement)> {
        if !state.has_deadline() {
            return None;
        }
        let began_us = self.surroundings.cpu_us();
        let mut results = Vec::new();
        let mut host = self.host(&Event::default());
        let Closed {
            topic,
            client_id,
            wired,
            payload,
            end_ms,
            is_time_uncertain,
            sources,
            is_early,
            is_partial,
            verdict,
        } = program.plan.close_reached(state, time, &mut host, &mut results)?;
        let payload = payload.unwrap_or_else(|| Event::window(wired).payload.to_vec());
        let last =
            Sample { topic, payload, client_id, wall_ms: end_ms, wired, ..Sample::default() };
        let event = Event { is_time_uncertain, ..last.event() };
        let mut judgement = host.conclude(program, &event, verdict, results);
        if is_partial {
            judgement.outputs.retain(Output::is_report);
            judgement.outputs.iter_mut().for_each(Output::mark_partial);
        }
        judgement.cpu_us = self.surroundings.cpu_us().saturating_sub(began_us);
        Some((Window { last, sources, is_early, is_partial, is_time_uncertain }, judgement))
    }

    /// Lets the windows count a value that was held before the rule began. The state of modules stays as it is.
    pub fn begin_hold(&mut self, program: &Program, state: &mut State, event: &Event<'_>) {
        program.plan.begin_hold(state, event, &mut self.host(event));
        self.modules.rollback();
    }

    /// The reasons why an event has no result. The state of modules stays as it is.
    pub fn explain(&mut self, program: &Program, state: &State, event: &Event<'_>) -> Vec<String> {
        let mended = Mended::default();
        let event = &Event { mended: Some(&mended), ..*event };
        let mut reasons = program.plan.explain_with(state, event, &mut self.host(event));
        reasons.extend(mended.notice().filter(|_| !reasons.is_empty()));
        self.modules.rollback();
        reasons
    }

    fn attempt(&mut self, program: &Program, state: &mut State, event: &Event<'_>) -> Judgement {
        let mut host = self.host(event);
        let mut results = Vec::new();
        let step = AssertUnwindSafe(|| program.plan.step(state, event, &mut host, &mut results));
        let verdict = catch_unwind(step).unwrap_or_else(|panic| {
            Err(EvalError::Rule(format!("the rule panicked: {}", panic_text(&*panic))))
        });
        host.conclude(program, event, verdict, results)
    }

    fn host<'h>(&'h mut self, event: &Event<'h>) -> EventHost<'h> {
        EventHost {
            settings: self.settings,
            modules: self.modules,
            surroundings: self.surroundings,
            client_id: event.client_id,
            tick_ms: event.topic.starts_with("$timer/").then_some(event.wall_ms),
            emitted: Vec::new(),
            log: Vec::new(),
            is_unavailable: false,
            readings: Vec::new(),
            is_blind: false,
        }
    }
}

impl Judgement {
    pub fn name(&self) -> &'static str {
        match self.verdict {
            Err(_) => "failed",
            Ok(_) if self.action_error.is_some() => "failed",
            Ok(Verdict::Fired) => "fired",
            Ok(Verdict::Filtered) => "filtered",
            Ok(Verdict::NotJson) => "not_json",
            Ok(Verdict::Empty) => "empty",
            Ok(Verdict::Collected) => "collected",
        }
    }

    pub fn error(&self) -> Option<&str> {
        match &self.verdict {
            Err(Fault::Unavailable(cause) | Fault::Message(cause) | Fault::Rule(cause)) => {
                Some(cause)
            }
            Ok(_) => self.action_error.as_deref(),
        }
    }

    /// Whether the rule has rejected the event without an error.
    pub fn is_miss(&self) -> bool {
        matches!(self.verdict, Ok(Verdict::Filtered | Verdict::NotJson | Verdict::Empty))
    }
}

struct EventHost<'a> {
    settings: &'a Settings,
    modules: &'a mut Runtime,
    surroundings: &'a mut dyn Surroundings,
    client_id: &'a str,
    tick_ms: Option<u64>,
    emitted: Vec<Vec<u8>>,
    log: Vec<String>,
    is_unavailable: bool,
    /// The wired inputs, as this event has first seen them.
    readings: Vec<(String, (Reading, Option<String>))>,
    /// A decision has rested on a failed value.
    is_blind: bool,
}

impl EventHost<'_> {
    fn conclude(
        mut self,
        program: &Program,
        event: &Event<'_>,
        verdict: Result<Verdict, EvalError>,
        results: Vec<Vec<u8>>,
    ) -> Judgement {
        let mut results: Vec<Bytes> = results.into_iter().map(Bytes::from).collect();
        let mut outputs = Vec::new();
        let mut action_error = None;
        let verdict = match verdict {
            Ok(verdict) => {
                results.extend(self.emitted.drain(..).map(Bytes::from));
                action_error = self.act(program, event, &results, &mut outputs);
                self.modules.commit();
                Ok(if results.is_empty() { verdict } else { Verdict::Fired })
            }
            Err(error) => {
                results.clear();
                self.modules.rollback();
                Err(match error {
                    _ if self.is_unavailable => Fault::Unavailable(error.to_string()),
                    EvalError::Rule(cause) => Fault::Rule(cause),
                    EvalError::Limit(cause) | EvalError::Payload(cause) => Fault::Message(cause),
                })
            }
        };
        let withheld = self.withhold(&mut outputs);
        for hold in program.holds() {
            let evaluation = self.check_inputs(program, event).and_then(|()| match &verdict {
                Ok(verdict) => Ok((*verdict, results.last().map(|result| &**result))),
                Err(_) => Err("the rule has failed".to_owned()),
            });
            outputs.extend(hold.output(evaluation));
        }
        Judgement {
            verdict,
            results,
            outputs,
            action_error,
            withheld,
            log: self.log,
            spoiled: None,
            cpu_us: 0,
        }
    }

    /// Removes the unsafe commands of a blind decision, and returns the topic of the first.
    fn withhold(&mut self, outputs: &mut Vec<Output>) -> Option<String> {
        let plant = self.surroundings.plant();
        let is_unsafe = |output: &mut Output| self.is_blind && output.is_unsafe(plant);
        let withheld: Vec<_> = outputs.extract_if(.., is_unsafe).collect();
        let topic = withheld.first()?.message.topic.to_string();
        self.log.push(format!("a wired value has failed, so only the safe value goes to {topic}"));
        Some(topic)
    }

    /// The reason why a holder must not decide. A rule that asks for the quality of an input handles that input itself.
    fn check_inputs(&mut self, program: &Program, event: &Event<'_>) -> Result<(), String> {
        for input in program.plan.inputs().iter().filter(|input| !input.is_checked) {
            hold::check_input(&input.name, &self.wired(&input.name).0)?;
        }
        if self.is_blind || event.is_withdrawal() {
            return Err("its last result has followed from a failed value".to_owned());
        }
        Ok(())
    }

    /// Returns the first error.
    fn act(
        &mut self,
        program: &Program,
        event: &Event<'_>,
        results: &[Bytes],
        outputs: &mut Vec<Output>,
    ) -> Option<String> {
        let mut error = None;
        let mut bytes = 0;
        let bytes_max = self.settings.message_bytes_max;
        for result in results {
            for (step, number) in program.steps.iter().zip(1..) {
                if bytes > RESULT_BYTES_MAX {
                    return Some(format!(
                        "the actions exceed {RESULT_BYTES_MAX} bytes (RESULT_BYTES_MAX)"
                    ));
                }
                match step.output(&mut Source { event, result, host: self }, bytes_max) {
                    Ok(None) => {}
                    Ok(Some(output)) => {
                        bytes += output.message.topic.len() + output.message.payload.len();
                        outputs.push(output);
                    }
                    Err(why) => _ = error.get_or_insert_with(|| format!("action {number}: {why}")),
                }
            }
        }
        error
    }
}

impl Host for EventHost<'_> {
    fn shadow(&mut self, thing: &str, name: Option<&str>) -> Result<Option<Vec<u8>>, EvalError> {
        self.surroundings.shadow(thing, name).map_err(|error| match error {
            ShadowError::HubDown => {
                self.is_unavailable = true;
                EvalError::Rule("the shadow service does not answer".to_owned())
            }
            ShadowError::NotKnownYet => {
                EvalError::Rule(format!("the shadow of {thing:?} has not reached this node yet"))
            }
        })
    }

    fn wired(&mut self, input: &str) -> (Reading, Option<String>) {
        if let Some((_, reading)) = self.readings.iter().find(|(name, _)| name == input) {
            return reading.clone();
        }
        let reading = hold::read(self.surroundings.plant(), input);
        self.readings.push((input.to_owned(), reading.clone()));
        reading
    }

    fn handle_blind_decision(&mut self) {
        self.is_blind = true;
    }

    fn passed_on_ms(&self, names: &str) -> Option<u64> {
        self.surroundings.passed_on_ms(names)
    }

    fn removals_version(&self) -> Option<u64> {
        self.surroundings.removals_version()
    }

    fn wasm(&mut self, module: &str, bytes: &[u8]) -> Result<Option<Vec<u8>>, EvalError> {
        let input = match self.tick_ms {
            Some(time_ms) => Input::Tick { time_ms, bytes },
            None => Input::Message { client_id: self.client_id, bytes },
        };
        let reply = self.modules.call(module, input).map_err(|error| {
            self.is_unavailable |= matches!(error, CallError::Unavailable { .. });
            match error {
                CallError::Rejected { .. } => EvalError::Payload(error.to_string()),
                _ => EvalError::Rule(error.to_string()),
            }
        })?;
        let room = LOG_LINES - self.log.len();
        self.log.extend(reply.log.into_iter().take(room));
        self.emitted.extend(reply.emitted);
        if self.emitted.len() > RESULTS_MAX {
            return Err(EvalError::Limit(format!(
                "modules emit more than {RESULTS_MAX} results (RESULTS_MAX)"
            )));
        }
        Ok(reply.value)
    }

    fn random(&mut self) -> u64 {
        self.surroundings.random()
    }

    fn node(&self) -> &str {
        &self.settings.node
    }
}
