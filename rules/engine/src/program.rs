//! A compiled rule: its plan, its triggers and its actions.

use std::collections::BTreeSet;

use outpost_actors::shard::{EVENT_TOPICS, FeedSpec, is_event_topic, is_of_each_node};
use outpost_model::TopicFilter;
use outpost_rule_sql::Plan;
use outpost_wasm::Catalog;

use crate::action::Step;
use crate::rule::Condition;
use crate::{Definition, Settings};

/// Actions of a rule. A rule with more is refused at load.
pub const RULE_ACTIONS_MAX: usize = 10;

/// Bytes of a rule with its actions, as JSON. A larger rule is refused at load.
pub const RULE_BYTES_MAX: usize = 65_536;

const TIMERS: &str = "$timer/";
const PERIODS_MS: std::ops::RangeInclusive<u64> = 100..=31 * 86_400_000;

#[derive(Debug)]
pub struct Program {
    definition: Definition,
    pub(crate) plan: Plan,
    pub(crate) steps: Box<[Step]>,
    /// The topic and the period of each timer.
    pub(crate) timers: Box<[(Box<str>, u64)]>,
}

impl Program {
    /// # Errors
    /// The place and the mistake.
    pub fn compile(definition: Definition) -> Result<Self, String> {
        let mut definition = definition.plain();
        check_extent(&definition)?;
        let plan = Plan::compile(&definition.sql, definition.dialect);
        let plan = plan.map_err(|why| why.to_string())?;
        definition.dialect = Some(plan.dialect());
        let step = |(action, number)| {
            Step::compile(action, plan.dialect()).map_err(|why| format!("action {number}: {why}"))
        };
        let steps: Box<[Step]> =
            definition.actions.iter().zip(1..).map(step).collect::<Result<_, _>>()?;
        let writes_shadows = steps.iter().any(Step::writes_shadows);
        let mut timers = Vec::new();
        for (index, filter) in plan.filters().iter().enumerate() {
            let period_ms = check_trigger(filter, writes_shadows)
                .map_err(|why| plan.filter_error(index, why).to_string())?;
            timers.extend(period_ms.map(|period_ms| (filter.as_str().into(), period_ms)));
        }
        Ok(Self { definition, plan, steps, timers: timers.into() })
    }

    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Checks the sinks of the actions against those of a node.
    pub fn check_sinks(&self, configured: &BTreeSet<String>) -> Result<(), String> {
        let is_missing =
            |step: &&Step| matches!(step, Step::Sink(name) if !configured.contains(&**name));
        match self.steps.iter().find(is_missing) {
            Some(Step::Sink(name)) => Err(format!(
                "this node has no [[sink]] named {name:?}; add it to the configuration, or name the rule's nodes"
            )),
            _ => Ok(()),
        }
    }

    pub fn check_modules(&self, catalog: &Catalog) -> Result<(), String> {
        let runs =
            |name: &&str| catalog.entries().get(*name).is_some_and(|one| one.running.is_some());
        match self.plan.modules().into_iter().find(|name| !runs(name)) {
            Some(name) => {
                Err(format!("module {name:?} does not run on this node; see `outpost module ls`"))
            }
            None => Ok(()),
        }
    }

    /// A warning for a rule that several nodes would run with different results, or with the same result several times.
    pub fn advice_for_cluster(&self) -> Option<String> {
        let is_repeated = |filter: &TopicFilter| {
            is_of_each_node(filter.as_str()) && !filter.as_str().starts_with("$SYS/")
        };
        let effect = if self.definition.once || self.definition.nodes.len() == 1 {
            return None;
        } else if !self.timers.is_empty() {
            "each node runs its own timer"
        } else if self.plan.filters().iter().any(is_repeated) {
            "each node fires for its own copy of these messages"
        } else if self.plan.is_stateful() {
            "each node keeps its own state, for the messages of its own clients"
        } else {
            return None;
        };
        Some(format!("{effect}; with --once, one node runs the rule for the whole cluster"))
    }

    /// The reason why this node cannot run the rule.
    pub(crate) fn check_node(
        &self,
        settings: &Settings,
        modules: &Catalog,
    ) -> Result<(), Condition> {
        if !self.definition.runs_on(&settings.node) {
            return Err(Condition::Elsewhere);
        }
        self.check_sinks(&settings.sinks).map_err(Condition::Waiting)?;
        self.check_modules(modules).map_err(Condition::Waiting)
    }

    pub(crate) fn writes_shadows(&self) -> bool {
        self.steps.iter().any(Step::writes_shadows)
    }

    pub(crate) fn filters(&self) -> String {
        self.plan.filters().iter().map(TopicFilter::as_str).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn mismatch(&self, topic: &str) -> String {
        format!("the topic {topic:?} does not match {}", self.filters())
    }

    pub(crate) fn feed(&self) -> FeedSpec {
        let filters = self.plan.filters().iter().filter(|one| !one.as_str().starts_with(TIMERS));
        let cluster = self.definition.cluster;
        FeedSpec { filters: filters.cloned().collect(), cluster, stores_qos0: false }
    }
}

fn check_extent(definition: &Definition) -> Result<(), String> {
    if definition.actions.len() > RULE_ACTIONS_MAX {
        return Err(format!("a rule has {RULE_ACTIONS_MAX} actions at most (RULE_ACTIONS_MAX)"));
    }
    if serde_json::to_vec(definition).is_ok_and(|json| json.len() > RULE_BYTES_MAX) {
        return Err(format!("a rule has {RULE_BYTES_MAX} bytes at most (RULE_BYTES_MAX)"));
    }
    if definition.cluster && definition.nodes.len() != 1 {
        return Err(
            "a rule that reads the whole cluster would fire on each node; name one node for it, or use --once"
                .into(),
        );
    }
    Ok(())
}

/// Returns the period of a timer.
fn check_trigger(filter: &TopicFilter, writes_shadows: bool) -> Result<Option<u64>, String> {
    let text = filter.as_str();
    if let Some(period) = text.strip_prefix(TIMERS) {
        let why = "a timer has a period from 100ms to 31d, such as $timer/10s";
        return Ok(Some(period_ms(period).ok_or(why)?));
    }
    if is_event_topic(text) && !EVENT_TOPICS.iter().any(|topic| reads_event(filter, topic)) {
        return Err(format!(
            "no such event; there are {}",
            EVENT_TOPICS.join(", ").replace("/,", "/+,")
        ) + "+");
    }
    // Each node publishes these for the writes of the others, so the rule would start itself for ever.
    let last = text.rsplit('/').next();
    if writes_shadows
        && text.starts_with("$aws/")
        && !is_event_topic(text)
        && matches!(last, Some("documents" | "delta" | "+" | "#"))
    {
        return Err("a rule that writes shadows cannot read `documents` or `delta`; read …/shadow/update/accepted".into());
    }
    Ok(None)
}

fn reads_event(filter: &TopicFilter, topic: &str) -> bool {
    let client = filter.as_str().rsplit('/').next().filter(|_| topic.ends_with('/'));
    filter.matches(&[topic, client.unwrap_or_default()].concat())
}

fn period_ms(text: &str) -> Option<u64> {
    let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let (_, unit_ms) = units.into_iter().find(|(name, _)| *name == unit)?;
    count.parse::<u64>().ok()?.checked_mul(unit_ms).filter(|ms| PERIODS_MS.contains(ms))
}
