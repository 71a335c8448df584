//! `/api/v1/rollouts`: starts, shows and steers rollouts.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Json, Path, Query, ServiceConfig};
use outpost_rollout_plan::{Class, Command, CommandError, Summary};
use outpost_rollouts::Rollouts;
use serde::Deserialize;
use serde_json::{Value, json};

use super::json::{Start, device, rollout};
use crate::auth::devices::DEVICES_PAGE_MAX;
use crate::http::AuditDetail;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed};

type Answer = Result<Json<Value>, ApiError>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    only: Option<String>,
    #[serde(default)]
    after: String,
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Force {
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Undo {
    to: Option<String>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    let steer = |command: Command| move |rollouts, name| execute(rollouts, name, command);
    api.service(vec![
        web::resource("/api/v1/rollouts").get(list).post(start).default_service(only("GET, POST")),
        web::resource("/api/v1/rollouts/{name}")
            .get(show)
            .delete(remove)
            .default_service(only("GET, DELETE")),
        web::resource("/api/v1/rollouts/{name}/devices").get(devices).default_service(only("GET")),
        web::resource("/api/v1/rollouts/{name}/pause")
            .post(steer(Command::Pause))
            .default_service(only("POST")),
        web::resource("/api/v1/rollouts/{name}/resume")
            .post(steer(Command::Resume))
            .default_service(only("POST")),
        web::resource("/api/v1/rollouts/{name}/advance")
            .post(steer(Command::NextWave))
            .default_service(only("POST")),
        web::resource("/api/v1/rollouts/{name}/cancel").post(cancel).default_service(only("POST")),
        web::resource("/api/v1/rollouts/{name}/undo").post(undo).default_service(only("POST")),
        web::resource("/api/v1/devices/{name}/rollouts")
            .delete(forget)
            .default_service(only("DELETE")),
    ]);
}

async fn list(rollouts: Data<Rollouts>) -> Json<Value> {
    Json(json!({ "rollouts": rollouts.list().iter().map(rollout).collect::<Value>() }))
}

async fn start(
    rollouts: Data<Rollouts>,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Result<HttpResponse, ApiError> {
    let start: Start = serde_json::from_slice(&error::body(body, **bytes_max)?)
        .map_err(|why| ApiError::bad_request(format!("the body is no rollout: {why}")))?;
    let plan = start.plan(&rollouts)?;
    rollouts.check_targets(&plan)?;
    Ok(created(&rollouts.start(plan).await?))
}

async fn show(rollouts: Data<Rollouts>, name: Path<String>) -> Answer {
    Ok(Json(rollout(&rollouts.find(&name)?)))
}

async fn remove(rollouts: Data<Rollouts>, name: Path<String>) -> Answer {
    rollouts.remove(&name, false).await?;
    Ok(Json(json!({ "removed": *name })))
}

async fn devices(rollouts: Data<Rollouts>, name: Path<String>, page: Query<Page>) -> Answer {
    rollouts.find(&name)?;
    let class = Class::ALL.into_iter().find(|class| page.only.as_deref() == Some(class.name()));
    if class.is_none() && page.only.is_some() {
        return Err(ApiError::bad_request(format!(
            "only is one of {}",
            Class::ALL.map(Class::name).join(", ")
        )));
    }
    let limit = page.limit.unwrap_or(DEVICES_PAGE_MAX).clamp(1, DEVICES_PAGE_MAX);
    let found = rollouts.actions_in_class(&name, class, &page.after, limit + 1);
    let next = (found.len() > limit).then(|| &found[limit - 1].0);
    let devices: Value =
        found.iter().take(limit).map(|(name, action)| device(&rollouts, name, action)).collect();
    Ok(Json(json!({ "devices": devices, "next": next })))
}

async fn execute(rollouts: Data<Rollouts>, name: Path<String>, command: Command) -> Answer {
    Ok(Json(rollout(&rollouts.command(&name, command).await?)))
}

async fn cancel(rollouts: Data<Rollouts>, name: Path<String>, query: Query<Force>) -> Answer {
    execute(rollouts, name, Command::Cancel { force: query.force }).await
}

async fn undo(
    rollouts: Data<Rollouts>,
    name: Path<String>,
    query: Query<Undo>,
) -> Result<HttpResponse, ApiError> {
    Ok(created(&rollouts.undo(&name, query.to.as_deref()).await?))
}

async fn forget(rollouts: Data<Rollouts>, name: Path<String>) -> Answer {
    rollouts.forget(&name).await?;
    Ok(Json(json!({ "removed": *name })))
}

fn created(summary: &Summary) -> HttpResponse {
    let release = summary.plan.firmware.as_ref().map_or("", |firmware| &firmware.release);
    let mut response = HttpResponse::Created().json(rollout(summary));
    response.extensions_mut().insert(AuditDetail(format!("{} of {release}", summary.plan.name)));
    response
}

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        let code = match error {
            CommandError::Invalid(_) => 400,
            CommandError::Unknown(_) => 404,
            CommandError::Exists(_) | CommandError::Conflict(_) | CommandError::Full(_) => 409,
            CommandError::Unavailable(_) => 503,
        };
        Self::new(code, error.to_string())
    }
}
