//! `GET /api/v1/lwm2m`: the registrations of this node.

use std::collections::BTreeMap;

use actix_web::web::{self, Data, Json, Path, Query, ServiceConfig};
use outpost_gateway_coap::lwm2m::View;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::error::{ApiError, method_not_allowed};
use crate::system::clock;

/// LwM2M registrations on one page. Higher: one request blocks the data thread for longer.
const REGISTRATIONS_PAGE_MAX: usize = 100;

/// By listener.
pub(super) type Views = Data<Mutex<BTreeMap<String, View>>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    #[serde(default)]
    after: String,
}

pub(super) fn all(api: &mut ServiceConfig) {
    api.service(
        web::resource("/api/v1/lwm2m").get(list).default_service(method_not_allowed("GET")),
    )
    .service(
        web::resource("/api/v1/lwm2m/{endpoint}")
            .get(show)
            .default_service(method_not_allowed("GET")),
    );
}

async fn list(views: Views, query: Query<Page>) -> Json<Value> {
    let devices = page(&views, &format!("{}\0", query.after), REGISTRATIONS_PAGE_MAX);
    let next = devices.get(REGISTRATIONS_PAGE_MAX - 1).map(|last| &last["endpoint"]);
    Json(json!({ "devices": devices, "next": next }))
}

async fn show(views: Views, endpoint: Path<String>) -> Result<Json<Value>, ApiError> {
    let endpoint = endpoint.into_inner();
    let found = page(&views, &endpoint, 1).pop().filter(|one| one["endpoint"] == endpoint);
    found
        .map(Json)
        .ok_or_else(|| ApiError::new(404, format!("{endpoint:?} is not registered at this node")))
}

fn page(views: &Views, first: &str, limit: usize) -> Vec<Value> {
    let mut devices = Vec::new();
    for (listener, view) in &*views.lock() {
        for mut device in view.page(first, limit, clock::now().mono_ms) {
            device["listener"] = listener.as_str().into();
            devices.push(device);
        }
    }
    devices.sort_by_cached_key(|one| {
        (one["endpoint"].as_str().map(str::to_owned), one["awake"] != true)
    });
    devices.truncate(limit);
    devices
}
