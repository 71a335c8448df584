//! Rules that send commands: their names on those commands, and the commands that follow from a failed value.

use outpost_actors::rules::RULE_PROPERTY;
use outpost_peripherals::plant::{Holder, Plant};
use outpost_rule_sql::Value;
use serde::{Deserialize, Serialize};

use crate::action::{Output, Step, Target};
use crate::rule::Rule;
use crate::{Engine, Program};

/// Whether another node has a wired device for a topic.
type IsElsewhere<'a> = &'a dyn Fn(&str) -> bool;

impl Output {
    /// The topic of a command.
    pub(crate) fn command_topic(&self) -> Option<&str> {
        let is_command = self.target == Target::Subscribers && self.message.topic.ends_with("/set");
        is_command.then_some(&self.message.topic)
    }

    /// Whether this is a command or a desired value that a blind decision must not give.
    pub(crate) fn is_unsafe(&self, plant: &dyn Plant) -> bool {
        let payload = &self.message.payload;
        let value = Value::parse(payload).unwrap_or_else(|| Value::bytes(payload));
        if let Some(topic) = self.command_topic() {
            return !plant.is_safe(topic, payload).unwrap_or_else(|| switches_off(&value));
        }
        let desired = value.member("state").member("desired");
        self.target == Target::Shadow && !desired.is_undefined() && !switches_off(&desired)
    }

    /// A device names the rule in the outcome of a command.
    pub(crate) fn name_rule(&mut self, rule: &str) {
        let user = &mut self.message.properties.get_or_insert_default().user;
        user.retain(|(key, _)| **key != *RULE_PROPERTY);
        user.push((RULE_PROPERTY.into(), rule.into()));
    }
}

impl Engine {
    /// The holders among the rules of this node.
    pub fn holders(&self) -> Vec<Holder> {
        let mut all = Vec::new();
        for rule in self.rules.values() {
            let is_here = |program: &&Program| program.definition().runs_on(&self.settings.node);
            let Some(program) = rule.program.as_deref().ok().filter(is_here) else { continue };
            all.extend(program.holds().map(|hold| Holder {
                output: hold.output.clone(),
                rule: rule.name().to_owned(),
                insists: hold.insists,
                is_enabled: rule.enabled,
            }));
        }
        all
    }

    /// The rules whose commands or demands reach no output, or that read no input, each with the cause.
    pub fn strays(
        &self,
        plant: &dyn Plant,
        is_elsewhere: IsElsewhere<'_>,
    ) -> Vec<(String, String)> {
        let stray = |rule: &Rule| {
            let program = rule.runnable(&self.settings, &self.catalog).ok()?;
            let wiring = program.wiring();
            let last = rule.last_command.as_deref().filter(|topic| !is_elsewhere(topic));
            let sent = last.and_then(|topic| stray_command(plant, topic));
            Some((rule.name().to_owned(), wiring.check(rule.name(), plant).err().or(sent)?))
        };
        self.rules.values().filter_map(stray).collect()
    }
}

/// The wired resources that a rule names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Wiring {
    inputs: Vec<String>,
    outputs: Vec<String>,
    /// The fixed topics of its commands.
    commands: Vec<String>,
}

impl Wiring {
    /// Whether the rule reads or holds a resource, and so depends on its node.
    pub fn is_local(&self) -> bool {
        !self.inputs.is_empty() || !self.outputs.is_empty()
    }

    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// The reason why a rule of this name cannot run on a node.
    pub fn check(&self, rule: &str, plant: &dyn Plant) -> Result<(), String> {
        for input in &self.inputs {
            plant.read(input).map_err(|why| format!("it cannot read {input}: {why}"))?;
        }
        self.outputs.iter().try_for_each(|output| {
            plant.check_hold(output, rule).map_err(|why| format!("it cannot hold {output}: {why}"))
        })
    }

    /// The commands that look mistyped. Another client may take them, so they are no error.
    pub fn warnings(&self, plant: &dyn Plant, is_elsewhere: IsElsewhere<'_>) -> Vec<String> {
        self.commands
            .iter()
            .filter(|topic| !is_elsewhere(topic))
            .filter_map(|topic| stray_command(plant, topic))
            .collect()
    }
}

impl Program {
    pub fn wiring(&self) -> Wiring {
        let topics = self.steps.iter().filter_map(Step::fixed_command);
        Wiring {
            inputs: self.plan.inputs().iter().map(|input| input.name.to_string()).collect(),
            outputs: self.holds().map(|hold| hold.output.clone()).collect(),
            commands: topics.collect(),
        }
    }

    /// Whether the rule may repeat its last decision without harm, because its only action is a command to one output.
    pub(crate) fn may_decide_anew(&self) -> bool {
        matches!(&*self.steps, [step] if step.fixed_command().is_some())
    }
}

fn stray_command(plant: &dyn Plant, topic: &str) -> Option<String> {
    let why = plant.check_command(topic).err()?;
    Some(format!("its command on {topic} reaches no wired output: {why}"))
}

/// For a device whose safe value this node does not know: some value is off or 0, and none is on.
fn switches_off(command: &Value<'_>) -> bool {
    has_word(command, &["0", "off", "false"]) && !has_word(command, &["1", "on", "true"])
}

fn has_word(value: &Value<'_>, words: &[&str]) -> bool {
    match value.members() {
        Some(mut members) => members.any(|(_, member)| has_word(&member, words)),
        None => value.to_text().is_some_and(|it| words.contains(&&*it.to_ascii_lowercase())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_to_an_unknown_device_is_safe_if_it_only_switches_off() {
        let is_off = |text: &str| {
            let bytes = text.as_bytes();
            switches_off(&Value::parse(bytes).unwrap_or_else(|| Value::bytes(bytes)))
        };
        for command in ["0", "OFF", "false", r#"{"state":"OFF","transition":2}"#] {
            assert!(is_off(command), "{command}");
        }
        for command in ["1", "35", "heat", r#"{"state":"ON","delay":0}"#, "{}"] {
            assert!(!is_off(command), "{command}");
        }
    }
}
