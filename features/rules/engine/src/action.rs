//! Compiled actions, which turn a result into an output.

use std::sync::Arc;

use outpost_actors::ports::Action as Access;
use outpost_actors::reserved::{OF_ALARMS, refusal, shadow_refusal};
use outpost_actors::shard::{ALARM_EVENTS, LocalPublish};
use outpost_model::topic::check_name;
use outpost_peripherals::plant::Demand;
use outpost_rule_sql::{Plan, Value};
use outpost_shadow::{RequestKind, ShadowKey, parse_topic};

use crate::hold::HoldStep;
use crate::publish::PublishStep;
use crate::template::{Source, Template};
use crate::{Action, Remedy, Section, ShadowName, ShadowUpdate};

/// The user property of the results of a window that new SQL has closed.
const PARTIAL_PROPERTY: &str = "outpost-partial";

/// A longer name or client id is a mistake of the rule.
const DEVICE_BYTES: usize = 1_024;

#[derive(Debug)]
pub(crate) enum Step {
    Publish(Box<PublishStep>),
    Shadow { thing: Template, name: Option<Template>, section: Section },
    Sink(Arc<str>),
    Disconnect(Template),
    ResendDelta { thing: Template, name: Option<Template> },
    Hold(HoldStep),
}

#[derive(Debug, Clone)]
pub(crate) struct Output {
    pub target: Target,
    pub message: LocalPublish,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Subscribers,
    Shadow,
    Sink(Arc<str>),
    Remedy,
    /// The topic of the message is the output.
    Hold {
        demand: Demand,
        lease_ms: u64,
    },
}

impl Output {
    /// Whether the output only tells of a result. All others decide something, which a partial window must not.
    pub fn is_report(&self) -> bool {
        matches!(self.target, Target::Subscribers | Target::Sink(_))
            && self.command_topic().is_none()
    }

    pub fn mark_partial(&mut self) {
        let user = &mut self.message.properties.get_or_insert_default().user;
        user.push((PARTIAL_PROPERTY.into(), "true".into()));
    }
}

impl Step {
    pub fn compile(action: &Action, plan: &Plan) -> Result<Self, String> {
        match action {
            Action::Publish(publish) => {
                let step = PublishStep::compile(publish, plan)?;
                check_topic(&step.topic.outline())?;
                Ok(Self::Publish(Box::new(step)))
            }
            Action::Shadow(update) => Self::shadow(update, plan),
            Action::Sink(name) => Ok(Self::Sink(name.as_str().into())),
            Action::Disconnect(device) if device.is_empty() => {
                Err("disconnect needs the name of a device, such as ${device}".to_owned())
            }
            Action::Disconnect(device) => Ok(Self::Disconnect(Template::text(device, plan)?)),
            Action::ResendDelta(ShadowName { thing, name }) => {
                let (thing, name) = shadow_templates(thing, name.as_deref(), plan)?;
                Ok(Self::ResendDelta { thing, name })
            }
            Action::Hold(hold) => HoldStep::compile(hold, plan).map(Self::Hold),
        }
    }

    /// Rejects an action that would fail for every message.
    pub fn check(&self, plan: &Plan) -> Result<(), String> {
        match self {
            Self::Publish(step) => {
                check_owner(&step.topic.outline())?;
                step.check(plan)
            }
            Self::Disconnect(device) => device.check(plan),
            Self::Shadow { thing, name, .. } | Self::ResendDelta { thing, name } => {
                [thing].into_iter().chain(name).try_for_each(|one| one.check_name(plan))
            }
            Self::Sink(_) | Self::Hold(_) => Ok(()),
        }
    }

    /// A topic that is reserved only if all topics of the action are. A value in a hardware topic may be `set`, which is free.
    pub fn typical_topic(&self) -> Option<String> {
        let Self::Publish(step) = self else { return None };
        Some(step.topic.outline()).filter(|topic| topic.starts_with('$') || step.topic.is_fixed())
    }

    /// The topic of a command that always goes to the same output.
    pub fn fixed_command(&self) -> Option<String> {
        let Self::Publish(step) = self else { return None };
        Some(step.topic.outline()).filter(|topic| step.topic.is_fixed() && topic.ends_with("/set"))
    }

    pub fn writes_shadows(&self) -> bool {
        match self {
            Self::Publish(step) => is_shadow_update(&step.topic.outline()),
            Self::Shadow { .. } => true,
            Self::Sink(_) | Self::Disconnect(_) | Self::ResendDelta { .. } | Self::Hold(_) => false,
        }
    }

    /// Whether the action leads to a shadow's `delta` or `documents`.
    pub fn notifies_shadows(&self) -> bool {
        self.writes_shadows() || matches!(self, Self::ResendDelta { .. })
    }

    pub fn is_remedy(&self) -> bool {
        matches!(self, Self::Disconnect(_) | Self::ResendDelta { .. })
    }

    pub fn may_publish(&self, topic: &str) -> bool {
        matches!(self, Self::Publish(step) if step.topic.may_give(topic))
            || topic.starts_with("$aws/things/") && self.notifies_shadows()
    }

    /// The output for one result. A hold has one for the whole evaluation instead.
    pub fn output(
        &self,
        from: &mut Source<'_>,
        bytes_max: usize,
    ) -> Result<Option<Output>, String> {
        let (target, message) = match self {
            Self::Hold(_) => return Ok(None),
            Self::Publish(step) => {
                let topic = text(&step.topic, from)?;
                check_topic(&topic)?;
                check_owner(&topic)?;
                let message = step.message(topic, from, bytes_max)?;
                if is_shadow_update(&message.topic) {
                    (Target::Shadow, LocalPublish::new(message.topic, message.payload))
                } else {
                    (Target::Subscribers, message)
                }
            }
            Self::Shadow { thing, name, section } => {
                let name = name.as_ref().map(|name| text(name, from)).transpose()?;
                let topic = shadow_key(&text(thing, from)?, name.as_deref())?.topic("update");
                (Target::Shadow, LocalPublish::new(topic, update(*section, from.result)?))
            }
            Self::Sink(name) => {
                let message = LocalPublish::new(from.event.topic, from.result.clone());
                (Target::Sink(Arc::clone(name)), message)
            }
            Self::Disconnect(device) => {
                let device = String::from_utf8(device.render(from, DEVICE_BYTES)?).ok();
                let device = device.filter(|name| !name.is_empty());
                let device = device.ok_or("the name of the device is empty, or no text")?;
                (Target::Remedy, Remedy::Disconnect(device).message())
            }
            Self::ResendDelta { thing, name } => {
                let name = name.as_ref().map(|name| text(name, from)).transpose()?;
                let key = shadow_key(&text(thing, from)?, name.as_deref())?;
                (Target::Remedy, Remedy::ResendDelta(key).message())
            }
        };
        if message.topic.len() + message.payload.len() > bytes_max {
            return Err(format!(
                "the message exceeds {bytes_max} bytes (listen.mqtt.packet_max_bytes)"
            ));
        }
        Ok(Some(Output { target, message }))
    }

    fn shadow(update: &ShadowUpdate, plan: &Plan) -> Result<Self, String> {
        let (thing, name) = shadow_templates(&update.thing, update.name.as_deref(), plan)?;
        Ok(Self::Shadow { thing, name, section: update.section })
    }
}

fn shadow_templates(
    thing: &str,
    name: Option<&str>,
    plan: &Plan,
) -> Result<(Template, Option<Template>), String> {
    let thing = Template::topic(thing, plan)?;
    let name = name.map(|name| Template::topic(name, plan)).transpose()?;
    shadow_key(&thing.outline(), name.as_ref().map(Template::outline).as_deref())?;
    Ok((thing, name))
}

fn text(template: &Template, from: &mut Source<'_>) -> Result<String, String> {
    let bytes = template.render(from, u16::MAX.into())?;
    Ok(String::from_utf8(bytes).expect("a topic's template writes only text"))
}

fn check_topic(topic: &str) -> Result<(), String> {
    let shown = || &topic[..topic.floor_char_boundary(100)];
    check_name(topic).map_err(|why| format!("the topic {:?} {why}", shown()))?;
    refusal(Access::Publish, topic).map_or(Ok(()), |why| Err(why.to_owned()))
}

/// Rejects the topics that belong to every node. The shard refuses those that depend on the configuration.
fn check_owner(topic: &str) -> Result<(), String> {
    let why = shadow_refusal(topic, None).or((topic == ALARM_EVENTS).then_some(OF_ALARMS));
    why.map_or(Ok(()), |why| Err(why.to_owned()))
}

fn is_shadow_update(topic: &str) -> bool {
    topic.starts_with('$') && matches!(parse_topic(topic), Some((_, RequestKind::Update)))
}

fn shadow_key(thing: &str, name: Option<&str>) -> Result<ShadowKey, String> {
    let key = name.map_or_else(|| ShadowKey::classic(thing), |name| ShadowKey::named(thing, name));
    key.wrong_name().map_or(Ok(key), |why| Err(why.to_owned()))
}

fn update(section: Section, result: &[u8]) -> Result<Vec<u8>, String> {
    if !matches!(Value::parse(result), Some(Value::Json(text)) if text.starts_with('{')) {
        return Err("the result is no JSON object, so it cannot be written to a shadow".to_owned());
    }
    let head: &[u8] = match section {
        Section::Desired => br#"{"state":{"desired":"#,
        Section::Reported => br#"{"state":{"reported":"#,
    };
    Ok([head, result, b"}}"].concat())
}
