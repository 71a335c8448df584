//! The routes for sinks and their dead letters.

use actix_web::web::{self, Data, Json, Path, Query, ServiceConfig};
use outpost_sink_formats::DeadLetter;
use outpost_sinks::Error;
use serde::Deserialize;
use serde_json::{Value, json};

use super::SinkFeature;
use crate::http::error::{ApiError, method_not_allowed, within};

/// Dead letters in one answer. Lower: more requests for a list; higher: longer answers.
const LETTERS_PAGE_MAX: usize = 200;

type Reply = Result<Json<Value>, ApiError>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    after: Option<String>,
}

/// Without an id: all dead letters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    id: Option<String>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(web::resource("/api/v1/sinks").get(list).default_service(only("GET")))
        .service(
            web::resource("/api/v1/sinks/{name}").delete(remove).default_service(only("DELETE")),
        )
        .service(
            web::resource("/api/v1/sinks/{name}/skip").post(skip).default_service(only("POST")),
        )
        .service(
            web::resource("/api/v1/sinks/{name}/dead")
                .get(letters)
                .delete(drop_letters)
                .default_service(only("GET, DELETE")),
        )
        .service(
            web::resource("/api/v1/sinks/{name}/dead/retry")
                .post(retry)
                .default_service(only("POST")),
        );
}

async fn list(feature: Data<SinkFeature>) -> Reply {
    let views = within(feature.sinks.views()).await?.map_err(ApiError::unavailable)?;
    Ok(Json(json!({ "sinks": views })))
}

async fn remove(feature: Data<SinkFeature>, name: Path<String>) -> Reply {
    within(feature.sinks.remove(&name)).await??;
    Ok(Json(json!({ "removed": *name })))
}

async fn skip(feature: Data<SinkFeature>, name: Path<String>) -> Reply {
    let record = within(feature.sinks.named(&name)?.skip()).await??;
    Ok(Json(json!({ "skipped": record.id(&feature.node) })))
}

async fn letters(feature: Data<SinkFeature>, name: Path<String>, page: Query<Page>) -> Reply {
    let after = seq(page.after.as_deref())?.unwrap_or(0);
    let sink = feature.sinks.named(&name)?;
    let letters = sink.dead_letters(after, LETTERS_PAGE_MAX)?;
    let letters: Vec<_> =
        letters.into_iter().map(|letter| to_json(letter, &feature.node)).collect();
    // `json!` would copy each payload.
    let mut answer = json!({ "last_failure": sink.last_failure() });
    answer["dead_letters"] = letters.into();
    Ok(Json(answer))
}

async fn retry(feature: Data<SinkFeature>, name: Path<String>, which: Query<Selection>) -> Reply {
    let count = within(feature.sinks.named(&name)?.retry(seq(which.id.as_deref())?)).await??;
    Ok(Json(json!({ "retrying": count })))
}

async fn drop_letters(
    feature: Data<SinkFeature>,
    name: Path<String>,
    which: Query<Selection>,
) -> Reply {
    let count =
        within(feature.sinks.named(&name)?.drop_letters(seq(which.id.as_deref())?)).await??;
    Ok(Json(json!({ "dropped": count })))
}

/// The payload stays text, so that the operator sees the rejected bytes.
fn to_json(DeadLetter { record, cause }: DeadLetter, node: &str) -> Value {
    let (key, payload) = record.payload_as_text();
    let mut letter = json!({
        "id": record.id(node),
        "time_ms": record.wall_ms,
        "topic": record.topic,
        "client_id": record.client_id,
        "cause": cause,
    });
    letter[key] = payload.into();
    letter
}

fn seq(id: Option<&str>) -> Result<Option<u64>, ApiError> {
    let Some(id) = id else { return Ok(None) };
    let seq = id.split_once(':').map_or(id, |(_, seq)| seq).parse();
    seq.map(Some).map_err(|_| ApiError::bad_request(format!("{id:?} is no id; like edge-1:42")))
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::NoSink(_) | Error::NoLetter => 404,
            Error::Configured | Error::Removed | Error::NotFailing => 409,
            Error::Shard(_) | Error::Feed(_) | Error::Read(_) | Error::Write(_) => 503,
        };
        Self::new(status, error.to_string())
    }
}
