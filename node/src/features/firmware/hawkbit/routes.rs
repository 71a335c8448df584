//! The routes below `/{tenant}/controller/v1/{id}`. All tenants have the same devices.

use std::future::{Ready, ready};
use std::sync::{Arc, Once};

use actix_web::http::header::{CACHE_CONTROL, HOST, HeaderValue, RETRY_AFTER};
use actix_web::web::{self, Bytes, Data, Payload, ServiceConfig};
use actix_web::{FromRequest, HttpRequest, HttpResponse, dev};
use outpost_security::devices::check_name;
use outpost_update_clients::hawkbit::Refusal;
use outpost_update_protocols::hawkbit::{Links, Subject};
use serde::Deserialize;
use serde_json::Value;

use super::Server;
use crate::config::Config;
use crate::http::TopicRules;
use crate::http::error::{ApiError, method_not_allowed, within};

/// The body of a hawkBit feedback or `configData`. A larger one gets 413 (`outpost_http_requests_total`). Lower: the
/// 48 log lines of SWUpdate do not fit.
const HAWKBIT_BODY_BYTES_MAX: usize = 128 << 10;

const PROXY_HEADERS: [&str; 4] =
    ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];

type Answer = Result<HttpResponse, ApiError>;

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(
        web::resource("/{tenant}/controller/v1/{id}").get(poll).default_service(only("GET")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/configData")
            .put(config_data)
            .default_service(only("PUT")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/deploymentBase/{action}")
            .get(deployment)
            .default_service(only("GET")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/deploymentBase/{action}/feedback")
            .post(|call, body| feedback(call, body, Subject::Deployment))
            .default_service(only("POST")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/cancelAction/{action}")
            .get(cancellation)
            .default_service(only("GET")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/cancelAction/{action}/feedback")
            .post(|call, body| feedback(call, body, Subject::Cancellation))
            .default_service(only("POST")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/softwaremodules/{action}/artifacts")
            .get(artifacts)
            .default_service(only("GET")),
    )
    .service(
        web::resource("/{tenant}/controller/v1/{id}/softwaremodules/{action}/artifacts/{file}")
            .get(download)
            .head(download)
            .default_service(only("GET, HEAD")),
    );
}

async fn poll(call: Call) -> Answer {
    let links = call.links()?;
    let poll_s = call.config.hawkbit.poll_s;
    Ok(Call::json(
        &call.server.api.poll(&call.path.id, &links, poll_s, call.server.clock.date_ms()).await?,
    ))
}

async fn config_data(call: Call, body: Payload) -> Answer {
    call.server.api.config_data(&call.path.id, &read(body).await?).await?;
    Ok(Call::stored())
}

async fn deployment(call: Call) -> Answer {
    Ok(Call::json(&call.server.api.deployment(&call.path.id, &call.path.action, &call.links()?)?))
}

async fn cancellation(call: Call) -> Answer {
    Ok(Call::json(&call.server.api.cancellation(&call.path.id, &call.path.action)?))
}

async fn feedback(call: Call, body: Payload, subject: Subject) -> Answer {
    call.server.api.feedback(&call.path.id, &call.path.action, subject, &read(body).await?).await?;
    Ok(Call::stored())
}

async fn artifacts(call: Call) -> Answer {
    Ok(Call::json(&call.server.api.artifacts(&call.path.id, &call.path.action, &call.links()?)?))
}

async fn download(call: Call) -> Answer {
    let Segments { id, action, file, .. } = &call.path;
    Ok(Call::finish(call.server.api.download(id, action, file, &call.request).await?))
}

/// A request whose sender may act for the device in its path.
struct Call {
    server: Data<Server>,
    config: Arc<Config>,
    request: HttpRequest,
    path: Segments,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Segments {
    tenant: String,
    id: String,
    action: String,
    file: String,
}

impl Call {
    fn of(request: &HttpRequest) -> Result<Self, actix_web::Error> {
        let mut path = web::Path::<Segments>::extract(request).into_inner()?.into_inner();
        path.id = TopicRules::extract(request).into_inner()?.own_name(&path.id)?;
        check_name(&path.id).map_err(|why| ApiError::bad_request(why.to_string()))?;
        let server = Data::<Server>::extract(request).into_inner()?;
        let config = Arc::clone(&server.live.borrow());
        Ok(Self { server, config, request: request.clone(), path })
    }

    /// Links lead to the address that the device has used: its `Host`, or that of the reverse proxy.
    fn links(&self) -> Result<Links, ApiError> {
        let http = &self.config.listen.http;
        let headers = self.request.headers();
        let Segments { tenant, id, .. } = &self.path;
        let is_proxied = || {
            PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
                || self
                    .request
                    .peer_addr()
                    .is_some_and(|peer| peer.ip().to_canonical().is_loopback())
        };
        if let Some(url) = http.public_url.as_deref().filter(|_| is_proxied()) {
            return Ok(Links::new(url, tenant, id));
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        Links::of_host(http.cert.is_some(), host, tenant, id).map_err(ApiError::bad_request)
    }

    fn json(body: &Value) -> HttpResponse {
        let no_store = (CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Self::finish(HttpResponse::Ok().insert_header(no_store).json(body))
    }

    /// SWUpdate gives up its update after 201 and 204.
    fn stored() -> HttpResponse {
        Self::finish(HttpResponse::Ok().finish())
    }

    fn finish(mut response: HttpResponse) -> HttpResponse {
        // Small clients compare the names of headers with their case.
        response.head_mut().set_camel_case_headers(true);
        response
    }
}

impl FromRequest for Call {
    type Error = actix_web::Error;
    type Future = Ready<Result<Self, Self::Error>>;

    fn from_request(request: &HttpRequest, _: &mut dev::Payload) -> Self::Future {
        ready(Self::of(request))
    }
}

impl From<Refusal> for ApiError {
    fn from(Refusal(status, message): Refusal) -> Self {
        let error = Self::new(status, message);
        if status == 503 { error.with_header(RETRY_AFTER, "30".to_owned()) } else { error }
    }
}

async fn read(body: Payload) -> Result<Bytes, ApiError> {
    let too_large = |_| {
        static LOGGED: Once = Once::new();
        let why = format!("the body exceeds HAWKBIT_BODY_BYTES_MAX ({HAWKBIT_BODY_BYTES_MAX})");
        LOGGED.call_once(|| tracing::warn!("hawkbit: a request is refused: {why}"));
        ApiError::new(413, why)
    };
    let body = within(body.to_bytes_limited(HAWKBIT_BODY_BYTES_MAX)).await?.map_err(too_large)?;
    body.map_err(|why| ApiError::bad_request(why.to_string()))
}
