//! Compiled actions, which turn a result into an output.

use std::sync::Arc;

use outpost_actors::ports::Action as Access;
use outpost_actors::reserved::refusal;
use outpost_actors::shard::LocalPublish;
use outpost_model::QoS;
use outpost_model::topic::check_name;
use outpost_rule_sql::{Dialect, Value};
use outpost_shadow::{RequestKind, ShadowKey, parse_topic};

use crate::template::{Source, Template};
use crate::{Action, Publish, Section, ShadowUpdate};

#[derive(Debug)]
pub(crate) enum Step {
    Publish { topic: Template, payload: Option<Template>, qos: QoS, retain: bool },
    Shadow { thing: Template, name: Option<Template>, section: Section },
    Sink(Arc<str>),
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
}

impl Step {
    pub fn compile(action: &Action, dialect: Dialect) -> Result<Self, String> {
        match action {
            Action::Publish(publish) => Self::publish(publish, dialect),
            Action::Shadow(update) => Self::shadow(update, dialect),
            Action::Sink(name) => Ok(Self::Sink(name.as_str().into())),
        }
    }

    pub fn writes_shadows(&self) -> bool {
        match self {
            Self::Publish { topic, .. } => is_shadow_update(&topic.outline()),
            Self::Shadow { .. } => true,
            Self::Sink(_) => false,
        }
    }

    pub fn output(&self, from: &mut Source<'_>, bytes_max: usize) -> Result<Output, String> {
        let (target, message) = match self {
            Self::Publish { topic, payload, qos, retain } => {
                let topic = text(topic, from)?;
                check_topic(&topic)?;
                let payload = match payload {
                    Some(payload) => {
                        payload.render(from, bytes_max).map_err(|why| why.to_string())?
                    }
                    None => from.result.to_vec(),
                };
                if is_shadow_update(&topic) {
                    (Target::Shadow, LocalPublish::new(topic, payload))
                } else {
                    let message = LocalPublish::new(topic, payload);
                    (Target::Subscribers, LocalPublish { qos: *qos, retain: *retain, ..message })
                }
            }
            Self::Shadow { thing, name, section } => {
                let name = name.as_ref().map(|name| text(name, from)).transpose()?;
                let topic = shadow_topic(&text(thing, from)?, name.as_deref())?;
                (Target::Shadow, LocalPublish::new(topic, update(*section, from.result)?))
            }
            Self::Sink(name) => {
                let message = LocalPublish::new(from.event.topic, from.result.to_vec());
                (Target::Sink(Arc::clone(name)), message)
            }
        };
        if message.topic.len() + message.payload.len() > bytes_max {
            return Err(format!(
                "the message exceeds {bytes_max} bytes (listen.mqtt.packet_max_bytes)"
            ));
        }
        Ok(Output { target, message })
    }

    fn publish(publish: &Publish, dialect: Dialect) -> Result<Self, String> {
        let topic = Template::topic(&publish.topic, dialect)?;
        check_topic(&topic.outline())?;
        let payload = publish.payload.as_ref().map(|text| Template::payload(text, dialect));
        let qos = QoS::from_bits(publish.qos).filter(|qos| *qos < QoS::ExactlyOnce);
        let qos = qos.ok_or("qos is 0 or 1")?;
        Ok(Self::Publish { topic, payload: payload.transpose()?, qos, retain: publish.retain })
    }

    fn shadow(update: &ShadowUpdate, dialect: Dialect) -> Result<Self, String> {
        let thing = Template::topic(&update.thing, dialect)?;
        let name = update.name.as_ref().map(|name| Template::topic(name, dialect)).transpose()?;
        shadow_topic(&thing.outline(), name.as_ref().map(Template::outline).as_deref())?;
        Ok(Self::Shadow { thing, name, section: update.section })
    }
}

fn text(template: &Template, from: &mut Source<'_>) -> Result<String, String> {
    let bytes = template.render(from, u16::MAX.into()).map_err(|why| why.to_string())?;
    Ok(String::from_utf8(bytes).expect("a topic's template writes only text"))
}

fn check_topic(topic: &str) -> Result<(), String> {
    let shown = || &topic[..topic.floor_char_boundary(100)];
    check_name(topic).map_err(|why| format!("the topic {:?} {why}", shown()))?;
    refusal(Access::Publish, topic).map_or(Ok(()), |why| Err(why.to_owned()))
}

fn is_shadow_update(topic: &str) -> bool {
    topic.starts_with('$') && matches!(parse_topic(topic), Some((_, RequestKind::Update)))
}

fn shadow_topic(thing: &str, name: Option<&str>) -> Result<String, String> {
    let key = name.map_or_else(|| ShadowKey::classic(thing), |name| ShadowKey::named(thing, name));
    key.wrong_name().map_or_else(|| Ok(key.topic("update")), |why| Err(why.to_owned()))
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
