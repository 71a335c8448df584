//! `GET /api/v1/lwm2m`: the registrations of this node.

use std::collections::BTreeMap;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use outpost_api::features::lwm2m::{
    ListRegistrations, Registration, RegistrationPage, RegistrationPageQuery, ShowRegistration,
};
use outpost_gateway_coap::lwm2m::{Description, View};
use parking_lot::Mutex;

use crate::http::error::{ApiError, method_not_allowed};
use crate::http::typed::answer;
use crate::system::clock;

/// LwM2M registrations on one page. Higher: one request blocks the data thread for longer.
const REGISTRATIONS_PAGE_MAX: usize = 100;

/// By listener.
pub(super) type Views = Data<Mutex<BTreeMap<String, View>>>;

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

async fn list(views: Views, query: Query<RegistrationPageQuery>) -> HttpResponse {
    let after = query.after.as_deref().unwrap_or_default();
    let devices = page(&views, &format!("{after}\0"), REGISTRATIONS_PAGE_MAX);
    let next = devices.get(REGISTRATIONS_PAGE_MAX - 1).map(|last| last.endpoint.clone());
    answer::<ListRegistrations>(&RegistrationPage { devices, next })
}

async fn show(views: Views, endpoint: Path<String>) -> Result<HttpResponse, ApiError> {
    let endpoint = endpoint.into_inner();
    let found = page(&views, &endpoint, 1).pop().filter(|one| one.endpoint == endpoint);
    found
        .map(|one| answer::<ShowRegistration>(&one))
        .ok_or_else(|| ApiError::new(404, format!("{endpoint:?} is not registered at this node")))
}

fn page(views: &Views, first: &str, limit: usize) -> Vec<Registration> {
    let mut devices = Vec::new();
    for (listener, view) in &*views.lock() {
        let page = view.page(first, limit, clock::now().mono_ms);
        devices.extend(page.into_iter().map(|device| shown(listener, device)));
    }
    devices.sort_by(|a, b| (&a.endpoint, !a.awake).cmp(&(&b.endpoint, !b.awake)));
    devices.truncate(limit);
    devices
}

fn shown(listener: &str, device: Description) -> Registration {
    let registration = device.registration;
    Registration {
        endpoint: registration.endpoint,
        listener: listener.to_owned(),
        address: device.address.to_string(),
        user: device.user,
        version: registration.version,
        lifetime_s: registration.lifetime_s,
        queue_mode: registration.queue_mode,
        expires_in_s: device.expires_in_ms / 1_000,
        awake: device.is_awake,
        objects: registration.links.into_iter().map(String::from).collect(),
        formats: registration.formats,
        observed: device.observed.into_iter().map(String::from).collect(),
        writes_waiting: device.writes_waiting as u64,
        commands_waiting: device.commands_waiting as u64,
        bytes_last_day: device.bytes_last_day,
    }
}
