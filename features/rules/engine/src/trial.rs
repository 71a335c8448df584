//! Runs a rule over given messages with a node's shadows, modules and limits. Its state starts empty, and no action is carried out.

use bytes::Bytes;
use outpost_api::features::rules::{RuleOutput, RuleVerdict};
use outpost_rule_sql::{Event, Sources, State};
use outpost_wasm::{Catalog, Runtime};

use crate::action::{Output, Target};
use crate::judge::{Judge, Judgement, Window};
use crate::sample::shown_payload;
use crate::{Engine, Program, Sample, Settings, Surroundings, held};

/// CPU time of one `outpost rule test`. A longer test is refused; split its messages.
pub const RULE_TEST_CPU_MS_MAX: u64 = 5_000;

/// Bytes of the results and outputs of one `outpost rule test`. A test with more is refused; split its messages.
pub const RULE_TEST_BYTES_MAX: usize = 4 << 20;

/// The bytes that count for an answer, a result or an output beside its payload.
const ENTRY_BYTES: usize = 64;

pub struct Trial {
    settings: Settings,
    catalog: Catalog,
}

struct Run<'a> {
    judge: Judge<'a>,
    program: &'a Program,
    state: State,
    answers: Vec<RuleVerdict>,
    began_us: u64,
    bytes: usize,
}

impl Engine {
    pub fn trial(&self) -> Trial {
        Trial { settings: self.settings.clone(), catalog: self.catalog.clone() }
    }
}

impl Trial {
    /// One answer for each message and each window. Open windows are closed at the end.
    pub fn run(
        &self,
        program: &Program,
        messages: &[Sample],
        surroundings: &mut dyn Surroundings,
    ) -> Result<Vec<RuleVerdict>, String> {
        let mut modules = Runtime::default();
        let began_us = surroundings.cpu_us();
        modules.install(&self.catalog);
        let judge = Judge { settings: &self.settings, modules: &mut modules, surroundings };
        let state = State::new(self.settings.state);
        let mut run = Run { judge, program, state, answers: Vec::new(), began_us, bytes: 0 };
        for (message, number) in messages.iter().zip(1..) {
            while run.close_window(message.wall_ms)? {}
            run.take(&message.event(), number)?;
        }
        // A held value would give results long after the last message.
        let newest_ms = messages.iter().map(|message| message.wall_ms).max().unwrap_or(0);
        let end_ms = newest_ms.saturating_add(program.plan.window_length_ms());
        while let Some(deadline_ms) = run.state.next_deadline_ms()
            && deadline_ms <= end_ms
            && run.close_window(deadline_ms)?
        {}
        Ok(run.answers)
    }
}

impl Run<'_> {
    fn take(&mut self, event: &Event<'_>, number: u64) -> Result<(), String> {
        let answer = RuleVerdict {
            message: Some(number),
            topic: event.topic.to_owned(),
            ..RuleVerdict::default()
        };
        held::handle_end(&self.program.plan, &mut self.state, event);
        let Some(topic) = self.program.topic_for(event.topic) else {
            return self.push(answer, "no_match", vec![self.program.mismatch(event.topic)]);
        };
        let event = &Event { topic, ..*event };
        // Before the evaluation, which changes the state.
        let is_stateful = self.program.plan.is_stateful() && self.program.plan.modules().is_empty();
        let early = is_stateful.then(|| self.judge.explain(self.program, &self.state, event));
        let judgement = self.judge.event(self.program, &mut self.state, event);
        let reasons = match early {
            _ if !judgement.is_miss() => Vec::new(),
            Some(reasons) => reasons,
            // A second call would change the memory of a module.
            None if !self.program.plan.modules().is_empty() => Vec::new(),
            None => self.judge.explain(self.program, &self.state, event),
        };
        self.answer(answer, &judgement, reasons)
    }

    fn close_window(&mut self, wall_ms: u64) -> Result<bool, String> {
        let time = (wall_ms, &(|_| wall_ms) as &dyn Fn(Sources) -> u64);
        let Some((Window { last: window, .. }, judgement)) =
            self.judge.window(self.program, &mut self.state, time)
        else {
            return Ok(false);
        };
        let answer = RuleVerdict {
            window_end: Some(window.wall_ms),
            topic: String::from(&*window.topic),
            ..RuleVerdict::default()
        };
        self.answer(answer, &judgement, Vec::new()).map(|()| true)
    }

    fn answer(
        &mut self,
        mut answer: RuleVerdict,
        judgement: &Judgement,
        mut reasons: Vec<String>,
    ) -> Result<(), String> {
        let payloads = judgement
            .outputs
            .iter()
            .map(|output| output.message.payload.len() + output.message.topic.len());
        let sizes = judgement.results.iter().map(Bytes::len).chain(payloads);
        self.bytes += sizes.map(|size| size + ENTRY_BYTES).sum::<usize>();
        self.check_limits()?;
        answer.results = Some(judgement.results.iter().map(|bytes| shown_payload(bytes)).collect());
        answer.outputs = Some(judgement.outputs.iter().map(output).collect());
        answer.log = Some(judgement.log.clone());
        answer.cpu_us = Some(judgement.cpu_us);
        reasons.extend(judgement.error().map(str::to_owned));
        reasons.extend(self.judge.settings.slowness(judgement.cpu_us));
        self.push(answer, judgement.name(), reasons)
    }

    fn push(
        &mut self,
        mut answer: RuleVerdict,
        verdict: &str,
        reasons: Vec<String>,
    ) -> Result<(), String> {
        self.bytes += ENTRY_BYTES + reasons.iter().map(String::len).sum::<usize>();
        verdict.clone_into(&mut answer.verdict);
        answer.reasons = reasons;
        self.answers.push(answer);
        self.check_limits()
    }

    fn check_limits(&mut self) -> Result<(), String> {
        if self.bytes > RULE_TEST_BYTES_MAX {
            return Err(format!(
                "the results exceed {RULE_TEST_BYTES_MAX} bytes (RULE_TEST_BYTES_MAX); test fewer messages"
            ));
        }
        if self.judge.surroundings.cpu_us().saturating_sub(self.began_us)
            > RULE_TEST_CPU_MS_MAX * 1_000
        {
            return Err(format!(
                "the test exceeds {RULE_TEST_CPU_MS_MAX} ms (RULE_TEST_CPU_MS_MAX); test fewer messages"
            ));
        }
        Ok(())
    }
}

fn output(Output { target, message }: &Output) -> RuleOutput {
    let (action, to) = match target {
        Target::Subscribers => ("publish", &*message.topic),
        Target::Shadow => ("shadow", &*message.topic),
        Target::Sink(name) => ("sink", &**name),
        Target::Hold { .. } => ("hold", &*message.topic),
        Target::Remedy => {
            let action = message.topic.to_string();
            let to = String::from_utf8_lossy(&message.payload);
            return RuleOutput { action, to: to.into_owned(), content: shown_payload(&[]) };
        }
    };
    RuleOutput {
        action: action.to_owned(),
        to: to.to_owned(),
        content: shown_payload(&message.payload),
    }
}
