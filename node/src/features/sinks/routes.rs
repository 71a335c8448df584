//! The routes for sinks and their dead letters.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use outpost_api::features::devices::Removal;
use outpost_api::features::sinks::{
    DeadLetter, DeadLetterPage, DeadLetterSelection, DeadLetters, DeadLettersDropped,
    DeadLettersRetrying, DropDeadLetters, ListSinks, RemoveSink, RetryDeadLetters, SinkList,
    SkipSinkMessage, SkippedMessage,
};
use outpost_sink_formats::Record;
use outpost_sinks::Error;

use super::SinkFeature;
use crate::http::error::{ApiError, method_not_allowed, within};
use crate::http::typed::answer;

/// Dead letters in one answer. Lower: more requests for a list; higher: longer answers.
const LETTERS_PAGE_MAX: usize = 200;

/// A page ends after the letter with which its payloads pass this size, so that the page fits the link of a site.
const PAGE_PAYLOAD_BYTES: usize = 64 << 10;

type Reply = Result<HttpResponse, ApiError>;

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
    Ok(answer::<ListSinks>(&SinkList { sinks: views }))
}

async fn remove(feature: Data<SinkFeature>, name: Path<String>) -> Reply {
    within(feature.sinks.remove(&name)).await??;
    Ok(answer::<RemoveSink>(&Removal { removed: name.into_inner() }))
}

async fn skip(feature: Data<SinkFeature>, name: Path<String>) -> Reply {
    let record = within(feature.sinks.named(&name)?.skip()).await??;
    Ok(answer::<SkipSinkMessage>(&SkippedMessage { skipped: record.id(&feature.node) }))
}

async fn letters(
    feature: Data<SinkFeature>,
    name: Path<String>,
    page: Query<DeadLetterPage>,
) -> Reply {
    let after = seq(page.after.as_deref())?.unwrap_or(0);
    let sink = feature.sinks.named(&name)?;
    let letters = sink.dead_letters(after, LETTERS_PAGE_MAX)?;
    let mut bytes = 0;
    let fitting = letters.into_iter().take_while(|one| {
        let before = bytes;
        bytes += one.record.payload.len() + one.record.topic.len() + one.cause.len();
        before < PAGE_PAYLOAD_BYTES
    });
    let dead_letters = fitting.map(|one| shown(one.record, one.cause, &feature.node)).collect();
    // `answer` would copy each payload.
    Ok(HttpResponse::Ok().json(DeadLetters { dead_letters, last_failure: sink.last_failure() }))
}

async fn retry(
    feature: Data<SinkFeature>,
    name: Path<String>,
    which: Query<DeadLetterSelection>,
) -> Reply {
    let count = within(feature.sinks.named(&name)?.retry(seq(which.id.as_deref())?)).await??;
    Ok(answer::<RetryDeadLetters>(&DeadLettersRetrying { retrying: count as u64 }))
}

async fn drop_letters(
    feature: Data<SinkFeature>,
    name: Path<String>,
    which: Query<DeadLetterSelection>,
) -> Reply {
    let count =
        within(feature.sinks.named(&name)?.drop_letters(seq(which.id.as_deref())?)).await??;
    Ok(answer::<DropDeadLetters>(&DeadLettersDropped { dropped: count as u64 }))
}

/// The payload stays text, so that the operator sees the rejected bytes.
fn shown(record: Record, cause: String, node: &str) -> DeadLetter {
    let (payload_text, payload_base64) = match record.payload_as_text() {
        ("payload_text", text) => (Some(text), None),
        (_, base64) => (None, Some(base64)),
    };
    DeadLetter {
        id: record.id(node),
        time_ms: record.wall_ms,
        time_uncertain: record.is_time_uncertain.then_some(true),
        topic: record.topic,
        client_id: record.client_id,
        cause,
        payload_text,
        payload_base64,
    }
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
