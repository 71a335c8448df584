//! `/api/v1/config`: the state of the configuration, and pushes to the cluster.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use outpost_api::config::{PushConfig, PushQuery, Pushed, UndoPush};

use crate::config::FILE_BYTES_MAX;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::server::Shared;
use crate::http::typed;
use crate::reload::{PushError, Reloader};

pub(in crate::http) fn routes(api: &mut ServiceConfig, reloader: &Reloader) {
    api.app_data(Data::new(reloader.clone()))
        .service(
            web::resource("/api/v1/config").get(status).default_service(method_not_allowed("GET")),
        )
        .service(
            web::resource("/api/v1/config/push")
                .post(push)
                .delete(withdraw)
                .default_service(method_not_allowed("POST, DELETE")),
        )
        .service(
            web::resource("/api/v1/config/push/{id}/undo")
                .post(undo)
                .default_service(method_not_allowed("POST")),
        );
}

async fn status(reloader: Data<Reloader>, backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    let cluster = within(backend.cluster()).await?.unwrap_or_default();
    let peers = cluster.members.iter().map(|member| (member.name.as_str(), member.reachable));
    Ok(HttpResponse::Ok().json(reloader.overview(peers)))
}

async fn push(
    reloader: Data<Reloader>,
    query: Query<PushQuery>,
    bytes_max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    let body = error::body(body, **bytes_max)?;
    // Parsing takes a hundred times the memory of the text, and the registry could not store more anyway.
    if body.len() as u64 > FILE_BYTES_MAX {
        let why = format!("a push has at most {FILE_BYTES_MAX} bytes (FILE_BYTES_MAX)");
        return Err(ApiError::new(413, why));
    }
    let text = outpost_security::text::decode(&body)
        .map_err(|why| ApiError::bad_request(format!("cannot read the body: {why}")))?;
    answer(&reloader, Some(text.into()), &query).await
}

async fn withdraw(
    reloader: Data<Reloader>,
    query: Query<PushQuery>,
) -> Result<HttpResponse, ApiError> {
    answer(&reloader, None, &query).await
}

async fn undo(reloader: Data<Reloader>, id: Path<String>) -> Result<HttpResponse, ApiError> {
    let undone = within(reloader.undo_site_push(&id)).await?.map_err(refusal)?;
    Ok(typed::answer::<UndoPush>(&undone))
}

async fn answer(
    reloader: &Reloader,
    text: Option<String>,
    query: &PushQuery,
) -> Result<HttpResponse, ApiError> {
    let result = if let Some(sites) = &query.sites {
        let selectors: Vec<_> = sites.split(' ').map(str::to_owned).collect();
        within(reloader.push_to_sites(text, &selectors, query.force)).await?
    } else {
        let push = within(reloader.push(text, query.force)).await?;
        push.map(|push| Pushed { push, warnings: Vec::new() })
    };
    result.map(|pushed| typed::answer::<PushConfig>(&pushed)).map_err(refusal)
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn refusal(why: PushError) -> ApiError {
    let code = if matches!(why, PushError::Invalid(_)) { 400 } else { 503 };
    ApiError::new(code, why.to_string())
}
