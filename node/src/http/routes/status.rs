//! The probes, `/metrics`, and the node's status: actors, cluster, bridges, stats.

use actix_web::HttpResponse;
use actix_web::web::{Data, Query, ReqData};
use outpost_api::cluster::GetCluster;
use outpost_api::config::Reload;
use outpost_api::node::{
    ActorList, ActorsQuery, BriefHealth, GetStats, HealthAnswer, ListActors, ProbeAnswer,
};

use crate::http::Caller;
use crate::http::convert::IntoApi;
use crate::http::error::{ApiError, within};
use crate::http::metrics;
use crate::http::server::Shared;
use crate::http::typed::answer;

/// `GET /healthz`: 200 while devices are served as promised, else 503. Only an API role gets more than the status.
pub(super) async fn healthz(backend: Data<Shared>, caller: ReqData<Caller>) -> HttpResponse {
    let health = backend.health();
    let mut response =
        if health.is_ok() { HttpResponse::Ok() } else { HttpResponse::ServiceUnavailable() };
    response.json(match caller.role() {
        Some(_) => HealthAnswer::Full(health),
        None => HealthAnswer::Brief(BriefHealth { status: health.status }),
    })
}

/// `GET /readyz`.
pub(super) async fn readyz(backend: Data<Shared>) -> HttpResponse {
    probed(&backend.ready().await)
}

/// `GET /livez`.
pub(super) async fn livez(backend: Data<Shared>) -> HttpResponse {
    probed(&backend.alive().await)
}

fn probed(answer: &ProbeAnswer) -> HttpResponse {
    let mut response =
        if answer.is_ok() { HttpResponse::Ok() } else { HttpResponse::ServiceUnavailable() };
    response.json(answer)
}

/// `GET /api/v1/actors?role=&state=`.
pub(super) async fn actors(
    backend: Data<Shared>,
    query: Query<ActorsQuery>,
) -> Result<HttpResponse, ApiError> {
    let mut actors = within(backend.actors()).await?;
    if let Some(role) = &query.role {
        actors.retain(|actor| actor.role == *role);
    }
    if let Some(state) = &query.state {
        actors.retain(|actor| actor.state == *state);
    }
    Ok(answer::<ListActors>(&ActorList { actors: actors.into_api() }))
}

/// `GET /api/v1/cluster`.
pub(super) async fn cluster(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    match within(backend.cluster()).await? {
        Some(status) => Ok(answer::<GetCluster>(&status)),
        None => Err(ApiError::new(
            404,
            "this node is not in a cluster; add [cluster] to its configuration",
        )),
    }
}

/// `GET /api/v1/stats`.
pub(super) async fn stats(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    Ok(answer::<GetStats>(&within(backend.stats()).await?))
}

/// `POST /api/v1/reload`.
pub(super) async fn reload(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    Ok(answer::<Reload>(&within(backend.reload()).await?))
}

/// `GET /metrics`, for Prometheus.
pub(super) async fn prometheus(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    let stats = within(backend.stats()).await?;
    let text = metrics::render(&backend.health(), &stats);
    Ok(HttpResponse::Ok().content_type("text/plain; version=0.0.4; charset=utf-8").body(text))
}
