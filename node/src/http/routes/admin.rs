//! Clients, their queues, retained messages and traces, for administrators.

use actix_web::HttpResponse;
use actix_web::web::{Data, Query};
use outpost_actors::shard::{
    CLIENTS_PAGE_MAX, ClientFilter, DRAIN_RATE_MAX, RETAINED_PAGE_MAX, Redirect, TRACE_MS_MAX,
    TraceTarget,
};
use outpost_api::Paging;
use outpost_api::clients::{
    ClientQuery, ClientsQuery, DrainQueueQuery, KickQuery, QueuedMessagesQuery,
};
use outpost_api::cluster::{EvictQuery, ForgetQuery};
use outpost_api::drain::{DrainQuery, RedirectQuery};
use outpost_api::messages::{RetainedQuery, TopicQuery};
use outpost_api::tracing::{ReadTraceQuery, StartTraceQuery, TraceQuery};
use outpost_api::why::ExplainQuery;
use outpost_model::TopicFilter;
use outpost_model::topic::check_name;
use serde_json::Value;

use crate::http::backend::{AdminRequest, DrainRequest};
use crate::http::error::{self, ApiError, Body, BodyMax, within};
use crate::http::server::Shared;

const TRACE_DEFAULT_S: u64 = 600;

/// `GET /api/v1/clients?prefix=&connected=&user=&listener=&queued=&after=&limit=`.
pub(super) async fn clients(
    backend: Data<Shared>,
    query: Query<ClientsQuery>,
) -> Result<HttpResponse, ApiError> {
    let query = query.into_inner();
    let filter = ClientFilter {
        prefix: query.prefix.unwrap_or_default(),
        connected: query.connected,
        user: query.user,
        listener: query.listener,
        queued: query.queued,
        after: query.after,
        limit: checked_limit(query.limit, CLIENTS_PAGE_MAX)?,
    };
    answer(&backend, AdminRequest::Clients(filter)).await
}

/// `GET /api/v1/client?id=`.
pub(super) async fn client(
    backend: Data<Shared>,
    query: Query<ClientQuery>,
) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::Client(query.into_inner().id)).await
}

/// `POST /api/v1/client/kick?id=&end_session=&if_away_s=`.
pub(super) async fn kick(
    backend: Data<Shared>,
    query: Query<KickQuery>,
) -> Result<HttpResponse, ApiError> {
    let KickQuery { id, end_session, if_away_s } = query.into_inner();
    let request = match if_away_s {
        Some(away_s) => AdminRequest::KickIfAway(id, end_session, away_s),
        None => AdminRequest::Kick(id, end_session),
    };
    answer(&backend, request).await
}

/// `GET /api/v1/redirect` and `GET /api/v1/drain`.
pub(super) async fn redirection(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::Redirection).await
}

/// `POST /api/v1/redirect?to=&moved=&id=`.
pub(super) async fn redirect(
    backend: Data<Shared>,
    query: Query<RedirectQuery>,
) -> Result<HttpResponse, ApiError> {
    let RedirectQuery { to, moved, id } = query.into_inner();
    let to = checked_redirect(&to, moved)?;
    let request = match id {
        Some(id) => AdminRequest::Move(id, to),
        None => AdminRequest::Redirect(Some(to)),
    };
    answer(&backend, request).await
}

/// `POST /api/v1/drain?to=&moved=&grace_s=&rate=&leave=&heir=&force=`.
pub(super) async fn drain(
    backend: Data<Shared>,
    query: Query<DrainQuery>,
) -> Result<HttpResponse, ApiError> {
    let DrainQuery { to, moved, grace_s, rate, leave, heir, force } = query.into_inner();
    let rate = rate.unwrap_or(DRAIN_RATE_MAX);
    if !(1..=DRAIN_RATE_MAX).contains(&rate) {
        return Err(ApiError::bad_request(format!("rate is 1 to {DRAIN_RATE_MAX}, not {rate}")));
    }
    if (moved && to.is_none()) || (!leave && (force || heir.is_some())) {
        return Err(ApiError::bad_request("moved needs to, and heir and force need leave"));
    }
    let to = to.map(|to| checked_redirect(&to, moved)).transpose()?;
    let request = DrainRequest { to, grace_s, rate, leave, heir, force };
    answer(&backend, AdminRequest::Drain(request)).await
}

/// `DELETE /api/v1/redirect` and `DELETE /api/v1/drain`.
pub(super) async fn serve_again(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::Redirect(None)).await
}

/// `DELETE /api/v1/cluster/member?node=&discard=`.
pub(super) async fn forget_peer(
    backend: Data<Shared>,
    query: Query<ForgetQuery>,
) -> Result<HttpResponse, ApiError> {
    let ForgetQuery { node, discard } = query.into_inner();
    answer(&backend, AdminRequest::ForgetPeer { node, discard }).await
}

/// `POST /api/v1/cluster/evict?node=&force=`.
pub(super) async fn evict(
    backend: Data<Shared>,
    query: Query<EvictQuery>,
    bytes_max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    let body = error::body(body, **bytes_max)?;
    let list = (!body.is_empty()).then(|| String::from_utf8_lossy(&body).into_owned());
    let EvictQuery { node, force } = query.into_inner();
    answer(&backend, AdminRequest::Evict { node, list, force }).await
}

/// `GET /api/v1/client/queue?id=`.
pub(super) async fn queue(
    backend: Data<Shared>,
    query: Query<ClientQuery>,
) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::Queue(query.into_inner().id)).await
}

/// `GET /api/v1/client/queue/messages?id=&after=`.
pub(super) async fn queue_messages(
    backend: Data<Shared>,
    query: Query<QueuedMessagesQuery>,
) -> Result<HttpResponse, ApiError> {
    let QueuedMessagesQuery { id, after } = query.into_inner();
    answer(&backend, AdminRequest::QueueMessages(id, after)).await
}

/// `POST /api/v1/client/queue/drain?id=&upto=`.
pub(super) async fn queue_drain(
    backend: Data<Shared>,
    query: Query<DrainQueueQuery>,
) -> Result<HttpResponse, ApiError> {
    let DrainQueueQuery { id, upto } = query.into_inner();
    answer(&backend, AdminRequest::QueueDrain(id, upto)).await
}

/// `POST /api/v1/client/queue/retry?id=&upto=`.
pub(super) async fn queue_retry(
    backend: Data<Shared>,
    query: Query<DrainQueueQuery>,
) -> Result<HttpResponse, ApiError> {
    let DrainQueueQuery { id, upto } = query.into_inner();
    answer(&backend, AdminRequest::QueueRetry(id, upto)).await
}

/// `GET /api/v1/retained?filter=&after=&limit=`.
pub(super) async fn retained(
    backend: Data<Shared>,
    query: Query<RetainedQuery>,
) -> Result<HttpResponse, ApiError> {
    let RetainedQuery { filter, after, limit } = query.into_inner();
    let parsed = checked_filter(filter.as_deref().unwrap_or("#"))?;
    let Paging { after, limit } =
        Paging::new(after, limit, RETAINED_PAGE_MAX).map_err(ApiError::bad_request)?;
    answer(&backend, AdminRequest::Retained(parsed, after.unwrap_or_default(), limit)).await
}

/// `GET /api/v1/retained/message?topic=`. A proxy may merge the slashes of a topic in a path, but leaves a query alone.
pub(super) async fn retained_message(
    backend: Data<Shared>,
    query: Query<TopicQuery>,
) -> Result<HttpResponse, ApiError> {
    let topic = query.into_inner().topic;
    super::publish::checked_name(&topic)?;
    answer(&backend, AdminRequest::RetainedMessage(topic)).await
}

/// `DELETE /api/v1/retained?topic=`.
pub(super) async fn retained_remove(
    backend: Data<Shared>,
    query: Query<TopicQuery>,
) -> Result<HttpResponse, ApiError> {
    let topic = query.into_inner().topic;
    check_name(&topic)
        .map_err(|why| ApiError::bad_request(format!("the topic {topic:?} {why}")))?;
    answer(&backend, AdminRequest::RetainedRemove(topic)).await
}

/// `GET /api/v1/why?name=&topic=`.
pub(super) async fn why(
    backend: Data<Shared>,
    query: Query<ExplainQuery>,
) -> Result<HttpResponse, ApiError> {
    let ExplainQuery { name, topic } = query.into_inner();
    answer(&backend, AdminRequest::Why(name, topic)).await
}

/// `GET /api/v1/traces`.
pub(super) async fn traces(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::Traces).await
}

/// `POST /api/v1/traces?client=|topic=&for_s=&payload=`.
pub(super) async fn trace_start(
    backend: Data<Shared>,
    query: Query<StartTraceQuery>,
) -> Result<HttpResponse, ApiError> {
    let StartTraceQuery { client, topic, for_s, payload } = query.into_inner();
    let target = match (client, topic) {
        (Some(id), None) => TraceTarget::Client(id),
        (None, Some(filter)) => TraceTarget::Topic(checked_filter(&filter)?),
        _ => return Err(ApiError::bad_request("give either client or topic")),
    };
    let for_s = for_s.unwrap_or(TRACE_DEFAULT_S);
    let for_s_max = TRACE_MS_MAX / 1000;
    if !(1..=for_s_max).contains(&for_s) {
        return Err(ApiError::bad_request(format!("for_s is 1 to {for_s_max}, not {for_s}")));
    }
    answer(&backend, AdminRequest::TraceStart { target, for_s, payload }).await
}

/// `GET /api/v1/trace?id=&offset=`.
pub(super) async fn trace_read(
    backend: Data<Shared>,
    query: Query<ReadTraceQuery>,
) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::TraceRead(query.id, query.offset)).await
}

/// `DELETE /api/v1/trace?id=`. The trace ends, and its file stays.
pub(super) async fn trace_stop(
    backend: Data<Shared>,
    query: Query<TraceQuery>,
) -> Result<HttpResponse, ApiError> {
    answer(&backend, AdminRequest::TraceStop(query.id)).await
}

fn checked_redirect(to: &str, moved: bool) -> Result<Redirect, ApiError> {
    Redirect::new(to, moved)
        .map_err(|why| ApiError::bad_request(format!("the server reference {to:?} {why}")))
}

fn checked_filter(filter: &str) -> Result<TopicFilter, ApiError> {
    TopicFilter::new(filter.to_owned())
        .map_err(|why| ApiError::bad_request(format!("the filter {filter:?} {why}")))
}

pub(super) async fn answer(
    backend: &Shared,
    request: AdminRequest,
) -> Result<HttpResponse, ApiError> {
    Ok(HttpResponse::Ok().json(ask(backend, request).await?))
}

pub(super) async fn ask(backend: &Shared, request: AdminRequest) -> Result<Value, ApiError> {
    within(backend.admin(request)).await?.map_err(ApiError::from)
}

pub(super) fn checked_limit(limit: Option<usize>, limit_max: usize) -> Result<usize, ApiError> {
    Ok(Paging::new(None, limit, limit_max).map_err(ApiError::bad_request)?.limit)
}
