//! The HTTP routes for the health of devices.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use outpost_api::features::things::{
    GetThing, ListThings, PauseThings, ThingQuery, ThingsChanged, ThingsQuery,
};
use serde::de::DeserializeOwned;

use super::Supervisor;
use crate::http::AuditDetail;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::typed::{self, answer};

type Answer = Result<HttpResponse, ApiError>;

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(web::resource("/api/v1/things").get(list).default_service(only("GET")))
        .service(web::resource("/api/v1/thing").get(by_query).default_service(only("GET")))
        .service(web::resource("/api/v1/things/pause").post(pause).default_service(only("POST")))
        .service(web::resource("/api/v1/things/resume").post(resume).default_service(only("POST")))
        .service(web::resource("/api/v1/things/label").post(label).default_service(only("POST")))
        .service(web::resource("/api/v1/things/watch").post(watch).default_service(only("POST")))
        .service(web::resource("/api/v1/things/forget").post(forget).default_service(only("POST")))
        .service(web::resource("/api/v1/things/{name}").get(by_path).default_service(only("GET")));
}

async fn list(supervisor: Data<Supervisor>, query: Query<ThingsQuery>) -> Answer {
    Ok(answer::<ListThings>(&within(supervisor.page(query.into_inner())).await??))
}

async fn by_path(supervisor: Data<Supervisor>, name: Path<String>) -> Answer {
    show(&supervisor, &name).await
}

async fn by_query(supervisor: Data<Supervisor>, query: Query<ThingQuery>) -> Answer {
    show(&supervisor, &query.name).await
}

async fn show(supervisor: &Supervisor, name: &str) -> Answer {
    let unknown = || {
        let advice = "a client becomes one by a credential, a shadow or `outpost fleet watch`";
        ApiError::new(404, format!("there is no device {name:?}; {advice}"))
    };
    Ok(answer::<GetThing>(&within(supervisor.detail(name)).await?.ok_or_else(unknown)?))
}

async fn pause(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    Ok(changed(&supervisor.pause(request(body, **bytes_max)?).await?))
}

async fn resume(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    Ok(changed(&supervisor.resume(request(body, **bytes_max)?).await?))
}

async fn label(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    Ok(changed(&supervisor.label(request(body, **bytes_max)?).await?))
}

async fn watch(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    Ok(changed(&supervisor.watch(request(body, **bytes_max)?).await?))
}

async fn forget(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    Ok(changed(&supervisor.forget(request(body, **bytes_max)?).await?))
}

fn request<T: DeserializeOwned>(body: Body, bytes_max: BodyMax) -> Result<T, ApiError> {
    typed::json(&error::body(body, bytes_max)?)
}

/// All acts have the same answer. The audit log gets the first names.
fn changed(outcome: &ThingsChanged) -> HttpResponse {
    let mut response = answer::<PauseThings>(outcome);
    let first: Vec<&str> = outcome.names.iter().take(5).map(String::as_str).collect();
    response.extensions_mut().insert(AuditDetail(format!(
        "{} devices: {}",
        outcome.changed,
        first.join(", ")
    )));
    response
}
