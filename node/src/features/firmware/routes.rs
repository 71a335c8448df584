//! The routes for releases, uploads and downloads.

use std::future::ready;
use std::time::Duration;

use actix_web::http::header::{CONTENT_RANGE, ContentRangeSpec};
use actix_web::http::{ConnectionType, StatusCode};
use actix_web::web::{self, Data, Json, Path, Payload, Query, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use outpost_images::{Change, Error};
use outpost_release::Digest;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Releases, wall_ms};
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed};
use crate::http::{AuditDetail, is_crowded};

/// The rest of a refused upload is read for this time. Most clients read the reason only after sending all.
const DRAIN_FOR: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Slice {
    #[serde(default)]
    offset: u64,
    end: Option<u64>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(
        web::resource("/firmware/{sha256}/{name}")
            .get(download)
            .head(download)
            .default_service(only("GET, HEAD")),
    )
    .service(web::resource("/api/v1/firmware").get(list).default_service(only("GET")))
    .service(web::resource("/api/v1/firmware/releases").post(add).default_service(only("POST")))
    .service(
        web::resource("/api/v1/firmware/releases/{id}")
            .delete(remove)
            .default_service(only("DELETE")),
    )
    .service(
        web::resource("/api/v1/firmware/files/{sha256}").put(upload).default_service(only("PUT")),
    );
}

/// Whether a request to the file route names a public file, or has the file's ticket.
pub(super) fn has_ticket(request: &HttpRequest) -> bool {
    let ticket = request.query_string().split('&').find_map(|pair| pair.strip_prefix("ticket="));
    request.app_data::<Data<Releases>>().zip(file_of(request)).is_some_and(
        |(releases, (sha256, name))| {
            matches!(releases.images.catalog().lookup(sha256, &name, ticket), Some((_, true)))
        },
    )
}

fn file_of(request: &HttpRequest) -> Option<(Digest, String)> {
    let (sha256, name) =
        request.match_info().as_str().strip_prefix("/firmware/")?.split_once('/')?;
    // The router decodes the other characters of a name.
    Some((sha256.parse().ok()?, name.replace("%2B", "+").replace("%2b", "+")))
}

async fn download(
    releases: Data<Releases>,
    request: HttpRequest,
) -> Result<HttpResponse, ApiError> {
    let catalog = releases.images.catalog();
    let found = file_of(&request).and_then(|(sha256, name)| catalog.lookup(sha256, &name, None));
    let (file, _) = found
        .ok_or_else(|| ApiError::new(404, "no release that this node trusts has this file"))?;
    let mut response = releases.images.serve(&request, file, None);
    if is_crowded(&request) {
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    Ok(response)
}

async fn list(releases: Data<Releases>) -> Json<Value> {
    Json(releases.images.list(wall_ms()))
}

async fn add(
    releases: Data<Releases>,
    body: Body,
    limit: Data<BodyMax>,
) -> Result<HttpResponse, ApiError> {
    let body = error::body(body, **limit)?;
    let text = outpost_security::text::decode(&body)
        .map_err(|why| ApiError::bad_request(format!("this is no valid release: {why}")))?;
    releases.follow_keys().await;
    releases
        .trust
        .lock()
        .as_ref()
        .map_err(|why| ApiError::unavailable(format!("firmware.keys_file: {why}")))?;
    let _changing = releases.changing.lock().await;
    let announced = releases.images.announce(text.as_bytes(), wall_ms()).await;
    let (id, missing) = announced.map_err(|why| refusal(&releases, &why))?;
    let (status, outcome) = if missing.is_empty() {
        write(&releases, releases.images.addition(text.as_bytes(), wall_ms())).await?;
        (StatusCode::CREATED, "added")
    } else {
        (StatusCode::ACCEPTED, "announced")
    };
    let mut response = HttpResponse::build(status).json(json!({ "id": id, "missing": missing }));
    response.extensions_mut().insert(AuditDetail(format!("{id} {outcome}")));
    Ok(response)
}

async fn remove(releases: Data<Releases>, id: Path<String>) -> Result<Json<Value>, ApiError> {
    let _changing = releases.changing.lock().await;
    write(&releases, releases.images.removal(&id).await).await?;
    Ok(Json(json!({ "removed": *id })))
}

async fn upload(
    releases: Data<Releases>,
    request: HttpRequest,
    sha256: Path<String>,
    query: Query<Slice>,
    body: Payload,
) -> Result<Json<Value>, ApiError> {
    let sha256: Digest = sha256.parse().map_err(ApiError::bad_request)?;
    let Slice { offset, end } = content_range(&request)?.unwrap_or(query.into_inner());
    // A broken connection ends the body, which is then reported as truncated.
    let mut body = body.scan((), |(), bytes| ready(bytes.ok())).fuse();
    let held = releases.images.upload(sha256, offset, end, &mut body).await;
    let _ = tokio::time::timeout(DRAIN_FOR, body.count()).await;
    Ok(Json(json!({ "offset": held.map_err(|why| refusal(&releases, &why))? })))
}

fn content_range(request: &HttpRequest) -> Result<Option<Slice>, ApiError> {
    let Some(header) = request.headers().get(CONTENT_RANGE) else { return Ok(None) };
    match header.to_str().unwrap_or_default().parse() {
        Ok(ContentRangeSpec::Bytes { range: Some((offset, last)), .. }) => {
            Ok(Some(Slice { offset, end: Some(last.saturating_add(1)) }))
        }
        _ => Err(ApiError::bad_request("write Content-Range like `bytes 0-1048575/5000000`")),
    }
}

async fn write(
    releases: &Data<Releases>,
    rows: Result<Vec<Change>, Error>,
) -> Result<(), ApiError> {
    let rows = rows.map_err(|why| refusal(releases, &why))?;
    releases.registry.write(rows).await.map_err(ApiError::unavailable)?;
    releases.reload().await;
    Ok(())
}

fn refusal(releases: &Releases, why: &Error) -> ApiError {
    releases.images.note_refusal(why);
    ApiError::new(why.status(), why.to_string())
}
