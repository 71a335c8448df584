//! The AWS IoT data plane beside shadows, for its SDKs: publish, read retained messages, disconnect a client. Paths,
//! parameters and fields are those of its service model.

use actix_web::web::{Data, Path, Query};
use actix_web::{HttpRequest, HttpResponse};
use base64ct::{Base64, Encoding};
use outpost_actors::shard::RETAINED_PAGE_MAX;
use outpost_api::PAGE_DEFAULT;
use outpost_api::aws_iot::{
    AwsPublish, AwsPublishQuery, AwsPublished, ConnectionDeleted, DeleteConnection,
    DeleteConnectionQuery, GetRetainedMessage, ListRetainedMessages, RetainedMessage,
    RetainedMessages, RetainedMessagesQuery, RetainedTopic,
};
use outpost_api::clients::Kicked;
use outpost_api::messages::{Retained, RetainedList};
use outpost_model::{MessageProperties, TopicFilter};
use serde_json::Value;

use super::admin;
use super::publish::{Wanted, checked_name, send};
use crate::http::backend::AdminRequest;
use crate::http::backend::PublishRequest;
use crate::http::error::{self, ApiError, Body, BodyMax};
use crate::http::guard::TopicRules;
use crate::http::server::Shared;
use crate::http::typed::{answer, read};

/// Bytes of a text in a property. Its length has two bytes on the wire (MQTT 5, §1.5.4).
const PROPERTY_BYTES_MAX: usize = 65_535;

/// `POST /topics/{topic}?qos=&retain=&contentType=&responseTopic=&messageExpiry=`. The body is the payload. The other
/// MQTT 5 properties are headers.
pub(super) async fn publish(
    backend: Data<Shared>,
    rules: TopicRules,
    topic: Path<String>,
    query: Query<AwsPublishQuery>,
    request: HttpRequest,
    max: Data<BodyMax>,
    payload: Body,
) -> Result<HttpResponse, ApiError> {
    let payload = error::body(payload, **max)?;
    let query = query.into_inner();
    let AwsPublishQuery { qos, retain, message_expiry, .. } = query;
    let properties = properties(query, &request)?;
    let wanted = Wanted { topic: topic.into_inner(), qos, retain };
    let message = PublishRequest {
        properties,
        expiry_s: message_expiry.filter(|seconds| *seconds > 0),
        ..wanted.with(payload)?
    };
    send(&backend, &rules, message).await?;
    Ok(answer::<AwsPublish>(&AwsPublished { message: "OK".to_owned() }))
}

fn properties(
    query: AwsPublishQuery,
    request: &HttpRequest,
) -> Result<Option<Box<MessageProperties>>, ApiError> {
    let header = |name: &str| {
        let value = request.headers().get(name).map(|value| value.to_str());
        value.transpose().map_err(|_| ApiError::bad_request(format!("{name} is no text")))
    };
    let decoded = |name: &str| {
        let bytes = header(name)?.map(|text| Base64::decode_vec(text.trim()));
        bytes.transpose().map_err(|_| ApiError::bad_request(format!("{name} is not base64")))
    };
    let format = header("x-amz-mqtt5-payload-format-indicator")?;
    let payload_is_utf8 = match format {
        None => None,
        Some("UNSPECIFIED_BYTES") => Some(false),
        Some("UTF8_DATA") => Some(true),
        Some(other) => {
            return Err(ApiError::bad_request(format!(
                "the payload format indicator is UNSPECIFIED_BYTES or UTF8_DATA, not {other:?}"
            )));
        }
    };
    if let Some(topic) = &query.response_topic {
        checked_name(topic)?;
    }
    let correlation_data = decoded("x-amz-mqtt5-correlation-data")?;
    let user = match decoded("x-amz-mqtt5-user-properties")? {
        Some(json) => user_properties(&json)?,
        None => Vec::new(),
    };
    let texts = user.iter().flat_map(|(name, value)| [name, value]);
    if let Some(bad) = texts.chain(&query.content_type).find(|text| !fits(text)) {
        return Err(ApiError::bad_request(format!(
            "{bad:?} is no text of MQTT: a NUL, or too long"
        )));
    }
    let mut properties = MessageProperties {
        payload_is_utf8,
        content_type: query.content_type.map(Into::into),
        response_topic: query.response_topic.map(Into::into),
        correlation_data: correlation_data.map(Into::into),
        user: user.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        origin: None,
        publisher: None,
    };
    properties.remove_via();
    outpost_membership::timeline::property::remove(&mut properties);
    Ok((properties != MessageProperties::default()).then(|| Box::new(properties)))
}

fn fits(text: &str) -> bool {
    text.len() <= PROPERTY_BYTES_MAX && !text.contains('\0')
}

/// Parses `[{"name": "value"}, …]`. Some SDKs encode the text once more, as a JSON string.
fn user_properties(json: &[u8]) -> Result<Vec<(String, String)>, ApiError> {
    let wrong = || ApiError::bad_request("the user properties are not [{\"name\": \"value\"}, …]");
    let mut found: Value = serde_json::from_slice(json).map_err(|_| wrong())?;
    if let Value::String(inner) = &found {
        found = serde_json::from_str(inner).map_err(|_| wrong())?;
    }
    let Value::Array(entries) = found else { return Err(wrong()) };
    let mut user = Vec::new();
    for entry in entries {
        let Value::Object(pairs) = entry else { return Err(wrong()) };
        for (name, value) in pairs {
            let Value::String(value) = value else { return Err(wrong()) };
            user.push((name, value));
        }
    }
    Ok(user)
}

/// `GET /retainedMessage?maxResults=&nextToken=`.
pub(super) async fn list_retained(
    backend: Data<Shared>,
    query: Query<RetainedMessagesQuery>,
) -> Result<HttpResponse, ApiError> {
    let RetainedMessagesQuery { max_results, next_token } = query.into_inner();
    let limit = max_results.unwrap_or(PAGE_DEFAULT);
    if !(1..=RETAINED_PAGE_MAX).contains(&limit) {
        return Err(ApiError::bad_request(format!(
            "maxResults is 1 to {RETAINED_PAGE_MAX}, not {limit}"
        )));
    }
    let every = TopicFilter::new("#".to_owned())
        .map_err(|why| ApiError::new(500, format!("the filter # {why}")))?;
    let request = AdminRequest::Retained(every, next_token.unwrap_or_default(), limit);
    let page: RetainedList = read(&admin::ask(&backend, request).await?)?;
    let summary = |entry: Retained| RetainedTopic {
        topic: entry.topic,
        payload_size: entry.payload_bytes,
        qos: entry.qos,
        last_modified_time: entry.accepted_wall_ms,
    };
    let retained_topics = page.retained.into_iter().map(summary).collect();
    Ok(answer::<ListRetainedMessages>(&RetainedMessages { retained_topics, next_token: page.next }))
}

/// `GET /retainedMessage/{topic}`.
pub(super) async fn retained(
    backend: Data<Shared>,
    rules: TopicRules,
    topic: Path<String>,
) -> Result<HttpResponse, ApiError> {
    let topic = topic.into_inner();
    checked_name(&topic)?;
    let whole = rules.read(&topic).await?;
    // A device does not see its mount point.
    let unmounted =
        |error: ApiError| ApiError::new(error.code, error.message.replace(&whole, &topic));
    let message = admin::ask(&backend, AdminRequest::RetainedMessage(whole.clone()))
        .await
        .map_err(unmounted)?;
    Ok(answer::<GetRetainedMessage>(&RetainedMessage { topic, ..read(&message)? }))
}

/// `DELETE /connections/{clientId}?cleanSession=&preventWillMessage=`.
pub(super) async fn disconnect(
    backend: Data<Shared>,
    client: Path<String>,
    query: Query<DeleteConnectionQuery>,
) -> Result<HttpResponse, ApiError> {
    let DeleteConnectionQuery { clean_session, prevent_will_message } = query.into_inner();
    if prevent_will_message {
        return Err(ApiError::bad_request("the will of a disconnected client is always published"));
    }
    let client = client.into_inner();
    let done = admin::ask(&backend, AdminRequest::Kick(client.clone(), clean_session)).await?;
    if !read::<Kicked>(&done)?.disconnected && !clean_session {
        return Err(ApiError::new(404, format!("{client:?} is not connected")));
    }
    Ok(answer::<DeleteConnection>(&ConnectionDeleted {}))
}
