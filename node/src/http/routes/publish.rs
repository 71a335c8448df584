//! `POST /api/v1/publish?topic=a/b&qos=1&retain=true`: the body is the payload, byte for byte.

use actix_web::HttpResponse;
use actix_web::web::{Bytes, Data, Query};
use outpost_actors::ports::Action;
use outpost_actors::reserved::{refusal, shadow_refusal};
use outpost_api::messages::{Publish, PublishQuery, Published};
use outpost_bridge::age;
use outpost_model::{QoS, topic::check_name};

use crate::http::backend::{PublishError, PublishRequest};
use crate::http::error::{self, ApiError, Body, BodyMax, within};
use crate::http::guard::TopicRules;
use crate::http::server::Shared;
use crate::http::typed::answer;

/// Answers 200 once the message is as durable as a PUBACK promises.
pub(super) async fn publish(
    backend: Data<Shared>,
    rules: TopicRules,
    query: Query<PublishQuery>,
    max: Data<BodyMax>,
    payload: Body,
) -> Result<HttpResponse, ApiError> {
    let payload = error::body(payload, **max)?;
    let PublishQuery { topic, qos, retain, replay } = query.into_inner();
    let mut message = Wanted { topic, qos, retain }.with(payload)?;
    if replay {
        age::set(message.properties.get_or_insert_default(), age::UNKNOWN, "");
    }
    send(&backend, &rules, message).await?;
    Ok(answer::<Publish>(&Published { published: true }))
}

/// An unchecked message of a request.
pub(super) struct Wanted {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
}

impl Wanted {
    /// Checks the message and adds its payload.
    pub fn with(self, payload: Bytes) -> Result<PublishRequest, ApiError> {
        let Self { topic, qos, retain } = self;
        checked_name(&topic)?;
        if let Some(why) = refusal(Action::Publish, &topic).or_else(|| shadow_refusal(&topic, None))
        {
            return Err(ApiError::bad_request(format!("{topic:?} is not for publishers: {why}")));
        }
        let qos = QoS::from_bits(qos)
            .ok_or_else(|| ApiError::bad_request(format!("qos is 0, 1 or 2, not {qos}")))?;
        Ok(PublishRequest { topic, payload, qos, retain, expiry_s: None, properties: None })
    }
}

pub(super) fn checked_name(topic: &str) -> Result<(), ApiError> {
    check_name(topic).map_err(|why| ApiError::bad_request(format!("the topic {topic:?} {why}")))
}

/// Waits until the message is as durable as a PUBACK promises.
pub(super) async fn send(
    backend: &Shared,
    rules: &TopicRules,
    mut message: PublishRequest,
) -> Result<(), ApiError> {
    message.topic = rules.publish(&message.topic, message.qos, message.retain).await?;
    let sent = within(backend.publish(message)).await?;
    sent.map_err(|error| ApiError::new(code(&error), error.to_string()))
}

fn code(error: &PublishError) -> u16 {
    match error {
        PublishError::Busy(_) => 429,
        PublishError::Refused(_) => 400,
        PublishError::Failed(_) => 503,
    }
}
