//! The node as a process: its log, `doctor` on its machine, and its restart.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Query, ServiceConfig};
use outpost_api::node::{LogLines, LogQuery, ReadLog, Restart, Restarting, RunDoctor};

use crate::http::error::{ApiError, method_not_allowed, within};
use crate::http::typed::answer;
use crate::reload::Reloader;
use crate::telemetry::log;

type Answer = Result<HttpResponse, ApiError>;

/// The routes read the [`Reloader`] of [`super::config::routes`].
pub(in crate::http) fn routes(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(web::resource("/api/v1/log").get(lines).default_service(only("GET")))
        .service(web::resource("/api/v1/doctor").get(doctor).default_service(only("GET")))
        .service(web::resource("/api/v1/restart").post(restart).default_service(only("POST")));
}

async fn lines(query: Query<LogQuery>) -> HttpResponse {
    answer::<ReadLog>(&LogLines { lines: log::latest(query.limit.unwrap_or(100)) })
}

async fn doctor(reloader: Data<Reloader>) -> Answer {
    let found = within(reloader.program().doctor()).await?.ok_or_else(embedded)?;
    Ok(answer::<RunDoctor>(&found.map_err(ApiError::unavailable)?))
}

async fn restart(reloader: Data<Reloader>) -> Answer {
    if !reloader.program().is_attached() {
        return Err(embedded());
    }
    if let Some(error) = within(reloader.reload()).await?.errors.first() {
        let text = format!("the node would not start again, and keeps running: {error}");
        return Err(ApiError::new(409, text));
    }
    reloader.program().want_restart();
    Ok(answer::<Restart>(&Restarting { restarting: reloader.live().borrow().node.name.clone() }))
}

fn embedded() -> ApiError {
    ApiError::new(409, "this node runs inside another program; use the means of that program")
}
