//! The engine for operators: conditions, counts, traces, and the reasons why a rule does not fire.

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_actors::shard::FeedView;
use outpost_api::features::rules::{RuleEvaluation, RuleExplanation, RuleStatus};
use outpost_model::{Meter, Observe};
use outpost_problems::ListedProblem;
use outpost_rule_sql::Event;
use outpost_wasm::Runtime;
use serde_json::json;

use crate::judge::Judge;
use crate::placement::Spot;
use crate::rule::{Condition, Counts, Rule, event_of};
use crate::{Engine, Program, Sample, Surroundings};

const VERDICTS: [&str; 6] = ["fired", "filtered", "collected", "not_json", "empty", "failed"];

const INCIDENTS: [&str; 19] = [
    "commands_withheld",
    "forwarded",
    "spoiled",
    "takeovers",
    "forks",
    "replayed",
    "doubles",
    "copies",
    "early_releases",
    "own_results",
    "results_refused",
    "quarantines",
    "aside_dropped",
    "state_refused",
    "state_damaged",
    "messages_damaged",
    "starts_incomplete",
    "windows_incomplete",
    "windows_partial",
];

/// The sums over all rules.
struct Figures {
    /// Also the number of rules in each condition.
    counts: Counts,
    aside: u64,
    state_bytes: usize,
}

impl Engine {
    pub fn figures(&self) -> impl Observe + use<> {
        let mut sums = Figures { counts: self.retired.clone(), aside: 0, state_bytes: 0 };
        for rule in self.rules.values() {
            sums.counts.add_all(&rule.counts);
            sums.counts.add(self.condition(rule).name(), 1);
            sums.aside += rule.aside.count;
            sums.state_bytes += rule.state.figures().bytes;
        }
        sums
    }

    /// The status of each rule, or of the one with this name. `feeds` are those of the shard.
    pub fn status(&self, only: Option<&str>, feeds: &[FeedView]) -> Vec<RuleStatus> {
        let feeds: BTreeMap<_, _> = feeds.iter().map(|feed| (&feed.name, feed)).collect();
        let rules = self.rules.values().filter(|rule| only.is_none_or(|name| name == rule.name()));
        rules.map(|rule| self.status_of(rule, feeds.get(&rule.feed).copied())).collect()
    }

    pub fn trace(&self, name: &str) -> Option<Vec<RuleEvaluation>> {
        Some(self.rule(name)?.trace.shown())
    }

    /// The rules that cannot run, each with the cause.
    pub fn failing(&self) -> Vec<(String, String)> {
        let failing = |rule: &Rule| {
            let condition = self.condition(rule);
            let cause = condition.cause().filter(|_| !matches!(condition, Condition::Choosing(_)));
            let cause = cause.map(|cause| format!("{}: {cause}", condition.name()));
            Some((format!("rule {}", rule.name()), cause.or_else(|| self.missing_node(rule))?))
        };
        self.rules.values().filter_map(failing).collect()
    }

    /// The rules that have failed on most of their last messages, each with the numbers of failures and messages, and its last error.
    pub fn mostly_failed(&self, now_ms: u64) -> Vec<(String, (u32, u32), String)> {
        let failed = |rule: &Rule| {
            let counts =
                rule.outcomes.mostly_refused().filter(|_| !rule.outcomes.has_given_up(now_ms))?;
            Some((rule.name().to_owned(), counts, rule.last_error.clone()?))
        };
        self.rules.values().filter_map(failed).collect()
    }

    pub fn problems_of_shared_rules(&self, now_ms: u64) -> Vec<ListedProblem> {
        let of_rule =
            |rule: &Rule| Some(rule.share.as_ref()?.problems(rule.name(), &self.cluster, now_ms));
        self.rules.values().filter_map(of_rule).flatten().collect()
    }

    /// Whether a rule is shared, and between two runners.
    pub fn is_choosing(&self, name: &str) -> bool {
        self.rule(name).is_some_and(|rule| matches!(self.condition(rule), Condition::Choosing(_)))
    }

    /// The reasons why a rule does not fire for a message; without one, for the last message that it has rejected.
    pub fn why(
        &self,
        name: &str,
        message: Option<Sample>,
        surroundings: &mut dyn Surroundings,
    ) -> Option<RuleExplanation> {
        let rule = self.rule(name)?;
        let is_past = message.is_none();
        let message =
            message.or_else(|| Some(Sample::of(&event_of(rule.last_miss.as_ref()?), usize::MAX)));
        let mut reasons: Vec<String> = self.hindrance(rule).into_iter().collect();
        match (&rule.program, &message) {
            (Ok(program), Some(message)) => {
                reasons.extend(self.explain(rule, program, message, surroundings))
            }
            (Ok(program), None) => reasons.push(summary(rule, program)),
            (Err(_), _) => {}
        }
        let varies =
            |program: &Arc<Program>| program.plan.is_stateful() || program.plan.reads_shadows();
        if is_past && message.is_some() && rule.program.as_ref().is_ok_and(varies) {
            reasons.push(
                "(with the state and the shadows as they are now, after this message)".to_owned(),
            );
        }
        let message = message.as_ref().map(Sample::shown);
        Some(RuleExplanation { message, reasons, last_error: rule.last_error.clone() })
    }

    fn condition(&self, rule: &Rule) -> Condition {
        rule.condition(&self.settings, &self.catalog)
    }

    /// The node that runs a rule for this one and for others.
    fn runner<'e>(&'e self, rule: &'e Rule) -> Option<&'e str> {
        let is_once = |program: Arc<Program>| program.definition().once;
        match &rule.share {
            Some(share) => share.runner().filter(|_| rule.enabled),
            None => rule
                .runnable(&self.settings, &self.catalog)
                .is_ok_and(is_once)
                .then_some(&self.settings.node),
        }
    }

    fn missing_node(&self, rule: &Rule) -> Option<String> {
        let program = rule.program.as_ref().ok().filter(|_| rule.enabled)?;
        self.cluster.missing_node(program, &self.settings.node)
    }

    fn status_of(&self, rule: &Rule, feed: Option<&FeedView>) -> RuleStatus {
        let condition = self.condition(rule);
        let state = rule.state.figures();
        let counts = VERDICTS
            .iter()
            .chain(&INCIDENTS)
            .map(|name| ((*name).to_owned(), rule.counts.get(name)));
        let program = rule.program.as_ref().ok().filter(|_| rule.enabled);
        let absent = program.map(|one| self.cluster.absent_nodes(one, &self.settings.node));
        RuleStatus {
            name: rule.name().to_owned(),
            version: rule.version,
            enabled: rule.enabled,
            rule: rule.program.as_ref().ok().map(|program| json!(program.definition())),
            state: condition.name().to_owned(),
            cause: condition.cause().map(str::to_owned).or_else(|| self.missing_node(rule)),
            shared: rule.share.is_some() || rule.spot == Spot::AtOutput,
            runner: self.runner(rule).map(str::to_owned),
            absent_nodes: absent.into_iter().flatten().map(str::to_owned).collect(),
            last_error: rule.last_error.clone(),
            counts: counts.collect(),
            queued: feed.map_or(0, |feed| feed.queued),
            queue_dropped: feed.map_or(0, |feed| feed.dropped),
            aside: rule.aside.count,
            state_keys: state.keys as u64,
            state_bytes: state.bytes as u64,
        }
    }

    fn hindrance(&self, rule: &Rule) -> Option<String> {
        let condition = self.condition(rule);
        let name = rule.name();
        Some(match condition {
            Condition::Running => return rule.share.as_ref()?.delay(),
            Condition::Disabled => {
                format!("the rule is disabled; `outpost rule enable {name}` starts it")
            }
            Condition::Elsewhere => match self.runner(rule) {
                Some(runner) => format!("the rule runs on {runner}; ask that node"),
                None if rule.spot == Spot::AtOutput => {
                    "the rule runs on the member that has the device for its command".to_owned()
                }
                None if rule
                    .program
                    .as_ref()
                    .is_ok_and(|one| !one.definition().sites.is_empty()) =>
                {
                    "the rule runs on sites; `outpost leaf show` has its state at each".to_owned()
                }
                None => format!("the rule names other nodes than {:?}", self.settings.node),
            },
            _ => format!("the rule is {}: {}", condition.name(), condition.cause()?),
        })
    }

    fn explain(
        &self,
        rule: &Rule,
        program: &Program,
        message: &Sample,
        surroundings: &mut dyn Surroundings,
    ) -> Vec<String> {
        let Some(topic) = program.topic_for(&message.topic) else {
            return vec![program.mismatch(&message.topic)];
        };
        // Instances of their own, so that the running modules stay as they are.
        let mut modules = Runtime::default();
        modules.install(&self.catalog);
        let mut judge = Judge { settings: &self.settings, modules: &mut modules, surroundings };
        let reasons = judge.explain(program, &rule.state, &Event { topic, ..message.event() });
        if reasons.is_empty() {
            vec!["the rule accepts this message now".to_owned()]
        } else {
            reasons
        }
    }
}

impl Observe for Figures {
    fn observe(&self, meter: &mut dyn Meter) {
        let count = |name| (name, self.counts.get(name));
        meter.set_by("rules.rules", "state", Condition::NAMES.map(count));
        meter.set_by("rules.evaluations_total", "verdict", VERDICTS.map(count));
        INCIDENTS
            .iter()
            .for_each(|name| meter.set(&format!("rules.{name}_total"), self.counts.get(name)));
        meter.set("rules.aside", self.aside);
        meter.set("rules.state_bytes", self.state_bytes);
    }
}

/// For a rule that has rejected no message.
fn summary(rule: &Rule, program: &Program) -> String {
    let [fired, collected, failed, own] =
        ["fired", "collected", "failed", "own_results"].map(|name| rule.counts.get(name));
    if fired + collected + failed + own > 0 {
        return format!(
            "the rule has rejected no message: {fired} fired, {collected} went into windows, {failed} failed, {own} were its own results"
        );
    }
    let scope = if program.definition().cluster || rule.share.is_some() {
        ""
    } else {
        "; a rule runs on the node that accepts the message"
    };
    format!("no message on {} has reached the rule since its start{scope}", program.filters())
}

#[cfg(test)]
mod tests {
    use outpost_api::features::rules::RuleDefinition;

    use super::*;
    use crate::Definition;

    /// The commands and the OpenAPI document know a definition by that type.
    #[test]
    fn the_type_of_the_api_has_the_fields_of_a_definition() {
        let described = json!(RuleDefinition {
            sql: "SELECT * FROM 'a'".to_owned(),
            dialect: Some("aws".to_owned()),
            actions: vec![json!({ "sink": "history" })],
            description: "all of a".to_owned(),
            nodes: vec!["edge-1".to_owned()],
            sites: vec!["region=north".to_owned()],
            cluster: true,
            once: true,
            each_node: true,
        });
        let definition: Definition = serde_json::from_value(described.clone()).unwrap();
        assert_eq!(json!(definition), described);
    }
}
