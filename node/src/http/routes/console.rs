//! The files of the console, and the OpenAPI document. They hold no data of the node.

use std::io::Read;

use actix_web::http::{StatusCode, header};
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};

use crate::http::error::{self, ApiError};

/// Without a trusted-types policy, the browser rejects every string that a script assigns as markup or code.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

struct File {
    path: &'static str,
    media_type: &'static str,
    etag: &'static str,
    gzip: &'static [u8],
}

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console.rs"));
static OPENAPI: File = include!(concat!(env!("OUT_DIR"), "/openapi.rs"));

pub(super) fn routes(api: &mut ServiceConfig) {
    let only_get = || error::method_not_allowed("GET");
    api.service(web::resource("/").get(serve).default_service(only_get()))
        .service(web::resource("/console/{file:.*}").get(serve).default_service(only_get()))
        .service(web::resource("/api/v1/openapi.json").get(openapi).default_service(only_get()));
}

async fn serve(request: HttpRequest) -> Result<HttpResponse, ApiError> {
    Ok(respond(&request, find(request.match_info().get("file"))?))
}

async fn openapi(request: HttpRequest) -> HttpResponse {
    respond(&request, &OPENAPI)
}

fn respond(request: &HttpRequest, file: &'static File) -> HttpResponse {
    let has = |name: header::HeaderName, part: &str| {
        let mut values = request.headers().get_all(name);
        values.any(|value| value.to_str().is_ok_and(|value| value.contains(part)))
    };
    let mut response = HttpResponse::Ok();
    for header in [
        (header::CONTENT_TYPE, file.media_type),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CROSS_ORIGIN_OPENER_POLICY, "same-origin"),
        // Browsers ask each time, so an upgrade never mixes old and new modules.
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, file.etag),
        (header::VARY, "Accept-Encoding"),
    ] {
        response.insert_header(header);
    }
    if has(header::IF_NONE_MATCH, file.etag) {
        return response.status(StatusCode::NOT_MODIFIED).finish();
    }
    if has(header::ACCEPT_ENCODING, "gzip") {
        return response.insert_header((header::CONTENT_ENCODING, "gzip")).body(file.gzip);
    }
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(file.gzip).read_to_end(&mut plain).expect("build.rs wrote it");
    response.body(plain)
}

fn find(path: Option<&str>) -> Result<&'static File, ApiError> {
    let file = FILES.iter().find(|file| file.path == path.unwrap_or("index.html"));
    file.ok_or_else(|| ApiError::new(404, "the console has no such file; its page is at /"))
}
