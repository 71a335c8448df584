//! `/healthz`, `/metrics`, and the node's status: actors, cluster, bridges, stats.

use actix_web::HttpResponse;
use actix_web::web::{Data, Query, ReqData};
use outpost_actors::shard::ActorInfo;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::Caller;
use crate::http::error::{ApiError, within};
use crate::http::metrics;
use crate::http::server::Shared;

/// `GET /healthz`: 200 while devices are served as promised, else 503. Only an API role gets more than the status.
pub(super) async fn healthz(backend: Data<Shared>, caller: ReqData<Caller>) -> HttpResponse {
    let health = backend.health();
    let mut response =
        if health.is_ok() { HttpResponse::Ok() } else { HttpResponse::ServiceUnavailable() };
    if caller.role().is_some() {
        response.json(health)
    } else {
        response.json(json!({ "status": health.status }))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ActorQuery {
    role: Option<String>,
    state: Option<String>,
}

/// `GET /api/v1/actors?role=&state=`.
pub(super) async fn actors(
    backend: Data<Shared>,
    query: Query<ActorQuery>,
) -> Result<HttpResponse, ApiError> {
    let mut actors = within(backend.actors()).await?;
    if let Some(role) = &query.role {
        actors.retain(|actor| actor.role == *role);
    }
    if let Some(state) = &query.state {
        actors.retain(|actor| actor.state == *state);
    }
    let actors: Vec<Value> = actors.iter().map(actor_json).collect();
    Ok(HttpResponse::Ok().json(json!({ "actors": actors })))
}

/// An actor in the fields of the API. `cause` and `detail` are left out when there is none.
pub(in crate::http) fn actor_json(actor: &ActorInfo) -> Value {
    let mut json = json!({
        "id": actor.id,
        "parent": actor.parent,
        "kind": actor.weight,
        "role": actor.role,
        "name": actor.name,
        "state": actor.state,
        "mailbox": actor.mailbox,
        "mailbox_max": actor.mailbox_max,
        "restarts": actor.restarts,
    });
    if let Some(cause) = &actor.cause {
        json["cause"] = cause.as_str().into();
    }
    if !actor.detail.is_empty() {
        json["detail"] = actor.detail.as_str().into();
    }
    json
}

/// `GET /api/v1/cluster`.
pub(super) async fn cluster(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    match within(backend.cluster()).await? {
        Some(status) => Ok(HttpResponse::Ok().json(status)),
        None => Err(ApiError::new(
            404,
            "this node is not in a cluster; add [cluster] to its configuration",
        )),
    }
}

/// `GET /api/v1/stats`.
pub(super) async fn stats(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    Ok(HttpResponse::Ok().json(within(backend.stats()).await?))
}

/// `POST /api/v1/reload`.
pub(super) async fn reload(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    Ok(HttpResponse::Ok().json(within(backend.reload()).await?))
}

/// `GET /metrics`, for Prometheus.
pub(super) async fn prometheus(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    let stats = within(backend.stats()).await?;
    let text = metrics::render(&backend.health(), &stats);
    Ok(HttpResponse::Ok().content_type("text/plain; version=0.0.4; charset=utf-8").body(text))
}
