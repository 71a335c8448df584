//! Shadows by HTTP: the paths, bodies and status codes of the AWS IoT data plane, and further ones for all shadows.

use std::time::{SystemTime, UNIX_EPOCH};

use actix_web::HttpResponse;
use actix_web::body::MessageBody;
use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data, Path, Query};
use outpost_shadow::{RequestKind, ShadowKey};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::feature::ShadowForm;
use crate::http::backend::ShadowRequest;
use crate::http::error::{self, ApiError, Body, BodyMax, ERROR_TYPE, exception, within};
use crate::http::guard::TopicRules;
use crate::http::server::Shared;
use crate::http::{HISTORY_PAGE_MAX, SHADOWS_PAGE_MAX};

/// Named shadows on one page, as in AWS IoT. Lower: more requests; higher: one request blocks the hub for longer.
pub const NAMED_PAGE_MAX: usize = 100;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NameQuery {
    name: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GetQuery {
    name: Option<String>,
    form: Option<String>,
}

/// `GET /things/{thing}/shadow?name=&form=`.
pub(super) async fn get(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<GetQuery>,
) -> Result<HttpResponse, ApiError> {
    let GetQuery { name, form } = query.into_inner();
    let unknown = || {
        let build = crate::this_build::note_on_routes();
        ApiError::bad_request(format!("the only form is name=lwm2m&form=nordic{build}"))
    };
    let find = |form: String| backend.shadow_form(name.as_deref()?, &form);
    let form = form.map(|form| find(form).ok_or_else(unknown)).transpose()?;
    let query = Query(NameQuery { name });
    let response = request(&backend, &rules, thing, query, RequestKind::Get, Bytes::new()).await?;
    Ok(match form {
        Some(form) if response.status().is_success() => in_form(response, form),
        _ => response,
    })
}

fn in_form(response: HttpResponse, form: ShadowForm) -> HttpResponse {
    let body = response.into_body().try_into_bytes().unwrap_or_default();
    let shadow: Value = serde_json::from_slice(&body).unwrap_or_default();
    let sections = shadow["state"].as_object().into_iter().flatten();
    let state: Value = sections.map(|(name, section)| (name, form(section))).collect();
    HttpResponse::Ok().json(
        json!({ "state": state, "version": shadow["version"], "timestamp": shadow["timestamp"] }),
    )
}

/// `POST /things/{thing}/shadow?name=`; the body is the document, `{"state": {"desired": …}}`.
pub(super) async fn update(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<NameQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    request(&backend, &rules, thing, query, RequestKind::Update, error::body(body, **max)?).await
}

/// `DELETE /things/{thing}/shadow?name=`.
pub(super) async fn delete(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<NameQuery>,
) -> Result<HttpResponse, ApiError> {
    request(&backend, &rules, thing, query, RequestKind::Delete, Bytes::new()).await
}

async fn request(
    backend: &Shared,
    rules: &TopicRules,
    thing: Path<String>,
    query: Query<NameQuery>,
    kind: RequestKind,
    payload: Bytes,
) -> Result<HttpResponse, ApiError> {
    let key = ShadowKey { thing: thing.into_inner(), name: query.into_inner().name };
    if let Some(why) = key.wrong_name() {
        let body = json!({ "code": 400, "message": why, "timestamp": now_s() }).to_string();
        return Ok(answer(400, body.into()));
    }
    match kind {
        RequestKind::Get => {
            rules.write(&key.topic("get")).and_then(|_| rules.read(&key.topic("get/accepted")))
        }
        RequestKind::Update => rules.write(&key.topic("update")),
        RequestKind::Delete => rules.write(&key.topic("delete")),
    }?;
    let reply = within(backend.shadow(ShadowRequest { key, kind, payload })).await?;
    Ok(answer(reply.status, reply.body))
}

fn answer(status: u16, body: Bytes) -> HttpResponse {
    let code = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut answer = HttpResponse::build(code);
    if let Some(exception) = exception(status) {
        answer.insert_header((ERROR_TYPE, exception));
    }
    answer.content_type("application/json").body(body)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NamedQuery {
    #[serde(rename = "pageSize", default = "named_page_default")]
    page_size: usize,
    #[serde(rename = "nextToken")]
    next_token: Option<String>,
}

/// AWS IoT Greengrass's default page.
fn named_page_default() -> usize {
    25
}

/// `GET /api/things/shadow/ListNamedShadowsForThing/{thing}?pageSize=&nextToken=`.
pub(super) async fn list_named(
    backend: Data<Shared>,
    thing: Path<String>,
    query: Query<NamedQuery>,
) -> Result<HttpResponse, ApiError> {
    let (thing, size) = (thing.into_inner(), query.page_size);
    if !(1..=NAMED_PAGE_MAX).contains(&size) {
        return Err(ApiError::bad_request(format!(
            "pageSize is 1 to {NAMED_PAGE_MAX}, not {size}"
        )));
    }
    let after = ShadowKey { thing: thing.clone(), name: query.into_inner().next_token };
    if let Some(why) = after.wrong_name() {
        return Err(ApiError::bad_request(why));
    }
    let found = within(backend.shadow_list(thing.clone(), Some(after), size + 1)).await??;
    let mut names: Vec<String> = found
        .into_iter()
        .map(|(key, _)| key)
        .take_while(|key| key.thing == thing)
        .filter_map(|key| key.name)
        .collect();
    let more = names.len() > size;
    names.truncate(size);
    let mut body = json!({ "results": names, "timestamp": now_s() });
    if let (true, Some(last)) = (more, names.last()) {
        body["nextToken"] = json!(last);
    }
    Ok(HttpResponse::Ok().json(body))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    #[serde(default)]
    prefix: String,
    after_thing: Option<String>,
    after_name: Option<String>,
    #[serde(default = "list_page_default")]
    limit: usize,
}

fn list_page_default() -> usize {
    100
}

/// `GET /api/v1/shadows?prefix=&limit=&after_thing=&after_name=`.
pub(super) async fn list(
    backend: Data<Shared>,
    query: Query<ListQuery>,
) -> Result<HttpResponse, ApiError> {
    let ListQuery { prefix, after_thing, after_name, limit } = query.into_inner();
    if !(1..=SHADOWS_PAGE_MAX).contains(&limit) {
        return Err(ApiError::bad_request(format!(
            "limit is 1 to {SHADOWS_PAGE_MAX}, not {limit}"
        )));
    }
    let after = match (after_thing, after_name) {
        (Some(thing), name) => Some(ShadowKey { thing, name }),
        (None, None) => None,
        (None, Some(_)) => return Err(ApiError::bad_request("after_name needs after_thing")),
    };
    let mut found = within(backend.shadow_list(prefix, after, limit + 1)).await??;
    let more = found.len() > limit;
    found.truncate(limit);
    let place = |(key, _): &(ShadowKey, u64)| json!({ "thing": key.thing, "name": key.name });
    let next = if more { found.last().map(place) } else { None };
    let entry = |(key, version): &(ShadowKey, u64)| json!({ "thing": key.thing, "name": key.name, "version": version });
    let shadows: Vec<_> = found.iter().map(entry).collect();
    Ok(HttpResponse::Ok().json(json!({ "shadows": shadows, "next": next })))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryQuery {
    thing: String,
    name: Option<String>,
    /// For `why`: `desired` or `reported` and the keys below it, separated by dots.
    path: Option<String>,
    #[serde(default = "past_page_default")]
    limit: usize,
}

fn past_page_default() -> usize {
    100
}

/// `GET /api/v1/shadow/history?thing=&name=&limit=`.
pub(super) async fn history(
    backend: Data<Shared>,
    query: Query<HistoryQuery>,
) -> Result<HttpResponse, ApiError> {
    let (key, path, limit) = checked_past(query)?;
    if path.is_some() {
        return Err(ApiError::bad_request("a history has no path; ask .../why"));
    }
    let history = within(backend.shadow_history(key, limit)).await??;
    Ok(HttpResponse::Ok().json(json!({ "history": history })))
}

/// `GET /api/v1/shadow/why?thing=&name=&path=&limit=`.
pub(super) async fn why(
    backend: Data<Shared>,
    query: Query<HistoryQuery>,
) -> Result<HttpResponse, ApiError> {
    let (key, path, limit) = checked_past(query)?;
    let path = path.unwrap_or_default();
    let path =
        if path.is_empty() { Vec::new() } else { path.split('.').map(str::to_owned).collect() };
    let why = within(backend.shadow_why(key, path, limit)).await??;
    Ok(HttpResponse::Ok().json(json!({ "why": why })))
}

/// The shadow, the path and the page size of a query.
fn checked_past(
    query: Query<HistoryQuery>,
) -> Result<(ShadowKey, Option<String>, usize), ApiError> {
    let HistoryQuery { thing, name, path, limit } = query.into_inner();
    if !(1..=HISTORY_PAGE_MAX).contains(&limit) {
        return Err(ApiError::bad_request(format!(
            "limit is 1 to {HISTORY_PAGE_MAX}, not {limit}"
        )));
    }
    let key = ShadowKey { thing, name };
    match key.wrong_name() {
        Some(why) => Err(ApiError::bad_request(why)),
        None => Ok((key, path, limit)),
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveQuery {
    thing: String,
    name: Option<String>,
    #[serde(default)]
    gone: bool,
}

/// `POST /api/v1/shadows/home?thing=&name=&gone=`.
pub(super) async fn move_home(
    backend: Data<Shared>,
    query: Query<MoveQuery>,
) -> Result<HttpResponse, ApiError> {
    let MoveQuery { thing, name, gone } = query.into_inner();
    let key = ShadowKey { thing, name };
    if let Some(why) = key.wrong_name() {
        return Err(ApiError::bad_request(why));
    }
    match within(backend.shadow_move(key, gone)).await?? {
        Some((node, sure)) => {
            Ok(HttpResponse::Ok().json(json!({ "home": node.to_string(), "sure": sure })))
        }
        None => Err(ApiError::new(404, "there is no such shadow, or it has no home yet")),
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
