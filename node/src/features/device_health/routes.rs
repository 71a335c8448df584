//! The HTTP routes for the health of devices.

use std::sync::Arc;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ReqData, ServiceConfig};
use outpost_api::features::fleet_shadows::{DeltasQuery, FleetUpdate, ListDeltas, UpdateShadows};
use outpost_api::features::things::{
    AdoptDescriptions, Adoption, AlarmsQuery, EndedAlarmsQuery, GetThing, ListAlarms,
    ListEndedAlarms, ListThings, ListWatches, PauseThings, PutWatch, RemoveWatch, ThingQuery,
    ThingsChanged, ThingsExport, ThingsQuery,
};
use outpost_shadow::json::{parse_exact, without_bom};
use serde::de::DeserializeOwned;

use super::Supervisor;
use super::acts::wrong;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::intent::Intent;
use crate::http::typed::{self, answer};
use crate::http::{AuditDetail, Backend, Caller};

type Answer = Result<HttpResponse, ApiError>;

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(web::resource("/api/v1/things").get(list).default_service(only("GET")))
        .service(web::resource("/api/v1/things.csv").get(export).default_service(only("GET")))
        .service(web::resource("/api/v1/alarms").get(alarms).default_service(only("GET")))
        .service(web::resource("/api/v1/alarms/ended").get(ended).default_service(only("GET")))
        .service(
            web::resource("/api/v1/things/acknowledge")
                .post(acknowledge)
                .default_service(only("POST")),
        )
        .service(web::resource("/api/v1/watches").get(watches).default_service(only("GET")))
        .service(
            web::resource("/api/v1/watches/{name}")
                .put(put_watch)
                .delete(remove_watch)
                .default_service(only("PUT, DELETE")),
        )
        .service(
            web::resource("/api/v1/descriptions/adopt").post(adopt).default_service(only("POST")),
        )
        .service(web::resource("/api/v1/shadows/update").post(update).default_service(only("POST")))
        .service(web::resource("/api/v1/shadows/deltas").get(deltas).default_service(only("GET")))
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

async fn export(supervisor: Data<Supervisor>, query: Query<ThingsExport>) -> Answer {
    super::export::csv(supervisor.into_inner(), query.into_inner()).await
}

async fn alarms(supervisor: Data<Supervisor>, query: Query<AlarmsQuery>) -> Answer {
    Ok(answer::<ListAlarms>(&within(supervisor.alarms(query.into_inner())).await??))
}

async fn ended(supervisor: Data<Supervisor>, query: Query<EndedAlarmsQuery>) -> Answer {
    Ok(answer::<ListEndedAlarms>(&within(supervisor.ended_alarms(query.into_inner())).await??))
}

async fn acknowledge(
    supervisor: Data<Supervisor>,
    caller: ReqData<Caller>,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Answer {
    Ok(changed(&supervisor.acknowledge(request(body, **bytes_max)?, &caller.name).await?))
}

async fn watches(supervisor: Data<Supervisor>) -> Answer {
    Ok(answer::<ListWatches>(&within(supervisor.list_watches()).await?))
}

async fn put_watch(
    supervisor: Data<Supervisor>,
    name: Path<String>,
    intent: Intent,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Answer {
    let watch = request(body, **bytes_max)?;
    Ok(answer::<PutWatch>(&supervisor.put_watch(&name, watch, intent).await?))
}

async fn remove_watch(supervisor: Data<Supervisor>, name: Path<String>) -> Answer {
    Ok(answer::<RemoveWatch>(&supervisor.remove_watch(&name).await?))
}

async fn adopt(supervisor: Data<Supervisor>, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    let adoption: Adoption = request(body, **bytes_max)?;
    let detail = AuditDetail(format!("{:.200} as {:.200}", adoption.filter, adoption.login));
    let mut response = answer::<AdoptDescriptions>(&within(supervisor.adopt(adoption)).await??);
    response.extensions_mut().insert(detail);
    Ok(response)
}

async fn update(
    supervisor: Data<Supervisor>,
    backend: Data<Arc<dyn Backend>>,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Answer {
    let body = error::body(body, **bytes_max)?;
    let update: FleetUpdate = typed::json(&body)?;
    // Reading has rounded the numbers that a shadow cannot keep.
    parse_exact(&String::from_utf8_lossy(without_bom(&body)))
        .map_err(|why| wrong(&why.to_string()))?;
    let object = audited_object(&update);
    let done = supervisor.update_shadows(backend.get_ref().as_ref(), update).await?;
    let verb = if done.dry_run { "would write" } else { "wrote" };
    let detail = format!("{verb} {} of {} devices: {object}", done.written.len(), done.matched);
    let mut response = answer::<UpdateShadows>(&done);
    response.extensions_mut().insert(AuditDetail(detail));
    Ok(response)
}

/// The keys and the selection. The values may be secrets.
fn audited_object(FleetUpdate { names, condition, state, .. }: &FleetUpdate) -> String {
    let mut keys = Vec::new();
    for (section, values) in state.as_object().into_iter().flatten() {
        match values.as_object() {
            Some(values) => keys.extend(values.keys().map(|key| format!("{section}.{key}"))),
            None => keys.push(section.clone()),
        }
    }
    let selection = match condition {
        Some(condition) => format!("where {condition}"),
        None => format!("of {}", names.as_deref().unwrap_or_default().join(", ")),
    };
    format!("{:.100} {selection:.200}", keys.join(", "))
}

async fn deltas(supervisor: Data<Supervisor>, query: Query<DeltasQuery>) -> Answer {
    Ok(answer::<ListDeltas>(&supervisor.deltas(query.into_inner()).await?))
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
    let mut names = [name.to_owned()];
    supervisor.replace_titles(&mut names).map_err(ApiError::bad_request)?;
    Ok(answer::<GetThing>(&within(supervisor.detail(&names[0])).await?.ok_or_else(unknown)?))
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
