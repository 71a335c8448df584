//! Shadows by HTTP: the paths, bodies and status codes of the AWS IoT data plane, and further ones for all shadows.

use actix_web::HttpResponse;
use actix_web::body::MessageBody;
use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data, Path, Query};
use outpost_api::shadows::{
    ExplainShadow, ExplainShadowQuery, GetShadow, GetShadowHistory, GetShadowQuery, HistoryQuery,
    ListNamedShadows, ListShadows, ListedShadow, MoveShadow, MoveShadowQuery, NamedShadows,
    NamedShadowsQuery, Shadow, ShadowExplanation, ShadowHistory, ShadowHome, ShadowList,
    ShadowName, ShadowQuery, ShadowsQuery,
};
use outpost_api::{ErrorAnswer, Page, Paging, to_json};
use outpost_shadow::{RequestKind, ShadowKey};

use super::admin::checked_limit;
use crate::feature::ShadowForm;
use crate::http::backend::ShadowRequest;
use crate::http::error::{self, ApiError, Body, BodyMax, ERROR_TYPE, exception, within};
use crate::http::guard::TopicRules;
use crate::http::server::Shared;
use crate::http::{HISTORY_PAGE_MAX, SHADOWS_PAGE_MAX};
use crate::http::{input, typed};

/// Named shadows on one page, as in AWS IoT. Lower: more requests; higher: one request blocks the hub for longer.
pub const NAMED_PAGE_MAX: usize = 100;
/// The default page of AWS IoT Greengrass.
const NAMED_PAGE_DEFAULT: usize = 25;

pub(super) const NOT_KNOWN_YET: &str =
    "the shadows of this thing have not reached this node yet; try again, or ask another node";

/// `GET /things/{thing}/shadow?name=&form=`.
pub(super) async fn get(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<GetShadowQuery>,
) -> Result<HttpResponse, ApiError> {
    let GetShadowQuery { name, form } = query.into_inner();
    let unknown = || {
        let build = crate::this_build::note_on_routes();
        ApiError::bad_request(format!("the only form is name=lwm2m&form=nordic{build}"))
    };
    let find = |form: String| backend.shadow_form(name.as_deref()?, &form);
    let form = form.map(|form| find(form).ok_or_else(unknown)).transpose()?;
    let query = Query(ShadowQuery { name });
    let response = request(&backend, &rules, thing, query, RequestKind::Get, Bytes::new()).await?;
    Ok(match form {
        Some(form) if response.status().is_success() => in_form(response, form),
        _ => response,
    })
}

fn in_form(response: HttpResponse, form: ShadowForm) -> HttpResponse {
    let body = response.into_body().try_into_bytes().unwrap_or_default();
    let Shadow { state, version, timestamp, .. } =
        serde_json::from_slice(&body).unwrap_or_default();
    let sections = state.as_object().into_iter().flatten();
    let state = sections.map(|(name, section)| (name, form(section))).collect();
    typed::answer::<GetShadow>(&Shadow { state, version, timestamp, ..Shadow::default() })
}

/// `POST /things/{thing}/shadow?name=`; the body is the document, `{"state": {"desired": …}}`.
pub(super) async fn update(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<ShadowQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    request(&backend, &rules, thing, query, RequestKind::Update, error::body(body, **max)?).await
}

/// `DELETE /things/{thing}/shadow?name=`. A body may have the `version`, as over MQTT.
pub(super) async fn delete(
    backend: Data<Shared>,
    rules: TopicRules,
    thing: Path<String>,
    query: Query<ShadowQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    let body = Some(error::body(body, **max)?).filter(|body| !input::is_empty(body));
    request(&backend, &rules, thing, query, RequestKind::Delete, body.unwrap_or_default()).await
}

async fn request(
    backend: &Shared,
    rules: &TopicRules,
    thing: Path<String>,
    query: Query<ShadowQuery>,
    kind: RequestKind,
    payload: Bytes,
) -> Result<HttpResponse, ApiError> {
    let key = ShadowKey { thing: thing.into_inner(), name: query.into_inner().name };
    if let Some(why) = key.wrong_name() {
        let message = why.to_owned();
        let timestamp = Some(now_s());
        let error = ErrorAnswer { code: 400, message, timestamp, ..ErrorAnswer::default() };
        return Ok(answer(400, to_json(&error).to_string().into()));
    }
    match kind {
        RequestKind::Get => {
            rules.write(&key.topic("get")).await?;
            rules.read(&key.topic("get/accepted"))
        }
        RequestKind::Update => rules.write(&key.topic("update")),
        RequestKind::Delete => rules.write(&key.topic("delete")),
    }
    .await?;
    let key = ShadowKey { thing: rules.whole_thing(&key.thing), ..key };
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

/// `GET /api/things/shadow/ListNamedShadowsForThing/{thing}?pageSize=&nextToken=`.
pub(super) async fn list_named(
    backend: Data<Shared>,
    thing: Path<String>,
    query: Query<NamedShadowsQuery>,
) -> Result<HttpResponse, ApiError> {
    let thing = thing.into_inner();
    let size = query.page_size.unwrap_or(NAMED_PAGE_DEFAULT);
    if !(1..=NAMED_PAGE_MAX).contains(&size) {
        return Err(ApiError::bad_request(format!(
            "pageSize is 1 to {NAMED_PAGE_MAX}, not {size}"
        )));
    }
    let paging = Paging { after: query.into_inner().next_token, limit: size };
    let after = checked_key(thing.clone(), paging.after.clone())?;
    if within(backend.awaits_shadows_of(after.clone())).await?? {
        return Err(ApiError::unavailable(NOT_KNOWN_YET));
    }
    let found = within(backend.shadow_list(thing.clone(), Some(after), size + 1)).await??;
    let keys = found.into_iter().map(|(key, _)| key).take_while(|key| key.thing == thing);
    let Page { items, next } = paging.cut(keys.filter_map(|key| key.name), String::clone);
    let page = NamedShadows { results: items, timestamp: now_s(), next_token: next };
    Ok(typed::answer::<ListNamedShadows>(&page))
}

/// `GET /api/v1/shadows?prefix=&limit=&after_thing=&after_name=`.
pub(super) async fn list(
    backend: Data<Shared>,
    query: Query<ShadowsQuery>,
) -> Result<HttpResponse, ApiError> {
    let ShadowsQuery { prefix, after_thing, after_name, limit } = query.into_inner();
    let limit = checked_limit(limit, SHADOWS_PAGE_MAX)?;
    let after = match (after_thing, after_name) {
        (Some(thing), name) => Some(ShadowKey { thing, name }),
        (None, None) => None,
        (None, Some(_)) => return Err(ApiError::bad_request("after_name needs after_thing")),
    };
    let mut found = within(backend.shadow_list(prefix, after, limit + 1)).await??;
    let more = found.len() > limit;
    found.truncate(limit);
    let last = found.last().filter(|_| more);
    let next = last.map(|(key, _)| ShadowName { thing: key.thing.clone(), name: key.name.clone() });
    let listed = |(ShadowKey { thing, name }, version)| ListedShadow { thing, name, version };
    let shadows = found.into_iter().map(listed).collect();
    Ok(typed::answer::<ListShadows>(&ShadowList { shadows, next }))
}

/// `GET /api/v1/shadow/history?thing=&name=&limit=`.
pub(super) async fn history(
    backend: Data<Shared>,
    query: Query<HistoryQuery>,
) -> Result<HttpResponse, ApiError> {
    let HistoryQuery { thing, name, limit } = query.into_inner();
    let limit = checked_limit(limit, HISTORY_PAGE_MAX)?;
    let key = checked_key(thing, name)?;
    let history = within(backend.shadow_history(key, limit)).await??;
    Ok(typed::answer::<GetShadowHistory>(&ShadowHistory { history }))
}

/// `GET /api/v1/shadow/why?thing=&name=&path=&limit=`.
pub(super) async fn why(
    backend: Data<Shared>,
    query: Query<ExplainShadowQuery>,
) -> Result<HttpResponse, ApiError> {
    let ExplainShadowQuery { thing, name, path, limit } = query.into_inner();
    let limit = checked_limit(limit, HISTORY_PAGE_MAX)?;
    let key = checked_key(thing, name)?;
    let path =
        if path.is_empty() { Vec::new() } else { path.split('.').map(str::to_owned).collect() };
    let why = within(backend.shadow_why(key.clone(), path, limit)).await??;
    if why.is_empty() && within(backend.awaits_shadows_of(key)).await?? {
        return Err(ApiError::unavailable(NOT_KNOWN_YET));
    }
    Ok(typed::answer::<ExplainShadow>(&ShadowExplanation { why }))
}

/// `POST /api/v1/shadows/home?thing=&name=&gone=`.
pub(super) async fn move_home(
    backend: Data<Shared>,
    query: Query<MoveShadowQuery>,
) -> Result<HttpResponse, ApiError> {
    let MoveShadowQuery { thing, name, gone } = query.into_inner();
    match within(backend.shadow_move(checked_key(thing, name)?, gone)).await?? {
        Some((node, sure)) => {
            Ok(typed::answer::<MoveShadow>(&ShadowHome { home: node.to_string(), sure }))
        }
        None => Err(ApiError::new(404, "there is no such shadow, or it has no home yet")),
    }
}

fn checked_key(thing: String, name: Option<String>) -> Result<ShadowKey, ApiError> {
    let key = ShadowKey { thing, name };
    match key.wrong_name() {
        Some(why) => Err(ApiError::bad_request(why)),
        None => Ok(key),
    }
}

fn now_s() -> u64 {
    crate::system::clock::now().wall_s()
}
