//! A compiled rule: its plan, its triggers and its actions.

use std::collections::BTreeSet;

use outpost_actors::rules::{INGEST_TOPICS, POLL_EVENTS};
use outpost_actors::shard::{FeedSpec, is_event_topic, is_of_each_node};
use outpost_keyed::{Place, Seat};
use outpost_model::TopicFilter;
use outpost_rule_sql::{Dialect, Plan};
use outpost_sites::Selector;
use outpost_wasm::Catalog;

use crate::action::Step;
use crate::hold::HoldStep;
use crate::request::InStall;
use crate::rule::Condition;
use crate::{Definition, Settings, events, held};

/// Actions of a rule. A rule with more is refused at load.
pub const RULE_ACTIONS_MAX: usize = 10;

/// Bytes of a rule with its actions, as JSON. A larger rule is refused at load.
pub const RULE_BYTES_MAX: usize = 65_536;

const TIMERS: &str = "$timer/";

/// The topics of wired devices, unless a device has another prefix.
const WIRED_TOPICS: &str = "hw/";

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
            Step::compile(action, &plan).map_err(|why| format!("action {number}: {why}"))
        };
        let steps: Box<[Step]> =
            definition.actions.iter().zip(1..).map(step).collect::<Result<_, _>>()?;
        if is_wired(&plan, &steps) && definition.once {
            return Err("a rule that reads or holds wired values belongs to their node; use --on instead of --once".into());
        }
        let writes_shadows = steps.iter().any(Step::notifies_shadows);
        let mut timers = Vec::new();
        for (index, filter) in plan.filters().iter().enumerate() {
            let period_ms = check_trigger(filter, writes_shadows)
                .map_err(|why| plan.filter_error(index, why).to_string())?;
            timers.extend(period_ms.map(|period_ms| (filter.as_str().into(), period_ms)));
        }
        Ok(Self { definition, plan, steps, timers: timers.into() })
    }

    /// Like [`Program::compile`], and also rejects a rule with a part that can never work. A stored rule is only compiled,
    /// so it goes on as it has before an upgrade.
    pub fn load(definition: Definition) -> Result<Self, String> {
        let program = Self::compile(definition)?;
        let Self { plan, steps, .. } = &program;
        for (index, filter) in
            plan.filters().iter().enumerate().filter(|_| plan.dialect() == Dialect::Emqx)
        {
            events::check_hook(filter.as_str())
                .map_err(|why| plan.filter_error(index, why).to_string())?;
        }
        let check_column = |name: &str| events::check_column(plan.filters(), name);
        plan.check_event_columns(check_column).map_err(|why| why.to_string())?;
        for (step, number) in steps.iter().zip(1..) {
            step.check(plan).map_err(|why| format!("action {number}: {why}"))?;
        }
        Ok(program)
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

    /// Topics to check against the reserved topics of a node, each with the number of its action.
    pub fn typical_topics(&self) -> Vec<(usize, String)> {
        let numbered = (1..).zip(&self.steps);
        numbered.filter_map(|(number, step)| Some((number, step.typical_topic()?))).collect()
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
    pub fn advice_for_cluster(&self, seat: Seat) -> Option<String> {
        let is_repeated = |filter: &TopicFilter| {
            is_of_each_node(filter.as_str()) && !filter.as_str().starts_with("$SYS/")
        };
        let Definition { each_node, nodes, sites, .. } = &self.definition;
        let is_meant = *each_node || nodes.len() == 1 || !sites.is_empty();
        let effect = match (self.place(), seat) {
            (_, Seat::Lone | Seat::Leaf) => return None,
            (Place::Pool, Seat::Site) => {
                "a member without cluster.advertise keeps its own state, for its own clients"
            }
            (Place::Pool | Place::Cluster, _) => return None,
            _ if is_meant => return None,
            _ if !self.timers.is_empty() => "each node runs its own timer",
            _ if self.plan.filters().iter().any(is_repeated) => {
                "each node fires for its own copy of these messages"
            }
            _ if self.plan.is_stateful() && !nodes.is_empty() => {
                "each node keeps its own state, for the messages of its own clients"
            }
            _ => return None,
        };
        Some(format!("{effect}; with --once, one node runs the rule for the whole cluster"))
    }

    /// The nodes that run the rule as one.
    pub(crate) fn place(&self) -> Place {
        let Definition { once, each_node, nodes, sites, .. } = &self.definition;
        let is_of_one_node = |filter: &TopicFilter| {
            let text = filter.as_str();
            is_of_each_node(text) || text.starts_with(POLL_EVENTS) || text.starts_with(WIRED_TOPICS)
        };
        let filters = self.plan.filters();
        let is_named = !nodes.is_empty() || !sites.is_empty();
        if *once {
            Place::Cluster
        } else if *each_node || is_named || is_wired(&self.plan, &self.steps) {
            Place::EachNode
        } else if !self.timers.is_empty() {
            Place::Cluster
        } else if self.plan.is_stateful()
            && (filters.is_empty() || !filters.iter().all(is_of_one_node))
        {
            Place::Pool
        } else {
            Place::EachNode
        }
    }

    /// The topic of the first fixed command of a rule that reads only timers, and names no place.
    pub(crate) fn timed_command(&self) -> Option<String> {
        let is_timed = self.place() == Place::Cluster
            && !self.definition.once
            && self.timers.len() == self.plan.filters().len();
        self.steps.iter().filter(|_| is_timed).find_map(Step::fixed_command)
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
        self.check_parts(settings, modules).map_err(Condition::Waiting)
    }

    pub(crate) fn check_parts(&self, settings: &Settings, modules: &Catalog) -> Result<(), String> {
        self.check_sinks(&settings.sinks)?;
        self.check_modules(modules)
    }

    pub(crate) fn holds(&self) -> impl Iterator<Item = &HoldStep> {
        self.steps
            .iter()
            .filter_map(|step| if let Step::Hold(hold) = step { Some(hold) } else { None })
    }

    pub(crate) fn in_stall(&self) -> InStall {
        let is_live = |step: &Step| matches!(step, Step::Publish(_) | Step::Hold(_));
        if !self.steps.iter().any(is_live) {
            InStall::Waits
        } else if self.holds().count() == self.steps.len()
            && self.timers.len() == self.plan.filters().len()
        {
            InStall::NeedsNoDisk
        } else if self.plan.window_length_ms() > 0 {
            InStall::RunsInOrder
        } else {
            InStall::Runs
        }
    }

    pub(crate) fn has_remedies(&self) -> bool {
        self.steps.iter().any(Step::is_remedy)
    }

    pub(crate) fn writes_shadows(&self) -> bool {
        self.steps.iter().any(Step::writes_shadows)
    }

    pub(crate) fn filters(&self) -> String {
        match self.plan.filters() {
            [] => format!("{INGEST_TOPICS}NAME/#"),
            filters => filters.iter().map(TopicFilter::as_str).collect::<Vec<_>>().join(", "),
        }
    }

    pub(crate) fn mismatch(&self, topic: &str) -> String {
        format!("the topic {topic:?} does not match {}", self.filters())
    }

    /// The topic of a message as the rule sees it. `None`: the message is not for the rule.
    pub(crate) fn topic_for<'t>(&self, topic: &'t str) -> Option<&'t str> {
        match ingested(topic).filter(|_| self.plan.dialect() == Dialect::Aws) {
            Some(inner) if self.takes_ingest() || self.plan.matches(topic) => Some(inner),
            _ => self.plan.matches(topic).then_some(topic),
        }
    }

    pub(crate) fn feed(&self, name: &str) -> FeedSpec {
        let filters = self.plan.filters().iter().filter(|one| !one.as_str().starts_with(TIMERS));
        let ingest = TopicFilter::new(format!("{INGEST_TOPICS}{name}/#")).ok();
        let added = held::availability_filters(&self.plan).into_iter();
        let filters =
            filters.cloned().chain(added).chain(ingest.filter(|_| self.takes_ingest())).collect();
        FeedSpec { filters, cluster: self.definition.cluster, stores_qos0: false, overtakes: false }
    }

    /// Whether an action may publish on this topic, also through a shadow.
    pub(crate) fn may_publish(&self, topic: &str) -> bool {
        self.steps.iter().any(|step| step.may_publish(topic))
    }

    /// AWS's Basic Ingest. A client must not stand in for an event, a timer or a shadow.
    fn takes_ingest(&self) -> bool {
        let is_of_clients = |filter: &TopicFilter| {
            !filter.as_str().starts_with('$') || filter.as_str().starts_with(INGEST_TOPICS)
        };
        self.plan.dialect() == Dialect::Aws && self.plan.filters().iter().all(is_of_clients)
    }
}

/// Whether a rule reads or holds wired values.
fn is_wired(plan: &Plan, steps: &[Step]) -> bool {
    !plan.inputs().is_empty() || steps.iter().any(|it| matches!(it, Step::Hold(_)))
}

fn check_extent(definition: &Definition) -> Result<(), String> {
    if definition.actions.len() > RULE_ACTIONS_MAX {
        return Err(format!("a rule has {RULE_ACTIONS_MAX} actions at most (RULE_ACTIONS_MAX)"));
    }
    if serde_json::to_vec(definition).is_ok_and(|json| json.len() > RULE_BYTES_MAX) {
        return Err(format!("a rule has {RULE_BYTES_MAX} bytes at most (RULE_BYTES_MAX)"));
    }
    if definition.once && definition.each_node {
        return Err(
            "a rule runs on one node (--once) or on each node (--each-node); choose one".into()
        );
    }
    if !Selector::parse_all(&definition.sites)?.is_empty() {
        let why = "a rule runs on members (--on) or on sites (--site); add a second rule for both";
        return if definition.nodes.is_empty() { Ok(()) } else { Err(why.into()) };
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
    events::check_filter(text)?;
    // Each node publishes these for the writes of the others, so the rule would start itself for ever.
    let last = text.rsplit('/').next();
    if writes_shadows
        && text.starts_with("$aws/")
        && !is_event_topic(text)
        && matches!(last, Some("documents" | "delta" | "+" | "#"))
    {
        return Err("a rule that writes shadows or resends deltas cannot read `documents` or `delta`; read …/shadow/update/accepted".into());
    }
    Ok(None)
}

/// The topic behind `$aws/rules/NAME/`. The prefix stays where the rest is empty, or would pass for a topic of the node.
fn ingested(topic: &str) -> Option<&str> {
    let rest = topic.strip_prefix(INGEST_TOPICS)?.split_once('/').map(|(_, rest)| rest);
    Some(rest.filter(|rest| !rest.is_empty() && !rest.starts_with('$')).unwrap_or(topic))
}

fn period_ms(text: &str) -> Option<u64> {
    outpost_model::duration::parse_ms(text).filter(|ms| PERIODS_MS.contains(ms))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stored_rule_still_compiles_when_a_new_one_would_be_refused() {
        for (sql, topic) in [
            ("SELECT sockname FROM '$events/client_connected'", "out"),
            ("SELECT * FROM 'a'", "out/${serial}"),
        ] {
            let rule = json!({ "sql": sql, "dialect": "emqx", "actions": [{ "publish": { "topic": topic } }] });
            let definition: Definition = serde_json::from_value(rule).unwrap();
            assert!(
                Program::compile(definition.clone()).is_ok() && Program::load(definition).is_err(),
                "{sql}"
            );
        }
    }

    #[test]
    fn a_rule_is_shared_if_it_has_a_timer_or_a_state_over_clients_and_names_no_node() {
        let window = |topic| format!("SELECT count(*) AS n FROM '{topic}' GROUP BY COUNTWINDOW(5)");
        let timer = || "SELECT 1 AS n FROM '$timer/1s'".to_owned();
        for (sql, mut rule, place) in [
            ("SELECT t FROM 'a'".to_owned(), json!({}), Place::EachNode),
            ("SELECT t FROM 'a'".to_owned(), json!({ "once": true }), Place::Cluster),
            ("SELECT t FROM 'a' WHERE changed(t)".to_owned(), json!({}), Place::Pool),
            (window("a/+"), json!({}), Place::Pool),
            (window("a/+"), json!({ "nodes": ["a", "b"] }), Place::EachNode),
            (window("a/+"), json!({ "each_node": true }), Place::EachNode),
            (window("hw/meter/power"), json!({}), Place::EachNode),
            (window("$SYS/broker/uptime"), json!({}), Place::EachNode),
            (timer(), json!({}), Place::Cluster),
            (timer(), json!({ "sites": ["*"] }), Place::EachNode),
            ("SELECT wired('a/b') AS n FROM '$timer/1s'".to_owned(), json!({}), Place::EachNode),
        ] {
            rule["sql"] = sql.into();
            rule["dialect"] = "aws".into();
            let program = Program::load(serde_json::from_value(rule.clone()).unwrap()).unwrap();
            assert_eq!(program.place(), place, "{rule}");
        }
    }

    #[test]
    fn an_action_without_new_settings_is_stored_as_earlier_releases_read_it() {
        let action = json!({ "publish": { "topic": "out", "qos": 0, "retain": true } });
        let rule = json!({ "sql": "SELECT t FROM 'a'", "dialect": "aws", "actions": [action] });
        assert_eq!(json!(serde_json::from_value::<Definition>(rule.clone()).unwrap()), rule);
    }
}
